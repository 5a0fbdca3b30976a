//! The errors that end a connection or a call, and how each is reported to the client.

use crate::limits;

/// The error code of a GOAWAY or RST_STREAM frame (RFC 9113, section 7).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Http2ErrorCode {
    /// An orderly end.
    NoError = 0,
    /// A protocol violation without a more specific code.
    Protocol = 1,
    /// A failure of this node.
    Internal = 2,
    /// A flow-control window exceeds its maximum.
    FlowControl = 3,
    /// A frame arrived after the end of its stream.
    StreamClosed = 5,
    /// A frame has an invalid length.
    FrameSize = 6,
    /// The call was not processed, so the client may retry it.
    RefusedStream = 7,
    /// The response stays incomplete.
    Cancel = 8,
    /// A header block cannot be decoded.
    Compression = 9,
    /// The client exceeds a limit.
    EnhanceYourCalm = 11,
}

/// A violation of HTTP/2 or of a limit. It ends the connection, unless a [`CallError`] wraps it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Http2Error {
    /// The client does not speak HTTP/2.
    #[error("invalid HTTP/2 connection preface")]
    Preface,
    /// A frame is not allowed at this point, or a request is malformed.
    #[error("HTTP/2 protocol error: {0}")]
    Protocol(&'static str),
    /// A window exceeds its maximum.
    #[error("HTTP/2 flow-control window above its maximum")]
    FlowControl,
    /// A frame arrived after the client had ended or reset its stream.
    #[error("HTTP/2 frame on a closed stream")]
    StreamClosed,
    /// A frame has an invalid length.
    #[error("invalid HTTP/2 frame size")]
    FrameSize,
    /// A header block cannot be decoded.
    #[error("invalid HTTP/2 header block")]
    Compression,
    /// A header block exceeds the limit.
    #[error("HTTP/2 header block too large: limit is {} bytes", limits::GRPC_HEAD_BYTES_MAX)]
    HeadersTooLarge,
    /// A header block was not completed in time.
    #[error("HTTP/2 header block not completed in time")]
    HeadersTimeout,
    /// The client sent too many frames that carry no request.
    #[error(
        "too many HTTP/2 control frames, resets or failed calls: limit is {} per second",
        limits::GRPC_CONTROL_FRAMES_PER_SECOND
    )]
    Flood,
    /// The incomplete requests of the core exceed their limit.
    #[error("incomplete requests exceed this core's memory limit")]
    Memory,
    /// The client does not read, and its messages exceed a limit.
    #[error("unread messages exceed the memory limit")]
    Unread,
}

impl Http2Error {
    /// The code that reports this error.
    pub fn code(self) -> Http2ErrorCode {
        match self {
            Self::Preface | Self::Protocol(_) => Http2ErrorCode::Protocol,
            Self::FlowControl => Http2ErrorCode::FlowControl,
            Self::StreamClosed => Http2ErrorCode::StreamClosed,
            Self::FrameSize => Http2ErrorCode::FrameSize,
            Self::Compression => Http2ErrorCode::Compression,
            Self::HeadersTooLarge
            | Self::HeadersTimeout
            | Self::Flood
            | Self::Memory
            | Self::Unread => Http2ErrorCode::EnhanceYourCalm,
        }
    }
}

/// Why one call failed. The connection stays open, unless the call is its bidirectional stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// A violation of HTTP/2 that affects only this stream.
    #[error(transparent)]
    Http2(#[from] Http2Error),
    /// The connection has reached its limit of calls.
    #[error("too many concurrent gRPC calls: limit is {}", limits::GRPC_CALLS_MAX)]
    TooManyCalls,
    /// The client left the call's window closed for too long.
    #[error("gRPC response not read in time")]
    ResponseTimeout,
    /// The HTTP method is not POST.
    #[error("only gRPC is served over HTTP/2: the method must be POST")]
    Method,
    /// The content type is not that of gRPC.
    #[error("only gRPC is served over HTTP/2: the content type must be application/grpc")]
    ContentType,
    /// The decoded headers exceed the limit.
    #[error("request headers too large: limit is {} bytes", limits::GRPC_HEAD_BYTES_MAX)]
    HeadersTooLarge,
    /// The path names no method of Nacos.
    #[error("unknown gRPC method")]
    UnknownMethod,
    /// A unary call has no message, or several.
    #[error("a unary gRPC call takes exactly one message")]
    MessageCount,
    /// The call ended within a message.
    #[error("truncated gRPC message")]
    Truncated,
    /// The compression flag is invalid, or is set without `grpc-encoding`.
    #[error("invalid compression flag in a gRPC message")]
    CompressionFlag,
    /// A message is compressed.
    #[error("compressed gRPC messages are not supported: use the encoding identity")]
    Compressed,
    /// A message exceeds the limit.
    #[error("gRPC message of {bytes} bytes: limit is {limit}")]
    TooLarge {
        /// The announced length.
        bytes: usize,
        limit: usize,
    },
    /// A message was not completed in time.
    #[error("gRPC message not completed in time")]
    RequestTimeout,
    /// The incomplete requests of the core exceed their limit.
    #[error("incomplete requests exceed this core's memory limit")]
    Memory,
    /// The responses that wait for this client exceed their limit.
    #[error("unread gRPC responses: limit is {} bytes", limits::SEND_QUEUE_CLOSE_BYTES)]
    Unread,
}

/// A gRPC status code.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrpcStatus {
    DeadlineExceeded = 4,
    ResourceExhausted = 8,
    Unimplemented = 12,
    Internal = 13,
}

/// How the client learns of a [`CallError`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ErrorReply {
    Reset(Http2ErrorCode),
    /// An HTTP status with a line of text. A client that does not speak gRPC would take a gRPC
    /// status for success, because it comes with the HTTP status 200.
    Http(u16),
    Status(GrpcStatus),
}

impl CallError {
    pub(super) fn reply(self) -> ErrorReply {
        match self {
            Self::Http2(error) => ErrorReply::Reset(error.code()),
            Self::TooManyCalls => ErrorReply::Reset(Http2ErrorCode::RefusedStream),
            Self::ResponseTimeout => ErrorReply::Reset(Http2ErrorCode::Cancel),
            Self::Method => ErrorReply::Http(405),
            Self::ContentType => ErrorReply::Http(415),
            Self::HeadersTooLarge => ErrorReply::Http(431),
            Self::UnknownMethod | Self::MessageCount | Self::Compressed => {
                ErrorReply::Status(GrpcStatus::Unimplemented)
            }
            Self::Truncated | Self::CompressionFlag => ErrorReply::Status(GrpcStatus::Internal),
            Self::TooLarge { .. } | Self::Memory | Self::Unread => {
                ErrorReply::Status(GrpcStatus::ResourceExhausted)
            }
            Self::RequestTimeout => ErrorReply::Status(GrpcStatus::DeadlineExceeded),
        }
    }
}
