//! Maps the registration of a `/v1` provider onto a lease of the gateway.

use std::rc::Rc;
use std::time::Duration;

use rollcall_base::http::reply;
use rollcall_core::access::Caller;
use rollcall_core::leases::{LeaseReply, LeaseRequest};
use rollcall_io::http::{HttpRequest, HttpResponse};
use rollcall_protocol::model::names::DataInfoId;
use serde_json::json;

use super::{bad_request, not_found, success};
use crate::gateway::Gateway;
use crate::http_error::HttpError;
use crate::request_counts::RequestKind;

/// Registers a provider, or renews its lease. Its value is the body, or else its name.
pub(super) async fn put(
    gateway: &Rc<Gateway>,
    caller: &Caller,
    service: DataInfoId,
    provider: &str,
    HttpRequest { body, client, .. }: &HttpRequest,
    ttl: Duration,
) -> Result<HttpResponse, HttpError> {
    let value =
        str::from_utf8(body).map_err(|_| bad_request("the request body is not valid UTF-8"))?;
    let value = if value.is_empty() { provider } else { value };
    let request = LeaseRequest::put_provider(service, provider, value, ttl);
    let reply = gateway.lease(caller, *client, request).await;
    let is_renewal = matches!(reply, Ok(LeaseReply::Renewed { .. }));
    let kind = if is_renewal { RequestKind::Heartbeat } else { RequestKind::Publish };
    gateway.auth.request_counts.add(kind);
    reply?;
    if is_renewal {
        gateway.refuse_if_moving()?;
        gateway.table().refuse_if_cut_off()?;
    }
    Ok(reply::json(&json!({"success": true, "ttl": ttl.as_secs()})))
}

/// Deregisters a provider.
pub(super) async fn end(
    gateway: &Rc<Gateway>,
    caller: &Caller,
    service: DataInfoId,
    provider: &str,
    http: &HttpRequest,
) -> Result<HttpResponse, HttpError> {
    match gateway.lease(caller, http.client, LeaseRequest::end_provider(service, provider)).await? {
        LeaseReply::Unknown => Err(not_found(
            "provider not found: it was not registered with this access key, or its TTL expired",
        )),
        _ => Ok(success()),
    }
}
