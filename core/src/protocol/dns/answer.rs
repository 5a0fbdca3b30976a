//! Encodes DNS answers. The records of a name are encoded once, and copied after each client's
//! question.

use std::collections::BTreeSet;
use std::net::IpAddr;

use hickory_proto::op::ResponseCode;
use hickory_proto::rr::rdata::{A, AAAA, HINFO, NS, SOA, SRV, TXT};
use hickory_proto::rr::{Name, RData, RecordType};
use hickory_proto::serialize::binary::{BinEncodable, BinEncoder, NameEncoding};

use super::names::spell_address;
use super::providers::{Host, Provider};
use super::question::{HEAD_BYTES, Question};
use crate::limits;

/// A compression pointer to the name in the question.
const ASKED: [u8; 2] = [0xC0, HEAD_BYTES as u8];
const CLASS_IN: u16 = 1;
const ANSWER: u8 = 0x80;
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
pub struct Terms {
    /// The suffix of every name that the server answers for.
    pub domain: Name,
    /// How long resolvers may cache an answer, in seconds.
    pub ttl: u32,
    /// The addresses of the domain's name servers, as far as they are known.
    pub servers: Vec<IpAddr>,
}

/// The encoded records for a name, independent of the client.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    code: u8,
    answers: u16,
    authorities: u16,
    records: Vec<u8>,
    /// The end offsets of groups of records that rotate, because most clients use the first record.
    /// These records all have the same length.
    turns: Vec<usize>,
}

impl Answer {
    /// An error response without records.
    pub fn refused(code: ResponseCode) -> Self {
        Self {
            code: code.low(),
            ..Self::default()
        }
    }

    /// NXDOMAIN: the name does not exist.
    pub fn no_name(terms: &Terms) -> Self {
        let mut none = Self::nothing(terms);
        none.code = ResponseCode::NXDomain.low();
        none
    }

    /// NODATA: the name exists but has no records of this type.
    pub fn nothing(terms: &Terms) -> Self {
        let mut none = Self::default();
        none.soa(terms, &wire(&terms.domain));
        none.authorities = std::mem::take(&mut none.answers);
        none
    }

    /// The answer for the domain itself.
    pub fn of_domain(kind: RecordType, terms: &Terms) -> Self {
        let mut answer = Self::default();
        match kind {
            RecordType::SOA => answer.soa(terms, &ASKED),
            RecordType::NS if !terms.servers.is_empty() => {
                for server in &terms.servers {
                    let server = NS(spell_address(*server, &terms.domain));
                    answer.put(&ASKED, terms.ttl, &RData::NS(server));
                }
            }
            RecordType::ANY => answer.any(terms),
            _ => return Self::nothing(terms),
        }
        answer
    }

    /// The answer for a host name that encodes an address.
    pub fn of_address(kind: RecordType, address: IpAddr, terms: &Terms) -> Self {
        let host = Provider::at(address);
        Self::of_providers(kind, [&[&host], &[]], terms)
    }

    /// The answer for a service. Providers in the client's zone come first.
    pub fn of_providers(kind: RecordType, by_distance: [&[&Provider]; 2], terms: &Terms) -> Self {
        let mut answer = Self::default();
        match kind {
            RecordType::A | RecordType::AAAA => answer.addresses(kind, by_distance, terms),
            RecordType::SRV => answer.places(by_distance, terms),
            RecordType::TXT => {
                let all = by_distance.into_iter().flatten();
                let texts = all.map(|provider| &*provider.text);
                let texts = texts.filter(|text| !text.is_empty());
                texts.for_each(|text| answer.text(text, terms));
            }
            RecordType::ANY => answer.any(terms),
            _ => {}
        }
        match answer.answers {
            0 => Self::nothing(terms),
            _ => answer,
        }
    }

    /// Maps all record types that services do not have to one type, so they share a cache entry.
    pub fn kind_of(kind: RecordType) -> RecordType {
        match kind {
            RecordType::A
            | RecordType::AAAA
            | RecordType::SRV
            | RecordType::TXT
            | RecordType::ANY => kind,
            _ => RecordType::ZERO,
        }
    }

    fn addresses(&mut self, kind: RecordType, by_distance: [&[&Provider]; 2], terms: &Terms) {
        let mut told = BTreeSet::new();
        for providers in by_distance {
            for provider in providers {
                let Some(Host::At(address)) = provider.host else {
                    continue;
                };
                if !told.insert(address) {
                    continue;
                }
                match (kind, address) {
                    (RecordType::A, IpAddr::V4(address)) => {
                        self.put(&ASKED, terms.ttl, &RData::A(A(address)));
                    }
                    (RecordType::AAAA, IpAddr::V6(address)) => {
                        self.put(&ASKED, terms.ttl, &RData::AAAA(AAAA(address)));
                    }
                    _ => {}
                }
            }
            self.turns.push(self.records.len());
        }
    }

    fn places(&mut self, by_distance: [&[&Provider]; 2], terms: &Terms) {
        for (priority, providers) in (0..).zip(by_distance) {
            for provider in providers {
                let target = match &provider.host {
                    Some(Host::At(address)) => spell_address(*address, &terms.domain),
                    Some(Host::Called(name)) => name.clone(),
                    None => continue,
                };
                let place = SRV::new(priority, provider.weight, provider.port, target);
                self.put(&ASKED, terms.ttl, &RData::SRV(place));
            }
        }
    }

    fn text(&mut self, text: &str, terms: &Terms) {
        let pieces = text.as_bytes().chunks(TEXT_BYTES_MAX);
        if let Ok(text) = TXT::try_new(pieces) {
            self.put(&ASKED, terms.ttl, &RData::TXT(text));
        }
    }

    /// The minimal answer to an ANY question (RFC 8482).
    fn any(&mut self, terms: &Terms) {
        let why = HINFO::new("RFC8482".to_owned(), String::new());
        self.put(&ASKED, terms.ttl, &RData::HINFO(why));
    }

    fn soa(&mut self, terms: &Terms, owner: &[u8]) {
        let Terms { domain, ttl, .. } = terms;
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
        question: &Question<'_>,
        room: usize,
        turn: usize,
        out: &mut Vec<u8>,
    ) -> bool {
        let extension = extension(0);
        let extension = if question.is_extended {
            &extension[..]
        } else {
            &[]
        };
        let bytes = question.asked.len() + self.records.len() + extension.len();
        let fits = bytes <= room;
        let counts = if fits {
            [
                1,
                self.answers,
                self.authorities,
                u16::from(question.is_extended),
            ]
        } else {
            [1, 0, 0, u16::from(question.is_extended)]
        };
        let truncated = if fits { 0 } else { TRUNCATED };
        let is_ours = [ResponseCode::NoError, ResponseCode::NXDomain];
        let is_ours = is_ours.iter().any(|code| code.low() == self.code);
        let authoritative = if is_ours { AUTHORITATIVE } else { 0 };
        head(
            question.asked,
            truncated | authoritative,
            self.code,
            counts,
            out,
        );
        out.extend_from_slice(&question.asked[HEAD_BYTES..]);
        if fits {
            self.write_records(turn, out);
        }
        out.extend_from_slice(extension);
        fits
    }

    fn write_records(&self, turn: usize, out: &mut Vec<u8>) {
        let mut begun = 0;
        for &end in &self.turns {
            let group = &self.records[begun..end];
            let each = self.records.len() / usize::from(self.answers);
            let first = turn % (group.len() / each).max(1) * each;
            out.extend_from_slice(&group[first..]);
            out.extend_from_slice(&group[..first]);
            begun = end;
        }
        out.extend_from_slice(&self.records[begun..]);
    }
}

/// Appends the error response to a message that is not a valid question.
pub fn write_fault(asked: &[u8], code: ResponseCode, out: &mut Vec<u8>) {
    let is_extended = code.high() > 0;
    let counts = [0, 0, 0, u16::from(is_extended)];
    head(asked, 0, code.low(), counts, out);
    if is_extended {
        out.extend(extension(code.high()));
    }
}

fn head(asked: &[u8], flags: u8, code: u8, counts: [u16; 4], out: &mut Vec<u8>) {
    // The opcode is echoed too.
    let repeated = asked[2] & (0x78 | RECURSION_DESIRED);
    out.extend([asked[0], asked[1], ANSWER | flags | repeated, code]);
    out.extend(counts.into_iter().flat_map(u16::to_be_bytes));
}

/// The EDNS OPT record, which advertises the largest datagram that the server accepts.
fn extension(code_high: u8) -> [u8; 11] {
    let [high, low] = limits::DNS_QUESTION_BYTES_MAX.to_be_bytes();
    [0, 0, 41, high, low, code_high, 0, 0, 0, 0, 0]
}

fn wire(name: &Name) -> Vec<u8> {
    let mut bytes = Vec::new();
    let written = name.emit(&mut BinEncoder::new(&mut bytes));
    written.expect("a name that was read can be written");
    bytes
}

#[cfg(test)]
mod tests {
    use hickory_proto::op::{Edns, Message, Query};

    use super::super::providers::Providers;
    use super::*;
    use crate::model::names::DataInfoId;
    use crate::model::version::DatumVersion;
    use crate::protocol::dns::question::Fault;
    use crate::protocol::json;

    const LIST: &[u8] = br#"{"service":"a","instanceId":"i","group":"g","version":"7","providers":[
        {"value":"10.0.0.1:80?weight=2","zone":"east","app":""},
        {"value":"10.0.0.2:80","zone":"west","app":""},
        {"value":"10.0.0.2:81","zone":"west","app":""},
        {"value":"bolt://[fd00::1]:80/x","zone":"west","app":""},
        {"value":"10.0.0.9:80?nacos.healthy=false","zone":"west","app":""},
        {"value":"host.example:80","zone":"west","app":""},
        {"value":"\u00fcber","zone":"west","app":""}]}"#;

    fn terms() -> Terms {
        Terms {
            domain: Name::from_ascii("rollcall.").expect("a name"),
            ttl: 1,
            servers: vec!["127.0.0.1".parse().expect("an address")],
        }
    }

    fn ask(name: &str, kind: RecordType, room: Option<u16>) -> Vec<u8> {
        let mut message = Message::query();
        message.metadata.id = 7;
        message.metadata.recursion_desired = true;
        message.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
        if let Some(room) = room {
            message
                .set_edns(Edns::new())
                .edns
                .as_mut()
                .expect("just set")
                .set_max_payload(room);
        }
        message.to_vec().expect("a message")
    }

    fn answered(answer: &Answer, asked: &[u8], turn: usize) -> Message {
        let question = Question::read(asked).expect("a question");
        let mut out = Vec::new();
        answer.write(&question, question.room, turn, &mut out);
        let message = Message::from_vec(&out).expect("a message");
        assert_eq!(message.metadata.id, 7);
        assert!(message.metadata.authoritative && message.metadata.recursion_desired);
        assert!(!message.metadata.recursion_available);
        assert_eq!(message.edns.is_some(), question.is_extended);
        assert!(
            message.queries[0].name.eq_case(&question.name),
            "{message:?}"
        );
        message
    }

    fn told(kind: RecordType, zone: Option<&str>, turn: usize) -> Vec<String> {
        let providers = Providers::read(LIST).expect("a list");
        let [near, far] = providers.by_distance(zone);
        let answer = Answer::of_providers(kind, [&near, &far], &terms());
        let message = answered(&answer, &ask("a.Rollcall.", kind, Some(1232)), turn);
        let records = message.answers.iter();
        records.map(|record| record.data.to_string()).collect()
    }

    #[test]
    fn each_type_tells_what_it_can_of_those_that_take_calls() {
        assert_eq!(told(RecordType::A, None, 0), ["10.0.0.1", "10.0.0.2"]);
        assert_eq!(told(RecordType::AAAA, None, 0), ["fd00::1"]);
        let places = [
            "0 20 80 10-0-0-1--ip.rollcall.",
            "0 10 80 10-0-0-2--ip.rollcall.",
            "0 10 81 10-0-0-2--ip.rollcall.",
            "0 10 80 fd00--1--ip.rollcall.",
            "0 10 80 host.example.",
        ];
        assert_eq!(told(RecordType::SRV, None, 0), places);
        assert_eq!(told(RecordType::TXT, None, 0).len(), 6);
        assert_eq!(told(RecordType::ANY, None, 0), ["RFC8482 "]);
        assert!(told(RecordType::MX, None, 0).is_empty());
    }

    #[test]
    fn those_of_ones_own_zone_come_first_and_the_others_take_turns() {
        assert_eq!(told(RecordType::A, None, 1), ["10.0.0.2", "10.0.0.1"]);
        assert_eq!(told(RecordType::A, None, 2), ["10.0.0.1", "10.0.0.2"]);
        for turn in 0..3 {
            let near = told(RecordType::A, Some("west"), turn);
            assert_eq!(near, ["10.0.0.2", "10.0.0.1"]);
        }
        let places = told(RecordType::SRV, Some("west"), 0);
        assert_eq!(places[0], "0 10 80 10-0-0-2--ip.rollcall.");
        assert_eq!(places[4], "1 20 80 10-0-0-1--ip.rollcall.");
    }

    #[test]
    fn who_has_no_room_is_told_to_come_by_tcp() {
        let hosts: Vec<_> = (0..100)
            .map(|host| Provider::at(IpAddr::from([10, 0, 0, host])))
            .collect();
        let hosts: Vec<_> = hosts.iter().collect();
        let answer = Answer::of_providers(RecordType::A, [&hosts, &[]], &terms());
        for (room, fits) in [(None, false), (Some(1232), false), (Some(4096), true)] {
            let message = answered(&answer, &ask("a.rollcall.", RecordType::A, room), 3);

            assert_eq!(message.metadata.truncation, !fits);
            assert_eq!(message.answers.len(), if fits { 100 } else { 0 });
        }
    }

    #[test]
    fn what_is_not_there_is_told_apart_from_what_has_nothing_of_a_type() {
        let asked = ask("a.rollcall.", RecordType::A, None);
        let service = DataInfoId::new("a", "", "");
        let nobody = json::encode(&service, DatumVersion::new(7), std::iter::empty());
        let nobody = Providers::read(&nobody).expect("a list");
        let [near, far] = nobody.by_distance(None);

        let no_name = answered(&Answer::no_name(&terms()), &asked, 0);
        let nobody = Answer::of_providers(RecordType::A, [&near, &far], &terms());
        let nothing = answered(&nobody, &asked, 0);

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
    fn a_resolver_finds_who_answers_for_the_domain() {
        let of = |kind| {
            let answer = Answer::of_domain(kind, &terms());
            let message = answered(&answer, &ask("rollcall.", kind, None), 0);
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
    fn what_is_no_question_is_told_so_or_nothing() {
        let asked = ask("a.rollcall.", RecordType::A, Some(1232));
        let read = |change: &dyn Fn(&mut Vec<u8>)| {
            let mut asked = asked.clone();
            change(&mut asked);
            let fault = Question::read(&asked).err();
            if let Some(Fault::Told(code)) = fault {
                let mut out = Vec::new();
                write_fault(&asked, code, &mut out);
                let told = Message::from_vec(&out).expect("a message");
                assert_eq!(told.metadata.id, 7);
                assert!(
                    out.len() <= asked.len(),
                    "nobody is told more than was said"
                );
            }
            fault
        };

        let told = |code| Some(Fault::Told(code));
        assert_eq!(read(&|_| {}), None);
        assert_eq!(read(&|asked| asked[2] |= 0x80), Some(Fault::Silence));
        assert_eq!(read(&|asked| asked.truncate(11)), Some(Fault::Silence));
        assert_eq!(read(&|asked| asked[2] |= 0x28), told(ResponseCode::NotImp));
        assert_eq!(
            read(&|asked| asked.truncate(20)),
            told(ResponseCode::FormErr)
        );
        assert_eq!(read(&|asked| asked[5] = 2), told(ResponseCode::FormErr));
        let version = asked.len() - 5;
        assert_eq!(
            read(&|asked| asked[version] = 1),
            told(ResponseCode::BADVERS)
        );
        let class = HEAD_BYTES + 12 + 3;
        assert_eq!(read(&|asked| asked[class] = 3), told(ResponseCode::Refused));
    }
}
