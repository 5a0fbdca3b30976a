//! The Nacos configuration service: its state and its HTTP routes. `config_store/grpc.rs` has its
//! gRPC calls.

mod archives;
mod beta;
mod by_id;
mod entries;
mod grpc;
mod history;
mod json_body;
mod listeners;
mod lists;
mod long_poll;
mod parameters;
mod query_cache;
mod responses;

use std::cell::Cell;
use std::rc::Rc;

use rollcall_base::config_store::archive::ExportFormat;
use rollcall_base::http::reply;
use rollcall_core::config_store::unsupported;
use rollcall_core::limits;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::refusal::Refusal;

use super::http::RoutedRequest;
use super::route_table::{self, Route};
use super::versions::ApiVersion;
use crate::auth::ClientAuth;
use crate::cluster_queries::ClusterQueries;
use crate::config_store::ClientConfigs;
use crate::shared::SharedParts;
use ConfigOperation as Op;
use query_cache::QueryCache;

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
    /// Reads the attributes of an entry.
    Catalog,
    Publish,
    Remove,
    /// Sets the description and the search labels of an entry.
    Annotate,
    /// Reads the beta of an entry, with its addresses.
    Beta,
    StopBeta,
    /// Lists one page of the entries that match.
    Search,
    /// Lists all entries of a namespace, without their content.
    ListNamespace,
    /// Lists one page of the versions of an entry.
    Versions,
    /// Reads the version with an id.
    Version,
    /// Reads the content before and after that version.
    VersionSides,
    /// Reads what the last change has replaced.
    Previous,
    Export(ExportFormat),
    Import,
    CloneByIds,
    RemoveByIds,
    Listen,
    /// Lists the addresses that listen to an entry.
    Listeners,
    /// Lists the entries that an address listens to.
    Listened,
    Health,
    /// Needs this feature, which Rollcall lacks.
    Unsupported(&'static str),
}

const EXPORT: Op = Op::Export(ExportFormat::V2);

#[rustfmt::skip]
pub(super) static ROUTES: &[Route<ConfigOperation>] = &[
    Route::new("GET", "/nacos/v1/cs/configs", Op::Get),
    Route::new("POST", "/nacos/v1/cs/configs", Op::Publish),
    Route::new("DELETE", "/nacos/v1/cs/configs", Op::Remove),
    Route::new("GET", "/nacos/v1/cs/configs/catalog", Op::Catalog),
    Route::new("POST", "/nacos/v1/cs/configs/listener", Op::Listen),
    Route::new("GET", "/nacos/v1/cs/configs/listener", Op::Listeners),
    Route::new("GET", "/nacos/v1/cs/listener", Op::Listened),
    Route::new("GET", "/nacos/v1/cs/health", Op::Health),
    Route::new("GET", "/nacos/v1/cs/history", Op::Version),
    Route::new("GET", "/nacos/v1/cs/history/previous", Op::Previous),
    Route::new("GET", "/nacos/v1/cs/history/configs", Op::ListNamespace),
    Route::new("GET", "/nacos/v2/cs/config", Op::Get),
    Route::new("POST", "/nacos/v2/cs/config", Op::Publish),
    Route::new("DELETE", "/nacos/v2/cs/config", Op::Remove),
    Route::new("GET", "/nacos/v2/cs/config/searchDetail", Op::Search),
    Route::new("GET", "/nacos/v2/cs/history", Op::Version),
    Route::new("GET", "/nacos/v2/cs/history/detail", Op::VersionSides),
    Route::new("GET", "/nacos/v2/cs/history/list", Op::Versions),
    Route::new("GET", "/nacos/v2/cs/history/previous", Op::Previous),
    Route::new("GET", "/nacos/v2/cs/history/configs", Op::ListNamespace),
    Route::new("GET", "/nacos/v3/client/cs/config", Op::Get),
    Route::new("GET", "/nacos/v3/admin/cs/config", Op::Describe),
    Route::new("POST", "/nacos/v3/admin/cs/config", Op::Publish),
    Route::new("DELETE", "/nacos/v3/admin/cs/config", Op::Remove),
    Route::new("POST", "/nacos/v3/admin/cs/config/metadata", Op::Annotate),
    Route::new("PUT", "/nacos/v3/admin/cs/config/metadata", Op::Annotate),
    Route::new("GET", "/nacos/v3/admin/cs/config/list", Op::Search),
    Route::new("DELETE", "/nacos/v3/admin/cs/config/batch", Op::RemoveByIds),
    Route::new("GET", "/nacos/v3/admin/cs/config/beta", Op::Beta),
    Route::new("DELETE", "/nacos/v3/admin/cs/config/beta", Op::StopBeta),
    Route::new("GET", "/nacos/v3/admin/cs/config/listener", Op::Listeners),
    Route::new("GET", "/nacos/v3/admin/cs/listener", Op::Listened),
    Route::new("GET", "/nacos/v3/admin/cs/config/export", EXPORT),
    Route::new("POST", "/nacos/v3/admin/cs/config/import", Op::Import),
    Route::new("POST", "/nacos/v3/admin/cs/config/clone", Op::CloneByIds),
    Route::new("GET", "/nacos/v3/admin/cs/history", Op::Version),
    Route::new("GET", "/nacos/v3/admin/cs/history/list", Op::Versions),
    Route::new("GET", "/nacos/v3/admin/cs/history/previous", Op::Previous),
    Route::new("GET", "/nacos/v3/admin/cs/history/configs", Op::ListNamespace),
    Route::new("GET", "/nacos/v3/console/cs/config", Op::Describe),
    Route::new("POST", "/nacos/v3/console/cs/config", Op::Publish),
    Route::new("DELETE", "/nacos/v3/console/cs/config", Op::Remove),
    Route::new("GET", "/nacos/v3/console/cs/config/list", Op::Search),
    Route::new("GET", "/nacos/v3/console/cs/config/searchDetail", Op::Search),
    Route::new("GET", "/nacos/v3/console/cs/config/export2", EXPORT),
    Route::new("POST", "/nacos/v3/console/cs/config/import", Op::Import),
    Route::new("POST", "/nacos/v3/console/cs/config/clone", Op::CloneByIds),
    Route::new("DELETE", "/nacos/v3/console/cs/config/batchDelete", Op::RemoveByIds),
    Route::new("GET", "/nacos/v3/console/cs/config/beta", Op::Beta),
    Route::new("DELETE", "/nacos/v3/console/cs/config/beta", Op::StopBeta),
    Route::new("GET", "/nacos/v3/console/cs/config/listener", Op::Listeners),
    Route::new("GET", "/nacos/v3/console/cs/config/listener/ip", Op::Listened),
    Route::new("GET", "/nacos/v3/console/cs/history", Op::Version),
    Route::new("GET", "/nacos/v3/console/cs/history/list", Op::Versions),
    Route::new("GET", "/nacos/v3/console/cs/history/previous", Op::Previous),
    Route::new("GET", "/nacos/v3/console/cs/history/configs", Op::ListNamespace),
];

/// The v1 API selects further operations on one path by a parameter and its value.
const V1_VARIANTS: [(Op, &str, &str, Op); 11] = [
    (Op::Version, "search", "accurate", Op::Versions),
    (Op::Get, "show", "all", Op::Describe),
    (Op::Get, "search", "accurate", Op::Search),
    (Op::Get, "search", "blur", Op::Search),
    (Op::Get, "beta", "true", Op::Beta),
    (Op::Get, "export", "true", Op::Export(ExportFormat::V1)),
    (Op::Get, "exportV2", "true", EXPORT),
    (Op::Publish, "import", "true", Op::Import),
    (Op::Publish, "clone", "true", Op::CloneByIds),
    (Op::Remove, "beta", "true", Op::StopBeta),
    (Op::Remove, "delType", "ids", Op::RemoveByIds),
];

/// The limit for the body of a request, if it is higher than that of the port.
pub(super) fn body_bytes_max(method: &str, path: &str) -> Option<usize> {
    match route_table::find(ROUTES, method, path)? {
        Op::Publish | Op::Import => Some(limits::CONFIG_FORM_BYTES_MAX),
        Op::Listen => Some(limits::CONFIG_POLL_BYTES_MAX),
        _ => None,
    }
}

/// The operation that a request's parameters select on the route of `routed`.
fn select(routed: Op, request: &RoutedRequest<'_>) -> Op {
    let is_v1 = request.call.version() == ApiVersion::V1;
    let variant = V1_VARIANTS.into_iter().find(|&(base, name, value, _)| {
        is_v1 && base == routed && request.form.value(name) == Some(value)
    });
    match variant.map_or(routed, |(.., operation)| operation) {
        // Ignoring the name would act on the ordinary content.
        Op::Publish | Op::Remove if !parameters::text(request, "grayName").is_empty() => {
            Op::Unsupported("the parameter grayName")
        }
        operation => operation,
    }
}

/// Serves the requests for config entries on one core.
pub(super) struct ConfigStoreHandler {
    configs: Rc<ClientConfigs>,
    auth: Rc<ClientAuth>,
    queries: Rc<ClusterQueries>,
    /// Whether published entries are checked as Nacos checks them.
    checks_names: Cell<bool>,
    query_cache: QueryCache,
}

impl ConfigStoreHandler {
    pub(super) fn new(shared: &SharedParts) -> Self {
        let SharedParts { configs, auth, queries, .. } = shared.clone();
        let (checks_names, query_cache) = Default::default();
        Self { configs, auth, queries, checks_names, query_cache }
    }

    pub(super) fn set_checks_names(&self, checks_names: bool) {
        self.checks_names.set(checks_names);
    }

    /// Frees the encoded responses to recent gRPC queries.
    pub(super) fn clear_query_cache(&self) {
        self.query_cache.clear();
    }

    pub(super) async fn on_request(
        &self,
        routed: ConfigOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let operation = select(routed, request);
        if let Some(response) = self.refuse_missing_parameter(operation, request) {
            return Ok(response);
        }
        match operation {
            Op::Get => self.get_config(request).await,
            Op::Describe => self.describe_config(request).await,
            Op::Catalog => self.config_catalog(request),
            Op::Versions => self.list_versions(request).await,
            Op::Version | Op::VersionSides | Op::Previous => {
                Box::pin(self.get_version(operation, request)).await
            }
            Op::Export(format) => Box::pin(self.export_configs(format, request)).await,
            Op::Import => Box::pin(self.import_configs(request)).await,
            Op::CloneByIds => Box::pin(self.clone_by_ids(request)).await,
            Op::RemoveByIds => Box::pin(self.remove_by_ids(request)).await,
            Op::Listeners => Box::pin(self.list_listeners(request)).await,
            Op::Listened => Box::pin(self.list_listened(request)).await,
            Op::Publish | Op::Remove | Op::Annotate => self.write_config(operation, request).await,
            Op::Beta => self.describe_beta(request).await,
            Op::StopBeta => self.stop_beta(request).await,
            Op::Search => self.search_configs(request).await,
            Op::ListNamespace => self.list_namespace_configs(request).await,
            Op::Listen => Ok(self.poll_configs(request).await),
            Op::Health => Ok(reply::typed(reply::TEXT, self.config_health().await)),
            Op::Unsupported(feature) => Err(unsupported(feature)),
        }
    }

    /// An isolated node is up, because it serves reads.
    async fn config_health(&self) -> String {
        match self.queries.readiness().await {
            Some(readiness) => match readiness.unready_reason {
                Some(reason) if !readiness.is_isolated => format!("DOWN:{reason}"),
                _ => "UP".to_owned(),
            },
            None => "DOWN:the node is too busy to respond".to_owned(),
        }
    }
}
