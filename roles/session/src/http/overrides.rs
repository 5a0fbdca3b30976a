//! Maps the override routes of the `/v1` API onto [`ClientInstances`].

use rollcall_base::http::instances::{instances_response, parse_override_change};
use rollcall_core::access::Grant;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::overrides::OverrideChange;
use rollcall_protocol::instance_text::InstanceAddress;

use super::{bad_request, not_found};
use crate::http_error::HttpError;
use crate::instances::ClientInstances;

/// Lists the instances at `address` that an override changes.
pub(super) async fn read(
    source: &ClientInstances,
    grant: &Grant,
    address: &InstanceAddress,
) -> Result<HttpResponse, HttpError> {
    let mut instances = source.instances_of(grant, Some(address.clone())).await?;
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
