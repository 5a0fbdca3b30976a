//! The DNS names of services and addresses. [`super::target`] reads them.
//!
//! Letters, digits, `-` and `_` appear unchanged in a label. Any other byte is escaped as `--` and
//! two hexadecimal digits, as are a hyphen before another hyphen and an underscore at the start of
//! a service's label. The dots of a service separate its labels. The group and the instance id
//! follow as one label each, with a leading underscore.

use std::fmt::Write;
use std::net::IpAddr;

use data_encoding::HEXLOWER;
use hickory_proto::rr::Name;
use sha2::{Digest, Sha256};

use crate::model::names::{DEFAULT_GROUP, DEFAULT_INSTANCE_ID, DataInfoId};

/// The longest label, in bytes.
const LABEL_BYTES_MAX: usize = 63;
/// The first byte of the labels of a group and an instance id.
pub(super) const MARK: u8 = b'_';
/// The suffix of a label that encodes an address. Escaping never produces it.
pub(super) const ADDRESS_SUFFIX: &str = "--ip";
/// The suffix of a label that holds the hash of a service without a valid DNS name.
pub(super) const HASH_SUFFIX: &str = "--hash";
/// The number of hexadecimal digits in the hash of a service.
pub(super) const HASH_DIGITS: usize = 32;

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

/// The label of the host name that encodes an address.
pub fn address_label(address: IpAddr) -> String {
    let text = address.to_string().replace(['.', ':'], "-");
    // A host name may not start with a hyphen.
    let before = if text.starts_with('-') { "0" } else { "" };
    [before, &text, ADDRESS_SUFFIX].concat()
}

/// A name as it appears in a message, without compression.
pub fn encode_name(name: &Name) -> Vec<u8> {
    let mut bytes = Vec::new();
    for label in name.iter().chain([&[][..]]) {
        bytes.push(label.len() as u8);
        bytes.extend_from_slice(label);
    }
    bytes
}

/// The hash that names a service without a valid DNS name.
pub fn hash(service: &DataInfoId) -> String {
    let digest = Sha256::digest(service.to_string());
    HEXLOWER.encode(&digest[..HASH_DIGITS / 2])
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
