//! Reports that the cluster can store roles, drafts and the options of data centers.

use rollcall_base::http::reply;
use rollcall_io::http::HttpResponse;
use serde_json::json;

use super::ApiCall;
use crate::node::AdminNode;

/// `/api/access/roles/support`, `/api/centers/support` and `/api/configs/drafts/support`.
pub async fn show(_: &dyn AdminNode, _: &ApiCall) -> HttpResponse {
    reply::json(&json!({ "refusal": null }))
}
