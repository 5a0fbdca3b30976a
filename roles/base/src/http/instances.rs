//! The JSON of instances and of changes to their overrides, for the admin API and the `/v1` API.

use std::collections::BTreeMap;

use rollcall_core::meta::overrides::{EffectiveInstance, OverrideChange};
use rollcall_core::protocol::nacos::instance::InstanceText;
use rollcall_core::protocol::nacos::placeholder;
use rollcall_io::http::HttpResponse;
use serde::{Deserialize, Serialize};

use super::reply;

/// An instance as consumers see it.
#[derive(Serialize)]
pub struct InstanceJson<'a> {
    address: String,
    cluster: &'a str,
    enabled: bool,
    healthy: bool,
    weight: f64,
    metadata: &'a rollcall_core::protocol::nacos::MetadataMap,
    value: &'a str,
    app: &'a str,
    zone: &'a str,
    overridden: bool,
    pinned: bool,
    /// Whether its provider has registered it as disabled, whatever the override sets.
    #[serde(rename = "registeredDisabled", skip_serializing_if = "std::ops::Not::not")]
    is_registered_disabled: bool,
    /// The provider name of a placeholder, which only repeats its address.
    #[serde(skip_serializing_if = "Option::is_none")]
    placeholder: Option<&'a str>,
}

impl<'a> From<&'a EffectiveInstance> for InstanceJson<'a> {
    fn from(effective: &'a EffectiveInstance) -> Self {
        let instance = &effective.instance;
        Self {
            address: effective.address.to_string(),
            cluster: &instance.cluster,
            enabled: instance.enabled,
            healthy: instance.healthy,
            weight: instance.weight,
            metadata: &instance.metadata,
            value: &effective.value,
            app: &effective.app,
            zone: &effective.zone,
            overridden: effective.is_overridden,
            pinned: effective.is_pinned,
            is_registered_disabled: InstanceText::parse(&effective.published)
                .is_some_and(|it| !it.is_enabled()),
            placeholder: placeholder::name_in(&effective.register_id),
        }
    }
}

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
    let instances: Vec<_> = instances.iter().map(InstanceJson::from).collect();
    reply::json(&BTreeMap::from([("instances", instances)]))
}

/// Parses the body of a change. It is JSON whatever its declared type, because `curl -d` declares a
/// form.
pub fn parse_override_change(body: &[u8]) -> Result<OverrideChange, String> {
    let expected = "the body must be a JSON object with enabled, weight, metadata or pinned";
    // serde would also read the fields from an array.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(expected.to_owned());
    }
    let body = serde_json::from_slice::<ChangeJson>(body);
    let body = body.map_err(|error| format!("{expected}: {:.200}", error.to_string()))?;
    if body == ChangeJson::default() {
        return Err(expected.to_owned());
    }
    Ok(OverrideChange {
        enabled: body.enabled,
        weight: body.weight,
        metadata: body.metadata,
        pinned: body.pinned,
        ..OverrideChange::default()
    })
}
