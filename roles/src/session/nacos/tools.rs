//! The Nacos HTTP paths that tools and operators use.

use std::rc::Rc;

use rollcall_core::gateway::Refusal;
use rollcall_io::http::HttpResponse;

use super::Nacos;
use super::http::RoutedRequest;
use super::route_table::Route;
use super::versions::NacosHttpResult;

use ToolOperation::{
    EditService, GetService, ListNamespaces, ListServers, ListServices, Liveness, Readiness,
    RemoveService, Status,
};

/// The namespace list. Clients may use any namespace, so it shows only the default one.
const NAMESPACES: &str = r#"{"code":200,"message":null,"data":[{"namespace":"","namespaceShowName":"public","quota":0,"configCount":0,"type":0}]}"#;

/// What a request of a tool asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ToolOperation {
    GetService,
    EditService,
    RemoveService,
    ListServices,
    ListServers,
    ListNamespaces,
    Status,
    Readiness,
    Liveness,
}

pub(super) static ROUTES: &[Route<ToolOperation>] = &[
    Route::new("GET", "/nacos/v1/ns/service", GetService),
    Route::new("POST", "/nacos/v1/ns/service", EditService),
    Route::new("PUT", "/nacos/v1/ns/service", EditService),
    Route::new("DELETE", "/nacos/v1/ns/service", RemoveService),
    Route::new("GET", "/nacos/v2/ns/service", GetService),
    Route::new("POST", "/nacos/v2/ns/service", EditService),
    Route::new("PUT", "/nacos/v2/ns/service", EditService),
    Route::new("DELETE", "/nacos/v2/ns/service", RemoveService),
    Route::new("GET", "/nacos/v1/ns/service/list", ListServices),
    Route::new("GET", "/nacos/v2/ns/service/list", ListServices),
    Route::new("PUT", "/nacos/v1/ns/cluster", EditService),
    Route::new("PUT", "/nacos/v2/ns/cluster", EditService),
    Route::new("GET", "/nacos/v1/ns/operator/metrics", Status),
    Route::new("GET", "/nacos/v2/ns/operator/metrics", Status),
    Route::new("GET", "/nacos/serverlist", ListServers),
    Route::new("GET", "/nacos/v1/console/namespaces", ListNamespaces),
    Route::new("GET", "/nacos/v1/console/health/readiness", Readiness),
    Route::new("GET", "/nacos/v2/console/health/readiness", Readiness),
    Route::new("GET", "/nacos/v1/console/health/liveness", Liveness),
    Route::new("GET", "/nacos/v2/console/health/liveness", Liveness),
];

impl Nacos {
    pub(super) async fn on_tool_request(
        self: &Rc<Self>,
        operation: ToolOperation,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (call, form) = (request.call, &request.form_request());
        let result = match operation {
            GetService => self.get_service(call, form).await?,
            EditService => self.edit_service(form).await?,
            RemoveService => self.remove_service(form).await?,
            ListServices => self.list_services(call, form).await?,
            ListServers => self.on_server_list_request(request.http.local).await?,
            ListNamespaces => NacosHttpResult::json(NAMESPACES),
            Status => self.on_status_request().await?,
            Readiness => self.on_readiness_request().await?,
            Liveness => NacosHttpResult::text("OK"),
        };
        Ok(request.respond(result))
    }
}
