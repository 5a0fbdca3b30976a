//! A position in a YAML text, with the rules for spaces, comments and line breaks.

use rollcall_protocol::encoding::saved_text::BYTE_ORDER_MARK;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use crate::operations::config_checks::syntax::{Finding, broken_at};

/// Stands for the end of the text, which cannot contain this character.
const END: char = '\0';

#[derive(Clone, Copy)]
pub(super) struct Cursor<'a> {
    text: &'a str,
    offset: usize,
    line_offset: usize,
}

pub(super) fn is_line_end(letter: char) -> bool {
    matches!(letter, '\n' | '\r' | '\u{85}' | '\u{2028}' | '\u{2029}' | END)
}

pub(super) fn is_blank(letter: char) -> bool {
    matches!(letter, ' ' | '\t') || is_line_end(letter)
}

fn is_forbidden(letter: char) -> bool {
    letter.is_control() && !matches!(letter, '\t' | '\n' | '\r' | '\u{85}')
        || matches!(letter, '\u{fffe}' | '\u{ffff}')
}

impl<'a> Cursor<'a> {
    /// Fails if the text has a character that YAML allows nowhere, not even in a comment.
    pub(super) fn new(text: &'a str) -> Result<Self, Finding> {
        // The caller has removed one mark, as Java's decoder does. SnakeYAML skips another.
        let text = text.strip_prefix(BYTE_ORDER_MARK).unwrap_or(text);
        let cursor = Self { text, offset: 0, line_offset: 0 };
        let Some((offset, letter)) = text.char_indices().find(|it| is_forbidden(it.1)) else {
            return Ok(cursor);
        };
        let why = message!(
            "yaml_invisible",
            "the invisible character U+{code} is not allowed",
            code = format_args!("{:04X}", u32::from(letter))
        );
        Err(Self { offset, ..cursor }.broken(why))
    }

    pub(super) fn broken(&self, why: Message) -> Finding {
        broken_at(self.line(), why)
    }

    /// The line number that an editor shows. This reads all the text before the position.
    pub(super) fn line(&self) -> usize {
        let before = &self.text[..self.offset];
        1 + before.matches(['\n', '\r']).count() - before.matches("\r\n").count()
    }

    /// In bytes, which is exact for indentation.
    pub(super) fn column(&self) -> usize {
        self.offset - self.line_offset
    }

    pub(super) fn rest(&self) -> &'a str {
        &self.text[self.offset..]
    }

    pub(super) fn since(&self, start: Self) -> &'a str {
        &self.text[start.offset..self.offset]
    }

    /// The text since `start`, if that is on the same line.
    pub(super) fn line_since(&self, start: Self) -> Option<&'a str> {
        (start.line_offset == self.line_offset).then(|| self.since(start))
    }

    pub(super) fn peek(&self) -> char {
        self.rest().chars().next().unwrap_or(END)
    }

    pub(super) fn peek_second(&self) -> char {
        self.rest().chars().nth(1).unwrap_or(END)
    }

    pub(super) fn is_at_end(&self) -> bool {
        self.offset == self.text.len()
    }

    /// Whether only a comment is left of the line.
    pub(super) fn is_at_line_end(&self) -> bool {
        self.peek() == '#' || is_line_end(self.peek())
    }

    pub(super) fn is_first_on_line(&self) -> bool {
        self.text[self.line_offset..self.offset].bytes().rev().all(|it| it == b' ')
    }

    /// Whether this sign is next, with a blank after it.
    pub(super) fn is_at_indicator(&self, sign: char) -> bool {
        self.peek() == sign && is_blank(self.peek_second())
    }

    /// `marker` is `---` or `...`.
    pub(super) fn is_at_marker(&self, marker: &str) -> bool {
        let is_separate = |rest: &str| rest.chars().next().is_none_or(is_blank);
        self.column() == 0 && self.rest().strip_prefix(marker).is_some_and(is_separate)
    }

    pub(super) fn is_at_document_end(&self) -> bool {
        self.is_at_end()
            || self.is_at_marker("---")
            || self.is_at_marker("...")
            || self.column() == 0 && self.peek() == '%'
    }

    /// Consumes the next character, which must not be a line break.
    pub(super) fn take(&mut self) -> char {
        let letter = self.rest().chars().next();
        self.offset += letter.map_or(0, char::len_utf8);
        letter.unwrap_or(END)
    }

    pub(super) fn eat(&mut self, letter: char) -> bool {
        self.peek() == letter && self.take() == letter
    }

    pub(super) fn eat_marker(&mut self, marker: &str) -> bool {
        let is_there = self.is_at_marker(marker);
        self.offset += if is_there { marker.len() } else { 0 };
        is_there
    }

    pub(super) fn eat_line_break(&mut self) -> bool {
        if self.is_at_end() || !is_line_end(self.peek()) {
            return false;
        }
        if self.take() == '\r' {
            self.eat('\n');
        }
        self.line_offset = self.offset;
        true
    }

    /// `is_wanted` must refuse line breaks.
    pub(super) fn take_while(&mut self, is_wanted: impl Fn(char) -> bool) -> &'a str {
        let rest = self.rest();
        let taken = &rest[..rest.find(|it| !is_wanted(it)).unwrap_or(rest.len())];
        self.offset += taken.len();
        taken
    }

    pub(super) fn take_line(&mut self) -> &'a str {
        self.take_while(|it| !is_line_end(it))
    }

    pub(super) fn take_word(&mut self) -> &'a str {
        self.take_while(|it| !is_blank(it))
    }

    /// Skips the spaces between two tokens. SnakeYAML allows no tab there.
    pub(super) fn skip_spaces(&mut self) -> Result<(), Finding> {
        self.take_while(|it| it == ' ');
        match self.peek() {
            '\t' => Err(self.broken(message!("yaml_tab", "a tab is not allowed here; use spaces"))),
            _ => Ok(()),
        }
    }

    /// Skips spaces, comments and line breaks.
    pub(super) fn skip_gap(&mut self) -> Result<(), Finding> {
        loop {
            self.skip_spaces()?;
            if self.peek() == '#' {
                self.take_line();
            }
            if !self.eat_line_break() {
                return Ok(());
            }
        }
    }
}
