//! The only place where commands write to standard output and standard error.
//!
//! Clients and peers choose much of the text that commands print. A command therefore hands over
//! lines, not bytes, and each line is escaped here: no value can drive the terminal or start a line.

use std::io::{self, ErrorKind, IsTerminal, Write};

use crate::config::redaction::redact;
use crate::log;
use crate::text::printable::{printable, printable_json};

/// Standard output cannot be written.
#[derive(Debug)]
pub struct WriteError(pub io::Error);

/// Text for standard output. Whatever can reach a terminal is escaped.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Output(String);

impl Output {
    /// One line.
    pub fn line(line: impl AsRef<str>) -> Self {
        Self::lines([line])
    }

    /// One line for each item.
    pub fn lines(lines: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        let lines = lines.into_iter();
        Self(lines.map(|line| printable(line.as_ref()) + "\n").collect())
    }

    /// A valid JSON document, on one line and with the same value.
    pub fn json(json: &str) -> Self {
        Self(printable_json(json) + "\n")
    }

    /// Text whose line breaks and tabs are kept, such as help. It must not contain values that a
    /// client or a peer chose, because they could start a line.
    pub fn local_text(text: &str) -> Self {
        let parts = text.split_inclusive(['\n', '\t']).map(|part| {
            let (content, end) = part.split_at(part.trim_end_matches(['\n', '\t']).len());
            printable(content) + end
        });
        Self(parts.collect())
    }

    /// The content of a file: exact for a pipe or a file, and escaped line by line for a terminal.
    pub fn document(text: String) -> Self {
        if !io::stdout().is_terminal() {
            return Self(text);
        }
        let end = if text.ends_with('\n') { "" } else { "\n" };
        Self::local_text(&(text.replace("\r\n", "\n") + end))
    }

    /// This text followed by `more`.
    #[must_use]
    pub fn then(mut self, more: Self) -> Self {
        self.0.push_str(&more.0);
        self
    }

    /// The text as it is printed.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Prints to standard output. A closed pipe, as in `rollcall man | head`, is not an error.
    pub fn print(&self) -> Result<(), WriteError> {
        self.print_to_reader().map(drop)
    }

    /// Prints, and returns whether standard output still has a reader.
    pub fn print_to_reader(&self) -> Result<bool, WriteError> {
        let mut output = io::stdout().lock();
        let written = output.write_all(self.0.as_bytes());
        match written.and_then(|()| output.flush()) {
            Ok(()) => Ok(true),
            Err(error) if error.kind() == ErrorKind::BrokenPipe => Ok(false),
            Err(error) => Err(WriteError(error)),
        }
    }

    /// Prints to standard error after flushing the log. A write error is ignored, since it cannot
    /// be reported.
    pub fn print_to_stderr(&self) {
        log::finish();
        let _ = io::stderr().write_all(self.0.as_bytes());
    }
}

/// Prints one line on standard error, after the program's name and without credentials.
pub fn report(line: &str) {
    Output::line(format!("rollcall: {}", redact(line))).print_to_stderr();
}

/// Prints a warning on standard error.
pub fn warn(warning: &str) {
    report(&format!("warning: {warning}"));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_value_makes_one_line() {
        let output = Output::lines(["+ a\n+ b", "c\u{2028}"]).then(Output::line("\x1b[2J"));

        assert_eq!(output.as_str(), "+ a\\n+ b\nc\\u{2028}\n\\u{1b}[2J\n");
    }

    #[test]
    fn local_text_keeps_only_its_line_breaks_and_tabs() {
        let output = Output::local_text("a\tb\n\n\x1b\rc");

        assert_eq!(output.as_str(), "a\tb\n\n\\u{1b}\\rc");
    }
}
