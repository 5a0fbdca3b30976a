//! Encodes DNS answers. The records of a name are encoded once, and copied after each client's
//! question.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, HINFO, NS, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};

use super::names::address_name;
use super::providers::{DnsProvider, ProviderHost};
use super::question::{DnsQuestion, HEADER_BYTES};
use crate::limits;

/// A compression pointer to the name in the question.
const QUESTION_NAME_POINTER: [u8; 2] = [0xC0, HEADER_BYTES as u8];
const CLASS_IN: u16 = 1;
const RESPONSE: u8 = 0x80;
/// The AA flag: the answer is authoritative.
const AUTHORITATIVE: u8 = 0x04;
/// The TC flag: the answer did not fit.
const TRUNCATED: u8 = 0x02;
/// The RD flag. It is echoed, but the server does not recurse.
const RECURSION_DESIRED: u8 = 0x01;
/// The longest character string in a TXT record.
const TEXT_BYTES_MAX: usize = 255;

/// The settings that all answers share.
#[derive(Clone, Debug)]
pub struct DnsAuthority {
    /// The suffix of every name that the server answers for.
    pub domain: Name,
    /// How long resolvers may cache an answer, in seconds.
    pub ttl: u32,
    /// The addresses of the domain's name servers, as far as they are known.
    pub servers: Vec<IpAddr>,
}

/// The encoded records for a name, independent of the client.
#[derive(Clone, Debug, Default)]
pub struct DnsAnswer {
    code: u8,
    answers: u16,
    authorities: u16,
    records: Vec<u8>,
    /// The end offsets of groups of records that rotate, because most clients use the first record.
    /// These records all have the same length.
    rotation_ends: Vec<usize>,
}

impl DnsAnswer {
    /// An error response without records.
    pub fn error(code: ResponseCode) -> Self {
        Self {
            code: code.low(),
            ..Self::default()
        }
    }

    /// NXDOMAIN: the name does not exist.
    pub fn no_name(authority: &DnsAuthority) -> Self {
        let mut none = Self::no_data(authority);
        none.code = ResponseCode::NXDomain.low();
        none
    }

    /// NODATA: the name exists but has no records of this type.
    pub fn no_data(authority: &DnsAuthority) -> Self {
        let mut none = Self::default();
        none.soa(authority, &encode_name(&authority.domain));
        none.authorities = std::mem::take(&mut none.answers);
        none
    }

    /// The answer for the domain itself.
    pub fn for_domain(kind: RecordType, authority: &DnsAuthority) -> Self {
        let mut answer = Self::default();
        match kind {
            RecordType::SOA => answer.soa(authority, &QUESTION_NAME_POINTER),
            RecordType::NS if !authority.servers.is_empty() => {
                for server in &authority.servers {
                    let server = NS(address_name(*server, &authority.domain));
                    answer.put(&QUESTION_NAME_POINTER, authority.ttl, &RData::NS(server));
                }
            }
            RecordType::ANY => answer.any(authority),
            _ => return Self::no_data(authority),
        }
        answer
    }

    /// The answer for a host name that encodes an address.
    pub fn for_address(kind: RecordType, address: IpAddr, authority: &DnsAuthority) -> Self {
        let host = DnsProvider::at(address);
        Self::for_providers(kind, [&[&host], &[]], authority)
    }

    /// The answer for a service. Providers in the client's zone come first.
    pub fn for_providers(
        kind: RecordType,
        by_distance: [&[&DnsProvider]; 2],
        authority: &DnsAuthority,
    ) -> Self {
        let mut answer = Self::default();
        match kind {
            RecordType::A | RecordType::AAAA => answer.addresses(kind, by_distance, authority),
            RecordType::SRV => answer.srv_records(by_distance, authority),
            RecordType::TXT => {
                let all = by_distance.into_iter().flatten();
                let texts = all.map(|provider| &*provider.text);
                let texts = texts.filter(|text| !text.is_empty());
                texts.for_each(|text| answer.text(text, authority));
            }
            RecordType::ANY => answer.any(authority),
            _ => {}
        }
        match answer.answers {
            0 => Self::no_data(authority),
            _ => answer,
        }
    }

    /// Maps all record types that services do not have to one type, so they share a cache entry.
    pub fn cache_type(kind: RecordType) -> RecordType {
        match kind {
            RecordType::A
            | RecordType::AAAA
            | RecordType::SRV
            | RecordType::TXT
            | RecordType::ANY => kind,
            _ => RecordType::ZERO,
        }
    }

    fn addresses(
        &mut self,
        kind: RecordType,
        by_distance: [&[&DnsProvider]; 2],
        authority: &DnsAuthority,
    ) {
        let mut seen = BTreeSet::new();
        for providers in by_distance {
            for provider in providers {
                let Some(ProviderHost::Address(address)) = provider.host else {
                    continue;
                };
                if !seen.insert(address) {
                    continue;
                }
                match (kind, address) {
                    (RecordType::A, IpAddr::V4(address)) => {
                        self.put(&QUESTION_NAME_POINTER, authority.ttl, &RData::A(A(address)));
                    }
                    (RecordType::AAAA, IpAddr::V6(address)) => {
                        self.put(
                            &QUESTION_NAME_POINTER,
                            authority.ttl,
                            &RData::AAAA(AAAA(address)),
                        );
                    }
                    _ => {}
                }
            }
            self.rotation_ends.push(self.records.len());
        }
    }

    fn srv_records(&mut self, by_distance: [&[&DnsProvider]; 2], authority: &DnsAuthority) {
        for (priority, providers) in (0..).zip(by_distance) {
            for provider in providers {
                let target = match &provider.host {
                    Some(ProviderHost::Address(address)) => {
                        address_name(*address, &authority.domain)
                    }
                    Some(ProviderHost::Name(name)) => name.clone(),
                    None => continue,
                };
                let record = SRV::new(priority, provider.weight, provider.port, target);
                self.put(&QUESTION_NAME_POINTER, authority.ttl, &RData::SRV(record));
            }
        }
    }

    fn text(&mut self, text: &str, authority: &DnsAuthority) {
        let pieces = text.as_bytes().chunks(TEXT_BYTES_MAX);
        if let Ok(text) = TXT::try_new(pieces) {
            self.put(&QUESTION_NAME_POINTER, authority.ttl, &RData::TXT(text));
        }
    }

    /// The minimal answer to an ANY question (RFC 8482).
    fn any(&mut self, authority: &DnsAuthority) {
        let record = HINFO::new("RFC8482".to_owned(), String::new());
        self.put(&QUESTION_NAME_POINTER, authority.ttl, &RData::HINFO(record));
    }

    fn soa(&mut self, authority: &DnsAuthority, owner: &[u8]) {
        let DnsAuthority { domain, ttl, .. } = authority;
        let every = i32::try_from(*ttl).unwrap_or(i32::MAX).max(1);
        let names = (domain.clone(), domain.clone());
        let soa = SOA::new(names.0, names.1, 1, every, every, every, *ttl);
        self.put(owner, *ttl, &RData::SOA(soa));
    }

    /// Appends a record, unless the answer would exceed the largest message.
    fn put(&mut self, owner: &[u8], ttl: u32, data: &RData) {
        let mut encoded = Vec::new();
        let mut encoder = BinEncoder::new(&mut encoded);
        // The record's offset in the message is unknown, so names cannot be compressed.
        encoder.set_name_encoding(NameEncoding::Uncompressed);
        let length = data
            .emit(&mut encoder)
            .map(|()| u16::try_from(encoded.len()));
        let Ok(Ok(length)) = length else { return };
        let bytes = self.records.len() + owner.len() + 10 + encoded.len();
        if bytes > limits::DNS_RECORDS_BYTES_MAX {
            return;
        }
        self.records.extend_from_slice(owner);
        self.records
            .extend(u16::from(data.record_type()).to_be_bytes());
        self.records.extend(CLASS_IN.to_be_bytes());
        self.records.extend(ttl.to_be_bytes());
        self.records.extend(length.to_be_bytes());
        self.records.extend(encoded);
        self.answers += 1;
    }

    /// Appends the response to `question`, with its records rotated by `rotation`. If it exceeds
    /// `size_limit`, the records are omitted and the TC flag tells the client to use TCP. Returns
    /// true if it fit.
    pub fn write(
        &self,
        question: &DnsQuestion<'_>,
        size_limit: usize,
        rotation: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let extension = opt_record(0);
        let extension = if question.has_edns {
            &extension[..]
        } else {
            &[]
        };
        let bytes = question.raw.len() + self.records.len() + extension.len();
        let fits = bytes <= size_limit;
        let counts = if fits {
            [
                1,
                self.answers,
                self.authorities,
                u16::from(question.has_edns),
            ]
        } else {
            [1, 0, 0, u16::from(question.has_edns)]
        };
        let truncated = if fits { 0 } else { TRUNCATED };
        let is_ours = [ResponseCode::NoError, ResponseCode::NXDomain];
        let is_ours = is_ours.iter().any(|code| code.low() == self.code);
        let authoritative = if is_ours { AUTHORITATIVE } else { 0 };
        write_header(
            question.raw,
            truncated | authoritative,
            self.code,
            counts,
            out,
        );
        out.extend_from_slice(&question.raw[HEADER_BYTES..]);
        if fits {
            self.write_records(rotation, out);
        }
        out.extend_from_slice(extension);
        fits
    }

    fn write_records(&self, rotation: usize, out: &mut Vec<u8>) {
        let mut start = 0;
        for &end in &self.rotation_ends {
            let group = &self.records[start..end];
            let each = self.records.len() / usize::from(self.answers);
            let first = rotation % (group.len() / each).max(1) * each;
            out.extend_from_slice(&group[first..]);
            out.extend_from_slice(&group[..first]);
            start = end;
        }
        out.extend_from_slice(&self.records[start..]);
    }
}

/// Appends the error response to a message that is not a valid question.
pub fn write_error(query: &[u8], code: ResponseCode, out: &mut Vec<u8>) {
    let is_extended = code.high() > 0;
    let counts = [0, 0, 0, u16::from(is_extended)];
    write_header(query, 0, code.low(), counts, out);
    if is_extended {
        out.extend(opt_record(code.high()));
    }
}

fn write_header(query: &[u8], flags: u8, code: u8, counts: [u16; 4], out: &mut Vec<u8>) {
    // The opcode is echoed too.
    let repeated = query[2] & (0x78 | RECURSION_DESIRED);
    out.extend([query[0], query[1], RESPONSE | flags | repeated, code]);
    out.extend(counts.into_iter().flat_map(u16::to_be_bytes));
}

/// The EDNS OPT record, which advertises the largest datagram that the server accepts.
fn opt_record(code_high: u8) -> [u8; 11] {
    let [high, low] = limits::DNS_QUESTION_BYTES_MAX.to_be_bytes();
    [0, 0, 41, high, low, code_high, 0, 0, 0, 0, 0]
}

fn encode_name(name: &Name) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = name.emit(&mut BinEncoder::new(&mut bytes));
    written.expect("a decoded name can be encoded");
    bytes
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Edns, Message, Query};

    use super::super::providers::DnsProviders;
    use super::*;
    use crate::model::names::DataInfoId;
    use crate::model::version::DatumVersion;
    use crate::protocol::dns::question::InvalidQuestion;
    use crate::protocol::json;

    const LIST: &[u8] = br#"{"service":"a","instanceId":"i","group":"g","version":"7","providers":[
        {"value":"10.0.0.1:80?weight=2","zone":"east","app":""},
        {"value":"10.0.0.2:80","zone":"west","app":""},
        {"value":"10.0.0.2:81","zone":"west","app":""},
        {"value":"bolt://[fd00::1]:80/x","zone":"west","app":""},
        {"value":"10.0.0.9:80?nacos.healthy=false","zone":"west","app":""},
        {"value":"host.example:80","zone":"west","app":""},
        {"value":"\u00fcber","zone":"west","app":""}]}"#;

    fn terms() -> DnsAuthority {
        DnsAuthority {
            domain: Name::from_ascii("rollcall.").expect("a name"),
            ttl: 1,
            servers: vec!["127.0.0.1".parse().expect("an address")],
        }
    }

    fn encode_query(name: &str, kind: RecordType, size_limit: Option<u16>) -> Vec<u8> {
        let mut message = Message::query();
        message.metadata.id = 7;
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
        if let Some(size_limit) = size_limit {
            message
                .set_edns(Edns::new())
                .edns
                .as_mut()
                .expect("just set")
                .set_max_payload(size_limit);
        }
        message.to_vec().expect("a message")
    }

    fn answered(answer: &DnsAnswer, query: &[u8], rotation: usize) -> Message {
        let question = DnsQuestion::parse(query).expect("a question");
        let mut out = Vec::new();
        answer.write(&question, question.size_limit, rotation, &mut out);
        let message = Message::from_vec(&out).expect("a message");
        assert_eq!(message.metadata.id, 7);
        assert!(message.metadata.authoritative && message.metadata.recursion_desired);
        assert!(!message.metadata.recursion_available);
        assert_eq!(message.edns.is_some(), question.has_edns);
        assert!(
            message.queries[0].name.eq_case(&question.name),
            "{message:?}"
        );
        message
    }

    fn record_texts(kind: RecordType, zone: Option<&str>, rotation: usize) -> Vec<String> {
        let providers = DnsProviders::decode(LIST).expect("a list");
        let [near, far] = providers.by_distance(zone);
        let answer = DnsAnswer::for_providers(kind, [&near, &far], &terms());
        let message = answered(
            &answer,
            &encode_query("a.Rollcall.", kind, Some(1232)),
            rotation,
        );
        let records = message.answers.iter();
        records.map(|record| record.data.to_string()).collect()
    }

    #[test]
    fn each_record_type_lists_the_available_providers() {
        assert_eq!(
            record_texts(RecordType::A, None, 0),
            ["10.0.0.1", "10.0.0.2"]
        );
        assert_eq!(record_texts(RecordType::AAAA, None, 0), ["fd00::1"]);
        let srv_records = [
            "0 20 80 10-0-0-1--ip.rollcall.",
            "0 10 80 10-0-0-2--ip.rollcall.",
            "0 10 81 10-0-0-2--ip.rollcall.",
            "0 10 80 fd00--1--ip.rollcall.",
            "0 10 80 host.example.",
        ];
        assert_eq!(record_texts(RecordType::SRV, None, 0), srv_records);
        assert_eq!(record_texts(RecordType::TXT, None, 0).len(), 6);
        assert_eq!(record_texts(RecordType::ANY, None, 0), ["RFC8482 "]);
        assert!(record_texts(RecordType::MX, None, 0).is_empty());
    }

    #[test]
    fn the_own_zone_comes_first_and_records_rotate() {
        assert_eq!(
            record_texts(RecordType::A, None, 1),
            ["10.0.0.2", "10.0.0.1"]
        );
        assert_eq!(
            record_texts(RecordType::A, None, 2),
            ["10.0.0.1", "10.0.0.2"]
        );
        for rotation in 0..3 {
            let near = record_texts(RecordType::A, Some("west"), rotation);
            assert_eq!(near, ["10.0.0.2", "10.0.0.1"]);
        }
        let srv_records = record_texts(RecordType::SRV, Some("west"), 0);
        assert_eq!(srv_records[0], "0 10 80 10-0-0-2--ip.rollcall.");
        assert_eq!(srv_records[4], "1 20 80 10-0-0-1--ip.rollcall.");
    }

    #[test]
    fn an_oversized_answer_is_truncated() {
        let hosts: Vec<_> = (0..100)
            .map(|host| DnsProvider::at(IpAddr::from([10, 0, 0, host])))
            .collect();
        let hosts: Vec<_> = hosts.iter().collect();
        let answer = DnsAnswer::for_providers(RecordType::A, [&hosts, &[]], &terms());
        for (size_limit, fits) in [(None, false), (Some(1232), false), (Some(4096), true)] {
            let message = answered(
                &answer,
                &encode_query("a.rollcall.", RecordType::A, size_limit),
                3,
            );

            assert_eq!(message.metadata.truncation, !fits);
            assert_eq!(message.answers.len(), if fits { 100 } else { 0 });
        }
    }

    #[test]
    fn nxdomain_differs_from_no_data() {
        let query = encode_query("a.rollcall.", RecordType::A, None);
        let service = DataInfoId::new("a", "", "");
        let nobody = json::encode(&service, DatumVersion::new(7), std::iter::empty());
        let nobody = DnsProviders::decode(&nobody).expect("a list");
        let [near, far] = nobody.by_distance(None);

        let no_name = answered(&DnsAnswer::no_name(&terms()), &query, 0);
        let nobody = DnsAnswer::for_providers(RecordType::A, [&near, &far], &terms());
        let nothing = answered(&nobody, &query, 0);

        assert_eq!(no_name.metadata.response_code, ResponseCode::NXDomain);
        assert_eq!(nothing.metadata.response_code, ResponseCode::NoError);
        for message in [no_name, nothing] {
            assert!(message.answers.is_empty());
            assert_eq!(message.authorities[0].name, terms().domain);
            let soa = message.authorities[0].data.to_string();
            assert_eq!(soa, "rollcall. rollcall. 1 1 1 1 1");
        }
    }

    #[test]
    fn the_domain_has_soa_and_ns_records() {
        let of = |kind| {
            let answer = DnsAnswer::for_domain(kind, &terms());
            let message = answered(&answer, &encode_query("rollcall.", kind, None), 0);
            message
                .answers
                .first()
                .map(|record| record.data.to_string())
        };

        assert!(of(RecordType::SOA).is_some());
        assert_eq!(
            of(RecordType::NS).as_deref(),
            Some("127-0-0-1--ip.rollcall.")
        );
        assert_eq!(of(RecordType::A), None);
    }

    #[test]
    fn an_invalid_question_gets_an_error_or_no_response() {
        let query = encode_query("a.rollcall.", RecordType::A, Some(1232));
        let read = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut query = query.clone();
            change(&mut query);
            let fault = DnsQuestion::parse(&query).err();
            if let Some(InvalidQuestion::Respond(code)) = fault {
                let mut out = Vec::new();
                write_error(&query, code, &mut out);
                let response = Message::from_vec(&out).expect("a message");
                assert_eq!(response.metadata.id, 7);
                assert!(
                    out.len() <= query.len(),
                    "an error response must not be longer than the query"
                );
            }
            fault
        };

        let respond = |code| Some(InvalidQuestion::Respond(code));
        assert_eq!(read(&|_| {}), None);
        assert_eq!(
            read(&|query| query[2] |= 0x80),
            Some(InvalidQuestion::Ignore)
        );
        assert_eq!(
            read(&|query| query.truncate(11)),
            Some(InvalidQuestion::Ignore)
        );
        assert_eq!(
            read(&|query| query[2] |= 0x28),
            respond(ResponseCode::NotImp)
        );
        assert_eq!(
            read(&|query| query.truncate(20)),
            respond(ResponseCode::FormErr)
        );
        assert_eq!(read(&|query| query[5] = 2), respond(ResponseCode::FormErr));
        let version = query.len() - 5;
        assert_eq!(
            read(&|query| query[version] = 1),
            respond(ResponseCode::BADVERS)
        );
        let class = HEADER_BYTES + 12 + 3;
        assert_eq!(
            read(&|query| query[class] = 3),
            respond(ResponseCode::Refused)
        );
    }
}
