//! Serves the Nacos HTTP API: routes a request to its handler, and renders the result or the refusal.

use std::rc::Rc;

use hyper::StatusCode;
use rollcall_core::auth::Permission;
use rollcall_core::gateway::{Caller, Grant, Protocol, Refusal, RefusalKind};
use rollcall_core::protocol::nacos::{Form, NacosService};
use rollcall_io::http::{HttpRequest, HttpResponse, RequestHead};
use serde_json::json;

use crate::session::gateway::{Endpoints, HttpError};

use super::Nacos;
use super::routes::{HEARTBEAT, InstanceWrite, Operation, Route};
use super::versions::{NacosHttpCall, NacosHttpResult};

/// The namespace list. Clients may use any namespace, so it shows only the default one.
const NAMESPACES: &str = r#"{"code":200,"message":null,"data":[{"namespace":"","namespaceShowName":"public","quota":0,"configCount":0,"type":0}]}"#;
/// The token lifetime reported to clients, in seconds.
const TOKEN_TTL_S: u32 = 18_000;
const UNSUPPORTED: &str = "unsupported request: Rollcall implements only the Nacos naming API, under /nacos/v1/ns, /nacos/v2/ns and /nacos/v3/client/ns";

/// An authenticated request.
pub(super) struct FormRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) form: &'a Form,
    /// Whether the caller is on this node's host.
    pub(super) is_local: bool,
}

/// The refusal of a request with a missing or invalid parameter.
pub(super) fn malformed(reason: impl Into<String>) -> Refusal {
    Refusal::new(RefusalKind::Malformed, reason)
}

/// Renders an error in the format of the Nacos API version that the request uses.
pub(crate) fn error_response(head: &RequestHead, error: HttpError) -> HttpResponse {
    let call = NacosHttpCall::parse(head.method.as_str(), head.uri.path(), &Form::default());
    call.response(error.into())
}

/// The `Allow` header of a path, or `None` if the path is unknown.
pub(crate) fn allowed_methods(path: &str) -> Option<&'static str> {
    let call = NacosHttpCall::parse("GET", path, &Form::default());
    Route::find(&call.path).map(|route| route.allow)
}

impl Nacos {
    /// Handles a request to the Nacos HTTP API.
    pub(crate) async fn on_http_request(
        self: &Rc<Self>,
        caller: &Caller,
        form: Form,
        request: &HttpRequest,
    ) -> HttpResponse {
        let head = &request.head;
        let call = NacosHttpCall::parse(head.method.as_str(), head.uri.path(), &form);
        let refuse = |refusal: Refusal| {
            self.gateway
                .refuse(Protocol::NacosHttp, caller.peer, &refusal);
            call.response(HttpError::from(refusal).into())
        };
        // The port has answered a wrong method on a known path, from `allowed_methods`.
        let Some(operation) = Route::find(&call.path).and_then(|it| it.operation(&call.method))
        else {
            return refuse(Refusal::new(RefusalKind::NotFound, UNSUPPORTED));
        };
        let endpoints = Endpoints::of(request);
        let request = FormRequest {
            caller,
            form: &form,
            is_local: self.gateway.is_local(&head.headers, caller.peer),
        };
        match self.perform(operation, &call, &request, endpoints).await {
            Ok(result) => call.response(result),
            Err(refusal) => refuse(refusal),
        }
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

    async fn perform(
        self: &Rc<Self>,
        operation: Operation,
        call: &NacosHttpCall,
        request: &FormRequest<'_>,
        endpoints: Endpoints,
    ) -> Result<NacosHttpResult, Refusal> {
        match operation {
            Operation::GetInstance => self.get_instance(call, request, endpoints).await,
            Operation::WriteInstance(write) => self.route_write(write, call, request).await,
            Operation::ListInstances => self.list_instances(request, endpoints).await,
            Operation::SetMetadata => self.edit_metadata(request, Some).await,
            Operation::RemoveMetadata => self.edit_metadata(request, |_| None).await,
            Operation::SetHealth => self.set_health(request).await,
            Operation::GetService => self.get_service(call, request).await,
            Operation::EditService => self.edit_service(request).await,
            Operation::RemoveService => self.remove_service(request).await,
            Operation::ListServices => self.list_services(call, request).await,
            Operation::ListServers => self.on_server_list_request(endpoints.local).await,
            Operation::ListNamespaces => Ok(NacosHttpResult::json(NAMESPACES)),
            Operation::LogIn => self.log_in(request),
            Operation::Status => self.on_status_request().await,
            Operation::Readiness => self.on_readiness_request().await,
            Operation::Liveness => Ok(NacosHttpResult::text("OK")),
        }
    }

    /// Handles a write here, unless an older node is the home of its instance.
    async fn route_write(
        self: &Rc<Self>,
        write: InstanceWrite,
        call: &NacosHttpCall,
        request: &FormRequest<'_>,
    ) -> Result<NacosHttpResult, Refusal> {
        let endpoint = if call.path == HEARTBEAT { "/beat" } else { "" };
        let forwarded =
            self.forward_to_older_home(request.caller, &call.method, endpoint, request.form);
        let result = match forwarded.await {
            Some(result) => result,
            None => self.perform_write(write, request).await?,
        };
        if write == InstanceWrite::Heartbeat && result.status == StatusCode::OK {
            self.gateway.refuse_if_moving()?;
        }
        Ok(result)
    }

    /// Clients that have a user name and a password request a token first.
    fn log_in(&self, request: &FormRequest<'_>) -> Result<NacosHttpResult, Refusal> {
        let [name, password] =
            ["username", "password"].map(|it| request.form.value(it).unwrap_or_default());
        let token = json!({
            "accessToken": self.gateway.log_in(request.caller.peer, name, password)?,
            "tokenTtl": TOKEN_TTL_S,
            "globalAdmin": false,
            "username": name,
        });
        Ok(NacosHttpResult::json(token.to_string()))
    }
}
