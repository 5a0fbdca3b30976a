//! Writes the header blocks of responses. They use no dynamic table and no Huffman coding.

use super::error::{CallError, GrpcStatus};
use super::frame::{self, END_HEADERS, END_STREAM, HEADERS};
use super::hpack::TABLE_BYTES_MAX;

/// The HPACK encoding of `:status: 200` and `content-type: application/grpc`.
const GRPC_HEADERS: &[u8] = b"\x88\x0f\x10\x10application/grpc";
const GZIP_HEADER: &[u8] = b"\x00\x0dgrpc-encoding\x04gzip";
const STATUS_OK: &[u8] = b"\x00\x0bgrpc-status\x010";
/// Sets the size of the dynamic table to 0.
const EMPTY_TABLE: &[u8] = b"\x20";

/// The HPACK state for the responses of one connection.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) enum ResponseEncoder {
    /// The client assumes a dynamic table of the initial size.
    #[default]
    InitialTable,
    /// The client has lowered its limit, so the next block must start with a size update (RFC
    /// 7541, section 4.2).
    UpdateDue,
    /// The table has the size 0, which is within any later limit.
    EmptyTable,
}

impl ResponseEncoder {
    /// Handles the client's `SETTINGS_HEADER_TABLE_SIZE`.
    pub(super) fn on_table_limit(&mut self, bytes: u32) {
        if *self == Self::InitialTable && (bytes as usize) < TABLE_BYTES_MAX {
            *self = Self::UpdateDue;
        }
    }

    /// Starts a gRPC response.
    pub(super) fn write_headers(&mut self, call: u32, is_gzip: bool, out: &mut Vec<u8>) {
        if is_gzip {
            return self.write_block(call, 0, &[GRPC_HEADERS, GZIP_HEADER].concat(), out);
        }
        self.write_block(call, 0, GRPC_HEADERS, out);
    }

    /// Ends a gRPC response with the status OK.
    pub(super) fn write_ok(&mut self, call: u32, out: &mut Vec<u8>) {
        self.write_block(call, END_STREAM, STATUS_OK, out);
    }

    /// Ends a gRPC response with an error. It is a trailers-only response unless headers were sent.
    pub(super) fn write_status(
        &mut self,
        call: u32,
        has_sent_headers: bool,
        (status, error): (GrpcStatus, CallError),
        out: &mut Vec<u8>,
    ) {
        let mut block = Vec::new();
        if !has_sent_headers {
            block.extend_from_slice(GRPC_HEADERS);
        }
        if error == CallError::Compressed {
            add_field("grpc-accept-encoding", "identity", &mut block);
        }
        // The messages are printable ASCII without `%`, so they need no percent-encoding.
        add_field("grpc-message", &error.to_string(), &mut block);
        add_field("grpc-status", &(status as u8).to_string(), &mut block);
        self.write_block(call, END_STREAM, &block, out);
    }

    /// Starts a plain HTTP response. Without a body, that also ends it.
    pub(super) fn write_http(&mut self, call: u32, status: u16, has_body: bool, out: &mut Vec<u8>) {
        let mut block = Vec::new();
        add_field(":status", &status.to_string(), &mut block);
        add_field("content-type", "text/plain; charset=utf-8", &mut block);
        if status == 405 {
            add_field("allow", "POST", &mut block);
        }
        let flags = if has_body { 0 } else { END_STREAM };
        self.write_block(call, flags, &block, out);
    }

    fn write_block(&mut self, call: u32, flags: u8, block: &[u8], out: &mut Vec<u8>) {
        let mut update = &[][..];
        if *self == Self::UpdateDue {
            *self = Self::EmptyTable;
            update = EMPTY_TABLE;
        }
        frame::write(HEADERS, flags | END_HEADERS, call, &[update, block], out);
    }
}

/// Appends a literal field. A text is cut to the length that fits a one-byte prefix.
fn add_field(name: &str, value: &str, block: &mut Vec<u8>) {
    block.push(0);
    for text in [name, value] {
        let text = &text.as_bytes()[..text.len().min(126)];
        block.push(text.len() as u8);
        block.extend_from_slice(text);
    }
}
