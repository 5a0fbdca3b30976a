//! The differences between two texts in the unified format, for the console and the command line.

use std::iter;
use std::time::Instant;

use rollcall_core::limits;
use similar::{Algorithm, DiffOp, DiffTag, capture_diff_slices_deadline, group_diff_ops};

const CONTEXT_LINES: usize = 3;

/// Changes that are close to each other. It borrows the texts, so it is small whatever their size.
pub struct Hunk<'a> {
    old_lines_before: usize,
    new_lines_before: usize,
    /// Runs of whole lines, each with its sign.
    blocks: Vec<(char, &'a str)>,
}

impl Hunk<'_> {
    /// The line that says where the hunk is.
    pub fn header(&self) -> String {
        let range = |before: usize, other_sign| {
            let blocks = self.blocks.iter().filter(|(sign, _)| *sign != other_sign);
            let count: usize = blocks.map(|(_, text)| lines_of(text).count()).sum();
            format!("{},{count}", before + count.min(1))
        };
        format!(
            "@@ -{} +{} @@",
            range(self.old_lines_before, '+'),
            range(self.new_lines_before, '-')
        )
    }

    /// The lines without their line feeds, each with its sign: a space, `-`, `+` or `\`.
    pub fn lines(&self) -> impl Iterator<Item = (char, &str)> {
        self.blocks.iter().flat_map(|&(sign, text)| {
            let is_open = !text.is_empty() && !text.ends_with('\n');
            let lines = text.split_terminator('\n').map(move |line| (sign, line));
            lines.chain(is_open.then_some(('\\', " No newline at end of file")))
        })
    }
}

/// Compares two texts. If more than `lines_max` lines lie between the first and the last change, they
/// all count as replaced.
pub fn hunks<'a>(old: &'a str, new: &'a str, lines_max: usize) -> Vec<Hunk<'a>> {
    if old == new {
        return Vec::new();
    }
    let head = common_bytes(lines_of(old), lines_of(new));
    let tail = common_bytes(lines_of(&old[head..]).rev(), lines_of(&new[head..]).rev());
    let (before, after) = (&old[..head], &old[old.len() - tail..]);
    let start = head - context_bytes(lines_of(before).rev());
    let skipped = lines_of(&before[..start]).count();
    let (before, after) = (&before[start..], &after[..context_bytes(lines_of(after))]);
    let [removed, added] = [old, new].map(|it| &it[head..it.len() - tail]);
    if lines_of(removed).chain(lines_of(added)).count() > lines_max {
        let blocks = vec![(' ', before), ('-', removed), ('+', added), (' ', after)];
        return vec![Hunk { old_lines_before: skipped, new_lines_before: skipped, blocks }];
    }
    let [old, new] = [old, new]
        .map(|it| lines_of(&it[start..it.len() - tail + after.len()]).collect::<Vec<_>>());
    let deadline = Instant::now() + limits::CONFIG_ANALYSIS_TIMEOUT;
    let operations = capture_diff_slices_deadline(Algorithm::Myers, &old, &new, Some(deadline));
    let groups = group_diff_ops(operations, CONTEXT_LINES);
    groups.iter().map(|group| hunk_of(group, &old, &new, skipped)).collect()
}

fn hunk_of<'a>(group: &[DiffOp], old: &[&'a str], new: &[&'a str], skipped: usize) -> Hunk<'a> {
    let mut blocks = Vec::new();
    for (tag, in_old, in_new) in group.iter().map(DiffOp::as_tag_tuple) {
        let [old, new] =
            [old.get(in_old), new.get(in_new)].map(|it| it.unwrap_or_default().iter().copied());
        match tag {
            DiffTag::Equal => blocks.extend(iter::repeat(' ').zip(old)),
            _ => blocks.extend(iter::repeat('-').zip(old).chain(iter::repeat('+').zip(new))),
        }
    }
    let first =
        |start: fn(&DiffOp) -> usize| skipped + group.iter().map(start).min().unwrap_or_default();
    Hunk {
        old_lines_before: first(|it| it.old_range().start),
        new_lines_before: first(|it| it.new_range().start),
        blocks,
    }
}

fn lines_of(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split_inclusive('\n')
}

fn common_bytes<'a>(
    old: impl Iterator<Item = &'a str>,
    new: impl Iterator<Item = &'a str>,
) -> usize {
    old.zip(new).map_while(|(old, new)| (old == new).then_some(old.len())).sum()
}

fn context_bytes<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.take(CONTEXT_LINES).map(str::len).sum()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn unified(old: &str, new: &str, lines_max: usize) -> String {
        let mut text = String::new();
        for hunk in hunks(old, new, lines_max) {
            text += &hunk.header();
            text.extend(hunk.lines().map(|(sign, line)| format!("|{sign}{line}")));
        }
        text
    }

    #[test]
    fn one_change_looks_the_same_above_the_limit() {
        for (old, new, expected) in [
            ("a\n", "a\n", ""),
            ("", "服\n", "@@ -0,0 +1,1 @@|+服"),
            ("a\n\n", "", "@@ -1,2 +0,0 @@|-a|-"),
            ("a\r\n", "a", "@@ -1,1 +1,1 @@|-a\r|+a|\\ No newline at end of file"),
            (
                "1\n2\n3\n4\n5\n6\n7\n8\n9\n",
                "1\n2\n3\n4\n6\n7\n8\n9\n",
                "@@ -2,7 +2,6 @@| 2| 3| 4|-5| 6| 7| 8",
            ),
        ] {
            assert_eq!([0, 100].map(|limit| unified(old, new, limit)), [expected; 2]);
        }
    }

    #[test]
    fn distant_changes_have_a_hunk_each() {
        let middle = "1\n2\n3\n4\n5\n6\n7\n";

        let text = unified(&format!("a\n{middle}"), &format!("{middle}b\n"), 100);

        assert_eq!(text, "@@ -1,4 +1,3 @@|-a| 1| 2| 3@@ -6,3 +5,4 @@| 5| 6| 7|+b");
    }
}
