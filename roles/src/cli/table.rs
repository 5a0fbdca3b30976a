//! Text tables for command output.

use rollcall_base::output::Output;
use rollcall_base::text::printable::printable;

/// A longer cell is printed whole but does not widen its column. Clients choose these texts, and `format!` panics on a width above 65,535.
const ALIGNED_CHARS_MAX: usize = 1_000;

/// A header and rows, with each column as wide as its content.
pub(crate) fn table<const COLUMNS: usize>(
    head: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> Output {
    // The widths are those of the escaped cells.
    let rows = rows.into_iter().map(|row| row.map(|cell| printable(&cell)));
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; COLUMNS] = std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| row[column].chars().count());
        let aligned = cells.filter(|chars| *chars <= ALIGNED_CHARS_MAX);
        aligned.max().unwrap_or_default()
    });
    Output::lines(rows.iter().map(|row| {
        let cells = row.iter().zip(widths);
        let line: String = cells.map(|(cell, width)| format!("{cell:width$}  ")).collect();
        line.trim_end().to_owned()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_cell_is_printed_whole_and_control_characters_are_escaped() {
        let huge = "x".repeat(70_000);
        let rows = [[huge.as_str(), "1"], ["a\n\x1b", "2"]].map(|row| row.map(str::to_owned));

        let output = table(["A", "B"], rows);

        let expected = format!("A          B\n{huge}  1\na\\n\\u{{1b}}  2\n");
        assert_eq!(output.as_str(), expected);
    }
}
