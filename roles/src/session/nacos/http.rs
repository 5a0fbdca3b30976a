//! Serves the Nacos HTTP API: routes a request to its area, and renders a refusal.

use std::rc::Rc;

use rollcall_core::auth::Permission;
use rollcall_core::gateway::{Caller, Grant, Protocol, Refusal, RefusalKind};
use rollcall_core::protocol::nacos::{Form, NacosService};
use rollcall_io::http::{HttpRequest, HttpResponse};

use crate::session::gateway::HttpError;

use super::route_table::{self, find};
use super::versions::{NacosHttpCall, NacosHttpResult};
use super::{Nacos, config, naming, tools};

const UNSUPPORTED: &str = "unsupported request: Rollcall does not serve this path of the Nacos API, or it is outside [nacos] context_path";

/// An authenticated request, which may have come through another node.
pub(super) struct FormRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) form: &'a Form,
    /// Whether the caller is on this node's host.
    pub(super) is_local: bool,
}

/// An authenticated request for a route.
pub(super) struct RoutedRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) form: &'a Form,
    /// Whether the caller is on this node's host.
    pub(super) is_local: bool,
    /// Starts with `/nacos`, whatever the context path is.
    pub(super) path: &'a str,
    pub(super) call: &'a NacosHttpCall,
    pub(super) http: &'a HttpRequest,
}

impl<'a> RoutedRequest<'a> {
    pub(super) fn form_request(&self) -> FormRequest<'a> {
        FormRequest {
            caller: self.caller,
            form: self.form,
            is_local: self.is_local,
        }
    }

    /// Renders a result in the request's API version.
    pub(super) fn respond(&self, result: NacosHttpResult) -> HttpResponse {
        self.call.response(result)
    }
}

/// The refusal of a request with a missing or invalid parameter.
pub(super) fn malformed(reason: impl Into<String>) -> Refusal {
    Refusal::new(RefusalKind::Malformed, reason)
}

/// Renders an error in the format of the Nacos API version that `path` belongs to.
pub(crate) fn error_response(path: &str, error: HttpError) -> HttpResponse {
    NacosHttpCall::of(path).response(error.into())
}

/// The `Allow` header of a path, or `None` if the path is unknown.
pub(crate) fn allowed_methods(path: &str) -> Option<String> {
    route_table::allowed_methods(config::ROUTES, path)
        .or_else(|| route_table::allowed_methods(tools::ROUTES, path))
        .or_else(|| route_table::allowed_methods(naming::ROUTES, path))
}

impl Nacos {
    /// Handles a request to the Nacos HTTP API. `path` is the path of its route.
    pub(crate) async fn on_http_request(
        self: &Rc<Self>,
        caller: &Caller,
        path: &str,
        form: &Form,
        http: &HttpRequest,
    ) -> HttpResponse {
        let request = RoutedRequest {
            caller,
            form,
            is_local: self.gateway.is_local(&http.head.headers, caller.peer),
            path,
            call: &NacosHttpCall::of(path),
            http,
        };
        self.dispatch(&request).await.unwrap_or_else(|refusal| {
            self.gateway
                .refuse(Protocol::NacosHttp, caller.peer, &refusal);
            request.respond(HttpError::from(refusal).into())
        })
    }

    /// Checks a permission on the service that a request names.
    pub(super) fn authorize_form(
        &self,
        request: &FormRequest<'_>,
        permission: Permission,
    ) -> Result<Grant, Refusal> {
        let service = NacosService::from_form(request.form)?;
        self.authorize(request.caller, permission, &service)
    }

    /// The port has answered a wrong method on a known path, from [`allowed_methods`].
    async fn dispatch(
        self: &Rc<Self>,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        let (method, path) = (request.http.head.method.as_str(), request.path);
        if let Some(operation) = find(config::ROUTES, method, path) {
            self.on_config_request(operation, request).await
        } else if let Some(operation) = find(tools::ROUTES, method, path) {
            self.on_tool_request(operation, request).await
        } else if let Some(operation) = find(naming::ROUTES, method, path) {
            self.on_naming_request(operation, request).await
        } else {
            Err(Refusal::new(RefusalKind::NotFound, UNSUPPORTED))
        }
    }
}
