//! The differences between two texts in the unified format, for the console and the command line.

mod changes;
#[cfg(test)]
mod tests;

use std::time::Instant;

use rollcall_core::limits;

use self::changes::{Change, lines_of};

/// `patch` takes less context on one side to mean that the text begins or ends there.
const CONTEXT_LINES: usize = 3;

/// Changes that are close to each other. It borrows the texts, so it is small whatever their size.
pub struct Hunk<'a> {
    old_lines_before: usize,
    new_lines_before: usize,
    blocks: Vec<Block<'a>>,
    is_coarse: bool,
}

/// Whole lines with the same sign. It is never empty.
#[derive(Clone, Copy)]
pub struct Block<'a> {
    /// A space, `-` or `+`.
    pub sign: char,
    pub(crate) text: &'a str,
}

impl<'a> Block<'a> {
    pub fn line_count(self) -> usize {
        lines_of(self.text).count()
    }

    /// The lines without their line feeds.
    pub fn lines(self) -> impl Iterator<Item = &'a str> {
        self.text.split_terminator('\n')
    }

    /// The line that follows a block without a final line feed, with its sign.
    pub fn remark(self) -> Option<(char, &'a str)> {
        (!self.text.ends_with('\n')).then_some(('\\', " No newline at end of file"))
    }
}

impl<'a> Hunk<'a> {
    /// The line that says where the hunk is.
    pub fn header(&self) -> String {
        let range = |before: usize, sign| {
            let count = self.line_count(' ') + self.line_count(sign);
            format!("{},{count}", before + count.min(1))
        };
        format!(
            "@@ -{} +{} @@",
            range(self.old_lines_before, '-'),
            range(self.new_lines_before, '+')
        )
    }

    /// The lines without their line feeds, each with its sign: a space, `-`, `+` or `\`.
    pub fn lines(&self) -> impl Iterator<Item = (char, &str)> {
        let blocks = self.blocks.iter();
        blocks.flat_map(|it| it.lines().map(|line| (it.sign, line)).chain(it.remark()))
    }

    /// Whether the comparison reached a limit, and may show unchanged lines as removed and added.
    /// All hunks of a comparison return the same. They still turn the old text into the new one.
    pub fn is_coarse(&self) -> bool {
        self.is_coarse
    }

    pub fn blocks(&self) -> &[Block<'a>] {
        &self.blocks
    }

    /// The number of lines with this sign.
    pub fn line_count(&self, sign: char) -> usize {
        self.blocks.iter().filter(|it| it.sign == sign).map(|it| it.line_count()).sum()
    }

    fn push(&mut self, sign: char, text: &'a str) {
        self.blocks.extend((!text.is_empty()).then_some(Block { sign, text }));
    }
}

/// Compares two texts. `lines_max` bounds the memory: longer texts are compared in parts.
pub fn hunks<'a>(old: &'a str, new: &'a str, lines_max: usize) -> Vec<Hunk<'a>> {
    let deadline = Instant::now() + limits::CONFIG_ANALYSIS_TIMEOUT;
    hunks_until(old, new, lines_max, deadline)
}

fn hunks_until<'a>(
    old: &'a str,
    new: &'a str,
    lines_max: usize,
    deadline: Instant,
) -> Vec<Hunk<'a>> {
    let (changes, is_coarse) = changes::find([old, new], lines_max, deadline);
    let are_close = |[first, _]: &Change, [second, _]: &Change| {
        lines_of(&old[first.end..second.start]).nth(2 * CONTEXT_LINES).is_none()
    };
    let mut hunks = Vec::new();
    // Where the previous hunk ends: in bytes of the old text, and in lines of each text.
    let (mut offset, mut old_lines, mut new_lines) = (0, 0, 0);
    for group in changes.chunk_by(are_close) {
        let before = &old[offset..group[0][0].start];
        let skipped = &before[..before.len() - context_bytes(lines_of(before).rev())];
        let skipped_lines = lines_of(skipped).count();
        offset += skipped.len();
        let mut hunk = Hunk {
            old_lines_before: old_lines + skipped_lines,
            new_lines_before: new_lines + skipped_lines,
            blocks: Vec::new(),
            is_coarse,
        };
        for [removed, added] in group {
            hunk.push(' ', &old[offset..removed.start]);
            hunk.push('-', &old[removed.clone()]);
            hunk.push('+', &new[added.clone()]);
            offset = removed.end;
        }
        let after = &old[offset..][..context_bytes(lines_of(&old[offset..]))];
        hunk.push(' ', after);
        offset += after.len();
        old_lines = hunk.old_lines_before + hunk.line_count(' ') + hunk.line_count('-');
        new_lines = hunk.new_lines_before + hunk.line_count(' ') + hunk.line_count('+');
        hunks.push(hunk);
    }
    hunks
}

fn context_bytes<'a>(lines: impl Iterator<Item = &'a str>) -> usize {
    lines.take(CONTEXT_LINES).map(str::len).sum()
}
