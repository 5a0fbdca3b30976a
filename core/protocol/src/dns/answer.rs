//! The records of one type for a service. They are encoded once per list, and copied after each
//! client's question.

use std::collections::BTreeSet;

use hickory_proto::rr::RecordType;

use super::authority::DnsAuthority;
use super::providers::{DnsEndpoint, DnsProviders, ProviderHost};
use super::response::{DnsResponse, QUESTION_NAME, Section, address_type};

/// The longest character string in a TXT record.
const TEXT_BYTES_MAX: usize = 255;
/// How many records may fail to fit before a truncated answer is considered full.
const MISFITS_MAX: usize = 16;

/// Where a client is, which decides the order of its providers.
#[derive(Clone, Copy, Debug)]
pub struct ClientZone<'a> {
    /// The client's zone, if it is known.
    pub name: Option<&'a str>,
    /// The client gets no provider of another zone as long as its own has one.
    pub is_exclusive: bool,
}

/// The encoded records of one type, for the clients of one zone.
#[derive(Debug, Default)]
pub struct DnsAnswer {
    /// The records of the client's zone, and those of the other zones.
    by_distance: [RecordGroup; 2],
    /// The addresses of the SRV targets, which save the client a query each (RFC 2782).
    addresses: RecordGroup,
}

/// Records of equal rank. They rotate, because most clients use the first one, and because a
/// truncated answer must not always leave out the same ones.
#[derive(Debug, Default)]
struct RecordGroup {
    bytes: Vec<u8>,
    /// The offset of each record.
    starts: Vec<usize>,
    /// The index of the record with which the next response begins.
    first: usize,
    /// How far `first` advances per response.
    stride: usize,
}

impl DnsAnswer {
    /// Whether providers have records of this type.
    pub fn has_type(kind: RecordType) -> bool {
        use RecordType::{A, AAAA, SRV, TXT};
        matches!(kind, A | AAAA | SRV | TXT)
    }

    /// Encodes the records of this type for the providers that the zone gets.
    pub fn encode(
        kind: RecordType,
        providers: &DnsProviders,
        zone: ClientZone<'_>,
        authority: &DnsAuthority,
    ) -> Self {
        let mut answer = Self::default();
        let own_zone = zone.name.map(|name| providers.zone_key(name));
        let is_exclusive = zone.is_exclusive && own_zone.is_some_and(|it| providers.has_zone(it));
        let distance_of = |zone| usize::from(own_zone.is_some_and(|own| own != zone));
        // A record set must not hold a record twice (RFC 2181, section 5).
        let (mut hosts, mut ports, mut texts) = (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for distance in 0..if is_exclusive { 1 } else { 2 } {
            let group = &mut answer.by_distance[distance];
            let endpoints =
                providers.endpoints.iter().filter(|it| distance_of(it.zone) == distance);
            match kind {
                RecordType::TXT => {
                    let all = providers.texts.iter();
                    all.filter(|it| distance_of(it.zone) == distance && texts.insert(&*it.text))
                        .for_each(|it| group.push_text(&it.text, authority));
                }
                RecordType::SRV => {
                    for endpoint in endpoints.filter(|it| ports.insert((it.host.clone(), it.port)))
                    {
                        let target = group.push_srv(distance as u16, endpoint, authority);
                        if let ProviderHost::Address(address) = endpoint.host
                            && hosts.insert(address)
                        {
                            let out = answer.addresses.next_record();
                            authority.head(&target).encode_address(address, out);
                        }
                    }
                }
                _ => {
                    for endpoint in endpoints {
                        if let ProviderHost::Address(address) = endpoint.host
                            && address_type(address) == kind
                            && hosts.insert(address)
                        {
                            let out = group.next_record();
                            authority.head(&QUESTION_NAME).encode_address(address, out);
                        }
                    }
                }
            }
            group.finish();
        }
        answer.addresses.finish();
        answer
    }

    /// The memory that the answer holds.
    pub fn heap_bytes(&self) -> usize {
        let groups = self.by_distance.iter().chain([&self.addresses]);
        let bytes =
            groups.map(|it| it.bytes.capacity() + it.starts.capacity() * size_of::<usize>());
        size_of::<Self>() + bytes.sum::<usize>()
    }

    /// Adds the records that fit, the nearest first. Returns false if the answer has no records.
    pub fn put(&mut self, response: &mut DnsResponse<'_>) -> bool {
        for group in &mut self.by_distance {
            group.put(response);
        }
        if response.is_complete() {
            let RecordGroup { bytes, starts, .. } = &self.addresses;
            response.put(Section::Additional, bytes, starts.len());
        }
        self.by_distance.iter().any(|it| !it.starts.is_empty())
    }
}

impl RecordGroup {
    /// Begins a record, and returns the buffer to encode it into.
    fn next_record(&mut self) -> &mut Vec<u8> {
        self.starts.push(self.bytes.len());
        &mut self.bytes
    }

    /// Completes the group after its last record.
    fn finish(&mut self) {
        self.bytes.shrink_to_fit();
        self.starts.shrink_to_fit();
        self.stride = stride_for(self.starts.len());
    }

    fn push_text(&mut self, text: &str, authority: &DnsAuthority) {
        let mut data = Vec::new();
        for piece in text.as_bytes().chunks(TEXT_BYTES_MAX) {
            data.push(piece.len() as u8);
            data.extend_from_slice(piece);
        }
        let head = authority.head(&QUESTION_NAME);
        head.encode(RecordType::TXT, &[&data], self.next_record());
    }

    /// Appends an SRV record and returns its target, which must not be compressed (RFC 2782).
    fn push_srv(
        &mut self,
        priority: u16,
        endpoint: &DnsEndpoint,
        authority: &DnsAuthority,
    ) -> Vec<u8> {
        let target = match &endpoint.host {
            ProviderHost::Address(address) => authority.host_name(*address),
            ProviderHost::Name(name) => name.to_vec(),
        };
        let numbers = [priority, endpoint.weight, endpoint.port].map(u16::to_be_bytes);
        let head = authority.head(&QUESTION_NAME);
        head.encode(RecordType::SRV, &[numbers.as_flattened(), &target], self.next_record());
        target
    }

    /// Adds the records that fit, and rotates them for the next response.
    fn put(&mut self, response: &mut DnsResponse<'_>) {
        let (first, count) = (self.first, self.starts.len());
        let Some(&start) = self.starts.get(first) else {
            return;
        };
        self.first = (first + self.stride) % count;
        if self.bytes.len() <= response.free_bytes() {
            response.put(Section::Answer, &self.bytes[start..], count - first);
            response.put(Section::Answer, &self.bytes[..start], first);
            return;
        }
        let mut misfits = 0;
        for index in (first..count).chain(0..first) {
            let end = self.starts.get(index + 1).map_or(self.bytes.len(), |end| *end);
            let record = &self.bytes[self.starts[index]..end];
            misfits += usize::from(!response.put(Section::Answer, record, 1));
            if misfits == MISFITS_MAX {
                return;
            }
        }
    }
}

/// A step that reaches each of `count` records once per round. It is near the golden section, so
/// that consecutive truncated answers overlap little.
fn stride_for(count: usize) -> usize {
    let is_coprime = |stride: &usize| {
        let (mut a, mut b) = (count, *stride);
        while b > 0 {
            (a, b) = (b, a % b);
        }
        a == 1
    };
    (count * 382 / 1_000..count).find(is_coprime).unwrap_or(0)
}
