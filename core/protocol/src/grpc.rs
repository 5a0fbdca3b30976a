//! The server side of gRPC over HTTP/2 (RFC 9113), without I/O. Nacos clients call one unary method
//! and keep one bidirectional stream open.
//!
//! ```text
//! bytes ─► frame ─► connection ─► streams ─► requests, stream messages, refusals
//!                       │            │
//!                hpack, request    sender ◄─ responses and pushes
//! ```
//!
//! A long message for many clients is shared, not copied. All memory that clients can make the
//! server hold is counted in one [`GrpcMemory`] per core.

mod calls;
mod connection;
mod error;
mod flood;
mod frame;
mod gzip;
pub mod hpack;
mod memory;
mod message;
mod request;
mod response;
mod sender;
mod streams;
#[cfg(test)]
mod tests;

use std::borrow::Cow;

use bytes::Bytes;

pub use connection::GrpcConnection;
pub use error::{CallError, Http2Error, Http2ErrorCode};
pub use frame::measure;
pub use gzip::ListCompressor;
pub use memory::{GrpcMemory, HeldBytes, eviction_order};

/// Something that a client did.
#[derive(Debug, PartialEq, Eq)]
pub enum GrpcEvent<'a> {
    /// A unary request, to be answered with [`GrpcConnection::respond`].
    Request {
        /// The HTTP/2 stream id of the call.
        call: u32,
        /// The request message. It is borrowed if it arrived in one frame.
        message: Cow<'a, [u8]>,
    },
    /// A message on the bidirectional stream.
    StreamMessage(&'a [u8]),
    /// A call has failed, and the client has been sent the error.
    Refused(CallError),
}

/// Takes the bytes and the events of one connection.
pub trait GrpcOutput {
    /// Whether more of a message may be appended.
    fn has_room(&mut self) -> bool;
    /// The buffer for bytes that are specific to this connection.
    fn own(&mut self) -> &mut Vec<u8>;
    /// Appends part of a list without a copy. [`GrpcMemory`] already counts the list.
    fn shared(&mut self, bytes: Bytes);
    /// Asks for one call of [`GrpcConnection::on_sent`] when everything appended so far is sent.
    fn mark(&mut self);
    /// Sees a valid HPACK block before the events of its call.
    fn on_header_block(&mut self, _block: &[u8]) {}
    /// Handles an event.
    fn on_event(&mut self, event: GrpcEvent<'_>);
}
