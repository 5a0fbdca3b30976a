//! Makes text that a client or a peer chose safe to show on a terminal.
//!
//! Backslashes stay as they are, so ordinary values are unchanged and escaping twice does no harm.

use std::fmt::{self, Write};

/// Whether a character can drive a terminal, end a line or reorder the text around it.
fn is_control(letter: char) -> bool {
    let is_line_separator = matches!(letter, '\u{2028}' | '\u{2029}');
    let is_bidirectional = matches!(
        letter,
        '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
    );
    letter.is_control() || is_line_separator || is_bidirectional
}

/// A writer that escapes control characters, as in `\n` and `\u{1b}`.
pub(crate) struct EscapingWriter<W>(pub(crate) W);

impl<W: Write> Write for EscapingWriter<W> {
    fn write_str(&mut self, text: &str) -> fmt::Result {
        text.chars().try_for_each(|letter| {
            if is_control(letter) {
                write!(self.0, "{}", letter.escape_default())
            } else {
                self.0.write_char(letter)
            }
        })
    }
}

/// Escapes control characters, so that the text stays on one line and cannot drive the terminal.
pub fn printable(text: &str) -> String {
    let mut writer = EscapingWriter(String::with_capacity(text.len()));
    // Writing to a string cannot fail.
    let _ = writer.write_str(text);
    writer.0
}

/// The same JSON value on one line and without control characters. `json` must be valid.
pub fn printable_json(json: &str) -> String {
    let json = json.trim_end();
    // Without an early exit, the compiler uses vector instructions.
    if json.bytes().fold(true, |is_plain, byte| is_plain & matches!(byte, b' '..=b'~')) {
        return json.to_owned();
    }
    let mut printable = String::with_capacity(json.len());
    for letter in json.chars() {
        match letter {
            // JSON allows these only between tokens, and the other control characters only in strings.
            '\n' | '\r' | '\t' => printable.push(' '),
            _ if is_control(letter) => printable.push_str(&format!("\\u{:04x}", u32::from(letter))),
            _ => printable.push(letter),
        }
    }
    printable
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn control_characters_are_escaped_and_ordinary_text_is_not() {
        let ordinary = r#"10.0.0.7:80?a=b&c="d" C:\temp 服务 é 👩‍💻"#;

        assert_eq!(printable(ordinary), ordinary);
        assert_eq!(
            printable("\0\t\n\r\x1b\x7f\u{85}\u{9b}\u{2028}\u{202e}\u{2066}"),
            r"\u{0}\t\n\r\u{1b}\u{7f}\u{85}\u{9b}\u{2028}\u{202e}\u{2066}"
        );
    }

    #[test]
    fn json_keeps_its_value_and_has_no_control_characters() {
        let value = json!({ "a\u{9b}": [('\0'..'\u{3000}').collect::<String>(), "\\\u{7f}"] });
        let pretty = serde_json::to_string_pretty(&value).expect("JSON");

        let text = printable_json(&pretty);

        assert!(!text.contains(is_control));
        assert_eq!(serde_json::from_str::<Value>(&text).expect("JSON"), value);
    }
}
