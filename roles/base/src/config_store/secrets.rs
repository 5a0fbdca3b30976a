//! Finds the secrets in the content of a config entry, so that the console can mask them.
//!
//! Content may be broken or of any format, so this is one scan for the shapes that formats share, in
//! linear time. In doubt it masks too much.

mod names;
#[cfg(test)]
mod tests;
mod values;

use std::ops::Range;

use self::names::{is_name_byte, is_secret_name};
use self::values::{Line, value_after};

/// What people see in place of a secret. It is unusual enough to be refused in a content.
pub const MASK: &str = "‹••••••›";

/// How far a name or the `@` of a URL is looked for.
pub const LOOKAHEAD_BYTES: usize = 512;
const PEM_LABEL_END: &str = "KEY-----";

/// The positions of the secrets, in their order and without overlap.
pub fn find(text: &str) -> Vec<Range<usize>> {
    let mut scan = Scan { text, line: Line::at(text, 0), named_until: 0 };
    let (mut found, mut at) = (Vec::new(), 0);
    while let Some(&byte) = text.as_bytes().get(at) {
        if matches!(byte, b'\n' | b'\r') {
            scan.line = Line::at(text, at + 1);
        }
        let length = text.as_bytes()[at..].iter().take_while(|it| is_name_byte(**it)).count();
        let name = at..at + length;
        at += length.max(1);
        if let Some(secret) = (length > 0).then(|| scan.secret_after(name)).flatten() {
            at = at.max(secret.end);
            found.extend(Some(secret).filter(|it| !is_harmless(&text[it.clone()])));
        }
    }
    found
}

/// The text with each secret replaced by what `mask` makes of it. Lines keep their numbers.
pub fn replace<'a>(text: &'a str, mut mask: impl FnMut(&'a str) -> String) -> String {
    let (mut shown, mut copied) = (String::new(), 0);
    for secret in find(text) {
        shown += &text[copied..secret.start];
        for line in text[secret.clone()].split_inclusive(['\r', '\n']) {
            let (value, indented) = (line.trim_ascii(), line.trim_ascii_start());
            if value.is_empty() {
                shown += line;
                continue;
            }
            shown += &line[..line.len() - indented.len()];
            shown += &mask(value);
            shown += indented[value.len()..].trim_start_matches([' ', '\t']);
        }
        copied = secret.end;
    }
    shown + &text[copied..]
}

/// A switch, or a reference to a variable that has no default.
fn is_harmless(value: &str) -> bool {
    let variable = value.strip_prefix("${").and_then(|it| it.strip_suffix('}'));
    matches!(value.trim_ascii(), "" | "true" | "false" | "null")
        || variable.is_some_and(|it| it.bytes().all(is_name_byte))
}

struct Scan<'a> {
    text: &'a str,
    line: Line,
    /// A field `name` has named a secret, so a field `value` before this position is one.
    named_until: usize,
}

impl Scan<'_> {
    /// The secret that the word at `name` introduces.
    fn secret_after(&mut self, name: Range<usize>) -> Option<Range<usize>> {
        let (text, word) = (self.text, &self.text[name.clone()]);
        if let Some(password) =
            url_password(text, name.end).or_else(|| data_source_password(text, name.end))
        {
            return Some(password);
        } else if word.starts_with(PEM_LABEL_END) && text[..name.start].ends_with("PRIVATE ") {
            let start = name.start + PEM_LABEL_END.len();
            let label = text[..name.start]
                .trim_end_matches(|it: char| it.is_ascii_uppercase() || it == ' ');
            let is_start = text[label.len()..].starts_with("BEGIN ");
            return is_start.then(|| start..end_before(text, start, "-----END"));
        }
        let is_value = word.eq_ignore_ascii_case("value") && name.start < self.named_until;
        if is_value || (word.len() <= LOOKAHEAD_BYTES && is_secret_name(word)) {
            let value = value_after(text, name.clone(), self.line);
            self.named_until = match value {
                None if !is_value && is_given_name(text, name.start) => name.end + LOOKAHEAD_BYTES,
                None => self.named_until,
                Some(_) => 0,
            };
            return value;
        } else if ["name", "key"].iter().any(|it| word.eq_ignore_ascii_case(it))
            && !text[..name.start].ends_with("</")
        {
            self.named_until = 0;
        }
        None
    }
}

/// Whether the word at `start` is the value of a field `name` or `key`.
fn is_given_name(text: &str, start: usize) -> bool {
    let before = text.as_bytes()[..start].iter().rev().take(16);
    let letters = before.skip_while(|it| b" \t\"':=>".contains(it)).take(4);
    let mut field = Vec::from_iter(letters.map(u8::to_ascii_lowercase));
    field.reverse();
    field == b"name" || field.ends_with(b"key")
}

/// The password in Go's `user:password@tcp(host)`.
fn data_source_password(text: &str, user_end: usize) -> Option<Range<usize>> {
    let start = user_end + 1;
    text[user_end..].starts_with(':').then_some(())?;
    let rest = &text[start..text.floor_char_boundary(start + LOOKAHEAD_BYTES)];
    let word = rest.split(|it: char| it.is_ascii_whitespace() || it == '"').next()?;
    Some(start..start + word.find("@tcp(").or_else(|| word.find("@unix("))?)
}

/// The password in `scheme://user:password@host`, or in Oracle's `thin:user/password@host`.
fn url_password(text: &str, scheme_end: usize) -> Option<Range<usize>> {
    let (start, separator) = match &text[scheme_end..] {
        rest if rest.starts_with("://") => (scheme_end + 3, ':'),
        rest if rest.starts_with(':') && text[..scheme_end].ends_with("thin") => {
            (scheme_end + 1, '/')
        }
        _ => return None,
    };
    let rest = &text[start..text.floor_char_boundary(start + LOOKAHEAD_BYTES)];
    let url = rest.split(|it: char| it.is_ascii_whitespace() || "\"<".contains(it)).next()?;
    let url = url.split("://").next()?;
    let (user, password) = url[..url.rfind('@')?].split_once(separator)?;
    // A port and a path that has an `@` are no password.
    let is_port = password.split_once('/').is_some_and(|(it, _)| it.parse::<u16>().is_ok());
    let first = start + user.len() + 1;
    (!is_port && !user.contains(['/', '?'])).then_some(first..first + password.len())
}

/// The position of the next `end`, or else the end of the text.
fn end_before(text: &str, start: usize, end: &str) -> usize {
    text[start..].find(end).map_or(text.len(), |length| start + length)
}
