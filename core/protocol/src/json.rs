//! The JSON provider list for clients without a registry library. It is encoded once per version
//! and shared by all of them.

use std::borrow::Cow;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use crate::model::names::{DataInfoId, RegisterId, Uuid};
use crate::model::publisher::Publisher;
use crate::model::version::DatumVersion;

/// A service and its providers, ordered by zone and then by id.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct JsonList<'a> {
    #[serde(borrow)]
    service: Cow<'a, str>,
    #[serde(borrow)]
    instance_id: Cow<'a, str>,
    #[serde(borrow)]
    group: Cow<'a, str>,
    /// The version, as a string because it exceeds the exact integers of JavaScript.
    pub version: String,
    /// One entry for each published value.
    #[serde(borrow)]
    pub providers: Vec<JsonProvider<'a>>,
}

/// One published value.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct JsonProvider<'a> {
    /// The publisher's text.
    #[serde(borrow)]
    pub value: Cow<'a, str>,
    /// The publisher's zone.
    #[serde(borrow)]
    pub zone: Cow<'a, str>,
    #[serde(borrow)]
    app: Cow<'a, str>,
}

impl<'a> JsonList<'a> {
    /// Decodes a push body, the only form in which a list travels from its home core to its
    /// readers. Published values are not interpreted.
    pub fn decode(body: &'a [u8]) -> Option<Self> {
        serde_json::from_slice(body).ok()
    }
}

/// Encodes the list of a service.
pub fn encode<'a>(
    service: &DataInfoId,
    version: DatumVersion,
    publishers: impl Iterator<Item = &'a Publisher>,
) -> Vec<u8> {
    let parts = Vec::from_iter(publishers.map(encode_providers));
    assemble(service, version, parts.iter().map(|it| &**it))
}

/// Encodes the values of one publisher, each followed by a comma.
pub fn encode_providers(publisher: &Publisher) -> Box<[u8]> {
    let mut json = Vec::new();
    for text in publisher.boxes.texts().flatten() {
        let provider = JsonProvider {
            value: text.to_string_lossy(),
            zone: Cow::Borrowed(&publisher.zone),
            app: Cow::Borrowed(&publisher.app),
        };
        append_value(&mut json, &provider);
        json.push(b',');
    }
    json.into()
}

/// Appends the JSON of a value.
pub(crate) fn append_value(json: &mut Vec<u8>, value: &impl Serialize) {
    serde_json::to_writer(json, value).expect("strings and numbers always serialize to JSON");
}

/// Appends an escaped text to a string whose quotes the caller writes.
pub(crate) fn append_text(json: &mut Vec<u8>, text: &str) {
    if !needs_escaping(text.as_bytes()) {
        return json.extend_from_slice(text.as_bytes());
    }
    let opening_quote = json.len();
    append_value(json, &text);
    json.pop();
    json.remove(opening_quote);
}

/// Tests eight bytes at a time. Most texts are too short for a vectorized loop.
fn needs_escaping(text: &[u8]) -> bool {
    let Some(last) = text.last_chunk::<8>() else {
        return text.iter().any(|&byte| matches!(byte, 0..=0x1f | b'"' | b'\\'));
    };
    has_special_byte(*last) || text.as_chunks::<8>().0.iter().any(|it| has_special_byte(*it))
}

#[inline]
fn has_special_byte(bytes: [u8; 8]) -> bool {
    let each = |byte: u8| u64::from_le_bytes([byte; 8]);
    let word = u64::from_le_bytes(bytes);
    // A subtraction sets the high bit of the first ASCII byte that is too low for it.
    let equal = |byte: u8| (word ^ each(byte)).wrapping_sub(each(1));
    let borrows = word.wrapping_sub(each(b' ')) | equal(b'"') | equal(b'\\');
    (borrows & !word & each(0x80)) != 0
}

/// Joins `head`, which opens an array, with elements that each end with a comma, and with `end`.
pub(crate) fn with_elements<'a>(
    head: &[u8],
    elements: impl Iterator<Item = &'a [u8]> + Clone,
    end: &[u8],
) -> Vec<u8> {
    let element_bytes: usize = elements.clone().map(<[u8]>::len).sum();
    let mut json = Vec::with_capacity(head.len() + element_bytes + end.len());
    json.extend_from_slice(head);
    elements.for_each(|it| json.extend_from_slice(it));
    json.pop_if(|last| *last == b',');
    json.extend_from_slice(end);
    json
}

/// Builds a list from the results of [`encode_providers`].
pub fn assemble<'a>(
    service: &DataInfoId,
    version: DatumVersion,
    providers: impl Iterator<Item = &'a [u8]> + Clone,
) -> Vec<u8> {
    let list = JsonList {
        service: service.data_id().into(),
        instance_id: service.instance_id().into(),
        group: service.group().into(),
        version: version.number().to_string(),
        providers: Vec::new(),
    };
    let empty = serde_json::to_vec(&list).expect("strings and numbers always serialize to JSON");
    let (head, end) = empty.split_at(empty.len() - "]}".len());
    with_elements(head, providers, end)
}

/// The registration id for a provider name. Every node derives the same one.
pub fn register_id(provider: &str) -> RegisterId {
    let digest: [u8; 32] = Sha256::digest(provider).into();
    let (first, _) = digest.split_first_chunk().expect("the digest is longer than its prefix");
    RegisterId::Uuid(Uuid::from_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_byte_that_needs_escaping_is_found_at_every_position() {
        for (length, at) in (1..20).flat_map(|length| (0..length).map(move |at| (length, at))) {
            for byte in 0..=u8::MAX {
                let mut text = vec![b'a'; length];
                text[at] = byte;
                assert_eq!(needs_escaping(&text), byte < b' ' || byte == b'"' || byte == b'\\');
            }
        }
    }

    #[test]
    fn a_service_that_nobody_provides_is_an_empty_list() {
        let service = DataInfoId::new("shop", "", "");
        let list = encode(&service, DatumVersion::new(1 << 60), std::iter::empty());

        let expected = r#"{"service":"shop","instanceId":"DEFAULT_INSTANCE_ID","group":"DEFAULT_GROUP","version":"1152921504606846976","providers":[]}"#;
        assert_eq!(String::from_utf8(list).as_deref(), Ok(expected));
    }
}
