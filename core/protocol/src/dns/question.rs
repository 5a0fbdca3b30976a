//! Parses DNS queries, and decides how to respond to invalid ones.

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::{Name, RecordType};
use smallvec::SmallVec;

/// The length of the message header.
pub(super) const HEADER_BYTES: usize = 12;
/// The length of a question's type and class.
pub(super) const TYPE_AND_CLASS_BYTES: usize = 4;
pub(super) const CLASS_IN: u16 = 1;
pub(super) const TYPE_OPT: u16 = 41;
/// The QR flag in the third byte of the header.
pub(super) const RESPONSE: u8 = 0x80;
/// The opcode in the third byte of the header. It is 0 for a standard query.
pub(super) const OPCODE: u8 = 0x78;
/// The DO flag in the first flag byte of an OPT record.
pub(super) const DNSSEC_OK: u8 = 0x80;
const CLASS_ANY: u16 = 255;
/// The UDP size limit of clients without EDNS, and the lowest that EDNS can set.
const UDP_BYTES_MIN: u16 = 512;

/// A standard query with one question in the Internet class.
#[derive(Clone, Copy, Debug)]
pub struct DnsQuestion<'a> {
    /// The queried record type.
    pub kind: RecordType,
    /// What the response repeats.
    pub echo: QueryEcho<'a>,
}

/// The parts of a query that its response repeats.
#[derive(Clone, Copy, Debug)]
pub struct QueryEcho<'a> {
    /// The header, followed by the question if there is exactly one and it is valid. The bytes are
    /// as received, which preserves the case.
    pub(super) raw: &'a [u8],
    pub(super) edns: Option<Edns>,
}

/// The fields of a query's OPT record. Unknown flags and all options are ignored (RFC 6891).
#[derive(Clone, Copy, Debug)]
pub(super) struct Edns {
    payload_bytes: u16,
    version: u8,
    pub is_dnssec_ok: bool,
}

/// How to treat a message that is not a valid question.
#[derive(Clone, Copy, Debug)]
pub enum InvalidQuestion<'a> {
    /// Send nothing. Two servers that respond to each other's responses would loop forever.
    Ignore,
    Respond(QueryEcho<'a>, QueryError),
}

/// Why a query is not answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryError {
    pub code: ResponseCode,
    /// The reason, for the log.
    pub reason: &'static str,
}

impl<'a> DnsQuestion<'a> {
    /// Parses a message.
    pub fn parse(bytes: &'a [u8]) -> Result<Self, InvalidQuestion<'a>> {
        let header = bytes.first_chunk::<HEADER_BYTES>();
        let Some(header) = header.filter(|header| header[2] & RESPONSE == 0) else {
            return Err(InvalidQuestion::Ignore);
        };
        let mut echo = QueryEcho { raw: header, edns: None };
        let is_well_formed = echo.read_sections(bytes).is_some();
        let error = |code, reason| Err(InvalidQuestion::Respond(echo, QueryError { code, reason }));
        if header[2] & OPCODE != 0 {
            return error(ResponseCode::NotImp, "the opcode is not QUERY");
        }
        if echo.edns.is_some_and(|edns| edns.version != 0) {
            return error(ResponseCode::BADVERS, "the EDNS version is not 0");
        }
        let question = echo.raw[HEADER_BYTES..].last_chunk::<TYPE_AND_CLASS_BYTES>();
        let Some(&[a, b, c, d]) = question.filter(|_| is_well_formed) else {
            return error(ResponseCode::FormErr, "the query is malformed or too long");
        };
        if !matches!(u16::from_be_bytes([c, d]), CLASS_IN | CLASS_ANY) {
            return error(ResponseCode::Refused, "the class is not IN");
        }
        match u16::from_be_bytes([a, b]) {
            // TSIG
            TYPE_OPT | 250 => error(ResponseCode::FormErr, "this type cannot be queried"),
            // IXFR, AXFR
            251 | 252 => error(ResponseCode::Refused, "zone transfers are not offered"),
            // TKEY, MAILB, MAILA
            249 | 253 | 254 => error(ResponseCode::NotImp, "this query type is not implemented"),
            kind => Ok(Self { kind: kind.into(), echo }),
        }
    }

    /// The labels of the queried name that precede `domain`, or `None` if the name is outside it.
    pub fn labels_in(&self, domain: &Name) -> Option<SmallVec<&'a [u8], 8>> {
        let mut reader = Reader(&self.echo.raw[HEADER_BYTES..]);
        let mut labels = SmallVec::<&[u8], 8>::new();
        while let [length @ 1..=63] = reader.array()? {
            labels.push(reader.take(length.into())?);
        }
        for expected in domain.iter().rev() {
            labels.pop().filter(|it| it.eq_ignore_ascii_case(expected))?;
        }
        Some(labels)
    }
}

impl<'a> QueryEcho<'a> {
    /// The largest UDP response that the client accepts.
    pub fn size_limit(&self) -> usize {
        let advertised = self.edns.map_or(0, |edns| edns.payload_bytes);
        advertised.max(UDP_BYTES_MIN).into()
    }

    /// Records the question and the OPT record. Returns `None` if the message is malformed; what
    /// was read until then is still repeated in the error.
    fn read_sections(&mut self, message: &'a [u8]) -> Option<()> {
        let mut reader = Reader(message.get(4..)?);
        let (questions, answers) = (reader.number()?, reader.number()?);
        let (authorities, additionals) = (reader.number()?, reader.number()?);
        for _ in 0..questions {
            let name = reader.skip_name()?;
            reader.take(TYPE_AND_CLASS_BYTES)?;
            // No name precedes the only question, so it cannot be compressed.
            if questions == 1 && name != NameForm::Compressed {
                self.raw = &message[..message.len() - reader.0.len()];
            }
        }
        let before_additionals = u32::from(answers) + u32::from(authorities);
        for index in 0..before_additionals + u32::from(additionals) {
            let (name, kind, class) = (reader.skip_name()?, reader.number()?, reader.number()?);
            let [_, version, flags, _] = reader.array()?;
            let length = reader.number()?;
            let data = reader.take(length.into());
            if kind != TYPE_OPT {
                data?;
                continue;
            }
            let is_first = self.edns.is_none();
            self.edns.get_or_insert(Edns {
                payload_bytes: class,
                version,
                is_dnssec_ok: flags & DNSSEC_OK != 0,
            });
            if !is_first || name != NameForm::Root || index < before_additionals {
                return None;
            }
            Reader(data?).skip_options()?;
        }
        Some(())
    }
}

/// How a name in a message is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NameForm {
    Root,
    Labels,
    Compressed,
}

/// The unread part of a message.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn number(&mut self) -> Option<u16> {
        self.array().map(u16::from_be_bytes)
    }

    /// Skips a name. Compression pointers are never followed, so they cannot loop.
    fn skip_name(&mut self) -> Option<NameForm> {
        let mut label_bytes = 0;
        while label_bytes < Name::MAX_LENGTH {
            match self.array()? {
                [0] if label_bytes == 0 => return Some(NameForm::Root),
                [0] => return Some(NameForm::Labels),
                [length @ 1..=63] => label_bytes += 1 + self.take(length.into())?.len(),
                [0xC0..=0xFF] => return self.take(1).map(|_| NameForm::Compressed),
                _ => return None,
            }
        }
        None
    }

    /// Skips the options that make up the data of an OPT record.
    fn skip_options(mut self) -> Option<()> {
        while !self.0.is_empty() {
            let (_code, length) = (self.number()?, self.number()?);
            self.take(length.into())?;
        }
        Some(())
    }
}
