//! The requests that the areas of the Nacos HTTP API handle.

use hyper::HeaderMap;
use rollcall_core::access::{Caller, Grant};
use rollcall_core::persistent::PersistentUpdate;
use rollcall_io::http::{ClientSocket, HttpRequest, HttpResponse};
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::message::ToMessage;
use rollcall_protocol::nacos::{Form, NacosService};
use rollcall_protocol::refusal::{Refusal, RefusalKind};

use super::versions::{NacosHttpCall, NacosHttpResult};
use crate::http_error::HttpError;
use crate::shared::SharedParts;

/// The caller and the parameters of an authenticated request.
pub(super) struct FormRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) form: &'a Form,
    pub(super) headers: &'a HeaderMap,
    pub(super) client: ClientSocket,
}

impl FormRequest<'_> {
    /// Checks a permission on the service that the form names.
    pub(super) fn authorize(
        &self,
        shared: &SharedParts,
        permission: Permission,
    ) -> Result<Grant, Refusal> {
        let service = NacosService::from_form(self.form)?;
        let service_id = service.data_info_id(&mut shared.gateway.names.borrow_mut());
        shared.auth.authorize(self.caller, permission, &service_id)
    }

    /// Changes a persistent instance or the settings of a service, with the caller's permissions.
    pub(super) async fn store(
        &self,
        shared: &SharedParts,
        change: PersistentUpdate,
    ) -> Result<(), Refusal> {
        let is_local = shared.auth.policy.is_local(self.headers, self.caller.peer);
        shared.instances.store(self.caller, is_local, change).await
    }
}

/// An authenticated request for a route.
pub(super) struct RoutedRequest<'a> {
    pub(super) caller: &'a Caller,
    pub(super) form: &'a Form,
    /// Starts with `/nacos`, whatever the context path is.
    pub(super) path: &'a str,
    pub(super) call: &'a NacosHttpCall,
    pub(super) http: &'a HttpRequest,
}

impl<'a> RoutedRequest<'a> {
    pub(super) fn form_request(&self) -> FormRequest<'a> {
        let (headers, client) = (&self.http.head.headers, self.http.client);
        FormRequest { caller: self.caller, form: self.form, headers, client }
    }

    /// Whether the path belongs to the console API of Nacos 3, which differs a little from its admin API.
    pub(super) fn is_v3_console(&self) -> bool {
        self.path.starts_with("/nacos/v3/console/")
    }

    /// Renders a result in the request's API version.
    pub(super) fn respond(&self, result: NacosHttpResult) -> HttpResponse {
        self.call.response(result)
    }
}

/// The refusal of a request with a missing or invalid parameter.
pub(super) fn malformed(reason: impl ToMessage) -> Refusal {
    Refusal::new(RefusalKind::Malformed, reason)
}

/// Renders an error in the format of the Nacos API version that `path` belongs to.
pub(crate) fn error_response(path: &str, error: HttpError) -> HttpResponse {
    NacosHttpCall::of(path).response(error.into())
}
