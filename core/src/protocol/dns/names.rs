//! Converts between services and DNS names.
//!
//! Letters, digits, `-` and `_` appear unchanged in a label. Any other byte is escaped as `--` and
//! two hexadecimal digits, as are a hyphen before another hyphen and an underscore at the start of
//! a service's label. The dots of a service separate its labels. The group and the instance id
//! follow as one label each, with a leading underscore.

use std::fmt::Write;
use std::net::{IpAddr, Ipv6Addr};

use hickory_proto::rr::Name;
use sha2::{Digest, Sha256};

use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};

/// The longest label, in bytes.
const LABEL_BYTES_MAX: usize = 63;
/// The first byte of the labels of a group and an instance id.
const MARK: u8 = b'_';
/// The suffix of a label that encodes an address. Escaping never produces it.
const ADDRESS_SUFFIX: &[u8] = b"--ip";
/// The suffix of a label that holds the hash of a service without a valid DNS name.
pub(super) const HASH_SUFFIX: &str = "--hash";

/// What a DNS name refers to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DnsTarget {
    /// The domain itself.
    Domain,
    /// The service with exactly this name, which may not exist. In that case a search may find
    /// another.
    Service(DataInfoId),
    /// A host, named by its address.
    Address(IpAddr),
    /// A group or an instance id without a service. It has no records.
    Group,
    /// A name that cannot exist.
    Invalid,
}

impl DnsTarget {
    /// Interprets a name. Returns `None` if it is outside `domain`.
    pub fn parse(name: &Name, domain: &Name) -> Option<Self> {
        if !domain.zone_of(name) {
            return None;
        }
        let own = name.iter().len() - domain.iter().len();
        let labels: Vec<_> = name.iter().take(own).collect();
        Some(match labels.as_slice() {
            [] => Self::Domain,
            [label] if label.ends_with(ADDRESS_SUFFIX) => {
                let address = address_of(&label[..label.len() - ADDRESS_SUFFIX.len()]);
                address.map_or(Self::Invalid, Self::Address)
            }
            labels if labels.iter().all(|label| label[0] == MARK) => Self::Group,
            labels => service_of(labels).map_or(Self::Invalid, Self::Service),
        })
    }
}

fn service_of(mut labels: &[&[u8]]) -> Option<DataInfoId> {
    let mut marked = Vec::with_capacity(2);
    while let [rest @ .., last] = labels
        && let Some(text) = last.strip_prefix(&[MARK])
        && marked.len() < 2
    {
        marked.push(unescape(text)?);
        labels = rest;
    }
    let service: Option<Vec<_>> = labels.iter().map(|label| unescape(label)).collect();
    let group = marked.pop().unwrap_or_default();
    let instance_id = marked.pop().unwrap_or_default();
    Some(DataInfoId::new(&service?.join("."), &instance_id, &group))
}

/// Unescapes a label.
fn unescape(label: &[u8]) -> Option<String> {
    let mut text = Vec::with_capacity(label.len());
    let mut rest = label;
    while let [first, after @ ..] = rest {
        let byte = match rest {
            [b'-', b'-', high, low, ..] => digit(*high).zip(digit(*low)),
            _ => None,
        };
        let (byte, after) = match byte {
            Some((high, low)) => (high << 4 | low, &rest[4..]),
            None => (*first, after),
        };
        text.push(byte);
        rest = after;
    }
    String::from_utf8(text).ok()
}

fn digit(byte: u8) -> Option<u8> {
    let digit = char::from(byte).to_digit(16)?;
    u8::try_from(digit).ok()
}

/// The DNS name that resolves to this service and no other.
pub fn service_name(service: &DataInfoId, domain: &Name) -> Name {
    let mut labels = labels_of(service.data_id());
    let (instance_id, group) = (service.instance_id(), service.group());
    let has_instance_id = instance_id != DEFAULT_INSTANCE_ID;
    if has_instance_id || group != DEFAULT_GROUP {
        labels.push(format!("_{}", escape(group)));
    }
    if has_instance_id {
        labels.push(format!("_{}", escape(instance_id)));
    }
    let fits = labels.iter().all(|label| label.len() <= LABEL_BYTES_MAX);
    let own = fits.then(|| in_domain(&labels, domain)).flatten();
    own.unwrap_or_else(|| {
        let label = hash(service) + HASH_SUFFIX;
        in_domain(&[label], domain).expect("a domain has room for one label")
    })
}

/// The host name that encodes an address.
pub fn address_name(address: IpAddr, domain: &Name) -> Name {
    let text = match address {
        IpAddr::V4(address) => address.to_string().replace('.', "-"),
        // A host name may not start with a hyphen.
        IpAddr::V6(address) => {
            let text = address.to_string().replace(':', "-");
            let before = if text.starts_with('-') { "0" } else { "" };
            format!("{before}{text}")
        }
    };
    in_domain(&[text + "--ip"], domain).expect("a domain has room for one label")
}

/// The hash that names a service without a valid DNS name.
pub fn hash(service: &DataInfoId) -> String {
    let digest = Sha256::digest(service.to_string());
    digest[..16].iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02x}");
        text
    })
}

/// Whether `domain` leaves room for a label of the maximum length.
pub fn is_valid_domain(domain: &Name) -> bool {
    !domain.is_root() && domain.len() + LABEL_BYTES_MAX < 255
}

fn in_domain(labels: &[String], domain: &Name) -> Option<Name> {
    let labels = labels.iter().map(|label| label.as_bytes());
    let name = Name::from_labels(labels).ok()?;
    name.append_domain(domain).ok()
}

/// Splits a data id into escaped labels, at each dot that has text on both sides.
fn labels_of(data_id: &str) -> Vec<String> {
    let mut labels: Vec<String> = Vec::new();
    let mut start = 0;
    let bytes = data_id.as_bytes();
    for (at, _) in data_id.match_indices('.') {
        let is_text = |byte: Option<&u8>| byte.is_some_and(|byte| *byte != b'.');
        let is_between = at > start && is_text(bytes.get(at - 1)) && is_text(bytes.get(at + 1));
        if is_between {
            labels.push(escape(&data_id[start..at]));
            start = at + 1;
        }
    }
    labels.push(escape(&data_id[start..]));
    for label in &mut labels {
        if label.starts_with(char::from(MARK)) {
            label.replace_range(..1, "--5f");
        }
    }
    labels
}

fn escape(text: &str) -> String {
    let mut label = String::with_capacity(text.len());
    let mut bytes = text.bytes().peekable();
    while let Some(byte) = bytes.next() {
        let is_plain = match byte {
            b'-' => bytes.peek() != Some(&b'-'),
            byte => byte.is_ascii_alphanumeric() || byte == b'_',
        };
        if is_plain {
            label.push(char::from(byte));
        } else {
            let _ = write!(label, "--{byte:02x}");
        }
    }
    label
}

fn address_of(label: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(label).ok()?;
    let four = text.replace('-', ".").parse().map(IpAddr::V4);
    let six = || text.replace('-', ":").parse::<Ipv6Addr>().map(IpAddr::V6);
    four.or_else(|_| six()).ok()
}

#[cfg(test)]
mod tests {
    use super::super::search::{NameMatch, NameSearch, match_service};
    use super::*;

    fn domain() -> Name {
        Name::from_ascii("rollcall.").expect("a name")
    }

    fn target_of(name: &str) -> Option<DnsTarget> {
        DnsTarget::parse(&Name::from_ascii(name).expect("a name"), &domain())
    }

    fn service(data_id: &str, instance_id: &str, group: &str) -> Option<DnsTarget> {
        let service = DataInfoId::new(data_id, instance_id, group);
        Some(DnsTarget::Service(service))
    }

    #[test]
    fn simple_names_need_no_escapes() {
        assert_eq!(
            target_of("com.example.Echo.rollcall."),
            service("com.example.Echo", "", "")
        );
        assert_eq!(
            target_of("order-service.ROLLCALL."),
            service("order-service", "", "")
        );
        assert_eq!(
            target_of("shop._blue.rollcall."),
            service("shop", "", "blue")
        );
        assert_eq!(
            target_of("shop._DEFAULT_GROUP._staging.rollcall."),
            service("shop", "staging", "")
        );
        assert_eq!(target_of("rollcall."), Some(DnsTarget::Domain));
        assert_eq!(target_of("shop.example."), None);
        assert_eq!(target_of("."), None);
        assert_eq!(target_of("_a._b.rollcall."), Some(DnsTarget::Group));
    }

    #[test]
    fn every_service_has_a_name_by_which_it_is_found() {
        let texts = [
            "com.example.Echo",
            "com.example.Echo:1.0@DEFAULT",
            "order-service",
            "a--b",
            "a--2db",
            "a--",
            "--",
            "-:",
            "--3a",
            ".",
            "..a..b.",
            "_a._b",
            "a._b._c",
            "a/b c",
            "Größe",
            "a--ip",
            "a--hash",
        ];
        for text in texts {
            for (instance_id, group) in [("", ""), ("", text), (text, ""), (text, text)] {
                let service = DataInfoId::new(text, instance_id, group);

                let name = service_name(&service, &domain());

                let found = DnsTarget::parse(&name, &domain());
                assert_eq!(found, Some(DnsTarget::Service(service)), "{name}");
            }
        }
    }

    #[test]
    fn a_long_service_name_is_found_by_its_hash() {
        for long in ["x".repeat(64), "long.".repeat(100) + "x", "ü".repeat(500)] {
            let service = DataInfoId::new(&long, "", "");

            let name = service_name(&service, &domain());

            let Some(DnsTarget::Service(queried)) = DnsTarget::parse(&name, &domain()) else {
                panic!("{name} means no service");
            };
            let mut found = [NameMatch::default()];
            match_service(&mut found, &[NameSearch::of(&queried)], &service);
            assert_eq!(found[0].service, Some(service));
        }
    }

    #[test]
    fn an_address_is_a_host() {
        for address in [
            "10.0.0.7",
            "fe80::1",
            "::1",
            "::",
            "2001:db8::",
            "1:2:3:4:5:6:7:8",
        ] {
            let address: IpAddr = address.parse().expect("an address");

            let name = address_name(address, &domain());

            assert_eq!(
                DnsTarget::parse(&name, &domain()),
                Some(DnsTarget::Address(address))
            );
            assert!(!name.to_ascii().starts_with('-'), "{name}");
        }
        assert_eq!(target_of("10-0-0--ip.rollcall."), Some(DnsTarget::Invalid));
    }

    #[test]
    fn a_service_with_an_empty_data_id_is_named_by_its_hash() {
        let service = DataInfoId::new("", "", "");

        let name = service_name(&service, &domain());

        assert_eq!(name.to_ascii(), hash(&service) + "--hash.rollcall.");
    }
}
