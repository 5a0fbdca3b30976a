//! Text tables for command output.

use rollcall_base::output::Output;
use rollcall_base::text::printable::printable;
use unicode_width::UnicodeWidthStr;

/// A wider cell is printed whole but does not widen its column, because clients choose these texts.
const ALIGNED_WIDTH_MAX: usize = 1_000;

/// A header and rows, with each column as wide as its content.
pub(crate) fn table<const COLUMNS: usize>(
    head: [&str; COLUMNS],
    rows: impl IntoIterator<Item = [String; COLUMNS]>,
) -> Output {
    // The widths are those of the escaped cells.
    let rows = rows.into_iter().map(|row| row.map(|cell| printable(&cell)));
    let rows: Vec<_> = std::iter::once(head.map(str::to_owned)).chain(rows).collect();
    let widths: [usize; COLUMNS] = std::array::from_fn(|column| {
        let cells = rows.iter().map(|row| row[column].width());
        let aligned = cells.filter(|width| *width <= ALIGNED_WIDTH_MAX);
        aligned.max().unwrap_or_default()
    });
    Output::lines(rows.iter().map(|row| {
        let mut line = String::new();
        for (cell, width) in row.iter().zip(widths) {
            line.extend([cell.as_str(), &" ".repeat(width.saturating_sub(cell.width()) + 2)]);
        }
        line.trim_end().to_owned()
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_by_the_width_on_a_terminal() {
        let rows = [["订单服务", "1"], ["cafe\u{301}", "2"]].map(|row| row.map(str::to_owned));

        let output = table(["NAME", "N"], rows);

        assert_eq!(output.as_str(), "NAME      N\n订单服务  1\ncafe\u{301}      2\n");
    }

    #[test]
    fn a_huge_cell_is_printed_whole_and_control_characters_are_escaped() {
        let huge = "x".repeat(70_000);
        let rows = [[huge.as_str(), "1"], ["a\n\x1b", "2"]].map(|row| row.map(str::to_owned));

        let output = table(["A", "B"], rows);

        let expected = format!("A          B\n{huge}  1\na\\n\\u{{1b}}  2\n");
        assert_eq!(output.as_str(), expected);
    }
}
