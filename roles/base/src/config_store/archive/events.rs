//! The YAML events of `.metadata.yml`, within bounds.
//!
//! The parser can hold a whole `[...]` or `{...}` as tokens before it returns the next event, and a
//! token is far larger than its text. So the parser receives only text whose memory is reserved.

use std::cell::Cell;
use std::iter::Chain;
use std::str::Chars;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use yaml_rust2::Event;
use yaml_rust2::parser::Parser;

use super::memory::ReaderMemory;

/// How much text the parser may read for one event. A valid item has less than half of it.
const LOOKAHEAD_CHARS_MAX: usize = 48 << 10;
const LOOKAHEAD_STEP_CHARS: usize = 1 << 10;
/// The most memory that the parser takes for one such character.
const LOOKAHEAD_CHAR_BYTES: usize = 512;
/// The parser copies the prefix of a tag for each use.
const TAG_PREFIX_BYTES_MAX: usize = 64;

/// The events of one text.
pub(super) struct Events<'a, 'm> {
    parser: Parser<MeteredChars<'a, 'm>>,
    memory: &'a ReaderMemory<'m>,
    lookahead: &'a Cell<usize>,
    /// The line of the last event.
    pub(super) line: usize,
}

impl<'a, 'm> Events<'a, 'm> {
    /// `lookahead` counts the characters that the parser has read since the last event.
    pub(super) fn new(
        text: &'a str,
        memory: &'a ReaderMemory<'m>,
        lookahead: &'a Cell<usize>,
    ) -> Self {
        // After this marker JSON cannot be the key of a mapping, so the parser need not find its end.
        let marker = if text.starts_with('{') { "--- " } else { "" };
        let chars = marker.chars().chain(text.chars());
        let parser = Parser::new(MeteredChars { chars, memory, lookahead, reserved_chars: 0 });
        Self { parser, memory, lookahead, line: 1 }
    }

    pub(super) fn next_event(&mut self) -> Result<Event, Message> {
        let parsed = self.parser.next_token();
        self.memory.check()?;
        if self.lookahead.take() > LOOKAHEAD_CHARS_MAX {
            return Err(message!(
                "zip_value_too_long",
                "a value or comment at or after line {line} is too long: limit is {limit} characters",
                line = self.line,
                limit = LOOKAHEAD_CHARS_MAX
            ));
        }
        let (event, marker) = parsed.map_err(|error| {
            message!("zip_invalid_yaml", "invalid YAML: {error}", error = error.to_string())
        })?;
        self.line = marker.line();
        if let Event::Scalar(_, _, anchor, tag)
        | Event::SequenceStart(anchor, tag)
        | Event::MappingStart(anchor, tag) = &event
        {
            // The parser keeps the name of every anchor.
            if *anchor != 0 {
                return Err(message!(
                    "zip_anchor",
                    "the anchor at line {line} is not supported",
                    line = self.line
                ));
            }
            if tag.as_ref().is_some_and(|it| it.handle.len() > TAG_PREFIX_BYTES_MAX) {
                return Err(message!(
                    "zip_tag",
                    "the tag at line {line} is not supported",
                    line = self.line
                ));
            }
        }
        Ok(event)
    }
}

/// A text that ends early if the parser reads too far ahead.
struct MeteredChars<'a, 'm> {
    chars: Chain<Chars<'a>, Chars<'a>>,
    memory: &'a ReaderMemory<'m>,
    lookahead: &'a Cell<usize>,
    reserved_chars: usize,
}

impl Iterator for MeteredChars<'_, '_> {
    type Item = char;

    fn next(&mut self) -> Option<char> {
        self.lookahead.update(|count| count + 1);
        if self.lookahead.get() > self.reserved_chars {
            if self.reserved_chars >= LOOKAHEAD_CHARS_MAX {
                return None;
            }
            self.memory.reserve(LOOKAHEAD_STEP_CHARS * LOOKAHEAD_CHAR_BYTES).ok()?;
            self.reserved_chars += LOOKAHEAD_STEP_CHARS;
        }
        self.chars.next()
    }
}
