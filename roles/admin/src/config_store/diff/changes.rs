//! Finds the lines in which two texts differ, within limits of time and memory.
//!
//! Texts with too many lines to match at once are split at lines that both contain.
//! In each pair of values here, the first is for the old text and the second for the new one.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Instant;

use similar::{Algorithm, DiffTag, capture_diff_slices_deadline};

/// The lengths in lines of the passages at which a split is tried. A long one is rarely misplaced.
const PASSAGE_LINES: [usize; 3] = [16, 4, 1];
/// The passages begin near the borders between so many equal parts of a text.
const PARTS: usize = 8;

/// The bytes of the removed lines, and those of the lines that replace them.
pub(super) type Change = [Range<usize>; 2];

struct Search<'a> {
    texts: [&'a str; 2],
    lines_max: usize,
    deadline: Instant,
    changes: Vec<Change>,
    has_reached_limit: bool,
}

/// The changes in order, and whether they may include more lines than necessary because of a limit.
pub(super) fn find(texts: [&str; 2], lines_max: usize, deadline: Instant) -> (Vec<Change>, bool) {
    let mut search =
        Search { texts, lines_max, deadline, changes: Vec::new(), has_reached_limit: false };
    search.compare(texts.map(|it| 0..it.len()));
    let is_coarse = search.has_reached_limit && search.may_remove_and_add_a_line(&search.changes);
    (search.changes, is_coarse)
}

pub(super) fn lines_of(text: &str) -> impl DoubleEndedIterator<Item = &str> {
    text.split_inclusive('\n')
}

impl<'a> Search<'a> {
    /// Each split takes about an eighth or more from one text, so the recursion is shallow.
    fn compare(&mut self, ranges: Change) {
        let [old, new] = self.parts(&ranges);
        let head = common_bytes(lines_of(old), lines_of(new));
        let tail = common_bytes(lines_of(&old[head..]).rev(), lines_of(&new[head..]).rev());
        let ranges = ranges.map(|it| it.start + head..it.end - tail);
        let parts = self.parts(&ranges);
        let counts = parts.map(|it| lines_of(it).count());
        if counts.contains(&0) {
            return self.record(ranges);
        }
        let has_room = self.changes.len() < self.lines_max && Instant::now() < self.deadline;
        if has_room && counts[0] + counts[1] <= self.lines_max {
            return self.match_lines(&ranges);
        }
        self.has_reached_limit = true;
        let Some(passage) = has_room.then(|| self.common_passage(parts, counts)).flatten() else {
            return self.record(ranges);
        };
        let starts = [ranges[0].start, ranges[1].start];
        self.compare([0, 1].map(|it| starts[it]..starts[it] + passage[it].start));
        self.compare([0, 1].map(|it| starts[it] + passage[it].end..ranges[it].end));
    }

    fn match_lines(&mut self, ranges: &Change) {
        // This algorithm is fast, but one moved block can make it replace nearly all lines.
        let mut changes = self.changes_by(Algorithm::Myers, ranges, self.deadline);
        if self.may_remove_and_add_a_line(&changes) {
            // The exact algorithm leaves time for the other parts of the texts.
            let now = Instant::now();
            let deadline = now + self.deadline.saturating_duration_since(now) / 4;
            let fewest = self.changes_by(Algorithm::RawMyers, ranges, deadline);
            if Instant::now() < deadline {
                changes = fewest;
            } else {
                self.has_reached_limit = true;
            }
        }
        self.changes.append(&mut changes);
    }

    fn changes_by(&self, algorithm: Algorithm, ranges: &Change, deadline: Instant) -> Vec<Change> {
        let lines = self.parts(ranges).map(|it| Vec::from_iter(lines_of(it)));
        let operations =
            capture_diff_slices_deadline(algorithm, &lines[0], &lines[1], Some(deadline));
        let mut changes = Vec::new();
        let mut offsets = [ranges[0].start, ranges[1].start];
        let mut unread = lines.each_ref().map(|it| it.iter());
        for operation in operations {
            // Only the lengths are used: an empty range may have a wrong position.
            let (tag, old, new) = operation.as_tag_tuple();
            let counts = [old.len(), new.len()];
            let change = [0, 1].map(|side| {
                let start = offsets[side];
                let lines = unread[side].by_ref().take(counts[side]);
                offsets[side] += lines.map(|it| it.len()).sum::<usize>();
                start..offsets[side]
            });
            if tag != DiffTag::Equal {
                changes.push(change);
            }
        }
        changes
    }

    /// Finds whole lines that both parts contain, and returns where they are in each.
    fn common_passage(&self, parts: [&str; 2], counts: [usize; 2]) -> Option<Change> {
        // A passage of the shorter part is more likely to be in the other one.
        let is_old_shorter = counts[0] <= counts[1];
        let [short, long] = if is_old_shorter { parts } else { [parts[1], parts[0]] };
        let count = counts[0].min(counts[1]);
        // Uneven distances, so that changes at regular distances do not hit every passage.
        let first_lines = (1..PARTS).map(|it| (count * it / PARTS + it * (it - 1) / 2) % count);
        let starts: Vec<_> = first_lines.map(|it| line_bytes(short, it)).collect();
        PASSAGE_LINES.into_iter().find_map(|length| {
            let in_time = starts.iter().take_while(|_| Instant::now() < self.deadline);
            let found = in_time.filter_map(|&start| {
                let passage = &short[start..][..line_bytes(&short[start..], length)];
                let expected = (start as u64 * long.len() as u64 / short.len() as u64) as usize;
                let other = nearest(long, passage, expected)?;
                Some([start, other].map(|it| it..it + passage.len()))
            });
            // A passage that has moved is shifted more than the others, so take the median.
            let mut found: Vec<_> = found.collect();
            found.sort_by_key(|[ours, other]| other.start as i64 - ours.start as i64);
            let [ours, other] = found.get(found.len() / 2)?.clone();
            Some(if is_old_shorter { [ours, other] } else { [other, ours] })
        })
    }

    fn record(&mut self, change: Change) {
        if change.iter().any(|it| !it.is_empty()) {
            self.changes.push(change);
        }
    }

    /// If no line is both removed and added, no comparison could find fewer changes.
    fn may_remove_and_add_a_line(&self, changes: &[Change]) -> bool {
        let lines = |side: usize| {
            changes.iter().flat_map(move |it| lines_of(&self.texts[side][it[side].clone()]))
        };
        let fewer = usize::from(lines(1).count() < lines(0).count());
        let mut distinct = HashSet::new();
        lines(fewer).any(|it| distinct.insert(it) && distinct.len() > self.lines_max)
            || lines(1 - fewer).any(|it| distinct.contains(it))
    }

    fn parts(&self, ranges: &Change) -> [&'a str; 2] {
        [0, 1].map(|side| &self.texts[side][ranges[side].clone()])
    }
}

/// The offset of the occurrence of these whole lines that is closest to `expected`.
fn nearest(text: &str, lines: &str, expected: usize) -> Option<usize> {
    // Without its line feed, a line would match the beginning of a longer one.
    if !lines.ends_with('\n') {
        return None;
    }
    let (needle, middle) = (format!("\n{lines}"), text.floor_char_boundary(expected));
    let before = text[..text.floor_char_boundary(middle + needle.len())].rfind(&needle);
    let after = text[middle..].find(&needle).map(|it| middle + it);
    let offsets = before.into_iter().chain(after).map(|it| it + 1);
    offsets.chain(text.starts_with(lines).then_some(0)).min_by_key(|it| it.abs_diff(expected))
}

fn line_bytes(text: &str, count: usize) -> usize {
    lines_of(text).take(count).map(str::len).sum()
}

fn common_bytes<'a>(
    old: impl Iterator<Item = &'a str>,
    new: impl Iterator<Item = &'a str>,
) -> usize {
    old.zip(new).map_while(|(old, new)| (old == new).then_some(old.len())).sum()
}
