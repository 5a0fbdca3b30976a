//! What `[admin] sofaregistry_format` changes in the digests.
//!
//! Rows are built, and sent between nodes, in the format of SOFARegistry 5.4.2. The node that
//! received the request converts them, because the models of 6.x reject the fields that it dropped.

use std::net::IpAddr;

use rollcall_base::config::SofaFormat;
use rollcall_meta_core::{MetaState, RegistrationSide};
use serde::Serialize;
use serde_json::{Value, json};

use super::rows::RowResponse;

/// Whether the digests omit the subscribers at this address. SOFARegistry 5.4.2 does not store a
/// blacklisted subscriber, and 6.x does.
pub(super) fn hides_subscribers(format: SofaFormat, settings: &MetaState, ip: IpAddr) -> bool {
    format == SofaFormat::V5 && settings.is_blacklisted(RegistrationSide::Subscriber, ip)
}

/// An address in the format of 6.x.
pub(super) fn v6_url(host: &str, port: u16) -> Value {
    json!({ "protocol": null, "ipAddress": host, "port": port, "serializerIndex": 1 })
}

/// Writes a registration in the stream's format. `session` is the [`v6_url`] of its session node,
/// or null if that is unknown.
pub(super) async fn write(out: &mut RowResponse, registration: &impl Serialize, session: &Value) {
    if out.format == SofaFormat::V5 {
        return out.value(registration).await;
    }
    let mut value = json!(registration);
    convert_to_v6(&mut value, session);
    out.value(&value).await;
}

/// Converts all registrations and datums in a response.
pub(super) fn convert_to_v6(value: &mut Value, session: &Value) {
    let convert = |value| convert_to_v6(value, session);
    let fields = match value {
        Value::Object(fields) => fields,
        Value::Array(values) => return values.iter_mut().for_each(convert),
        _ => return,
    };
    // The keys of `pubMap` are chosen by clients, so an object is recognized by a text field.
    let is_record = fields.get("dataInfoId").is_some_and(Value::is_string);
    if is_record && let Some(Value::Object(address)) = fields.get_mut("sourceAddress") {
        address.retain(|name, _| {
            ["protocol", "ipAddress", "port", "serializerIndex"].contains(&name.as_str())
        });
        fields.insert("targetAddress".into(), session.clone());
        if fields.contains_key("publishType") {
            fields.insert("publishSource".into(), "CLIENT".into());
        }
        return;
    }
    if is_record && fields.shift_remove("containsUnPub").is_some() {
        fields.insert("recentVersions".into(), json!([]));
    }
    fields.values_mut().for_each(convert);
}
