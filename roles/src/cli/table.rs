//! Text tables for command output.

use std::fmt;

use crate::runtime::admin_client::printable;

/// A longer cell is printed whole but does not widen its column. Clients choose these texts, and `format!` panics on a width above 65,535.
const ALIGNED_CHARS_MAX: usize = 1_000;

/// A header and rows, printed with each column as wide as its content.
pub(crate) struct TextTable<const COLUMNS: usize>(Vec<[String; COLUMNS]>);

impl<const COLUMNS: usize> TextTable<COLUMNS> {
    /// Creates a table, escaping control characters in the rows.
    pub(crate) fn new(
        head: [&str; COLUMNS],
        rows: impl IntoIterator<Item = [String; COLUMNS]>,
    ) -> Self {
        let head = std::iter::once(head.map(str::to_owned));
        let rows = rows.into_iter().map(|row| row.map(|cell| printable(&cell)));
        Self(head.chain(rows).collect())
    }
}

impl<const COLUMNS: usize> fmt::Display for TextTable<COLUMNS> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(rows) = self;
        let widths: [usize; COLUMNS] = std::array::from_fn(|column| {
            let cells = rows.iter().map(|row| row[column].chars().count());
            let aligned = cells.filter(|chars| *chars <= ALIGNED_CHARS_MAX);
            aligned.max().unwrap_or_default()
        });
        for row in rows {
            let cells = row.iter().zip(widths);
            let line: String = cells
                .map(|(cell, width)| format!("{cell:width$}  "))
                .collect();
            writeln!(f, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_cell_is_printed_whole_and_control_characters_are_escaped() {
        let huge = "x".repeat(70_000);
        let rows = [[huge.as_str(), "1"], ["a\n\x1b", "2"]].map(|row| row.map(str::to_owned));

        let text = TextTable::new(["A", "B"], rows).to_string();

        assert_eq!(text, format!("A          B\n{huge}  1\na\\n\\u{{1b}}  2\n"));
    }
}
