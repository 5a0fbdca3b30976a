//! The headers of a request: whether they are well-formed (RFC 9113, section 8), and which gRPC
//! method they call.
//!
//! gRPC also requires `content-type` and `te`. Both may be missing here, because hand-written
//! clients omit them.

use crate::limits;

use super::error::{CallError, Http2Error};
use super::hpack::{HpackDecoder, HpackField};

/// The paths of the two gRPC methods.
pub(super) const UNARY_PATH: &[u8] = b"/Request/request";
pub(super) const STREAM_PATH: &[u8] = b"/BiRequestStream/requestBiStream";
const GRPC_TYPE: &[u8] = b"application/grpc";

/// A gRPC method of Nacos.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum GrpcMethod {
    Unary,
    Stream,
}

/// The meaning of a header field.
#[derive(Clone, Copy, Debug)]
pub(super) struct RequestField {
    name: FieldName,
    value: FieldValue,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FieldName {
    Method,
    Scheme,
    Path,
    Authority,
    ContentType,
    ContentLength,
    Encoding,
    AcceptEncoding,
    Te,
    ConnectionSpecific,
    Invalid,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum FieldValue {
    Method(HttpMethod),
    Path(RequestPath),
    ContentLength(u64),
    ContentType { is_grpc: bool },
    Compressed,
    AcceptsGzip,
    Invalid,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum HttpMethod {
    Post,
    Head,
    Connect,
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestPath {
    Known(GrpcMethod),
    /// It has the form `/service/method`.
    Unknown,
    NotGrpc,
}

impl FieldName {
    fn of(name: &[u8]) -> Self {
        let is_allowed = |byte: &u8| matches!(byte, b'!'..=b'9' | b';'..=b'@' | b'['..=b'~');
        match name {
            b":method" => Self::Method,
            b":scheme" => Self::Scheme,
            b":path" => Self::Path,
            b":authority" => Self::Authority,
            b"content-type" => Self::ContentType,
            b"content-length" => Self::ContentLength,
            b"grpc-encoding" => Self::Encoding,
            b"grpc-accept-encoding" => Self::AcceptEncoding,
            b"te" => Self::Te,
            b"connection" | b"keep-alive" | b"proxy-connection" | b"transfer-encoding"
            | b"upgrade" => Self::ConnectionSpecific,
            _ if name.is_empty() || !name.iter().all(is_allowed) => Self::Invalid,
            _ => Self::Other,
        }
    }

    /// A bit of its own for each pseudo-header, and 0 for other names.
    fn pseudo_bit(self) -> u8 {
        match self {
            Self::Method => METHOD,
            Self::Scheme => SCHEME,
            Self::Path => PATH,
            Self::Authority => AUTHORITY,
            _ => 0,
        }
    }
}

const METHOD: u8 = 1;
const SCHEME: u8 = 2;
const PATH: u8 = 4;
const AUTHORITY: u8 = 8;

impl FieldValue {
    fn of(name: FieldName, value: &[u8]) -> Self {
        match (name, value) {
            (FieldName::Method, b"POST") => Self::Method(HttpMethod::Post),
            (FieldName::Path, UNARY_PATH) => Self::Path(RequestPath::Known(GrpcMethod::Unary)),
            (FieldName::Path, STREAM_PATH) => Self::Path(RequestPath::Known(GrpcMethod::Stream)),
            (_, [b' ' | b'\t', ..] | [.., b' ' | b'\t']) => Self::Invalid,
            _ if value.iter().any(|byte| matches!(byte, 0 | b'\r' | b'\n')) => Self::Invalid,
            (FieldName::Method | FieldName::Scheme, []) => Self::Invalid,
            (FieldName::Method, b"HEAD") => Self::Method(HttpMethod::Head),
            (FieldName::Method, b"CONNECT") => Self::Method(HttpMethod::Connect),
            (FieldName::Method, _) => Self::Method(HttpMethod::Other),
            (FieldName::Path, [b'/', ..] | b"*") => {
                match value.iter().filter(|&&byte| byte == b'/').count() {
                    2 => Self::Path(RequestPath::Unknown),
                    _ => Self::Path(RequestPath::NotGrpc),
                }
            }
            (FieldName::Path, _) => Self::Invalid,
            (FieldName::ContentType, _) => Self::ContentType { is_grpc: is_grpc_type(value) },
            (FieldName::ContentLength, _) => {
                parse_length(value).map_or(Self::Invalid, Self::ContentLength)
            }
            (FieldName::Encoding, _) if value != b"identity" => Self::Compressed,
            (FieldName::AcceptEncoding, _)
                if value.split(|&it| it == b',').any(|it| it.trim_ascii() == b"gzip") =>
            {
                Self::AcceptsGzip
            }
            (FieldName::Te, _) if !value.eq_ignore_ascii_case(b"trailers") => Self::Invalid,
            _ => Self::Other,
        }
    }
}

/// Accepts a subtype or parameters, but not `application/grpc-web`, which is another protocol.
fn is_grpc_type(value: &[u8]) -> bool {
    let parts = value.split_at_checked(GRPC_TYPE.len());
    parts.is_some_and(|(start, rest)| {
        start.eq_ignore_ascii_case(GRPC_TYPE) && matches!(rest, [] | [b'+' | b';' | b' ', ..])
    })
}

fn parse_length(value: &[u8]) -> Option<u64> {
    let digits = str::from_utf8(value).ok()?;
    digits.parse().ok().filter(|_| !digits.starts_with('+'))
}

impl HpackField for RequestField {
    fn new(name: &[u8], value: &[u8]) -> Self {
        let name = FieldName::of(name);
        let value = FieldValue::of(name, value);
        Self { name, value }
    }

    fn with_value(&self, value: &[u8]) -> Self {
        let value = FieldValue::of(self.name, value);
        Self { value, ..*self }
    }
}

/// What the server uses of a header block.
#[derive(Debug, Default)]
pub(super) struct HeaderList {
    pseudo_bits: u8,
    has_regular: bool,
    /// The first reason why the block is malformed.
    malformed: Option<&'static str>,
    method: Option<HttpMethod>,
    path: Option<RequestPath>,
    has_grpc_type: Option<bool>,
    bytes: usize,
    pub(super) content_length: Option<u64>,
    /// Whether `grpc-encoding` names a compression.
    pub(super) has_encoding: bool,
    pub(super) accepts_gzip: bool,
}

impl HeaderList {
    pub(super) fn decode(
        hpack: &mut HpackDecoder<RequestField>,
        block: &[u8],
    ) -> Result<Self, Http2Error> {
        let mut list = Self::default();
        let bytes = hpack.decode(block, |field| {
            let added = list.add(field);
            list.malformed = list.malformed.or(added.err());
        })?;
        Ok(Self { bytes, ..list })
    }

    fn add(&mut self, RequestField { name, value }: RequestField) -> Result<(), &'static str> {
        match name.pseudo_bit() {
            0 => self.has_regular = true,
            _ if self.has_regular => return Err("pseudo-header after a regular header"),
            bit if self.pseudo_bits & bit != 0 => return Err("repeated pseudo-header"),
            bit => self.pseudo_bits |= bit,
        }
        match (name, value) {
            (FieldName::Invalid, _) => return Err("invalid header name"),
            (FieldName::ConnectionSpecific, _) => return Err("connection-specific header"),
            (_, FieldValue::Invalid) => return Err("invalid header value"),
            (_, FieldValue::Method(method)) => self.method = Some(method),
            (_, FieldValue::Path(path)) => self.path = Some(path),
            (_, FieldValue::ContentLength(length)) => {
                if *self.content_length.get_or_insert(length) != length {
                    return Err("conflicting content-length headers");
                }
            }
            (_, FieldValue::ContentType { is_grpc }) => {
                *self.has_grpc_type.get_or_insert(true) &= is_grpc;
            }
            (_, FieldValue::Compressed) => self.has_encoding = true,
            (_, FieldValue::AcceptsGzip) => self.accepts_gzip = true,
            (_, FieldValue::Other) => {}
        }
        Ok(())
    }

    /// Whether the block has a pseudo-header, and so cannot be trailers.
    pub(super) fn starts_request(&self) -> bool {
        self.pseudo_bits != 0
    }

    /// Whether the method is HEAD, whose response has no body.
    pub(super) fn is_head(&self) -> bool {
        self.method == Some(HttpMethod::Head)
    }

    /// Checks the block as the trailers of a request.
    pub(super) fn check_trailers(&self) -> Result<(), Http2Error> {
        let pseudo = self.starts_request().then_some("pseudo-header in trailers");
        let reason = self.malformed.or(pseudo);
        reason.map_or(Ok(()), |reason| Err(Http2Error::Protocol(reason)))
    }

    /// Checks the block as the start of a request, and returns the method that it calls.
    pub(super) fn grpc_method(&self) -> Result<GrpcMethod, CallError> {
        let is_complete = match self.method {
            Some(HttpMethod::Connect) => self.pseudo_bits == METHOD | AUTHORITY,
            _ => self.pseudo_bits & !AUTHORITY == METHOD | SCHEME | PATH,
        };
        let incomplete = (!is_complete).then_some("missing or misplaced pseudo-header");
        if let Some(reason) = self.malformed.or(incomplete) {
            return Err(Http2Error::Protocol(reason).into());
        }
        if self.bytes > limits::GRPC_HEAD_BYTES_MAX as usize {
            return Err(CallError::HeadersTooLarge);
        }
        if self.method != Some(HttpMethod::Post) {
            return Err(CallError::Method);
        }
        match (self.has_grpc_type, self.path) {
            (Some(false), _) | (None, Some(RequestPath::NotGrpc)) => Err(CallError::ContentType),
            (_, Some(RequestPath::Known(method))) => Ok(method),
            _ => Err(CallError::UnknownMethod),
        }
    }
}
