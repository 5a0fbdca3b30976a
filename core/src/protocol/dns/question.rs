//! Parses DNS questions, and decides how to respond to invalid ones.

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RecordType};

/// The length of the message header.
pub(super) const HEAD_BYTES: usize = 12;
/// The UDP size limit for clients without EDNS.
const ROOM_BYTES: u16 = 512;

/// A parsed question.
#[derive(Clone, Debug)]
pub struct Question<'a> {
    /// The queried name.
    pub name: Name,
    /// The queried record type.
    pub kind: RecordType,
    /// The largest UDP response that the client accepts.
    pub room: usize,
    /// The client uses EDNS, so the response must too.
    pub(super) is_extended: bool,
    /// The header and the question as received. The response repeats them, preserving case.
    pub(super) asked: &'a [u8],
}

/// How to treat a message that is not a valid question.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Send nothing. Two servers that respond to each other's responses would loop forever.
    Silence,
    /// Respond with this error code.
    Told(ResponseCode),
}

impl<'a> Question<'a> {
    /// Parses a message.
    pub fn read(bytes: &'a [u8]) -> Result<Self, Fault> {
        let is_answer = |flags: &u8| flags & 0x80 != 0;
        if bytes.len() < HEAD_BYTES || bytes.get(2).is_none_or(is_answer) {
            return Err(Fault::Silence);
        }
        let malformed = Fault::Told(ResponseCode::FormErr);
        let message = Message::from_vec(bytes).map_err(|_| malformed)?;
        if message.metadata.op_code != OpCode::Query {
            return Err(Fault::Told(ResponseCode::NotImp));
        }
        let [query] = &message.queries[..] else {
            return Err(malformed);
        };
        let end = end_of_question(bytes).ok_or(malformed)?;
        let asked = bytes.get(..end).ok_or(malformed)?;
        let edns = message.edns.as_ref();
        if edns.is_some_and(|edns| edns.version() != 0) {
            return Err(Fault::Told(ResponseCode::BADVERS));
        }
        if !matches!(query.query_class, DNSClass::IN | DNSClass::ANY) {
            return Err(Fault::Told(ResponseCode::Refused));
        }
        let room = edns.map_or(ROOM_BYTES, |edns| edns.max_payload().max(ROOM_BYTES));
        Ok(Self {
            name: query.name.clone(),
            kind: query.query_type,
            room: usize::from(room),
            is_extended: edns.is_some(),
            asked,
        })
    }
}

/// The offset after the question's type and class. A compression pointer is invalid here, because
/// no name precedes it.
fn end_of_question(bytes: &[u8]) -> Option<usize> {
    let mut at = HEAD_BYTES;
    loop {
        match *bytes.get(at)? {
            0 => return Some(at + 5),
            length @ 1..=63 => at += usize::from(length) + 1,
            _ => return None,
        }
    }
}
