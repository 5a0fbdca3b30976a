//! Where the value of a name is, in properties, YAML, JSON, TOML, XML, shell variables and URLs.

use std::ops::Range;

use super::end_before;
use super::names::{is_collection, is_name_byte};

const BLANKS: [char; 2] = [' ', '\t'];
const BREAKS: [char; 2] = ['\r', '\n'];

/// A line, as far as its start tells.
#[derive(Clone, Copy)]
pub(super) struct Line {
    start: usize,
    /// Where its text begins, after blanks, list markers and comment signs.
    text_start: usize,
}

impl Line {
    pub(super) fn at(text: &str, start: usize) -> Self {
        let rest = text[start..].trim_start_matches([' ', '\t', '#', '!', '-', '\u{feff}']);
        Self { start, text_start: text.len() - rest.len() }
    }
}

/// The value that follows a name, if one does.
pub(super) fn value_after(text: &str, name: Range<usize>, line: Line) -> Option<Range<usize>> {
    let (before, rest) = (&text[..name.start], &text[name.end..]);
    if is_tag_name(before) || rest.starts_with("\">") || rest.starts_with("'>") {
        return element_text(text, name.end);
    }
    let unquoted = rest.trim_start_matches(['\\', '"', '\'']);
    let separated = without_index(unquoted).trim_start_matches(BLANKS);
    let starts_line = name.start <= line.text_start;
    let Some(value) = separated.strip_prefix([':', '=']) else {
        let start = text.len() - separated.len();
        if text[name.clone()].starts_with("--")
            && rest.starts_with(BLANKS)
            && !separated.starts_with('-')
        {
            return delimited(text, start, &BLANKS, 0);
        }
        // Properties may separate the value with a blank alone.
        let value = (starts_line && rest.starts_with(BLANKS)).then(|| start..line_end(text, start));
        return value.filter(|it| !text[it.clone()].trim_ascii().contains(BLANKS));
    };
    let ends: &[char] = if unquoted.len() < rest.len() && name.start > line.text_start + 1 {
        &[',', '}']
    } else if before.ends_with(['?', '&', ';']) && !starts_line {
        &['&', ';', '"', '<']
    } else {
        &[]
    };
    let start = text.len() - value.trim_start_matches(BLANKS).len();
    let (column, value) = (name.start.saturating_sub(line.start), &text[start..]);
    match is_collection(&text[name]) {
        true if value.starts_with('{') => Some(start + 1..closing_brace(text, start)),
        true if value.starts_with(BREAKS) || value.starts_with("# ") => {
            Some(start..indented_end(text, line_end(text, start), column, true, true))
        }
        _ => delimited(text, start, ends, column),
    }
}

/// Whether `<` or `<prefix:` precedes a name.
fn is_tag_name(before: &str) -> bool {
    let prefix = before.strip_suffix(':').map(|it| it.trim_end_matches(char::is_alphanumeric));
    prefix.unwrap_or(before).ends_with('<')
}

/// Skips the `[0]` of `passwords[0]`.
fn without_index(text: &str) -> &str {
    let inside =
        text.strip_prefix('[').map(|it| it.trim_start_matches(|it: char| it.is_ascii_digit()));
    inside.and_then(|it| it.strip_prefix(']')).unwrap_or(text)
}

/// The text of the XML element whose start tag continues at `at`, unless that has child elements.
fn element_text(text: &str, at: usize) -> Option<Range<usize>> {
    let tag_end = at + text[at..].find(['>', '<'])?;
    (text[tag_end..].starts_with('>') && !text[..tag_end].ends_with('/')).then_some(())?;
    let start = tag_end + 1;
    match text[start..].trim_ascii_start().strip_prefix("<![CDATA[") {
        Some(data) => {
            Some(text.len() - data.len()..end_before(text, text.len() - data.len(), "]]>"))
        }
        None => Some(start..end_before(text, start, "<"))
            .filter(|it| !text[it.clone()].trim_ascii().is_empty()),
    }
}

/// The value at `start`. Without quotes, it ends with its line or at one of `ends`.
fn delimited(text: &str, start: usize, ends: &[char], name_column: usize) -> Option<Range<usize>> {
    let rest = &text[start..];
    for quote in ["\"\"\"", "'''", "\\\"", "\"", "'"] {
        if rest.starts_with(quote) {
            return Some(start + quote.len()..closing_quote(text, start + quote.len(), quote));
        }
    }
    let next = rest.trim_ascii_start();
    if rest.starts_with('{') && opens_object(next) {
        return None;
    } else if rest.starts_with('[') && next[1..].trim_ascii_start().starts_with(['"', '\'']) {
        return Some(start + 1..closing_list(text, start + 1));
    } else if !ends.is_empty() {
        let length = rest.find(|it| BREAKS.contains(&it) || ends.contains(&it));
        return Some(start..length.map_or(text.len(), |it| start + it));
    }
    let mut end = line_end(text, start);
    while text[..end].ends_with('\\') && end < text.len() {
        end = line_end(text, end + if text[end..].starts_with("\r\n") { 2 } else { 1 });
    }
    let first = text[start..end].trim_ascii();
    let is_block = first.starts_with(['|', '>']) && first.len() <= 3;
    let block_end = indented_end(text, end, name_column, is_block, first.is_empty());
    Some(if is_block && block_end > end { end } else { start }..block_end)
        .filter(|it| !it.is_empty())
}

/// Whether a `{` is that of JSON or YAML, and not the first character of a password.
fn opens_object(text: &str) -> bool {
    let inside = &text[1..];
    inside.starts_with(|it: char| it.is_ascii_whitespace() || "\"'}".contains(it))
        || has_key(inside)
}

/// Whether a text starts with `name: ` or `name = `.
fn has_key(text: &str) -> bool {
    let rest = text.trim_start_matches(|it: char| {
        !it.is_ascii() || is_name_byte(it as u8) || "\"'".contains(it)
    });
    let is_mapping =
        rest.strip_prefix(':').is_some_and(|it| it.chars().next().is_none_or(char::is_whitespace));
    rest.len() < text.len() && (is_mapping || rest.trim_start_matches(BLANKS).starts_with("= "))
}

/// The end of the lines after `at` that continue a value of YAML. A nested key ends them, except in a block.
fn indented_end(
    text: &str,
    at: usize,
    name_column: usize,
    is_block: bool,
    may_list: bool,
) -> usize {
    let (mut end, mut offset) = (at, at);
    for line in text[at..].split_inclusive(BREAKS) {
        let content = line.trim_start_matches(BLANKS);
        let (column, item) = (line.len() - content.len(), content.strip_prefix("- "));
        let is_inside =
            column > name_column || (may_list && column == name_column && item.is_some());
        let is_outer_comment = !is_inside && may_list && content.starts_with('#');
        if !content.trim_ascii().is_empty() && !is_outer_comment {
            if !is_inside || (!is_block && has_key(item.unwrap_or(content))) {
                break;
            }
            end = offset + line.trim_end_matches(BREAKS).len();
        }
        offset += line.len();
    }
    end
}

fn line_end(text: &str, start: usize) -> usize {
    text[start..].find(BREAKS).map_or(text.len(), |length| start + length)
}

/// A quote closes a value if it is not escaped, and a delimiter follows. Otherwise the value has no
/// quotes, and starts with one by chance.
fn closing_quote(text: &str, start: usize, quote: &str) -> usize {
    let mut at = start;
    while let Some(length) = text[at..].find(quote) {
        let found = at + length;
        at = found + quote.len();
        let backslashes = text[start..found].bytes().rev().take_while(|it| *it == b'\\').count();
        let is_escaped = quote == "\"" && backslashes % 2 == 1;
        let is_doubled = quote == "'" && text[start..found].ends_with('\'');
        let is_delimited = text[at..]
            .chars()
            .next()
            .is_none_or(|it| it.is_whitespace() || ",;}])/>&".contains(it));
        if !is_escaped && !is_doubled && is_delimited {
            return found;
        }
    }
    text.len()
}

/// The end of the object that opens at `start`.
fn closing_brace(text: &str, start: usize) -> usize {
    let (mut depth, mut quote, mut previous) = (0_usize, None, b'{');
    let mut bytes = (start..).zip(text[start..].bytes());
    while let Some((at, byte)) = bytes.next() {
        match (quote, byte) {
            (Some(b'"'), b'\\') => _ = bytes.next(),
            (Some(open), _) => quote = (byte != open).then_some(open),
            (None, b'"' | b'\'') if b"{[,:=\\'".contains(&previous) => quote = Some(byte),
            (None, b'{') => depth += 1,
            (None, b'}') if depth == 1 => return at,
            (None, b'}') => depth -= 1,
            _ => {}
        }
        if !byte.is_ascii_whitespace() {
            previous = byte;
        }
    }
    text.len()
}

/// The end of a list of strings.
fn closing_list(text: &str, start: usize) -> usize {
    let mut brackets = text[start..].match_indices(']').map(|(at, _)| start + at);
    let closes =
        |at: &usize| text[..*at].trim_ascii_end().trim_end_matches(',').ends_with(['"', '\'']);
    brackets.find(closes).unwrap_or(text.len())
}
