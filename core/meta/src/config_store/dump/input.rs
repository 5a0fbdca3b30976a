//! The bytes of a script as a stream with lookahead. UTF-16, which PowerShell writes, becomes UTF-8.

use std::io::Read;

/// Even, so that no UTF-16 unit is split.
const CHUNK_BYTES: usize = 16 << 10;
/// How far the lexer may look ahead: enough to recognize a line by its beginning.
const LOOKAHEAD_BYTES: usize = 256;

#[derive(Clone, Copy)]
enum ScriptEncoding {
    Utf8,
    Utf16(fn([u8; 2]) -> u16),
}

pub(super) struct ScriptInput<'a> {
    source: &'a mut dyn Read,
    encoding: Option<ScriptEncoding>,
    /// The first half of a surrogate pair that the next chunk completes.
    surrogate: Option<u16>,
    buffer: Vec<u8>,
    position: usize,
    is_exhausted: bool,
    pub(super) line: usize,
    /// The last byte of a line: LF, or CR in a file that has only those.
    pub(super) line_break: u8,
}

impl<'a> ScriptInput<'a> {
    pub(super) fn new(source: &'a mut dyn Read) -> Self {
        let (encoding, surrogate, buffer) = (None, None, Vec::new());
        Self {
            source,
            encoding,
            surrogate,
            buffer,
            position: 0,
            is_exhausted: false,
            line: 1,
            line_break: b'\n',
        }
    }

    /// The next bytes: at least [`LOOKAHEAD_BYTES`], unless the script ends before.
    pub(super) fn peek(&mut self) -> Result<&[u8], String> {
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

    pub(super) fn skip_while(&mut self, is_skipped: fn(u8) -> bool) -> Result<(), String> {
        while let count @ 1.. = self.peek()?.iter().take_while(|it| is_skipped(**it)).count() {
            self.consume(count);
        }
        Ok(())
    }

    fn refill(&mut self) -> Result<(), String> {
        self.buffer.drain(..std::mem::take(&mut self.position));
        let mut chunk = Vec::with_capacity(CHUNK_BYTES);
        let read = self.source.take(CHUNK_BYTES as u64).read_to_end(&mut chunk);
        self.is_exhausted = read.map_err(|error| error.to_string())? < CHUNK_BYTES;
        let encoding = *self.encoding.get_or_insert(match *chunk {
            [0xff, 0xfe, ..] | [1..=0x7f, 0, ..] => ScriptEncoding::Utf16(u16::from_le_bytes),
            [0xfe, 0xff, ..] | [0, 1..=0x7f, ..] => ScriptEncoding::Utf16(u16::from_be_bytes),
            _ => ScriptEncoding::Utf8,
        });
        if let ScriptEncoding::Utf16(unit) = encoding {
            let (pairs, odd) = chunk.as_chunks::<2>();
            let mut units = Vec::from_iter(self.surrogate);
            units.extend(pairs.iter().copied().map(unit));
            self.surrogate = units.pop_if(|it| !self.is_exhausted && (0xd800..0xdc00).contains(it));
            let text = String::from_utf16(&units).ok().filter(|_| odd.is_empty());
            chunk = text.ok_or("the text after this point is damaged UTF-16")?.into_bytes();
        }
        self.buffer.extend_from_slice(&chunk);
        Ok(())
    }
}
