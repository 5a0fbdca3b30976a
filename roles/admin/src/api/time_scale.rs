//! Shows and switches the scale of `lastRefTime` in Nacos lists.

use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::meta::time_scale;
use rollcall_core::protocol::nacos::ref_time::TimeScale;
use rollcall_io::http::HttpResponse;
use serde_json::json;

use super::ApiCall;
use crate::node::AdminNode;
use crate::node::split_refusal;

/// `GET /api/nacos/last-ref-time`.
pub(crate) fn show(node: &dyn AdminNode) -> HttpResponse {
    reply::json(&json!({"scale": time_scale::current(&node.meta()).as_str()}))
}

/// `POST /api/nacos/last-ref-time?scale=`.
pub(crate) async fn set(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let scale = call.params.required("scale")?.parse::<TimeScale>();
    let scale = scale.map_err(|()| ApiError::Parameter {
        name: "scale",
        why: "must be milliseconds or legacy".to_owned(),
    })?;
    let obstacles = node.time_scale_obstacles();
    if scale == TimeScale::Milliseconds && !obstacles.is_empty() {
        let why = format!("cannot switch to milliseconds: {}", obstacles.join("; "));
        return Err(ApiError::Invalid { why });
    }
    let command = time_scale::command(&node.meta(), scale);
    match split_refusal(node.propose(command).await)? {
        Ok(_) => Ok(show(node)),
        Err(refusal) => Err(ApiError::Invalid {
            why: refusal.to_string(),
        }),
    }
}
