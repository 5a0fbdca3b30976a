//! Changes to the query parameters of a published value. The rest of the value stays as it was
//! sent, lone surrogates included, so the work is done on UTF-16 units.

use std::borrow::Cow;
use std::collections::BTreeMap;

use percent_encoding::utf8_percent_encode;
use serde::{Deserialize, Serialize};

use crate::list_size::json_bytes;
use crate::nacos::instance::{
    BRACKETS, CLUSTER, ENABLED, ENCODED, EPHEMERAL, HEALTHY, ID, MetadataKey, WEIGHT, decoded,
};

const QUERY_START: u16 = b'?' as u16;
const SEPARATOR: u16 = b'&' as u16;
const FIELDS: [&str; 7] = [WEIGHT, CLUSTER, HEALTHY, ENABLED, EPHEMERAL, ID, BRACKETS];
/// The quotes, colon and comma of an entry in a JSON object.
const PAIR_BYTES: usize = 6;

/// The fields and metadata that replace those of a registration.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Edits {
    /// Whether the instance accepts calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub enabled: Option<bool>,
    /// Its relative share of the calls.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub weight: Option<f64>,
    /// The metadata to set. `None` removes a key.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub metadata: BTreeMap<String, Option<String>>,
}

/// The name of a query parameter.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Field(&'static str),
    /// Decoded.
    Metadata(Cow<'a, str>),
}

/// The values that parameters must have. `None` removes a parameter.
type Parameters<'a> = BTreeMap<Key<'a>, Option<Cow<'a, str>>>;

impl Edits {
    /// Whether nothing is changed.
    #[inline]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// The most that the metadata adds to one instance, in any encoding of a list.
    pub fn metadata_bytes(&self) -> usize {
        let entries = self.metadata.iter().map(|(key, value)| {
            let value = value.as_deref().unwrap_or_default();
            let in_text = json_bytes(&Key::Metadata(key.into()).pair(value));
            PAIR_BYTES + in_text.max(json_bytes(key) + json_bytes(value))
        });
        entries.sum()
    }

    /// Returns the edited value, or `None` if it already is as wanted.
    pub fn apply(&self, text: &[u16], includes_metadata: bool) -> Option<Vec<u16>> {
        let mut wanted = Parameters::new();
        if let Some(is_enabled) = self.enabled {
            wanted.insert(Key::Field(ENABLED), (!is_enabled).then_some("false".into()));
        }
        if let Some(weight) = self.weight {
            wanted.insert(Key::Field(WEIGHT), Some(weight.to_string().into()));
        }
        for (key, value) in self.metadata.iter().take_while(|_| includes_metadata) {
            wanted.insert(Key::Metadata(key.into()), value.as_deref().map(Cow::from));
        }
        rewrite(text, wanted)
    }
}

/// Returns the value without its health, which makes it healthy.
pub(crate) fn without_health(text: &[u16]) -> Option<Vec<u16>> {
    rewrite(text, Parameters::from([(Key::Field(HEALTHY), None)]))
}

impl Key<'_> {
    fn parse(encoded: &str) -> Self {
        match FIELDS.into_iter().find(|&field| field == encoded) {
            Some(field) => Self::Field(field),
            None => Self::Metadata(decoded(encoded).into()),
        }
    }

    fn pair(&self, value: &str) -> String {
        let value = utf8_percent_encode(value, ENCODED);
        match self {
            Self::Field(name) => format!("{name}={value}"),
            Self::Metadata(key) => format!("{}={value}", MetadataKey(key)),
        }
    }
}

/// Changes each wanted parameter where it first occurs, drops its repetitions, and appends the
/// missing ones. Returns `None` if that changes nothing.
fn rewrite(text: &[u16], mut wanted: Parameters<'_>) -> Option<Vec<u16>> {
    let start = text.iter().position(|&unit| unit == QUERY_START);
    let (address, query) = start.map_or((text, &[][..]), |at| (&text[..at], &text[at + 1..]));
    let mut edited = address.to_vec();
    let mut append = |pair: &[u16]| {
        let is_first = edited.len() == address.len();
        edited.push(if is_first { QUERY_START } else { SEPARATOR });
        edited.extend_from_slice(pair);
    };
    let units = |pair: String| pair.encode_utf16().collect::<Vec<_>>();
    let mut is_changed = false;
    let pairs = query.split(|&unit| unit == SEPARATOR);
    for pair in pairs.filter(|_| !query.is_empty()) {
        let readable = String::from_utf16_lossy(pair);
        let (key, present) = readable.split_once('=').unwrap_or((&readable, ""));
        let key = Key::parse(key);
        let entry = wanted.get_mut(&key).filter(|_| !pair.is_empty());
        match entry.map(Option::take) {
            None => append(pair),
            Some(Some(value)) if value == decoded(present) => append(pair),
            Some(Some(value)) => {
                append(&units(key.pair(&value)));
                is_changed = true;
            }
            Some(None) => is_changed = true,
        }
    }
    for (key, value) in wanted {
        if let Some(value) = value {
            append(&units(key.pair(&value)));
            is_changed = true;
        }
    }
    is_changed.then_some(edited)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nacos::Instance;

    fn edited(edits: &Edits, text: &str) -> String {
        let units: Vec<_> = text.encode_utf16().collect();
        String::from_utf16(&edits.apply(&units, true).unwrap_or(units)).unwrap()
    }

    fn metadata(entries: &[(&str, Option<&str>)]) -> Edits {
        let entries = entries.iter();
        Edits {
            metadata: entries
                .map(|&(key, value)| (key.to_owned(), value.map(str::to_owned)))
                .collect(),
            ..Edits::default()
        }
    }

    #[test]
    fn only_the_edited_parameters_change() {
        let edits = Edits {
            enabled: Some(true),
            weight: Some(2.5),
            ..metadata(&[("same", Some("a/b")), ("old", None)])
        };
        for (before, after) in [
            ("a:1", "a:1?weight=2.5&same=a/b"),
            ("a:1?", "a:1?weight=2.5&same=a/b"),
            (
                "bolt://A:1/p?z=%41+é&&weight=100&flag&old=1&same=a%2Fb&weight=7&",
                "bolt://A:1/p?z=%41+é&&weight=2.5&flag&same=a%2Fb&",
            ),
            ("a:1?nacos.enabled=false&s%61me=x", "a:1?same=a/b&weight=2.5"),
        ] {
            assert_eq!(edited(&edits, before), after);
        }
        assert_eq!(edited(&metadata(&[("old", None)]), "a:1?old=1"), "a:1");
    }

    #[test]
    fn a_lone_surrogate_stays() {
        let units = |text: &str| text.encode_utf16().collect::<Vec<_>>();
        let text = [units("a:1?x="), vec![0xd800]].concat();

        let edited = metadata(&[("k", Some("v"))]).apply(&text, true);

        assert_eq!(edited, Some([text, units("&k=v")].concat()));
    }

    #[test]
    fn metadata_cannot_set_a_field() {
        let edits = metadata(&[
            ("weight", Some("9")),
            ("nacos.enabled", Some("false")),
            ("a", Some("b&nacos.healthy=false")),
            ("", Some("é")),
        ]);

        let text = edited(&edits, "a:1?weight=2");

        let instance = Instance::parse(&text).unwrap();
        assert_eq!(instance.weight, 2.0);
        assert!(instance.enabled && instance.healthy);
        let metadata = BTreeMap::from(instance.metadata).into_iter();
        assert!(metadata.map(|(key, it)| (key, Some(it))).eq(edits.metadata.clone()));
        assert!(text.len() <= "a:1?weight=2".len() + edits.metadata_bytes());
    }
}
