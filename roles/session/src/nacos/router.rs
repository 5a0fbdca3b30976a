//! Routes a request of the Nacos HTTP API to its area, and renders a refusal.

use hyper::StatusCode;
use rollcall_core::access::{Caller, Protocol};
use rollcall_core::limits;
use rollcall_io::http::{HttpRequest, HttpResponse};
use rollcall_protocol::nacos::{Form, unsupported};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::ai::{self, AiOperation, AiRequest};
use super::http::RoutedRequest;
use super::naming::{self, NamingOperation};
use super::operation::{AreaOperation, NacosOperation};
use super::versions::NacosHttpCall;
use super::{Nacos, config_store, route_table, tools};
use crate::http_error::HttpError;

const UNSUPPORTED: &str = "unsupported request: Rollcall does not serve this path of the Nacos API, or it is outside [nacos] context_path";
const UNSUPPORTED_AI: &str = "unsupported request: Rollcall has no skills or agent specs, serves agents only over gRPC, and takes prompts only as config entries";

/// The `Allow` header of a path, or `None` if the path is unknown.
pub(crate) fn allowed_methods(path: &str) -> Option<String> {
    route_table::allowed_methods(naming::ROUTES, path)
        .or_else(|| route_table::allowed_methods(tools::ROUTES, path))
        .or_else(|| route_table::allowed_methods(config_store::ROUTES, path))
        .or_else(|| route_table::allowed_methods(tools::USER_ROUTES, path))
        .or_else(|| route_table::allowed_methods(ai::ROUTES, path))
}

/// The limit for the body of a request, if it is higher than that of the port.
pub(crate) fn body_bytes_max(method: &str, path: &str) -> Option<usize> {
    config_store::body_bytes_max(method, path).or_else(|| {
        let is_release =
            matches!(route_table::find(ai::ROUTES, method, path)?, AiOperation::Release(_));
        is_release.then_some(limits::CONFIG_FORM_BYTES_MAX)
    })
}

impl Nacos {
    /// Handles a request to the Nacos HTTP API.
    pub(crate) async fn on_http_request(
        &self,
        caller: &Caller,
        operation: &NacosOperation,
        form: &Form,
        http: &HttpRequest,
    ) -> HttpResponse {
        let path = operation.path.as_str();
        let request = RoutedRequest { caller, form, path, call: &NacosHttpCall::of(path), http };
        self.dispatch(operation.area, &request).await.unwrap_or_else(|refusal| {
            let refusal = refusal.of(caller.user(), &path);
            self.shared.auth.refuse(Protocol::NacosHttp, caller.peer, &refusal);
            request.respond(HttpError::from(refusal).into())
        })
    }

    /// The port has answered a wrong method on a known path, from [`allowed_methods`].
    async fn dispatch(
        &self,
        operation: Option<AreaOperation>,
        request: &RoutedRequest<'_>,
    ) -> Result<HttpResponse, Refusal> {
        // The boxes keep the future of a heartbeat small, which is the most frequent request.
        match operation {
            Some(AreaOperation::Naming(NamingOperation::Heartbeat)) => {
                self.naming.respond_to_heartbeat(request).await
            }
            Some(AreaOperation::Naming(it)) => Box::pin(self.naming.on_request(it, request)).await,
            Some(AreaOperation::Tool(it)) => Box::pin(self.tools.on_request(it, request)).await,
            Some(AreaOperation::Config(it)) => {
                Box::pin(self.config_store.on_request(it, request)).await
            }
            Some(AreaOperation::User(it)) => {
                Box::pin(self.tools.on_user_request(it, request)).await
            }
            Some(AreaOperation::Ai(it)) => {
                Box::pin(AiRequest::on_request((&self.shared, &self.naming), it, request)).await
            }
            None if unsupported::is_ai_path(request.path) => Ok(self.refuse_ai_request(request)),
            None => Err(Refusal::new(RefusalKind::NotFound, UNSUPPORTED)),
        }
    }

    /// After a 404, an SDK would take a skill for absent, and its subscription for a success.
    fn refuse_ai_request(&self, request: &RoutedRequest<'_>) -> HttpResponse {
        let refusal = Refusal::new(RefusalKind::NotFound, UNSUPPORTED_AI);
        self.shared.auth.refuse(Protocol::NacosHttp, request.caller.peer, &refusal);
        request.respond(HttpError(StatusCode::NOT_IMPLEMENTED, refusal.message.into()).into())
    }
}
