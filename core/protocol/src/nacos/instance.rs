//! A Nacos instance, and the single value under which it is published.
//!
//! ```text
//! 10.0.0.7:8080?weight=2&nacos.cluster=EAST&version=1.4
//! [scheme://]host:port[/path][?key=value&…]
//! ```
//!
//! Defaults are omitted. `weight` and keys that start with `nacos.` are fields of the instance, and
//! all other keys are metadata. A metadata key that looks like a field has its first letter
//! percent-encoded. A value of this form from a SOFARegistry client is an instance too.

use std::borrow::Cow;
use std::fmt;

use memchr::memchr;
use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use serde::Deserialize;

use super::metadata_map::{MetadataBuilder, MetadataMap};
use super::raw_instance::RawInstance;
use super::{Form, InstanceEdit};

/// The cluster of an instance that names none.
pub const DEFAULT_CLUSTER: &str = "DEFAULT";

pub(crate) const WEIGHT: &str = "weight";
pub(crate) const CLUSTER: &str = "nacos.cluster";
pub(crate) const HEALTHY: &str = "nacos.healthy";
pub(crate) const ENABLED: &str = "nacos.enabled";
pub(crate) const EPHEMERAL: &str = "nacos.ephemeral";
/// The key of the instance id.
pub const ID: &str = "nacos.id";
pub(crate) const BRACKETS: &str = "nacos.brackets";
/// The highest weight of an instance.
pub const WEIGHT_MAX: f64 = 10_000.0;
/// The prefix of keys that are reserved for fields.
const RESERVED_PREFIX: &str = "nacos.";

/// The characters that would end a key or a value.
pub(crate) const ENCODED: &AsciiSet = &CONTROLS.add(b'%').add(b'&').add(b'=').add(b'#');

/// One address at which a service is available.
#[derive(Clone, Debug, PartialEq, Deserialize)]
#[serde(try_from = "RawInstance")]
pub struct Instance {
    /// The id that the client chose, if it did.
    pub id: Option<String>,
    /// The host, usually an IP address. It has no brackets.
    pub ip: String,
    /// Whether the client wrote its IPv6 address in brackets.
    pub has_brackets: bool,
    pub port: u16,
    /// The relative share of calls.
    pub weight: f64,
    /// Whether the instance is healthy.
    pub healthy: bool,
    /// Whether the instance accepts calls.
    pub enabled: bool,
    /// Whether the instance ends with its client's connection or heartbeats. Otherwise it stays
    /// until it is deregistered.
    pub ephemeral: bool,
    /// The cluster within the service.
    pub cluster: String,
    /// Application-defined keys and values.
    pub metadata: MetadataMap,
}

/// A published value that has a host and a port, split without copying.
#[derive(Clone, Copy, Debug)]
pub struct InstanceText<'a> {
    /// The instance's IP address or host name.
    pub host: &'a str,
    pub port: u16,
    query: &'a str,
}

/// The fields of an [`Instance`] that the query of a published value has, without the metadata.
pub(super) struct InstanceFields<'a> {
    pub(super) id: Option<Cow<'a, str>>,
    pub(super) has_brackets: bool,
    pub(super) weight: f64,
    pub(super) healthy: bool,
    pub(super) enabled: bool,
    pub(super) ephemeral: bool,
    pub(super) cluster: Cow<'a, str>,
}

impl<'a> InstanceText<'a> {
    /// Returns `None` if the text has no host and port.
    pub fn parse(text: &'a str) -> Option<Self> {
        let (mut address, query) = split_at_first(b'?', text);
        if memchr(b'/', address.as_bytes()).is_some() {
            let rest = address.split_once("://").map_or(address, |(_, rest)| rest);
            address = split_at_first(b'/', rest).0;
        }
        let colon = address.bytes().rposition(|it| it == b':')?;
        let (host, port) = (&address[..colon], &address[colon + 1..]);
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let host = bare.unwrap_or(host);
        let port = port.parse().ok()?;
        is_host(host).then_some(Self { host, port, query })
    }

    /// The keys and values of the query, still percent-encoded.
    pub(crate) fn parameters(self) -> impl DoubleEndedIterator<Item = (&'a str, &'a str)> {
        let pairs = self.query.split('&').filter(|pair| !pair.is_empty());
        pairs.map(|pair| split_at_first(b'=', pair))
    }

    /// Decodes the fields, and passes each metadata key and its value to `on_metadata`.
    pub(super) fn fields(
        self,
        mut on_metadata: impl FnMut(Cow<'a, str>, Cow<'a, str>),
    ) -> InstanceFields<'a> {
        let mut fields = InstanceFields {
            id: None,
            has_brackets: false,
            weight: 1.0,
            healthy: true,
            enabled: true,
            ephemeral: true,
            cluster: Cow::Borrowed(DEFAULT_CLUSTER),
        };
        let is_encoded = memchr(b'%', self.query.as_bytes()).is_some();
        let plain = |text: &'a str| if is_encoded { decode(text) } else { Cow::Borrowed(text) };
        for (key, value) in self.parameters() {
            let value = plain(value);
            // The key is still encoded, so one with an encoded first letter is metadata.
            match key {
                CLUSTER => fields.cluster = value,
                HEALTHY => fields.healthy = value != "false",
                ENABLED => fields.enabled = value != "false",
                EPHEMERAL => fields.ephemeral = value != "false",
                ID => fields.id = Some(value),
                BRACKETS => fields.has_brackets = value == "true",
                key => match weight_of(key, &value) {
                    Some(weight) => fields.weight = weight,
                    None => on_metadata(plain(key), value),
                },
            }
        }
        fields
    }

    /// Whether the instance may receive traffic.
    pub fn is_enabled(self) -> bool {
        self.field(ENABLED).is_none_or(|value| value != "false")
    }

    /// Whether the instance is marked as healthy.
    pub fn is_healthy(self) -> bool {
        self.field(HEALTHY).is_none_or(|value| value != "false")
    }

    /// Whether the instance ends with its client's connection or heartbeats.
    pub fn is_ephemeral(self) -> bool {
        self.field(EPHEMERAL).is_none_or(|value| value != "false")
    }

    /// The cluster within the service.
    pub fn cluster(self) -> String {
        self.field(CLUSTER).unwrap_or_else(|| DEFAULT_CLUSTER.to_owned())
    }

    /// The last value of a field, which is the one that counts.
    fn field(self, name: &str) -> Option<String> {
        // Most fields are absent, and a search is faster than splitting the query.
        if !self.query.contains(name) {
            return None;
        }
        let (_, value) = self.parameters().rfind(|&(key, _)| key == name)?;
        Some(decoded(value))
    }
}

/// The text before and after an ASCII delimiter. Without one, the second part is empty.
fn split_at_first(delimiter: u8, text: &str) -> (&str, &str) {
    memchr(delimiter, text.as_bytes()).map_or((text, ""), |at| (&text[..at], &text[at + 1..]))
}

/// Whether `text` can be parsed back as the host of a published value.
pub(crate) fn is_host(text: &str) -> bool {
    let is_delimiter = |c| matches!(c, '/' | '?' | '#' | '@' | '[' | ']' | ',' | ';' | '"');
    !text.is_empty() && !text.contains(|c: char| c.is_whitespace() || is_delimiter(c))
}

/// Whether a published text is that of an unhealthy instance. Most texts lack the field, and are not parsed.
pub fn is_marked_unhealthy(text: &str) -> bool {
    text.contains(HEALTHY) && InstanceText::parse(text).is_some_and(|it| !it.is_healthy())
}

/// An IPv6 address without its brackets, or any other host as it is.
pub(super) fn without_brackets(host: &str) -> &str {
    let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    bare.filter(|it| it.contains(':')).unwrap_or(host)
}

impl Instance {
    /// Parses an instance from the parameters of an HTTP request.
    pub fn from_form(form: &Form) -> Result<Self, String> {
        let mut instance = Self::try_from(RawInstance::default().at_address_in(form)?)?;
        instance.ephemeral = form.boolean("ephemeral")?.unwrap_or(true);
        InstanceEdit::from_form(form)?.apply(&mut instance);
        Ok(instance)
    }

    /// The host as its client wrote it.
    pub fn ip_as_sent(&self) -> Cow<'_, str> {
        match self.has_brackets {
            true => format!("[{}]", self.ip).into(),
            false => self.ip.as_str().into(),
        }
    }

    /// The id that the client chose, or else the one that Nacos generates. `service` is
    /// `group@@name`.
    pub fn id_in(&self, service: &str) -> String {
        self.id.clone().unwrap_or_else(|| {
            let (ip, port, cluster) = (self.ip_as_sent(), self.port, &self.cluster);
            format!("{ip}#{port}#{cluster}#{service}")
        })
    }

    /// The cluster that the parameters of an HTTP request name.
    pub fn cluster_in(form: &Form) -> Option<&str> {
        form.value("clusterName").or_else(|| form.value("cluster"))
    }

    /// Parses a published value. Returns `None` if it has no host and port.
    pub fn parse(text: &str) -> Option<Self> {
        let text = InstanceText::parse(text)?;
        let mut metadata = MetadataBuilder::default();
        let fields = text.fields(|key, value| metadata.push(&key, &value));
        Some(Self {
            id: fields.id.map(Cow::into_owned),
            ip: text.host.to_owned(),
            has_brackets: fields.has_brackets,
            port: text.port,
            weight: fields.weight,
            healthy: fields.healthy,
            enabled: fields.enabled,
            ephemeral: fields.ephemeral,
            cluster: fields.cluster.into_owned(),
            metadata: metadata.finish(),
        })
    }
}

fn weight_of(key: &str, value: &str) -> Option<f64> {
    let weight = (key == WEIGHT).then_some(value)?.parse().ok()?;
    (0.0..=WEIGHT_MAX).contains(&weight).then_some(weight)
}

pub(crate) fn decoded(text: &str) -> String {
    decode(text).into_owned()
}

fn decode(text: &str) -> Cow<'_, str> {
    if !text.contains('%') {
        return text.into();
    }
    percent_decode_str(text).decode_utf8_lossy()
}

/// Whether a text has no character of [`ENCODED`], and is ASCII. It has no branch for each byte.
fn is_literal(text: &str) -> bool {
    let is_literal = |byte: u8| {
        matches!(byte, b' '..=b'~')
            & (byte != b'%')
            & (byte != b'&')
            & (byte != b'=')
            & (byte != b'#')
    };
    text.bytes().fold(true, |all, byte| all & is_literal(byte))
}

fn looks_like_field(key: &str) -> bool {
    key == WEIGHT || key.starts_with(RESERVED_PREFIX)
}

impl fmt::Display for Instance {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.write_text(f)
    }
}

impl Instance {
    /// Writes the value under which the instance is published.
    pub fn write_text(&self, f: &mut impl fmt::Write) -> fmt::Result {
        if self.ip.contains(':') {
            write!(f, "[{}]:{}", self.ip, self.port)?;
        } else {
            f.write_str(&self.ip)?;
            f.write_char(':')?;
            for &digit in super::digits::DecimalDigits::of(self.port.into()).as_bytes() {
                f.write_char(char::from(digit))?;
            }
        }
        let mut separator = '?';
        let mut write_pair = |key: &dyn fmt::Display, value: &str| {
            let value = utf8_percent_encode(value, ENCODED);
            write!(f, "{}{key}={value}", std::mem::replace(&mut separator, '&'))
        };
        if self.weight != 1.0 {
            write_pair(&WEIGHT, &self.weight.to_string())?;
        }
        if self.cluster != DEFAULT_CLUSTER {
            write_pair(&CLUSTER, &self.cluster)?;
        }
        for (key, _) in
            [(HEALTHY, self.healthy), (ENABLED, self.enabled), (EPHEMERAL, self.ephemeral)]
                .into_iter()
                .filter(|(_, is_true)| !is_true)
        {
            write_pair(&key, "false")?;
        }
        if let Some(id) = &self.id {
            write_pair(&ID, id)?;
        }
        if self.has_brackets {
            write_pair(&BRACKETS, "true")?;
        }
        let are_all_literal = is_literal(self.metadata.text());
        for (key, value) in self.metadata.iter() {
            f.write_char(std::mem::replace(&mut separator, '&'))?;
            if (are_all_literal || is_literal(key) && is_literal(value)) && !looks_like_field(key) {
                f.write_str(key)?;
                f.write_char('=')?;
                f.write_str(value)?;
            } else {
                write!(f, "{}={}", MetadataKey(key), utf8_percent_encode(value, ENCODED))?;
            }
        }
        Ok(())
    }
}

/// Writes a metadata key so that it cannot be taken for a field.
pub(crate) struct MetadataKey<'a>(pub(crate) &'a str);

impl fmt::Display for MetadataKey<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self(mut rest) = *self;
        if looks_like_field(rest) {
            write!(f, "%{:02X}", rest.as_bytes()[0])?;
            rest = &rest[1..];
        }
        utf8_percent_encode(rest, ENCODED).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nacos::metadata::parse_metadata;

    #[test]
    fn a_text_is_literal_exactly_if_encoding_leaves_it_unchanged() {
        for text in ('\0'..='\u{100}').map(String::from) {
            assert_eq!(
                is_literal(&text),
                utf8_percent_encode(&text, ENCODED).to_string() == text,
                "{text:?}"
            );
        }
    }

    fn instance(json: &str) -> Instance {
        serde_json::from_str(json).expect(json)
    }

    #[test]
    fn a_plain_instance_is_published_by_its_address_alone() {
        let plain = instance(r#"{"ip":"10.0.0.7","port":8080,"metadata":null,"serviceName":"x"}"#);

        assert_eq!(plain.to_string(), "10.0.0.7:8080");
        assert_eq!(Instance::parse("10.0.0.7:8080"), Some(plain));
    }

    #[test]
    fn an_instance_round_trips_through_its_text() {
        let original = instance(
            r#"{"ip":"fe80::1","port":1,"weight":2.5,"healthy":false,"enabled":false,"ephemeral":false,"clusterName":"a&b",
               "metadata":{"weight":"heavy","nacos.cluster":"mine","k=%&":"v=%&?é","empty":"","number":7}}"#,
        );

        let text = original.to_string();

        assert_eq!(Instance::parse(&text), Some(original), "{text}");
        assert!(text.starts_with("[fe80::1]:1?weight=2.5&"), "{text}");
    }

    #[test]
    fn an_address_from_another_protocol_is_an_instance() {
        let provider = Instance::parse("bolt://10.0.0.7:12200/a/b?app=shop&weight=x&v").unwrap();

        assert_eq!((provider.ip.as_str(), provider.port), ("10.0.0.7", 12200));
        let metadata: Vec<_> = provider.metadata.iter().collect();
        let expected = [("app", "shop"), ("v", ""), ("weight", "x")];
        assert_eq!(metadata, expected);
        for text in ["", "one", "host:", ":80", "a b:80", "host:70000", "{\"a\":1}"] {
            assert_eq!(Instance::parse(text), None, "{text}");
        }
    }

    #[test]
    fn parameters_create_and_update_an_instance() {
        let form = |pairs: &[(&str, &str)]| Form::new(pairs.iter().copied());
        let plain = form(&[("ip", "10.0.0.7"), ("port", "80"), ("metadata", "a=1,b=x=y")]);
        let off = form(&[("enabled", "False"), ("weight", "2"), ("metadata", r#"{"a":2}"#)]);

        let mut instance = Instance::from_form(&plain).expect("an instance");
        assert_eq!(instance.to_string(), "10.0.0.7:80?a=1&b=x%3Dy");

        let edit = InstanceEdit::from_form(&off).expect("an edit");
        edit.apply(&mut instance);
        let expected = "10.0.0.7:80?weight=2&nacos.enabled=false&a=2&b=x%3Dy";
        assert_eq!(instance.to_string(), expected);
        for wrong in [
            form(&[("ip", "a"), ("port", "x")]),
            form(&[("ip", "a"), ("port", "1"), ("metadata", "{")]),
            form(&[("ip", "a"), ("port", "1"), ("weight", "much")]),
            form(&[("ip", "a"), ("port", "1"), ("weight", "NaN")]),
            form(&[("ip", "a"), ("port", "1"), ("weight", "-1")]),
            form(&[("ip", "a"), ("port", "1"), ("weight", "10001")]),
            form(&[("ip", "a"), ("port", "1"), ("enabled", "maybe")]),
            form(&[("ip", "a"), ("port", "1"), ("ephemeral", "flase")]),
            // This host could not be parsed back from the published value.
            form(&[("ip", "a,b"), ("port", "1")]),
            form(&[("port", "1")]),
        ] {
            assert!(Instance::from_form(&wrong).is_err());
        }
    }

    #[test]
    fn an_instance_without_an_address_is_refused() {
        for json in ["{}", r#"{"ip":"a b","port":1}"#, r#"{"ip":"a","port":-1}"#] {
            assert!(serde_json::from_str::<Instance>(json).is_err(), "{json}");
        }
    }

    #[test]
    fn no_metadata_key_has_a_meaning_to_the_json_parser() {
        for key in ["$serde_json::private::RawValue", "$serde_json::private::Number"] {
            let nested = format!(r#"{{"{key}":"1"}}"#);
            let metadata = format!(r#"{{"{key}":"x","nested":{nested}}}"#);
            let expected = [(key, "x"), ("nested", &nested)]
                .map(|(key, value)| (key.to_owned(), value.to_owned()));

            let in_json = instance(&format!(r#"{{"ip":"a","port":1,"metadata":{metadata}}}"#));

            assert_eq!(parse_metadata(&metadata), Ok(expected.clone().into()));
            assert_eq!(in_json.metadata, MetadataMap::from_iter(expected));
        }
    }
}
