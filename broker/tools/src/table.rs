//! Prints tables with aligned columns.

use crate::output::printable;

/// The most characters to which a column is padded. Clients choose some cells, and `format!` panics
/// on a width above 65,535.
const WIDTH_MAX: usize = 250;

/// Whether a cell is a number, with or without a unit of size.
fn is_number(cell: &str) -> bool {
    let number = cell.split_once(' ').filter(|(_, unit)| unit.ends_with('B')).map(|it| it.0);
    number.map_or(cell.parse::<i64>().is_ok(), |number| number.parse::<f64>().is_ok())
}

/// Formats a table. Each column is as wide as its widest cell, up to a limit, and numeric columns
/// are right-aligned. Control characters in cells are escaped.
pub fn render(head: &[&str], rows: &[Vec<String>]) -> String {
    assert!(rows.iter().all(|row| row.len() == head.len()), "every row has every column");
    let mut lines = vec![String::new(); rows.len() + 1];
    for (column, name) in head.iter().enumerate() {
        let mut cells = vec![name.to_string()];
        cells.extend(rows.iter().map(|row| printable(&row[column])));
        let width = cells.iter().map(|it| it.chars().count()).fold(0, usize::max).min(WIDTH_MAX);
        let mut values = cells[1..].iter().filter(|cell| *cell != "-").peekable();
        let is_numeric = values.peek().is_some() && values.all(|cell| is_number(cell));
        for (line, cell) in lines.iter_mut().zip(&cells) {
            *line +=
                &if is_numeric { format!("{cell:>width$}  ") } else { format!("{cell:<width$}  ") };
        }
    }
    lines.iter().map(|line| format!("{}\n", line.trim_end())).collect()
}

#[cfg(test)]
mod tests {
    use super::render;

    #[test]
    fn columns_line_up() {
        let row = |cells: [&str; 3]| cells.map(str::to_string).to_vec();
        let rows = [row(["orders", "12", "a"]), row(["x", "3", ""])];
        let expected = "TOPIC   PARTITIONS  NOTE\norders          12  a\nx                3\n";
        assert_eq!(render(&["TOPIC", "PARTITIONS", "NOTE"], &rows), expected);
        assert_eq!(render(&["TOPIC"], &[]), "TOPIC\n");
    }
}
