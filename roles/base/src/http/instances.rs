//! The JSON of instances and of changes to their overrides, for the admin API and the `/v1` API.

use std::collections::BTreeMap;

use rollcall_io::http::HttpResponse;
use rollcall_meta_core::overrides::{EffectiveInstance, OverrideChange};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde::Deserialize;

use super::reply;
use crate::admin_api::instances::InstanceList;

/// The JSON body of a change. An omitted field keeps its value, so a misspelled one is refused.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ChangeJson {
    enabled: Option<bool>,
    weight: Option<f64>,
    /// `null` removes a key.
    metadata: BTreeMap<String, Option<String>>,
    pinned: Option<bool>,
}

/// The response that lists instances.
pub fn instances_response(instances: &[EffectiveInstance]) -> HttpResponse {
    reply::json(&InstanceList { instances: instances.iter().map(Into::into).collect() })
}

/// Parses the body of a change. It is JSON whatever its declared type, because `curl -d` declares a
/// form.
pub fn parse_override_change(body: &[u8]) -> Result<OverrideChange, Message> {
    let expected = message!(
        "override_body",
        "the body must be a JSON object with enabled, weight, metadata or pinned"
    );
    // serde would also read the fields from an array.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(expected);
    }
    let body = serde_json::from_slice::<ChangeJson>(body);
    let body = body.map_err(|error| {
        Message::about(&expected, format!("{:.200}", error.to_string()).into_message())
    })?;
    if body == ChangeJson::default() {
        return Err(expected);
    }
    Ok(OverrideChange {
        enabled: body.enabled,
        weight: body.weight,
        metadata: body.metadata,
        pinned: body.pinned,
        ..OverrideChange::default()
    })
}
