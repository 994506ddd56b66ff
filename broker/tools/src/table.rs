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
    let mut widths: Vec<usize> = head.iter().map(|cell| cell.chars().count()).collect();
    let rows: Vec<Vec<String>> =
        rows.iter().map(|row| row.iter().map(|cell| printable(cell)).collect()).collect();
    let mut is_numeric = vec![None; head.len()];
    for row in &rows {
        assert!(row.len() == head.len(), "every row has every column");
        for (at, cell) in row.iter().enumerate() {
            widths[at] = widths[at].max(cell.chars().take(WIDTH_MAX).count());
            if cell != "-" {
                is_numeric[at] = Some(is_numeric[at] != Some(false) && is_number(cell));
            }
        }
    }
    let mut out = String::new();
    let head: Vec<String> = head.iter().map(|cell| cell.to_string()).collect();
    for row in std::iter::once(&head).chain(&rows) {
        let mut line = String::new();
        for (at, cell) in row.iter().enumerate() {
            let width = widths[at];
            match is_numeric[at] == Some(true) {
                true => line.push_str(&format!("{cell:>width$}  ")),
                false => line.push_str(&format!("{cell:<width$}  ")),
            }
        }
        out.push_str(line.trim_end());
        out.push('\n');
    }
    out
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
