//! The `textarea` for content, and how text stays unchanged on its way through one.
//!
//! A browser drops a line break that follows the start tag, replaces NUL, and submits every line
//! break as CRLF.

use std::collections::HashMap;

use maud::{Html, html};
use rollcall_core::limits;

use crate::texts::text;

/// The field for content of the type `kind`. The script `editor.js` fills the gutter and shows the hint.
pub(super) fn content_field(content: &str, kind: &str) -> Html {
    html! {
        label for="text" { span { (text("entry.content")) } }
        div.lined {
            div.gutter aria-hidden="true" { div {} }
            textarea.content #text name="content" data-kind=(kind) rows="18" required spellcheck="false" autocapitalize="off" {
                (with_guard(content))
            }
        }
        p.soft #keys hidden { (text("editor.keys")) }
    }
}

/// The markup content that makes a `textarea` hold exactly `text`, once it is escaped.
pub(super) fn with_guard(text: &str) -> String {
    format!("\n{text}")
}

/// Whether a `textarea` can hold this text.
pub(super) fn can_hold(text: &str) -> bool {
    !text.contains('\0') && (!has_many_lines(text) || uniform_ending(text).is_some())
}

fn has_many_lines(text: &str) -> bool {
    text.matches(['\r', '\n']).count() > limits::CONSOLE_COMPARED_LINES_MAX
}

/// LF or CRLF, if all lines end with it.
fn uniform_ending(text: &str) -> Option<&'static str> {
    match ["\r", "\n", "\r\n"].map(|it| text.matches(it).count()) {
        [0, ..] => Some("\n"),
        [returns, feeds, pairs] => (returns == pairs && feeds == pairs).then_some("\r\n"),
    }
}

/// The `submitted` text with the line endings of the `original` that the user edited.
///
/// A line that is still there keeps its ending, and a new line gets the most frequent one.
pub(super) fn restore_line_endings(submitted: &str, original: &str) -> String {
    if has_many_lines(submitted) || has_many_lines(original) {
        return submitted
            .replace("\r\n", "\n")
            .replace('\n', uniform_ending(original).unwrap_or("\n"));
    }
    let (new, old) = (lines(submitted), lines(original));
    let is_same = |(new, old): &(&Line<'_>, &Line<'_>)| new.text == old.text;
    let head = new.iter().zip(&old).take_while(is_same).count();
    let from_the_end = new[head..].iter().rev().zip(old[head..].iter().rev());
    let tail = from_the_end.take_while(is_same).count();
    let changed = old[head..old.len() - tail].iter();
    let moved: HashMap<_, _> = changed.map(|line| (line.text, line.ending)).collect();
    let count = |ending: &&str| old.iter().filter(|line| line.ending == *ending).count();
    // The last of several maximums wins, so LF is the default.
    let usual = ["\r", "\r\n", "\n"].into_iter().max_by_key(count);
    let mut text = String::with_capacity(submitted.len());
    for (number, line) in new.iter().enumerate() {
        let earlier = match new.len() - number {
            _ if number < head => Some(old[number].ending),
            left if left <= tail => Some(old[old.len() - left].ending),
            _ => moved.get(line.text).copied(),
        };
        text.push_str(line.text);
        if !line.ending.is_empty() {
            let ending = earlier.filter(|it| !it.is_empty()).or(usual);
            // An LF after a CR would merge with it, and the empty line between them would be lost.
            let would_merge = text.ends_with('\r') && ending == Some("\n");
            text.push_str(ending.filter(|_| !would_merge).unwrap_or("\r"));
        }
    }
    text
}

struct Line<'a> {
    text: &'a str,
    /// Empty for the last line.
    ending: &'a str,
}

fn lines(mut text: &str) -> Vec<Line<'_>> {
    let mut lines = Vec::new();
    while let Some(end) = text.bytes().position(|it| matches!(it, b'\r' | b'\n')) {
        let (line, rest) = text.split_at(end);
        let (ending, rest) = rest.split_at(if rest.starts_with("\r\n") { 2 } else { 1 });
        lines.push(Line { text: line, ending });
        text = rest;
    }
    lines.push(Line { text, ending: "" });
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    fn as_submitted(text: &str) -> String {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        text.replace('\n', "\r\n")
    }

    #[test]
    fn unedited_text_comes_back_byte_for_byte() {
        let [feeds, pairs] = ["\n", "\r\n"].map(|it| it.repeat(limits::CONSOLE_COMPARED_LINES_MAX));
        for text in ["", &feeds, &pairs, "a", "\na\n", "a\r\nb\r\n", "a\rb", "\r\n\n\ra\nb\r\n服"]
        {
            assert_eq!(restore_line_endings(&as_submitted(text), text), text);
        }
    }

    #[test]
    fn an_edit_changes_no_other_line() {
        for (original, expected) in [
            ("", "a\nb\n"),
            ("a\nb", "a\nb\nc\n"),
            ("a\r\nb\r\n", "x\r\na\r\nb"),
            ("a\r\nb\nc\r\nd\r\ne\n", "a\r\nx\r\nb\ny\r\nd\r\ne\n"),
            ("a\nb\nc\n", "c"),
        ] {
            let edited = restore_line_endings(&as_submitted(expected), original);

            assert_eq!(edited, expected);
        }
    }

    #[test]
    fn an_empty_line_after_a_lone_carriage_return_is_kept() {
        let edited = restore_line_endings("a\r\n\r\nb\r\nc\r\n", "a\rb\nc\n");

        assert_eq!(edited, "a\r\rb\nc\n");
    }
}
