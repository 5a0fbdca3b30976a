//! The bytes of a script as a stream with lookahead. UTF-16, which PowerShell writes, becomes UTF-8.

use std::io::Read;

use encoding_rs::{Decoder, DecoderResult, UTF_16BE, UTF_16LE};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

const CHUNK_BYTES: usize = 16 << 10;
/// How far the lexer may look ahead: enough to recognize a line by its beginning.
const LOOKAHEAD_BYTES: usize = 256;

pub(super) struct ScriptInput<'a> {
    source: &'a mut dyn Read,
    is_started: bool,
    /// `None` for UTF-8. It is not checked here, because other tables may hold any bytes.
    utf16: Option<Decoder>,
    buffer: Vec<u8>,
    position: usize,
    is_exhausted: bool,
    pub(super) line: usize,
    /// The last byte of a line: LF, or CR in a file that has only those.
    pub(super) line_break: u8,
}

impl<'a> ScriptInput<'a> {
    pub(super) fn new(source: &'a mut dyn Read) -> Self {
        Self {
            source,
            is_started: false,
            utf16: None,
            buffer: Vec::new(),
            position: 0,
            is_exhausted: false,
            line: 1,
            line_break: b'\n',
        }
    }

    /// The next bytes: at least [`LOOKAHEAD_BYTES`], unless the script ends before.
    pub(super) fn peek(&mut self) -> Result<&[u8], Message> {
        if self.buffer.len() - self.position < LOOKAHEAD_BYTES && !self.is_exhausted {
            self.refill()?;
        }
        Ok(&self.buffer[self.position..])
    }

    /// Consumes and returns bytes that [`Self::peek`] has returned.
    pub(super) fn consume(&mut self, count: usize) -> &[u8] {
        let bytes = &self.buffer[self.position..self.position + count];
        self.position += count;
        self.line += bytes.iter().filter(|it| **it == self.line_break).count();
        bytes
    }

    pub(super) fn skip_while(&mut self, is_skipped: fn(u8) -> bool) -> Result<(), Message> {
        while let count @ 1.. = self.peek()?.iter().take_while(|it| is_skipped(**it)).count() {
            self.consume(count);
        }
        Ok(())
    }

    fn refill(&mut self) -> Result<(), Message> {
        self.buffer.drain(..std::mem::take(&mut self.position));
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = self.source.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        self.is_exhausted = read.map_err(Message::verbatim)? < CHUNK_BYTES;
        if !std::mem::replace(&mut self.is_started, true) {
            self.utf16 = match *chunk {
                [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => Some(UTF_16LE.new_decoder()),
                [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => Some(UTF_16BE.new_decoder()),
                _ => None,
            };
        }
        if let Some(decoder) = &mut self.utf16 {
            // Two bytes become at most three.
            let mut text = String::with_capacity(2 * CHUNK_BYTES);
            let (result, _) =
                decoder.decode_to_string_without_replacement(&chunk, &mut text, self.is_exhausted);
            if result != DecoderResult::InputEmpty {
                return Err(message!(
                    "dump_damaged_utf16",
                    "the text after this point is damaged UTF-16"
                ));
            }
            chunk = text.into_bytes();
        }
        self.buffer.extend_from_slice(&chunk);
        Ok(())
    }
}
