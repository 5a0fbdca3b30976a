//! A question as it came, or how to answer what is none.

use hickory_proto::op::{Message, OpCode, ResponseCode};
use hickory_proto::rr::{DNSClass, Name, RecordType};

/// Bytes before the question.
pub(super) const HEAD_BYTES: usize = 12;
/// What whoever says nothing else has room for.
const ROOM_BYTES: u16 = 512;

/// One question.
#[derive(Clone, Debug)]
pub struct Question<'a> {
    /// What is asked about.
    pub name: Name,
    /// What of it.
    pub kind: RecordType,
    /// How many bytes may answer it in a datagram.
    pub room: usize,
    /// Whoever asks speaks the extensions, and is answered with them.
    pub(super) is_extended: bool,
    /// Head and question as they came. An answer repeats them, in the case in which they are written.
    pub(super) asked: &'a [u8],
}

/// Why something is no question that can be looked up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Nobody is told: two that answer each other's answers never stop.
    Silence,
    /// Whoever asks is told this.
    Told(ResponseCode),
}

impl<'a> Question<'a> {
    /// Reads what came.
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

/// Where its type and class end. A name that goes on elsewhere is none: there is nothing before it.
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
