//! The records of the zone that do not depend on any service: SOA, NS, and the names of addresses.

use std::net::IpAddr;

use hickory_proto::rr::{Name, RecordType};

use super::names::{address_label, encode_name};
use super::response::{DnsResponse, QUESTION_NAME, RecordHead, Section, address_type};

/// The mailbox of the zone's operator (RFC 2142), as a label.
const HOSTMASTER: &[u8] = b"\x0ahostmaster";
/// Serial, refresh, retry and expire of the SOA record. Only secondary servers use them, and the
/// zone has none.
const SOA_NUMBERS: [u32; 4] = [1, 3_600, 600, 86_400];
/// The data of the HINFO record that stands for all records of a name (RFC 8482).
const ANY_DATA: &[u8] = b"\x07RFC8482\0";

/// The settings that all answers share.
#[derive(Clone, Debug)]
pub struct DnsAuthority {
    /// The encoded suffix of every name that the server answers for.
    domain: Vec<u8>,
    /// How long resolvers may cache an answer, in seconds.
    ttl: u32,
}

impl DnsAuthority {
    /// The authority for a domain whose records have this TTL in seconds.
    pub fn new(domain: &Name, ttl: u32) -> Self {
        let domain = encode_name(domain);
        Self { domain, ttl }
    }

    /// The head of a record with this encoded name.
    pub(super) fn head<'a>(&self, owner: &'a [u8]) -> RecordHead<'a> {
        let ttl = self.ttl;
        RecordHead { owner, ttl }
    }

    /// The uncompressed host name of an address.
    pub(super) fn host_name(&self, address: IpAddr) -> Vec<u8> {
        host_name_in(address, &self.domain)
    }

    /// Adds the SOA record, by which resolvers cache a negative answer (RFC 2308). The zone's name
    /// server is `server`, the address that the client queried.
    pub fn put_soa(&self, section: Section, server: IpAddr, response: &mut DnsResponse<'_>) {
        let domain = response.pointer_to_suffix(self.domain.len());
        let (server, numbers) = (host_name_in(server, &domain), SOA_NUMBERS.map(u32::to_be_bytes));
        let negative_ttl = self.ttl.to_be_bytes();
        let data: [&[u8]; 5] =
            [&server, HOSTMASTER, &domain, numbers.as_flattened(), &negative_ttl];
        let mut record = Vec::with_capacity(128);
        self.head(&domain).encode(RecordType::SOA, &data, &mut record);
        response.put(section, &record, 1);
    }

    /// Adds the records of the domain itself. Returns false if it has none of this type.
    pub fn put_apex(
        &self,
        kind: RecordType,
        server: IpAddr,
        response: &mut DnsResponse<'_>,
    ) -> bool {
        match kind {
            // One record set is a complete answer to ANY (RFC 8482).
            RecordType::SOA | RecordType::ANY => self.put_soa(Section::Answer, server, response),
            RecordType::NS => {
                let host = self.host_name(server);
                let (mut record, mut glue) = (Vec::new(), Vec::new());
                self.head(&QUESTION_NAME).encode(kind, &[&host], &mut record);
                self.head(&host).encode_address(server, &mut glue);
                if response.put(Section::Answer, &record, 1) {
                    response.put(Section::Additional, &glue, 1);
                }
            }
            _ => return false,
        }
        true
    }

    /// Adds the record of a name that encodes an address. Returns false if it has another type.
    pub fn put_address(
        &self,
        kind: RecordType,
        address: IpAddr,
        response: &mut DnsResponse<'_>,
    ) -> bool {
        let has_type = kind == address_type(address) || kind == RecordType::ANY;
        if has_type {
            let mut record = Vec::new();
            self.head(&QUESTION_NAME).encode_address(address, &mut record);
            response.put(Section::Answer, &record, 1);
        }
        has_type
    }

    /// Adds the minimal answer to an ANY question for a service.
    pub fn put_any(&self, response: &mut DnsResponse<'_>) {
        let mut record = Vec::new();
        self.head(&QUESTION_NAME).encode(RecordType::HINFO, &[ANY_DATA], &mut record);
        response.put(Section::Answer, &record, 1);
    }
}

/// The host name of an address in `domain`, which is an encoded name or a pointer.
fn host_name_in(address: IpAddr, domain: &[u8]) -> Vec<u8> {
    let label = address_label(address);
    [&[label.len() as u8][..], label.as_bytes(), domain].concat()
}
