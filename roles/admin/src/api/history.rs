//! The history of changes, and the versions that subscribers have acknowledged.

use rollcall_base::http::reply::ApiError;
use rollcall_io::http::HttpResponse;

use super::ApiCall;
use crate::node::AdminNode;
use crate::operations::history;

/// `/api/history`.
pub async fn list(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    history::list(node, &call.params).await
}

/// `/api/subscribers`.
pub async fn subscribers(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    history::subscribers::list(node, &call.params).await
}
