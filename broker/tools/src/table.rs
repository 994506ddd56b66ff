//! Prints tables with aligned columns.

use comfy_table::{CellAlignment, ColumnConstraint, Table, Width, presets};

use crate::output::printable;

/// A longer cell continues on the next line, unless it is the last of its row. Clients choose some
/// cells. The longest name of a partition fits.
const WIDTH_MAX: u16 = 300;

/// Whether a cell is a number, with or without a unit.
fn is_number(cell: &str) -> bool {
    let cell = cell.trim_start_matches(">=").trim_end_matches("/s").trim_end_matches(" %");
    let number = cell.split_once(' ').filter(|(_, unit)| unit.ends_with('B')).map(|it| it.0);
    number.map_or(cell.parse::<i64>().is_ok(), |number| number.parse::<f64>().is_ok())
}

/// Formats a table. Each column is as wide as its widest cell, up to a limit, and numeric columns
/// are right-aligned. Control characters in cells are escaped.
pub fn render(head: &[&str], rows: &[Vec<String>]) -> String {
    assert!(rows.iter().all(|row| row.len() == head.len()), "every row has every column");
    let mut table = Table::new();
    table.load_style(presets::NOTHING).set_header(head);
    table.add_rows(rows.iter().map(|row| row.iter().map(|cell| printable(cell))));
    for (index, column) in table.column_iter_mut().enumerate() {
        column.set_padding((0, 2));
        if index + 1 < head.len() {
            column.set_constraint(ColumnConstraint::UpperBoundary(Width::Fixed(WIDTH_MAX)));
        }
        let mut values = rows.iter().map(|row| &row[index]).filter(|cell| *cell != "-").peekable();
        if values.peek().is_some() && values.all(|cell| is_number(cell)) {
            column.set_cell_alignment(CellAlignment::Right);
        }
    }
    table.trim_fmt() + "\n"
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

    #[test]
    #[ignore = "takes seconds"]
    fn a_very_long_cell_is_printed_whole() {
        let long = "x".repeat(100_000);
        let table = render(&["A", "B"], &[vec![long.clone(), long]]);
        assert_eq!(table.matches('x').count(), 200_000);
    }
}
