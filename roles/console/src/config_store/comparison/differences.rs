//! Shows a diff within the limits of a page.
//!
//! The longest blocks and lines are shortened first, so that a large change hides no small one.

use maud::{Html, html};
use rollcall_admin::config_store::diff::{self, Block, Hunk};
use rollcall_base::text::printable::printable;
use rollcall_core::limits;

use crate::config_store::disclosure::without_tags;
use crate::texts::{sentence, text};

/// A block keeps at least so many lines, which is all the context between two changes.
const BLOCK_LINES_MIN: usize = 6;
/// The sign of a row that stands for omitted lines.
const OMISSION: char = '…';
/// The sign of the row which says that the last line has no line break.
const REMARK: char = '\\';

/// A line of the page.
struct Row<'a> {
    sign: char,
    text: &'a str,
    /// The offset of the first byte that differs from the line on the other side of the change.
    focus: usize,
    /// For an omission, the key of its text and the number of lines that it stands for.
    omitted: Option<(&'static str, usize)>,
}

impl<'a> Row<'a> {
    fn new(sign: char, text: &'a str) -> Self {
        Self { sign, text, focus: 0, omitted: None }
    }

    fn omission(key: &'static str, count: usize) -> Self {
        Self { omitted: Some((key, count)), ..Self::new(OMISSION, "") }
    }

    /// The text, or `width` bytes of it around the focus.
    fn shown(&self, width: usize, hides_returns: bool) -> String {
        if let Some((key, count)) = self.omitted {
            return format!(" {}", sentence!(key, count = count).into_string());
        } else if self.sign == REMARK {
            return format!(" {}", text("diff.no_newline"));
        }
        let text = self.text.strip_suffix('\r').filter(|_| hides_returns).unwrap_or(self.text);
        let start = if text.len() <= width { 0 } else { self.focus.saturating_sub(width / 4) };
        let [start, end] = [start, start + width].map(|it| text.floor_char_boundary(it));
        let [before, after] = [start > 0, end < text.len()].map(|it| if it { "…" } else { "" });
        let shown: Vec<_> = without_tags(&text[start..end]).split('\t').map(printable).collect();
        format!("{before}{}{after}", shown.join("\t"))
    }
}

pub(super) const DIFF_COMMAND: &str = "rollcall config diff";

/// Also returns whether a part is left out. `command` prints the whole diff.
pub(super) fn differences(old: &str, new: &str, command: &str) -> (Html, bool) {
    let hunks = diff::hunks(old, new, limits::CONSOLE_COMPARED_LINES_MAX);
    let headers = hunks.iter().take(limits::CONSOLE_DIFF_LINES_MAX).map(Hunk::header);
    let headers: Vec<_> = headers.collect();
    let rows = rows(&hunks, &headers);
    let lengths: Vec<_> = rows.iter().map(|it| it.text.len()).collect();
    let width = largest_share(&lengths, limits::CONSOLE_DIFF_BYTES_MAX);
    let is_cut = rows.iter().any(|it| it.sign == OMISSION || it.text.len() > width);
    let [removed, added] =
        ['-', '+'].map(|sign| hunks.iter().map(|it| it.line_count(sign)).sum::<usize>());
    // Carriage returns are noise only if every line has one. Otherwise one may be the change.
    let hides_returns = [old, new].iter().all(|text| {
        !text.ends_with('\r') && text.matches('\n').count() == text.matches("\r\n").count()
    });
    let markup = html! {
        @if hunks.iter().any(Hunk::is_coarse) { p.notice {
            (text("diff.coarse"))
        } }
        @if is_cut { p.notice {
            (sentence!("diff.cut", removed = removed, added = added, command = command))
        } }
        pre.diff { @for row in &rows {
            @let (sign, line) = (row.sign, row.shown(width, hides_returns));
            @match sign {
                '-' => { del { (sign) (line) } }
                '+' => { ins { (sign) (line) } }
                _ => { span.soft[sign != ' '] { (sign) (line) } }
            }
        } }
    };
    (markup, is_cut)
}

/// The rows that fit on the page. `headers` has those of the first hunks, enough to fill it.
fn rows<'a>(hunks: &[Hunk<'a>], headers: &'a [String]) -> Vec<Row<'a>> {
    let blocks = || hunks.iter().flat_map(Hunk::blocks);
    let counts: Vec<_> = blocks().map(|it| it.line_count()).collect();
    let other_rows = hunks.len() + blocks().filter_map(|it| it.remark()).count();
    let room = limits::CONSOLE_DIFF_LINES_MAX.saturating_sub(other_rows);
    let share = largest_share(&counts, room).max(BLOCK_LINES_MIN);
    let (mut rows, mut unshown) = (Vec::new(), counts.iter().sum::<usize>());
    for (hunk, header) in hunks.iter().zip(headers) {
        for (index, &block) in hunk.blocks().iter().enumerate() {
            let other = match block.sign {
                '-' => hunk.blocks().get(index + 1).filter(|it| it.sign == '+'),
                '+' => hunk.blocks()[..index].last().filter(|it| it.sign == '-'),
                _ => None,
            };
            let mut more = Vec::from_iter((index == 0).then(|| Row::new('@', &header[1..])));
            more.extend(block_rows(block, other.copied(), share));
            if rows.len() + more.len() > limits::CONSOLE_DIFF_LINES_MAX {
                rows.push(Row::omission("diff.more_lines", unshown));
                return rows;
            }
            unshown -= block.line_count();
            rows.append(&mut more);
        }
    }
    rows
}

/// The first and last lines of a block, in `share` rows. `other` is the other side of its change.
fn block_rows<'a>(block: Block<'a>, other: Option<Block<'a>>, share: usize) -> Vec<Row<'a>> {
    let count = block.line_count();
    let omitted = if count > share { share / 2..count + 1 - share.div_ceil(2) } else { 0..0 };
    let mut others = other.into_iter().flat_map(Block::lines);
    let mut rows = Vec::new();
    for (index, text) in block.lines().enumerate() {
        let other = others.next().unwrap_or_default();
        if !omitted.contains(&index) {
            let focus = text.bytes().zip(other.bytes()).take_while(|it| it.0 == it.1).count();
            rows.push(Row { focus, ..Row::new(block.sign, text) });
        } else if index == omitted.start {
            let key = if block.sign == '-' { "diff.more_removed" } else { "diff.more_added" };
            rows.push(Row::omission(key, omitted.len()));
        }
    }
    rows.extend(block.remark().map(|(sign, text)| Row::new(sign, text)));
    rows
}

/// The largest size to which the items can be cut so that together they fit into `room`.
fn largest_share(sizes: &[usize], mut room: usize) -> usize {
    let mut sizes = sizes.to_vec();
    sizes.sort_unstable();
    for (index, size) in sizes.iter().enumerate() {
        let share = room / (sizes.len() - index);
        if *size > share {
            return share;
        }
        room -= size;
    }
    sizes.last().copied().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const CUT: &str = "Only a part of the differences is shown";

    fn page(old: &str, new: &str) -> String {
        differences(old, new, DIFF_COMMAND).0.into_string()
    }

    fn numbered(count: usize) -> String {
        (0..count).map(|it| format!("{it}\n")).collect()
    }

    #[test]
    fn a_diff_that_fits_is_shown_whole_and_without_a_notice() {
        let expected = "<pre class=\"diff\"><span class=\"soft\">@@ -1,1 +1,1 @@</span>\
            <del>-a</del><ins>+&lt;b</ins></pre>";
        assert_eq!(page("a\n", "<b\n"), expected);
        assert!(!page("", &numbered(limits::CONSOLE_DIFF_LINES_MAX - 1)).contains(CUT));
        assert!(!page("", &"a".repeat(limits::CONSOLE_DIFF_BYTES_MAX / 2)).contains(CUT));
    }

    #[test]
    fn a_large_removal_does_not_hide_a_later_change() {
        let kept = "kept\n".repeat(10);

        let page = page(&format!("{}{kept}a\n", numbered(5_000)), &format!("{kept}b\n"));

        assert!(page.contains("<del>-4999</del>") && page.contains("<del>-a</del><ins>+b</ins>"));
        assert!(page.contains("(lines removed: 5001, added: 1)"));
        let omitted = 5_001 - page.matches("<del>").count();
        assert!(page.contains(&format!("… {omitted} more removed lines")));
    }

    #[test]
    fn a_long_line_is_shown_around_its_change() {
        let long = "服".repeat(200_000);
        let [old, new] = ["old", "new"].map(|it| format!("{long}\n{long}{it}{long}\n"));

        let page = page(&old, &new);

        assert!(page.contains("服old服") && page.contains("服new服") && page.contains(CUT));
        assert!(page.len() < limits::CONSOLE_DIFF_BYTES_MAX + 1_000);
    }

    #[test]
    fn changes_beyond_the_page_are_counted() {
        let old = numbered(5_000);

        let page = page(&old, &old.replace("0\n", "\n"));

        assert!(page.contains("(lines removed: 500, added: 500)"));
        assert!(page.ends_with(" more lines of the diff</span></pre>"));
        assert!(page.matches("</").count() < limits::CONSOLE_DIFF_LINES_MAX + 10);
    }

    #[test]
    fn a_carriage_return_is_shown_unless_every_line_has_one() {
        assert!(page("a\r\nb\r\n", "a\r\nb\n").contains("<del>-b\\r</del><ins>+b</ins>"));
        assert!(page("a\r\nb\r\n", "a\r\nc\r\n").contains("<del>-b</del><ins>+c</ins>"));
    }

    #[test]
    fn a_coarse_diff_has_a_notice() {
        let [old, new] = ["a\n", "b\n"].map(|it| it.repeat(limits::CONSOLE_COMPARED_LINES_MAX));

        let page = page(&format!("{old}c\nd\n"), &format!("e\nc\n{new}"));

        assert!(page.contains("This comparison is coarse"));
    }
}
