//! The Nacos HTTP paths that tools and operators use.
//!
//! This core parses a request and checks the permission for a change. The control executor builds
//! every answer about the whole cluster, and this core sends it.

mod namespaces;
mod queries;
mod readiness;
mod responses;
mod routes;
mod services;
mod users;

use std::cell::RefCell;
use std::sync::Arc;

use hyper::StatusCode;
use hyper::header::AUTHORIZATION;
use rollcall_base::messages::catalog::{CatalogBody, CatalogQuery, MemberSelection, ToolError};
use rollcall_core::access::Protocol;
use rollcall_core::worker::ClusterTopology;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::nacos::tools::services::checkers;
use rollcall_protocol::nacos::tools::{ToolApi, switches};
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use serde_json::json;

use super::http::{RoutedRequest, malformed};
use super::versions::NacosHttpResult;
use crate::shared::SharedParts;
use responses::Wrapper;

pub(super) use routes::{ROUTES, ToolOperation, USER_ROUTES, UserOperation};

/// Serves the requests of tools and operators on one core.
pub(super) struct ToolHandler {
    shared: SharedParts,
    /// The other nodes, in cluster mode.
    peers: RefCell<Option<Arc<ClusterTopology>>>,
}

impl ToolHandler {
    pub(super) fn new(shared: SharedParts) -> Self {
        Self { shared, peers: RefCell::default() }
    }

    pub(super) fn set_peers(&self, peers: Arc<ClusterTopology>) {
        self.peers.replace(Some(peers));
    }

    pub(super) async fn on_request(
        &self,
        operation: ToolOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        self.render(request, self.perform_for_tool(operation, request).await)
    }

    /// Answers the errors for which Nacos has a code of its own.
    fn render(
        &self,
        request: &RoutedRequest<'_>,
        result: Result<HttpResponse, ToolError>,
    ) -> Result<HttpResponse, Refusal> {
        match result {
            Ok(response) => Ok(response),
            Err(ToolError { refusal, code }) => {
                let api = ToolApi::of_path(request.path);
                let response = code.and_then(|it| responses::error(api, it, &refusal));
                let response = response.ok_or_else(|| refusal.clone())?;
                self.shared.auth.refuse(Protocol::NacosHttp, request.caller.peer, &refusal);
                Ok(response)
            }
        }
    }

    async fn perform_for_tool(
        &self,
        operation: ToolOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, ToolError> {
        use ToolOperation::*;
        let (form, api) = (request.form, ToolApi::of_path(request.path));
        let (plain, rest) = (Wrapper::of(api), Wrapper::rest_in_v1(api));
        let members = |selection| CatalogQuery::Members(selection, request.http.local);
        let respond = |result| Ok(request.respond(result));
        let (query, wrapper) = match operation {
            CreateService => return respond(self.create_service(request).await?),
            EditService => return respond(self.edit_service(&request.form_request()).await?),
            EditCluster => return respond(self.edit_cluster(request).await?),
            RemoveService => return respond(self.remove_service(&request.form_request()).await?),
            ListServices => return respond(self.list_services(request).await?),
            ListSelectors => return Ok(rest.value(&json!(["none"]))),
            ListCheckers => return Ok(plain.value(&checkers())),
            ListServers => return respond(self.on_server_list_request(request.http.local).await?),
            SetSwitch => return respond(self.set_switch(request).await?),
            Metrics => return self.metrics(request).await,
            ServerState => return Ok(self.server_state(request)),
            Status => return respond(self.on_status_request().await?),
            Liveness => return respond(Self::alive(api)),
            Readiness => return respond(self.on_readiness_request(api).await?),
            CreateNamespace | EditNamespace | RemoveNamespace => {
                return self.change_namespace(operation, request).await;
            }
            CheckNamespace if request.is_v3_console() => return self.has_namespace(request).await,
            ReadNamespaces | GetNamespace | CheckNamespace => {
                // Any caller sees the default namespace.
                let (query, wrapper) = namespaces::read(operation, form, api)?;
                return Ok(wrapper.body(self.ask_catalog(request, query).await?).await);
            }
            GetService => (CatalogQuery::Service(queries::service(form)?), plain),
            CatalogService => (CatalogQuery::CatalogService(queries::service(form)?), plain),
            CatalogServices => (queries::services(form, api)?, plain),
            CatalogInstances => (queries::instances(form, api, request.is_v3_console())?, plain),
            SearchNames => (queries::names(form)?, plain),
            ListSubscribers => (queries::subscribers(form, api)?, plain),
            ListTargets => {
                self.check_credentials(request)?;
                (queries::targets(request.path)?, plain)
            }
            GetSwitches => (CatalogQuery::Switches, plain),
            ListMembers => (members(queries::members(form, api)?), rest),
            ListAddresses => (members(MemberSelection::Addresses), rest),
            GetMember => (members(MemberSelection::This), rest),
            GetMemberState => (members(MemberSelection::ThisState), rest),
        };
        self.shared.auth.authorize_listing(request.caller)?;
        Ok(wrapper.body(self.ask_catalog(request, query).await?).await)
    }

    /// Has the control executor answer a query.
    async fn ask_catalog(
        &self,
        request: &RoutedRequest<'_>,
        query: CatalogQuery,
    ) -> Result<CatalogBody, ToolError> {
        let api = ToolApi::of_path(request.path);
        self.shared.queries.ask_catalog(request.caller, api, query).await
    }

    /// Refuses wrong credentials. Elsewhere they make a caller anonymous, which here would give
    /// Prometheus a shorter list instead of an error.
    fn check_credentials(&self, request: &RoutedRequest<'_>) -> Result<(), Refusal> {
        let (caller, guard) = (request.caller, self.shared.auth.guard.borrow());
        let has_credentials = request.http.head.headers.contains_key(AUTHORIZATION)
            || ["accessToken", "password"].map(|it| request.form.value(it)) != [None; 2];
        let has_key = guard.key_name(caller.principal.as_ref()).is_some();
        if has_credentials && !(has_key || caller.is_operator || guard.is_open()) {
            let message = "wrong credentials; use an access key name as the user and its secret as the password";
            return Err(Refusal::new(RefusalKind::Denied, message));
        }
        Ok(())
    }

    /// Checks that the caller may change something that all clients share. While there are no keys,
    /// any client may.
    fn authorize_shared_change(&self, request: &RoutedRequest<'_>) -> Result<(), Refusal> {
        let is_open = self.shared.auth.guard.borrow().is_open();
        require_operator(is_open || request.caller.is_operator)
    }

    async fn set_switch(&self, request: &RoutedRequest<'_>) -> Result<NacosHttpResult, ToolError> {
        self.authorize_shared_change(request)?;
        let form = request.form;
        let entry = queries::required(form, "entry")?;
        let change = switches::parse_change(entry, queries::required(form, "value")?);
        let Some((switch, on)) = change.map_err(malformed)? else {
            return Ok(NacosHttpResult::ok());
        };
        if switch == switches::NacosSwitch::Push {
            // It affects every protocol, so it needs the same right as on the admin port.
            require_operator(request.caller.is_operator)?;
        }
        if form.boolean("debug").map_err(malformed)? == Some(true) {
            let message = format!("switch {entry} cannot be set on one node only; omit debug");
            return Err(malformed(message).into());
        }
        self.ask_catalog(request, CatalogQuery::SetSwitch(switch, on)).await?;
        Ok(NacosHttpResult::ok())
    }

    /// The status, and on request the counts that the caller may see.
    async fn metrics(&self, request: &RoutedRequest<'_>) -> Result<HttpResponse, ToolError> {
        let only_status = request.form.boolean("onlyStatus").map_err(malformed)?;
        let status = self.on_status_request().await?;
        if only_status != Some(false)
            || status.status != StatusCode::OK
            || self.shared.auth.authorize_listing(request.caller).is_err()
        {
            return Ok(request.respond(status));
        }
        let counts = self.ask_catalog(request, CatalogQuery::Counts).await?;
        let wrapper = Wrapper::of(ToolApi::of_path(request.path));
        Ok(wrapper.body(counts).await)
    }

    /// What tools read to learn the version and whether they must log in.
    fn server_state(&self, request: &RoutedRequest<'_>) -> HttpResponse {
        let api = ToolApi::of_path(request.path);
        let is_cluster = self.peers.borrow().is_some();
        let mode = if is_cluster { "cluster" } else { "standalone" };
        let has_keys = !self.shared.auth.guard.borrow().is_open();
        let state = json!({
            "version": api.nacos_version(),
            "rollcall_version": env!("CARGO_PKG_VERSION"),
            "startup_mode": mode,
            "standalone_mode": mode,
            "function_mode": null,
            "server_port": request.http.local.port().to_string(),
            "auth_enabled": has_keys.to_string(),
            "auth_system_type": "nacos",
            "auth_admin_request": "false",
            "login_page_enabled": "false",
            "console_ui_enabled": "false",
        });
        if request.path.contains("/console/") {
            Wrapper::None.value(&state)
        } else {
            Wrapper::of(api).value(&state)
        }
    }
}

fn require_operator(is_allowed: bool) -> Result<(), Refusal> {
    let message =
        "permission denied: this change needs the admin token or a key with the role operate";
    is_allowed.then_some(()).ok_or_else(|| Refusal::new(RefusalKind::Denied, message))
}
