//! The HTTP/2 header blocks of a gRPC client. All calls have the same fields, so they are encoded once.

use rollcall_protocol::grpc::hpack::{HpackDecoder, HpackField, TABLE_BYTES_MAX};

use crate::load::link::Failure;
use crate::peers::http2::{END_HEADERS, END_STREAM, Frame, HEADERS, PADDED, frame};

const CALL_PATH: &str = "/Request/request";
const PUSH_PATH: &str = "/BiRequestStream/requestBiStream";
const HAS_PRIORITY: u8 = 0x20;
const PRIORITY_BYTES: usize = 5;
const BLOCK_BYTES_MAX: usize = 1 << 20;

/// References to HPACK's static table.
const METHOD_POST: u8 = 0x83;
const SCHEME_HTTP: u8 = 0x86;
const SCHEME_HTTPS: u8 = 0x87;
/// References to the fields that the first call has added to the dynamic table, oldest first.
const INDEXED_FIELDS: [u8; 5] = [0xc2, 0xc1, 0xc0, 0xbf, 0xbe];
/// The first byte of a literal field that enters the dynamic table, and of one that does not.
const WITH_INDEXING: u8 = 0x40;
const WITHOUT_INDEXING: u8 = 0;
/// Sets the size of the dynamic table to 0.
const NO_TABLE: u8 = 0x20;

pub(super) struct RequestHeaders {
    authority: String,
    scheme: u8,
    uses_table: bool,
    /// The block of every further call. It is empty before the first.
    call_block: Vec<u8>,
}

impl RequestHeaders {
    pub(super) fn new(authority: String, is_tls: bool) -> Self {
        Self {
            authority,
            scheme: if is_tls { SCHEME_HTTPS } else { SCHEME_HTTP },
            uses_table: true,
            call_block: Vec::new(),
        }
    }

    pub(super) fn on_table_size(&mut self, bytes: usize) {
        if bytes < TABLE_BYTES_MAX {
            self.uses_table = false;
            self.call_block = self.literal_block(CALL_PATH, WITHOUT_INDEXING);
        }
    }

    pub(super) fn write_call(&mut self, stream: u32, out: &mut Vec<u8>) {
        if !self.call_block.is_empty() {
            return frame(HEADERS, END_HEADERS, stream, &self.call_block, out);
        }
        let block = self.literal_block(CALL_PATH, WITH_INDEXING);
        frame(HEADERS, END_HEADERS, stream, &block, out);
        self.call_block = [&[METHOD_POST, self.scheme][..], &INDEXED_FIELDS].concat();
    }

    pub(super) fn write_push_stream(&self, stream: u32, out: &mut Vec<u8>) {
        let block = self.literal_block(PUSH_PATH, WITHOUT_INDEXING);
        frame(HEADERS, END_HEADERS, stream, &block, out);
    }

    fn literal_block(&self, path: &str, indexing: u8) -> Vec<u8> {
        let mut block = Vec::from_iter((!self.uses_table).then_some(NO_TABLE));
        block.extend([METHOD_POST, self.scheme]);
        for (name, value) in [
            (":path", path),
            (":authority", self.authority.as_str()),
            ("content-type", "application/grpc"),
            ("te", "trailers"),
            ("grpc-accept-encoding", "gzip"),
        ] {
            block.push(indexing);
            write_string(name, &mut block);
            write_string(value, &mut block);
        }
        block
    }
}

fn write_string(text: &str, block: &mut Vec<u8>) {
    block.push(text.len().min(0x7f) as u8);
    if let Some(mut rest) = text.len().checked_sub(0x7f) {
        while rest >= 0x80 {
            block.push(rest as u8 | 0x80);
            rest >>= 7;
        }
        block.push(rest as u8);
    }
    block.extend_from_slice(text.as_bytes());
}

/// The value of `grpc-message`, or `None` for any other field.
#[derive(Clone)]
pub(super) struct StatusMessage(pub(super) Option<String>);

impl StatusMessage {
    fn decode(value: &[u8]) -> String {
        percent_encoding::percent_decode(value).decode_utf8_lossy().into_owned()
    }
}

impl HpackField for StatusMessage {
    fn new(name: &[u8], value: &[u8]) -> Self {
        Self((name == b"grpc-message").then(|| Self::decode(value)))
    }

    fn with_value(&self, value: &[u8]) -> Self {
        Self(self.0.as_ref().map(|_| Self::decode(value)))
    }
}

#[derive(Default)]
pub(super) struct ResponseHeaders {
    decoder: HpackDecoder<StatusMessage>,
    block: Vec<u8>,
    ends_stream: bool,
}

impl ResponseHeaders {
    /// Takes a HEADERS or CONTINUATION frame. Returns the status if the frame ends its stream.
    pub(super) fn on_frame(&mut self, frame: &Frame<'_>) -> Result<Option<StatusMessage>, Failure> {
        let mut fragment = frame.payload;
        if frame.kind == HEADERS {
            self.ends_stream = frame.has(END_STREAM);
            let padding = fragment.first().copied().filter(|_| frame.has(PADDED));
            let start = usize::from(frame.has(PADDED))
                + PRIORITY_BYTES * usize::from(frame.has(HAS_PRIORITY));
            let end = fragment.len().saturating_sub(padding.map_or(0, usize::from));
            fragment = fragment.get(start..end).ok_or("truncated HTTP/2 headers")?;
        }
        self.block.extend_from_slice(fragment);
        if self.block.len() > BLOCK_BYTES_MAX {
            return Err(format!("HTTP/2 headers exceed {BLOCK_BYTES_MAX} bytes").into());
        } else if !frame.has(END_HEADERS) {
            return Ok(None);
        }
        let mut message = None;
        self.decoder.decode(&self.block, |field| message = field.0.or(message.take()))?;
        self.block.clear();
        Ok(self.ends_stream.then_some(StatusMessage(message)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::http2::first_frame;

    #[derive(Clone)]
    struct Value(String);

    impl HpackField for Value {
        fn new(_: &[u8], value: &[u8]) -> Self {
            Self(value.escape_ascii().to_string())
        }

        fn with_value(&self, value: &[u8]) -> Self {
            Self::new(&[], value)
        }
    }

    #[test]
    fn every_call_has_the_same_fields_with_or_without_a_table() {
        let host = "h".repeat(259);
        let (mut headers, mut out) = (RequestHeaders::new(host.clone(), true), Vec::new());
        headers.write_call(1, &mut out);
        headers.write_push_stream(3, &mut out);
        headers.write_call(5, &mut out);
        headers.on_table_size(0);
        headers.write_call(7, &mut out);

        let (mut decoder, mut rest) = (HpackDecoder::<Value>::default(), &out[..]);
        for path in [CALL_PATH, PUSH_PATH, CALL_PATH, CALL_PATH] {
            let (frame, len) = first_frame(rest).expect("valid").expect("complete");
            let mut values = Vec::new();
            decoder.decode(frame.payload, |it| values.push(it.0)).expect("valid");
            assert_eq!(
                values.join(" "),
                format!("POST https {path} {host} application/grpc trailers gzip")
            );
            rest = &rest[len..];
        }
        assert_eq!(decoder.table_bytes(), 0);
    }
}
