//! Maps the instance and override routes of the `/v1` API onto the gateway.

use std::collections::BTreeMap;

use rollcall_core::gateway::Grant;
use rollcall_core::meta::overrides::{EffectiveInstance, OverrideChange};
use rollcall_core::protocol::instance_text::InstanceAddress;
use rollcall_io::http::HttpResponse;
use serde::{Deserialize, Serialize};

use super::{bad_request, not_found};
use crate::admin::reply;
use crate::session::gateway::{Gateway, HttpError};

/// The body of a PUT. An omitted field keeps its value, so a misspelled one must be refused.
#[derive(Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct RequestedEdits {
    enabled: Option<bool>,
    weight: Option<f64>,
    /// `null` removes a key.
    metadata: BTreeMap<String, Option<String>>,
    pinned: Option<bool>,
}

#[derive(Serialize)]
struct InstanceList<'a> {
    instances: Vec<InstanceRow<'a>>,
}

#[derive(Serialize)]
struct InstanceRow<'a> {
    address: &'a InstanceAddress,
    cluster: &'a str,
    enabled: bool,
    healthy: bool,
    weight: f64,
    metadata: &'a BTreeMap<String, String>,
    value: &'a str,
    app: &'a str,
    zone: &'a str,
    overridden: bool,
    pinned: bool,
}

impl<'a> InstanceRow<'a> {
    fn new(effective: &'a EffectiveInstance) -> Self {
        let instance = &effective.instance;
        Self {
            address: &effective.address,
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
        }
    }
}

/// Lists the instances of a service, including those that consumers do not receive.
pub(super) async fn instances(gateway: &Gateway, grant: &Grant) -> Result<HttpResponse, HttpError> {
    Ok(render(&gateway.instances_of(grant, None).await?))
}

/// Lists the instances at `address` that an override changes.
pub(super) async fn read(
    gateway: &Gateway,
    grant: &Grant,
    address: &InstanceAddress,
) -> Result<HttpResponse, HttpError> {
    let mut instances = gateway.instances_of(grant, Some(address.clone())).await?;
    instances.retain(|it| it.is_overridden);
    if instances.is_empty() {
        return Err(not_found("no instance at this address has an override"));
    }
    Ok(render(&instances))
}

fn render(instances: &[EffectiveInstance]) -> HttpResponse {
    let instances = instances.iter().map(InstanceRow::new).collect();
    reply::json(&InstanceList { instances })
}

/// The change that a PUT or a DELETE asks for. The body is JSON whatever its declared type, because
/// `curl -d` declares a form.
pub(super) fn requested_change(method: &str, body: &[u8]) -> Result<OverrideChange, HttpError> {
    if method == "DELETE" {
        return Ok(OverrideChange {
            lift: true,
            ..OverrideChange::default()
        });
    }
    let expected = "the body must be a JSON object with enabled, weight, metadata or pinned";
    // serde would also read the fields from an array.
    if !body.trim_ascii_start().starts_with(b"{") {
        return Err(bad_request(expected));
    }
    let edits = serde_json::from_slice::<RequestedEdits>(body);
    let edits =
        edits.map_err(|error| bad_request(format!("{expected}: {:.200}", error.to_string())))?;
    if edits == RequestedEdits::default() {
        return Err(bad_request(expected));
    }
    Ok(OverrideChange {
        enabled: edits.enabled,
        weight: edits.weight,
        metadata: edits.metadata,
        pinned: edits.pinned,
        ..OverrideChange::default()
    })
}
