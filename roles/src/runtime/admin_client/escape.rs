//! Makes text from a peer safe to print on a terminal.

/// How much of a peer's text an error quotes.
const QUOTED_CHARS_MAX: usize = 500;

/// Escapes control characters, so that the text stays on one line and cannot drive the terminal.
pub(crate) fn printable(text: &str) -> String {
    let mut printable = String::with_capacity(text.len());
    for letter in text.chars() {
        if letter.is_control() {
            printable.extend(letter.escape_default());
        } else {
            printable.push(letter);
        }
    }
    printable
}

/// Shortens and escapes a peer's text for a one-line error.
pub(super) fn quoted(text: &str) -> String {
    let text: String = text.chars().take(QUOTED_CHARS_MAX).collect();
    printable(&text)
}
