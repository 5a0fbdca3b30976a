//! Maps the instance and override routes of the `/v1` API onto the gateway.

use rollcall_base::http::instances::{instances_response, parse_override_change};
use rollcall_core::access::Grant;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::overrides::OverrideChange;
use rollcall_protocol::instance_text::InstanceAddress;

use super::{bad_request, not_found};
use crate::gateway::{Gateway, HttpError};

/// Lists the instances of a service, including those that consumers do not receive.
pub(super) async fn instances(gateway: &Gateway, grant: &Grant) -> Result<HttpResponse, HttpError> {
    Ok(instances_response(&gateway.instances_of(grant, None).await?))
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
    Ok(instances_response(&instances))
}

/// The change that a PUT or a DELETE asks for.
pub(super) fn requested_change(method: &str, body: &[u8]) -> Result<OverrideChange, HttpError> {
    if method == "DELETE" {
        return Ok(OverrideChange { lift: true, ..OverrideChange::default() });
    }
    parse_override_change(body).map_err(bad_request)
}
