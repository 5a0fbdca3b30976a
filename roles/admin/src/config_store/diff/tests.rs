//! Tests of the diff. They apply it more strictly than `patch`: without offsets and without fuzz.

use std::time::Duration;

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

#[test]
fn a_block_added_before_a_similar_one_keeps_its_context() {
    let rules = |names: &str| -> String {
        names.chars().map(|it| format!("- grade: 1\n  app: a\n  mode: 0\n  name: {it}\n")).collect()
    };
    let (old, new) = (format!("1\n{}", rules("abde")), format!("2\n{}", rules("abcde")));

    assert_eq!(apply(&old, &hunks(&old, &new, 100)), new);
}

#[test]
fn every_diff_applies_and_is_minimal_unless_it_is_coarse() {
    for seed in 0..2_000 {
        let [old, new] = random_texts(seed);
        let fewest = fewest_changed_lines(&old, &new);
        for (lines_max, deadline) in
            [(1_000, later()), (20, later()), (0, later()), (1_000, Instant::now())]
        {
            let hunks = hunks_until(&old, &new, lines_max, deadline);

            assert_eq!(apply(&old, &hunks), new, "seed {seed}, limit {lines_max}");
            let is_coarse = hunks.iter().any(Hunk::is_coarse);
            assert!(is_coarse || changed_lines(&hunks) == fewest, "seed {seed}, limit {lines_max}");
        }
    }
}

#[test]
fn a_text_above_the_limit_shows_only_its_changes() {
    let lines = |from: usize, to: usize| String::from_iter((from..to).map(|it| format!("{it}\n")));
    let old = lines(0, 3_000);
    for (new, changed) in [
        (format!("a\n{}b\n", lines(1, 2_999)), 4),
        (old.replace("7\n", "seven\n"), 600),
        (format!("a\n{}{}{}b\n", lines(0, 700), lines(5_000, 9_000), lines(700, 3_000)), 4_002),
        (lines(1_000, 2_000), 2_000),
        (lines(0, 1_000).replace("00\n", "\n") + &lines(1_000, 3_000), 18),
    ] {
        let hunks = hunks_until(&old, &new, 1_000, later());

        assert_eq!(apply(&old, &hunks), new);
        assert_eq!(changed_lines(&hunks), changed);
        assert!(!hunks[0].is_coarse(), "{changed}");
    }
}

#[test]
fn a_block_that_moves_from_the_middle_does_not_drag_the_rest_along() {
    let old: Vec<_> = (0..3_000).map(|it| format!("{it}\n")).collect();
    let new = [&old[1..1_450], &old[1_550..], &old[1_450..1_550]].concat().concat();

    assert_eq!(changed_lines(&hunks_until(&old.concat(), &new, 1_000, later())), 201);
}

#[test]
fn a_long_block_that_moves_is_the_only_change() {
    let old: Vec<_> = (0..4_000).map(|it| format!("{it}\n")).collect();
    let new = [&old[600..], &old[..600]].concat().concat();

    assert_eq!(changed_lines(&hunks_until(&old.concat(), &new, 10_000, later())), 1_200);
}

#[test]
fn a_diff_that_runs_out_of_time_is_coarse() {
    let [old, new] = ["a\nb\nc\n", "d\nb\ne\n"];

    assert!(hunks_until(old, new, 100, Instant::now())[0].is_coarse());
    assert!(!hunks_until(old, new, 100, later())[0].is_coarse());
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(3_600)
}

fn changed_lines(hunks: &[Hunk<'_>]) -> usize {
    hunks.iter().flat_map(Hunk::lines).filter(|it| matches!(it.0, '-' | '+')).count()
}

/// By the longest common subsequence.
fn fewest_changed_lines(old: &str, new: &str) -> usize {
    let new: Vec<_> = lines_of(new).collect();
    let mut row = vec![0; new.len() + 1];
    for line in lines_of(old) {
        let above = row.clone();
        for (at, other) in new.iter().enumerate() {
            row[at + 1] = if line == *other { above[at] + 1 } else { row[at].max(above[at + 1]) };
        }
    }
    lines_of(old).count() + new.len() - 2 * row[new.len()]
}

/// A text of few distinct lines, so that a change fits in several places, and an edited copy.
fn random_texts(mut state: u64) -> [String; 2] {
    const LINES: [&str; 9] =
        ["a\n", "b\n", "\n", "a\r\n", "服\n", "-- a\n", "@@ -1 +1 @@\n", "\\ a\n", " \r\t\n"];
    let mut below = |limit: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % limit
    };
    let kinds = 1 + below(LINES.len());
    let old: Vec<_> = (0..below(40)).map(|_| LINES[below(kinds)]).collect();
    let mut new = old.clone();
    for _ in 0..below(5) {
        let [(start, end), (from, to)] = [new.len(), old.len()].map(|length| {
            let start = below(length + 1);
            (start, length.min(start + below(6)))
        });
        match below(3) {
            0 => drop(new.drain(start..end)),
            1 => drop(new.splice(start..start, old[from..to].iter().copied())),
            _ => drop(new.splice(start..end, [LINES[below(LINES.len())]])),
        }
    }
    [old, new].map(|lines| lines.concat() + ["", "", "", "a", "\r"][below(5)])
}

/// Applies the printed form of the hunks, and checks their positions, counts and context.
fn apply(old: &str, hunks: &[Hunk<'_>]) -> String {
    let old: Vec<_> = lines_of(old).collect();
    let (mut new, mut consumed) = (Vec::<String>::new(), 0);
    for hunk in hunks {
        let header = hunk.header();
        let numbers = header.split(|it: char| !it.is_ascii_digit()).flat_map(str::parse);
        let numbers: [usize; 4] = Vec::from_iter(numbers).try_into().expect("four numbers");
        let [old_first, old_count, new_first, new_count] = numbers;
        let mut lines = Vec::<(char, String)>::new();
        for (sign, line) in hunk.lines() {
            match sign {
                '\\' => assert_eq!(lines.last_mut().and_then(|it| it.1.pop()), Some('\n')),
                _ => lines.push((sign, format!("{line}\n"))),
            }
        }
        let without = |sign| lines.iter().filter(move |it| it.0 != sign).map(|it| it.1.clone());
        // An empty range is named by the line before it.
        let start = old_first - old_count.min(1);
        assert!(consumed == 0 || start > consumed, "{header} touches the previous hunk");
        new.extend(old[consumed..start].iter().copied().map(str::to_owned));
        consumed = start + old_count;
        assert_eq!(Vec::from_iter(without('+')), old[start..consumed], "{header}");
        assert_eq!((new_first - new_count.min(1), new_count), (new.len(), without('-').count()));
        new.extend(without('-'));

        let leading = lines.iter().position(|it| it.0 != ' ').expect("a change");
        let trailing = lines.iter().rev().position(|it| it.0 != ' ').expect("a change");
        assert!(leading == 3 || leading < 3 && start == 0, "{header}: {leading} before");
        assert!(
            trailing == 3 || trailing < 3 && consumed == old.len(),
            "{header}: {trailing} after"
        );
    }
    new.extend(old[consumed..].iter().copied().map(str::to_owned));
    assert!(new.iter().rev().skip(1).all(|it| it.ends_with('\n')), "only the last line is open");
    new.concat()
}
