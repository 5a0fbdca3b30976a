//! Writes a DNS response within a size limit, and encodes single records.

use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::RecordType;

use super::question::{
    CLASS_IN, DNSSEC_OK, HEADER_BYTES, OPCODE, QueryEcho, RESPONSE, TYPE_AND_CLASS_BYTES, TYPE_OPT,
};
use crate::limits;

/// A compression pointer to the name in the question.
pub(super) const QUESTION_NAME: [u8; 2] = [0xC0, HEADER_BYTES as u8];
/// The AA flag: the answer is authoritative.
const AUTHORITATIVE: u8 = 0x04;
/// The TC flag: the answer did not fit.
const TRUNCATED: u8 = 0x02;
/// The RD flag. It is echoed, but the server does not recurse.
const RECURSION_DESIRED: u8 = 0x01;
/// The CD flag in the fourth byte of the header. It is echoed.
const CHECKING_DISABLED: u8 = 0x10;
/// The length of an OPT record without options.
const OPT_BYTES: usize = 11;

/// The sections of a response, in the order in which they must be filled.
#[derive(Clone, Copy, Debug)]
pub enum Section {
    /// The records that were asked for.
    Answer,
    /// The records about the domain.
    Authority,
    /// The records that save the client another query.
    Additional,
}

/// The space that a response may take.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResponseRoom {
    /// A datagram of the size that the client accepts.
    Datagram,
    /// A datagram without records, which is never longer than the query.
    Throttled,
    /// A TCP message.
    Stream,
}

/// A response that is being appended to a buffer.
pub struct DnsResponse<'a> {
    echo: QueryEcho<'a>,
    out: &'a mut Vec<u8>,
    /// The offset of the header in `out`.
    start: usize,
    room: ResponseRoom,
    /// The bytes that are left for records.
    free_bytes: usize,
    /// The number of records in each section.
    counts: [usize; 3],
    is_incomplete: bool,
}

impl<'a> DnsResponse<'a> {
    /// Starts the response to a query in `out`.
    pub fn new(echo: QueryEcho<'a>, room: ResponseRoom, out: &'a mut Vec<u8>) -> Self {
        let size_limit = match room {
            ResponseRoom::Datagram => echo.size_limit().min(limits::DNS_DATAGRAM_BYTES_MAX),
            ResponseRoom::Throttled => 0,
            ResponseRoom::Stream => u16::MAX.into(),
        };
        let opt_bytes = echo.edns.map_or(0, |_| OPT_BYTES);
        let start = out.len();
        out.extend_from_slice(echo.raw);
        Self {
            echo,
            out,
            start,
            room,
            free_bytes: size_limit.saturating_sub(echo.raw.len() + opt_bytes),
            counts: [0; 3],
            is_incomplete: false,
        }
    }

    /// The room that is left for records.
    pub fn free_bytes(&self) -> usize {
        self.free_bytes
    }

    /// A compression pointer to the last `length` bytes of the name in the question.
    pub(super) fn pointer_to_suffix(&self, length: usize) -> [u8; 2] {
        let offset = self.echo.raw.len().saturating_sub(TYPE_AND_CLASS_BYTES + length);
        (0xC000 | offset as u16).to_be_bytes()
    }

    /// Appends `count` encoded records if they all fit, and returns whether they did. Additional
    /// records are optional, so their absence is no truncation (RFC 2181, section 9).
    pub(super) fn put(&mut self, section: Section, records: &[u8], count: usize) -> bool {
        let Some(free_bytes) = self.free_bytes.checked_sub(records.len()) else {
            self.is_incomplete |= !matches!(section, Section::Additional);
            return false;
        };
        self.free_bytes = free_bytes;
        self.out.extend_from_slice(records);
        self.counts[section as usize] += count;
        true
    }

    /// Whether every required record has fitted so far.
    pub fn is_complete(&self) -> bool {
        !self.is_incomplete
    }

    /// Completes the response, and returns whether every required record fitted.
    pub fn finish(mut self, code: ResponseCode) -> bool {
        if let Some(edns) = self.echo.edns {
            let flags = if edns.is_dnssec_ok { DNSSEC_OK } else { 0 };
            self.out.push(0);
            self.out.extend(TYPE_OPT.to_be_bytes());
            self.out.extend(limits::DNS_QUESTION_BYTES_MAX.to_be_bytes());
            self.out.extend([code.high(), 0, flags, 0, 0, 0]);
            self.counts[Section::Additional as usize] += 1;
        }
        let header = &mut self.out[self.start..][..HEADER_BYTES];
        header[2] = RESPONSE | (header[2] & (OPCODE | RECURSION_DESIRED));
        if matches!(code, ResponseCode::NoError | ResponseCode::NXDomain) {
            header[2] |= AUTHORITATIVE;
        }
        // TC asks the client to use TCP. Over TCP it would make resolvers discard the records.
        if self.is_incomplete && self.room != ResponseRoom::Stream {
            header[2] |= TRUNCATED;
        }
        header[3] = (header[3] & CHECKING_DISABLED) | code.low();
        let questions = usize::from(self.echo.raw.len() > HEADER_BYTES);
        let counts = [questions].into_iter().chain(self.counts);
        for (field, count) in header[4..].as_chunks_mut().0.iter_mut().zip(counts) {
            // A message has fewer records than bytes.
            *field = (count as u16).to_be_bytes();
        }
        !self.is_incomplete
    }
}

/// The fields of a record that precede its data.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordHead<'a> {
    /// The encoded name of the record.
    pub(super) owner: &'a [u8],
    pub(super) ttl: u32,
}

impl RecordHead<'_> {
    /// Appends a record whose data is the concatenation of `data`, at most 65,535 bytes.
    pub(super) fn encode(self, kind: RecordType, data: &[&[u8]], out: &mut Vec<u8>) {
        let length: usize = data.iter().map(|part| part.len()).sum();
        out.extend_from_slice(self.owner);
        out.extend(u16::from(kind).to_be_bytes());
        out.extend(CLASS_IN.to_be_bytes());
        out.extend(self.ttl.to_be_bytes());
        out.extend((length as u16).to_be_bytes());
        data.iter().for_each(|part| out.extend_from_slice(part));
    }

    /// Appends an A or AAAA record.
    pub(super) fn encode_address(self, address: IpAddr, out: &mut Vec<u8>) {
        match address {
            IpAddr::V4(address) => self.encode(RecordType::A, &[&address.octets()], out),
            IpAddr::V6(address) => self.encode(RecordType::AAAA, &[&address.octets()], out),
        }
    }
}

/// The type of the record that holds this address.
pub(super) fn address_type(address: IpAddr) -> RecordType {
    match address {
        IpAddr::V4(_) => RecordType::A,
        IpAddr::V6(_) => RecordType::AAAA,
    }
}
