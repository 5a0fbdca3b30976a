//! The Nacos configuration service: its HTTP routes. `config/grpc.rs` has its gRPC calls.

mod entries;
mod grpc;
mod lists;
mod long_poll;
mod parameters;
mod responses;

use std::rc::Rc;

use rollcall_base::http::reply;
use rollcall_base::runtime::messages::{ControlRequest, ControlResponse};
use rollcall_core::gateway::Refusal;
use rollcall_core::gateway::config::unsupported;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;

use super::Nacos;
use super::http::RoutedRequest;
use super::route_table::{self, Route};
use super::versions::ApiVersion;
use ConfigOperation as Op;

pub(super) use grpc::QueryCache;

/// Nacos's message for a failed compare-and-set.
const CONFLICT: &str = "Cas publish fail, server md5 may have changed.";
/// Nacos's message for an entry that does not exist.
const NOT_FOUND: &str = "config data not exist";

/// What an HTTP request to the configuration service asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConfigOperation {
    /// Reads the content of an entry.
    Get,
    /// Reads an entry with all its fields.
    Describe,
    Publish,
    Remove,
    /// Lists one page of the entries that match.
    Search,
    /// Lists all entries of a namespace, without their content.
    ListNamespace,
    Listen,
    Health,
    /// Needs this feature, which Rollcall lacks.
    Unsupported(&'static str),
}

const HISTORY: Op = Op::Unsupported("version history");
const BETA: Op = Op::Unsupported("beta releases");
const LISTENERS: Op = Op::Unsupported("listing the listeners");
const TRANSFER: Op = Op::Unsupported("import, export and clone through the Nacos API");
const BY_IDS: Op = Op::Unsupported("removal by id");

pub(super) static ROUTES: &[Route<ConfigOperation>] = &[
    Route::new("GET", "/nacos/v1/cs/configs", Op::Get),
    Route::new("POST", "/nacos/v1/cs/configs", Op::Publish),
    Route::new("DELETE", "/nacos/v1/cs/configs", Op::Remove),
    Route::new("POST", "/nacos/v1/cs/configs/listener", Op::Listen),
    Route::new("GET", "/nacos/v1/cs/configs/listener", LISTENERS),
    Route::new("GET", "/nacos/v1/cs/listener", LISTENERS),
    Route::new("GET", "/nacos/v1/cs/health", Op::Health),
    Route::new("GET", "/nacos/v1/cs/history", HISTORY),
    Route::new("GET", "/nacos/v1/cs/history/previous", HISTORY),
    Route::new("GET", "/nacos/v1/cs/history/configs", Op::ListNamespace),
    Route::new("GET", "/nacos/v2/cs/config", Op::Get),
    Route::new("POST", "/nacos/v2/cs/config", Op::Publish),
    Route::new("DELETE", "/nacos/v2/cs/config", Op::Remove),
    Route::new("GET", "/nacos/v2/cs/config/searchDetail", Op::Search),
    Route::new("GET", "/nacos/v2/cs/history", HISTORY),
    Route::new("GET", "/nacos/v2/cs/history/list", HISTORY),
    Route::new("GET", "/nacos/v2/cs/history/previous", HISTORY),
    Route::new("GET", "/nacos/v2/cs/history/configs", Op::ListNamespace),
    Route::new("GET", "/nacos/v3/client/cs/config", Op::Get),
    Route::new("GET", "/nacos/v3/admin/cs/config", Op::Describe),
    Route::new("POST", "/nacos/v3/admin/cs/config", Op::Publish),
    Route::new("DELETE", "/nacos/v3/admin/cs/config", Op::Remove),
    Route::new("GET", "/nacos/v3/admin/cs/config/list", Op::Search),
    Route::new("DELETE", "/nacos/v3/admin/cs/config/batch", BY_IDS),
    Route::new("GET", "/nacos/v3/admin/cs/config/beta", BETA),
    Route::new("DELETE", "/nacos/v3/admin/cs/config/beta", BETA),
    Route::new("GET", "/nacos/v3/admin/cs/config/listener", LISTENERS),
    Route::new("GET", "/nacos/v3/admin/cs/listener", LISTENERS),
    Route::new("GET", "/nacos/v3/admin/cs/config/export", TRANSFER),
    Route::new("POST", "/nacos/v3/admin/cs/config/import", TRANSFER),
    Route::new("POST", "/nacos/v3/admin/cs/config/clone", TRANSFER),
    Route::new("GET", "/nacos/v3/admin/cs/history", HISTORY),
    Route::new("GET", "/nacos/v3/admin/cs/history/list", HISTORY),
    Route::new("GET", "/nacos/v3/admin/cs/history/previous", HISTORY),
    Route::new(
        "GET",
        "/nacos/v3/admin/cs/history/configs",
        Op::ListNamespace,
    ),
];

/// The v1 API selects further operations on one path by a parameter and its value.
const V1_VARIANTS: [(Op, &str, &str, Op); 10] = [
    (Op::Get, "show", "all", Op::Describe),
    (Op::Get, "search", "accurate", Op::Search),
    (Op::Get, "search", "blur", Op::Search),
    (Op::Get, "beta", "true", BETA),
    (Op::Get, "export", "true", TRANSFER),
    (Op::Get, "exportV2", "true", TRANSFER),
    (Op::Publish, "import", "true", TRANSFER),
    (Op::Publish, "clone", "true", TRANSFER),
    (Op::Remove, "beta", "true", BETA),
    (Op::Remove, "delType", "ids", BY_IDS),
];

/// The limit for the body of a request, if it is higher than that of the port.
pub(crate) fn body_bytes_max(method: &str, path: &str) -> Option<usize> {
    let operation = route_table::find(ROUTES, method, path)?;
    matches!(operation, Op::Publish | Op::Listen).then_some(limits::CONFIG_FORM_BYTES_MAX)
}

/// The operation that a request's parameters select on the route of `routed`.
fn select(routed: Op, request: &RoutedRequest<'_>) -> Op {
    let is_v1 = request.call.version() == ApiVersion::V1;
    let variant = V1_VARIANTS.into_iter().find(|&(base, name, value, _)| {
        is_v1 && base == routed && request.form.value(name) == Some(value)
    });
    match parameters::unsupported_feature(request) {
        // A long poll ignores them, so that its client is not refused again and again.
        Some(feature) if routed != Op::Listen => Op::Unsupported(feature),
        _ => variant.map_or(routed, |(.., operation)| operation),
    }
}

impl Nacos {
    pub(super) async fn on_config_request(
        self: &Rc<Self>,
        routed: ConfigOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let operation = select(routed, request);
        if let Some(response) = self.refuse_missing_parameter(operation, request) {
            return Ok(response);
        }
        match operation {
            Op::Get => self.get_config(request),
            Op::Describe => self.describe_config(request),
            Op::Publish | Op::Remove => self.write_config(operation, request).await,
            Op::Search => self.search_configs(request).await,
            Op::ListNamespace => self.list_namespace_configs(request).await,
            Op::Listen => Ok(self.poll_configs(request).await),
            Op::Health => Ok(reply::typed(reply::TEXT, self.config_health().await)),
            Op::Unsupported(feature) => Err(unsupported(feature)),
        }
    }

    /// An isolated node is up, because it serves reads.
    async fn config_health(&self) -> String {
        match self
            .gateway
            .control
            .request(ControlRequest::Readiness)
            .await
        {
            Some(ControlResponse::Readiness(readiness)) => match readiness.unready_reason {
                Some(reason) if !readiness.is_isolated => format!("DOWN:{reason}"),
                _ => "UP".to_owned(),
            },
            _ => "DOWN:the node is too busy to respond".to_owned(),
        }
    }
}
