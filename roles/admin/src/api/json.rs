//! Query rows in the JSON format of SOFARegistry 5.4.2. Field names and order match, so existing
//! scripts keep working.

use std::net::SocketAddr;

use base64::prelude::{BASE64_STANDARD, Engine};
use rollcall_base::admin_api::instances::InstanceJson;
use rollcall_base::admin_api::services::ConnectionDetails;
use rollcall_base::http::params::canonical;
use rollcall_core::query::{
    ConfiguratorRow, ConnectionRow, PublisherRow, RegistrationRow, SubscriberRow,
};
use rollcall_meta_core::overrides::EffectiveInstance;
use rollcall_protocol::model::names::RegisterId;
use serde::Serialize;
use serde_json::Value;

/// A publisher, subscriber or watcher.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RegistrationJson<'a> {
    data_info_id: String,
    data_id: &'a str,
    client_id: Option<&'a str>,
    instance_id: &'a str,
    cell: Option<&'a str>,
    app_name: Option<&'a str>,
    process_id: String,
    register_id: String,
    version: i64,
    source_address: Url,
    client_version: &'static str,
    group: &'a str,
    register_timestamp: i64,
    client_register_timestamp: i64,
    attributes: Empty,
    #[serde(flatten)]
    kind: KindSpecificJson<'a>,
}

/// The fields specific to one kind of registration.
#[derive(Serialize)]
#[serde(untagged)]
enum KindSpecificJson<'a> {
    #[serde(rename_all = "camelCase")]
    Publisher {
        data_list: Vec<DataBox<'a>>,
        publish_type: &'static str,
        /// The instances that are disabled, unhealthy or overridden. SOFARegistry has no such field.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        instances: Vec<InstanceJson<'a>>,
    },
    #[serde(rename_all = "camelCase")]
    Subscriber { scope: &'static str, element_type: Option<&'static str> },
    #[serde(rename_all = "camelCase")]
    Watcher { data_type: &'static str },
}

/// An empty object. Attributes are withheld because they may contain signatures.
#[derive(Serialize)]
struct Empty {}

/// An address in the format of SOFARegistry 5.4.2.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Url {
    protocol: Option<&'static str>,
    host: &'static str,
    ip_address: String,
    port: u16,
    path: &'static str,
    serializer_index: Option<u8>,
    parameters: Option<&'static str>,
    address_string: String,
}

impl Url {
    pub(crate) fn of_host(host: &str) -> Self {
        Self::new(host.to_owned(), 0, format!("{host}:0"), Some(1))
    }

    fn of_client(address: SocketAddr, serializer_index: Option<u8>) -> Self {
        let address = canonical(address);
        Self::new(address.ip().to_string(), address.port(), address.to_string(), serializer_index)
    }

    fn new(
        ip_address: String,
        port: u16,
        address_string: String,
        serializer_index: Option<u8>,
    ) -> Self {
        Self {
            protocol: None,
            host: "",
            ip_address,
            port,
            path: "",
            serializer_index,
            parameters: None,
            address_string,
        }
    }
}

/// One published string: a serialized Java string in base64, as in SOFARegistry 5.4.2, plus the
/// plain text.
#[derive(Serialize)]
struct DataBox<'a> {
    bytes: String,
    serialization: u8,
    object: &'a str,
}

pub fn publisher(row: &PublisherRow) -> RegistrationJson<'_> {
    marked_publisher(row, &[])
}

/// A publisher with those of its instances that deserve an operator's attention.
pub(crate) fn marked_publisher<'a>(
    row: &'a PublisherRow,
    marked: &'a [EffectiveInstance],
) -> RegistrationJson<'a> {
    let data_list = row.boxes.iter().map(|text| DataBox {
        bytes: BASE64_STANDARD.encode(java_string(text)),
        serialization: 1,
        object: text,
    });
    let kind = KindSpecificJson::Publisher {
        data_list: data_list.collect(),
        publish_type: "NORMAL",
        instances: marked.iter().map(InstanceJson::from).collect(),
    };
    registration(&row.registration, Some(1), kind)
}

pub fn subscriber(row: &SubscriberRow) -> RegistrationJson<'_> {
    let kind = KindSpecificJson::Subscriber { scope: row.scope.as_str(), element_type: None };
    registration(&row.registration, None, kind)
}

pub fn configurator(row: &ConfiguratorRow) -> RegistrationJson<'_> {
    registration(&row.registration, None, KindSpecificJson::Watcher { data_type: "WATCHER" })
}

fn registration<'a>(
    row: &'a RegistrationRow,
    serializer_index: Option<u8>,
    kind: KindSpecificJson<'a>,
) -> RegistrationJson<'a> {
    let id = &row.data_info_id;
    let process_id = row.process_id.as_deref().filter(|id| !id.is_empty());
    RegistrationJson {
        data_info_id: id.to_string(),
        data_id: id.data_id(),
        client_id: None,
        instance_id: id.instance_id(),
        cell: row.zone.as_deref(),
        app_name: row.app.as_deref(),
        process_id: process_id.map_or_else(|| canonical(row.address).to_string(), str::to_owned),
        register_id: row.regist_id.to_string(),
        version: row.version,
        source_address: Url::of_client(row.address, serializer_index),
        client_version: "StoreData",
        group: id.group(),
        register_timestamp: row.registered_ms,
        client_register_timestamp: row.client_ms,
        attributes: Empty {},
        kind,
    }
}

/// Replaces the registration ids in another node's response with aliases.
pub fn redact_ids(value: &mut Value) {
    let alias = |id: &str| RegisterId::new(id).alias().to_string();
    match value {
        Value::Object(fields) => {
            if let Some(Value::String(id)) = fields.get_mut("registerId") {
                *id = alias(id);
            }
            if let Some(Value::Object(publishers)) = fields.get_mut("pubMap") {
                let by_id = std::mem::take(publishers).into_iter();
                *publishers = by_id.map(|(id, it)| (alias(&id), it)).collect();
            }
            fields.values_mut().for_each(redact_ids);
        }
        Value::Array(values) => values.iter_mut().for_each(redact_ids),
        _ => (),
    }
}

/// The details of a connection. SOFARegistry has no equivalent.
pub fn connection(row: &ConnectionRow) -> ConnectionDetails {
    let labels = row
        .client_info
        .labels
        .iter()
        .map(|(name, value)| (name.to_string(), value.to_string().into()));
    ConnectionDetails {
        address: canonical(row.address).to_string(),
        core: row.core.0,
        protocol: row.protocol.to_string(),
        client_version: row.client_info.client_version.as_deref().map(str::to_owned),
        app_name: row.app.as_deref().map(str::to_owned),
        access_keys: row.keys.iter().map(ToString::to_string).collect(),
        labels: labels.collect(),
        received_bytes: row.received_bytes,
        sent_bytes: row.sent_bytes,
        opened_timestamp: row.opened_ms,
        publishers: row.publishers,
        subscribers: row.subscribers,
        watchers: row.configurators,
    }
}

/// A string as Java serializes it: stream magic, type, length, modified UTF-8.
fn java_string(text: &str) -> Vec<u8> {
    let body = modified_utf8(text);
    let mut bytes = vec![0xac, 0xed, 0x00, 0x05];
    match u16::try_from(body.len()) {
        Ok(length) => {
            bytes.push(b't');
            bytes.extend(length.to_be_bytes());
        }
        Err(_) => {
            bytes.push(b'|');
            bytes.extend((body.len() as u64).to_be_bytes());
        }
    }
    bytes.extend(body);
    bytes
}

/// Java's modified UTF-8: two bytes for NUL, and three for each half of a surrogate pair.
fn modified_utf8(text: &str) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(text.len());
    for unit in text.encode_utf16() {
        let [high, low] = unit.to_be_bytes();
        let (top, middle, last) = (high >> 4, (high & 0x0f) << 2 | low >> 6, low & 0x3f);
        match unit {
            0x0001..=0x007f => bytes.push(low),
            0x0000 | 0x0080..=0x07ff => bytes.extend([0xc0 | middle, 0x80 | last]),
            _ => bytes.extend([0xe0 | top, 0x80 | middle, 0x80 | last]),
        }
    }
    bytes
}

/// Java's `String.hashCode`.
pub(crate) fn java_hash(text: &str) -> i32 {
    text.encode_utf16()
        .fold(0, |hash: i32, unit| hash.wrapping_mul(31).wrapping_add(i32::from(unit)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_serialized_as_in_sofaregistry() {
        assert_eq!(
            BASE64_STANDARD.encode(java_string("10.0.0.1:12200?weight=100")),
            "rO0ABXQAGTEwLjAuMC4xOjEyMjAwP3dlaWdodD0xMDA="
        );
        assert_eq!(BASE64_STANDARD.encode(java_string("one")), "rO0ABXQAA29uZQ==");
        assert_eq!(BASE64_STANDARD.encode(java_string("zwei-ü")), "rO0ABXQAB3p3ZWktw7w=");
    }

    #[test]
    fn a_long_value_has_an_eight_byte_length() {
        let bytes = java_string(&"a".repeat(65_536));

        assert_eq!(&bytes[4..13], b"|\0\0\0\0\0\x01\0\0");
    }

    #[test]
    fn modified_utf8_has_no_zero_byte_and_no_four_byte_form() {
        assert_eq!(modified_utf8("\0é€𝄞"), b"\xc0\x80\xc3\xa9\xe2\x82\xac\xed\xa0\xb4\xed\xb4\x9e");
    }

    #[test]
    fn the_checksum_is_javas() {
        let echo = java_hash("com.example.golden.Echo#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP");
        let two = java_hash("com.example.golden.Two#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP");

        assert_eq!(echo, 2_054_259_957);
        assert_eq!(echo.wrapping_add(two), 256_361_833);
    }
}
