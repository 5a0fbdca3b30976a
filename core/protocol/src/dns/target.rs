//! What a queried name refers to. [`super::names`] describes the escapes.
//!
//! SRV clients put a service and a protocol label in front of a name (RFC 2782), in two ways:
//!
//! ```text
//! _shop._tcp[._group[._instance]]       the first label is the service, as in Consul
//! _shop._tcp.service                    the same, with Consul's `service` label
//! _http._tcp.shop[._group[._instance]]  the first label is ignored, as in Kubernetes
//! ```
//!
//! Such a name may also be the plain name of a service, so it has several readings.

use std::net::{IpAddr, Ipv6Addr};

use smallvec::SmallVec;

use super::names::{ADDRESS_SUFFIX, HASH_DIGITS, HASH_SUFFIX, MARK};
use super::search::NameSearch;
use crate::model::names::DataInfoId;

/// The label under which Consul keeps its services.
const CONSUL_LABEL: &[u8] = b"service";
/// The most labels that follow a service's name: its group and its instance id.
const SCOPE_LABELS_MAX: usize = 2;

/// What a name in the server's domain refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsTarget {
    /// The domain itself.
    Domain,
    /// A host, named by its address.
    Address(IpAddr),
    /// One of several services, if any exists.
    Services {
        /// The ways to read the name. The first whose service has providers counts.
        readings: SmallVec<ServiceName, 1>,
        /// The name exists even without a service, because other names may end with it (RFC 8020).
        is_always_present: bool,
    },
}

/// A service as a query spells it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServiceName {
    /// The service with exactly this spelling, which may not exist.
    pub spelled: DataInfoId,
    /// The data id is the hash of a service, with its suffix.
    pub is_hash: bool,
    /// The queried name is only a suffix of this service's SRV name, so it has no records.
    pub is_parent: bool,
    /// The offsets of the escaped letters in the data id, the group and the instance id.
    escaped_letters: [Vec<usize>; 3],
}

impl DnsTarget {
    /// Interprets the labels that precede the server's domain.
    pub fn parse(labels: &[&[u8]]) -> Self {
        let only_label = labels.first().filter(|_| labels.len() == 1);
        if let Some(address) = only_label.and_then(|label| address_of(label)) {
            return Self::Address(address);
        }
        if labels.is_empty() {
            return Self::Domain;
        }
        let mut readings = SmallVec::new();
        readings.extend(ServiceName::parse(labels));
        add_srv_readings(labels, &mut readings);
        let is_always_present = match labels {
            _ if are_marked(labels) => readings.is_empty(),
            [protocol, rest @ ..] if is_protocol(protocol) => is_consul_suffix(rest),
            _ => is_consul_suffix(labels),
        };
        Self::Services { readings, is_always_present }
    }
}

/// Adds the readings of a name with a protocol label to its plain reading.
fn add_srv_readings(labels: &[&[u8]], readings: &mut SmallVec<ServiceName, 1>) {
    let parent = |name| ServiceName { is_parent: true, ..name };
    let Some(at) = (1..labels.len()).find(|at| is_protocol(labels[*at])) else {
        if let [protocol, rest @ ..] = labels
            && is_protocol(protocol)
        {
            readings.extend(ServiceName::parse(rest).map(parent));
        }
        return;
    };
    let (before, after) = (&labels[..at], &labels[at + 1..]);
    let scope = match after {
        _ if is_consul_suffix(after) => Some(&after[1..]),
        _ => Some(after).filter(|after| after.len() <= SCOPE_LABELS_MAX && are_marked(after)),
    };
    let Some(first) = before[0].strip_prefix(&[MARK]) else {
        let service = scope.and_then(|scope| ServiceName::in_scope(before, scope));
        readings.extend(service.map(parent));
        return;
    };
    let unmarked = [&[first][..], &before[1..]].concat();
    let by_first_label = scope.and_then(|scope| ServiceName::in_scope(&unmarked, scope));
    let by_rest = ServiceName::parse(after).filter(|_| at == 1);
    readings.splice(..0, by_first_label.into_iter().chain(by_rest));
}

impl ServiceName {
    /// Reads a data id that may be followed by a group and an instance id.
    fn parse(labels: &[&[u8]]) -> Option<Self> {
        if are_marked(labels) {
            return None;
        }
        let last = labels.iter().rev().take(SCOPE_LABELS_MAX);
        let scope_labels = last.take_while(|label| label.starts_with(&[MARK])).count();
        let (data_id, scope) = labels.split_at(labels.len() - scope_labels);
        Self::in_scope(data_id, scope)
    }

    /// Returns `None` if a label does not unescape to UTF-8.
    fn in_scope(data_id: &[&[u8]], scope: &[&[u8]]) -> Option<Self> {
        let mut parts: [SmallVec<u8, 128>; 3] = Default::default();
        let mut escaped_letters: [Vec<usize>; 3] = Default::default();
        for (index, label) in data_id.iter().enumerate() {
            if index > 0 {
                parts[0].push(b'.');
            }
            unescape(label, &mut parts[0], &mut escaped_letters[0]);
        }
        for (part, label) in (1..).zip(scope) {
            unescape(&label[1..], &mut parts[part], &mut escaped_letters[part]);
        }
        let text = |part: usize| std::str::from_utf8(&parts[part]).ok();
        Some(Self {
            spelled: DataInfoId::new(text(0)?, text(2)?, text(1)?),
            is_hash: scope.is_empty() && matches!(data_id, [label] if is_hash(label)),
            is_parent: false,
            escaped_letters,
        })
    }

    /// The search that finds the service. It is the same for every spelling.
    pub fn search(&self) -> NameSearch {
        let [data_id, group, instance_id] = parts_of(&self.spelled).map(str::to_ascii_lowercase);
        match data_id.strip_suffix(HASH_SUFFIX).filter(|_| self.is_hash) {
            Some(hash) => NameSearch::Hash(hash.into()),
            None => NameSearch::IgnoringCase(DataInfoId::new(&data_id, &instance_id, &group)),
        }
    }

    /// Whether a service that the search found has the case of every escaped letter.
    pub fn admits(&self, service: &DataInfoId) -> bool {
        let pairs = parts_of(&self.spelled).into_iter().zip(parts_of(service));
        pairs.zip(&self.escaped_letters).all(|((own, other), letters)| {
            let is_same = |&at: &usize| own.as_bytes().get(at) == other.as_bytes().get(at);
            letters.iter().all(is_same)
        })
    }
}

fn parts_of(service: &DataInfoId) -> [&str; 3] {
    [service.data_id(), service.group(), service.instance_id()]
}

fn are_marked(labels: &[&[u8]]) -> bool {
    labels.iter().all(|label| label.starts_with(&[MARK]))
}

fn is_protocol(label: &[u8]) -> bool {
    label.eq_ignore_ascii_case(b"_tcp") || label.eq_ignore_ascii_case(b"_udp")
}

fn is_consul_suffix(labels: &[&[u8]]) -> bool {
    matches!(labels, [label] if label.eq_ignore_ascii_case(CONSUL_LABEL))
}

fn is_hash(label: &[u8]) -> bool {
    strip_suffix(label, HASH_SUFFIX)
        .is_some_and(|hash| hash.len() == HASH_DIGITS && hash.iter().all(u8::is_ascii_hexdigit))
}

fn address_of(label: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(strip_suffix(label, ADDRESS_SUFFIX)?).ok()?;
    let four = text.replace('-', ".").parse().map(IpAddr::V4);
    let six = || text.replace('-', ":").parse::<Ipv6Addr>().map(IpAddr::V6);
    four.or_else(|_| six()).ok()
}

/// Removes a suffix in any case.
fn strip_suffix<'a>(label: &'a [u8], suffix: &str) -> Option<&'a [u8]> {
    let (rest, end) = label.split_at(label.len().checked_sub(suffix.len())?);
    end.eq_ignore_ascii_case(suffix.as_bytes()).then_some(rest)
}

/// Appends the bytes that a label stands for to `text`, and the offsets of its escaped letters to
/// `letters`.
fn unescape(mut label: &[u8], text: &mut SmallVec<u8, 128>, letters: &mut Vec<usize>) {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    while let [first, after_first @ ..] = label {
        if let [b'-', b'-', high, low, after_escape @ ..] = label
            && let Some((high, low)) = digit(high).zip(digit(low))
        {
            let byte = (high << 4 | low) as u8;
            if byte.is_ascii_alphabetic() {
                letters.push(text.len());
            }
            text.push(byte);
            label = after_escape;
        } else {
            text.push(*first);
            label = after_first;
        }
    }
}
