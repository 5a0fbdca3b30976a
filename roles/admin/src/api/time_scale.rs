//! Shows and switches the scale of `lastRefTime` in Nacos lists.

use rollcall_base::admin_api::settings::TimeScaleSetting;
use rollcall_base::http::reply::{self, ApiError};
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::time_scale;
use rollcall_protocol::message;
use rollcall_protocol::nacos::ref_time::TimeScale;

use super::ApiCall;
use crate::node::AdminNode;
use crate::operations::settings;

/// `GET /api/nacos/last-ref-time`.
pub async fn show(node: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    reply::json(&TimeScaleSetting { scale: time_scale::current(&node.meta()).as_str().to_owned() })
}

/// `POST /api/nacos/last-ref-time?scale=`.
pub async fn set(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let scale = call.params.required("scale")?.parse::<TimeScale>();
    let scale = scale.map_err(|()| ApiError::Parameter {
        name: "scale",
        why: message!("parameter_time_scale", "must be milliseconds or legacy"),
    })?;
    let changed = settings::change(node, |state| Ok(Ok(Some(time_scale::command(state, scale)))));
    changed.await?.map_err(|why| ApiError::Invalid { why })?;
    Ok(show(node, call).await)
}
