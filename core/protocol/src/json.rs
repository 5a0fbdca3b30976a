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
        append_element(&mut json, &provider);
    }
    json.into()
}

/// Appends an element of an array, and a comma.
pub(crate) fn append_element(json: &mut Vec<u8>, element: &impl Serialize) {
    serde_json::to_writer(&mut *json, element)
        .expect("strings and numbers always serialize to JSON");
    json.push(b',');
}

/// Encodes an object whose last field is an empty array, with these elements in that array, and then `suffix`.
pub(crate) fn with_elements<'a>(
    object: &impl Serialize,
    elements: impl Iterator<Item = &'a [u8]> + Clone,
    suffix: &[u8],
) -> Vec<u8> {
    const END: &[u8] = b"]}";
    let mut json =
        serde_json::to_vec(object).expect("strings and numbers always serialize to JSON");
    json.reserve_exact(elements.clone().map(<[u8]>::len).sum::<usize>() + suffix.len());
    json.truncate(json.len() - END.len());
    elements.for_each(|it| json.extend_from_slice(it));
    json.pop_if(|last| *last == b',');
    json.extend(END.iter().chain(suffix));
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
    with_elements(&list, providers, b"")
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
    fn a_service_that_nobody_provides_is_an_empty_list() {
        let service = DataInfoId::new("shop", "", "");
        let list = encode(&service, DatumVersion::new(1 << 60), std::iter::empty());

        let expected = r#"{"service":"shop","instanceId":"DEFAULT_INSTANCE_ID","group":"DEFAULT_GROUP","version":"1152921504606846976","providers":[]}"#;
        assert_eq!(String::from_utf8(list).as_deref(), Ok(expected));
    }
}
