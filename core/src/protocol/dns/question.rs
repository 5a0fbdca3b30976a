//! Parses DNS questions, and decides how to respond to invalid ones.

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RecordType};

/// The length of the message header.
pub(super) const HEADER_BYTES: usize = 12;
/// The UDP size limit for clients without EDNS.
const UDP_BYTES_DEFAULT: u16 = 512;

/// A parsed question.
#[derive(Clone, Debug)]
pub struct DnsQuestion<'a> {
    /// The queried name.
    pub name: Name,
    /// The queried record type.
    pub kind: RecordType,
    /// The largest UDP response that the client accepts.
    pub size_limit: usize,
    /// The client uses EDNS, so the response must too.
    pub(super) has_edns: bool,
    /// The header and the question as received. The response repeats them, preserving case.
    pub(super) raw: &'a [u8],
}

/// How to treat a message that is not a valid question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InvalidQuestion {
    /// Send nothing. Two servers that respond to each other's responses would loop forever.
    Ignore,
    /// Respond with this error code.
    Respond(ResponseCode),
}

impl<'a> DnsQuestion<'a> {
    /// Parses a message.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, InvalidQuestion> {
        let is_response = |flags: &u8| flags & 0x80 != 0;
        if bytes.len() < HEADER_BYTES || bytes.get(2).is_none_or(is_response) {
            return Err(InvalidQuestion::Ignore);
        }
        let malformed = InvalidQuestion::Respond(ResponseCode::FormErr);
        let message = Message::from_vec(bytes).map_err(|_| malformed)?;
        if message.metadata.op_code != OpCode::Query {
            return Err(InvalidQuestion::Respond(ResponseCode::NotImp));
        }
        let [query] = &message.queries[..] else {
            return Err(malformed);
        };
        let end = end_of_question(bytes).ok_or(malformed)?;
        let raw = bytes.get(..end).ok_or(malformed)?;
        let edns = message.edns.as_ref();
        if edns.is_some_and(|edns| edns.version() != 0) {
            return Err(InvalidQuestion::Respond(ResponseCode::BADVERS));
        }
        if !matches!(query.query_class, DNSClass::IN | DNSClass::ANY) {
            return Err(InvalidQuestion::Respond(ResponseCode::Refused));
        }
        let size_limit = edns.map_or(UDP_BYTES_DEFAULT, |edns| {
            edns.max_payload().max(UDP_BYTES_DEFAULT)
        });
        Ok(Self {
            name: query.name.clone(),
            kind: query.query_type,
            size_limit: usize::from(size_limit),
            has_edns: edns.is_some(),
            raw,
        })
    }
}

/// The offset after the question's type and class. A compression pointer is invalid here, because
/// no name precedes it.
fn end_of_question(bytes: &[u8]) -> Option<usize> {
    let mut at = HEADER_BYTES;
    loop {
        match *bytes.get(at)? {
            0 => return Some(at + 5),
            length @ 1..=63 => at += usize::from(length) + 1,
            _ => return None,
        }
    }
}
