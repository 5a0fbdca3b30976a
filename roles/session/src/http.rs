//! The `/v1` API: service discovery with plain HTTP and JSON, for clients without a registry
//! library.
//!
//! It is served on the Nacos HTTP port and on the session role's admin port. Parameters come only
//! from the query, and every route accepts `?group=`, and `?namespace=` or `?instanceId=`. The
//! Nacos spellings `groupName`, `namespaceId` and `tenant` work too.
//!
//! ```text
//! GET    /v1/catalog                         list the services of all namespaces that run here
//! GET    /v1/services                        list service names
//! GET    /v1/services/NAME                   list providers; the ETag is the version
//!          ?wait=SECONDS                     wait for a version other than If-None-Match or ?after=
//!          Accept: text/event-stream         stream the list and its changes; resume with Last-Event-ID
//! PUT    /v1/services/NAME/PROVIDER          register for ?ttl=SECONDS; repeat to renew
//! DELETE /v1/services/NAME/PROVIDER          deregister
//! GET    /v1/instances/NAME                  list instances, including disabled ones
//! GET    /v1/history/NAME                    list the changes of instances, with their causes
//! GET    /v1/services/NAME/ADDRESS/override  read an override; PUT changes it and DELETE lifts it
//! ```

mod changes;
mod compression;
mod leases;
mod lists;
mod overrides;
mod query;
mod routes;
mod subscription;

use std::net::SocketAddr;
use std::rc::Rc;

use hyper::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_LENGTH, CONTENT_TYPE, HeaderValue, TRANSFER_ENCODING,
    WARNING,
};
use hyper::{Method, StatusCode};
use rollcall_base::config::redaction::redact_echo;
use rollcall_base::http::instances::instances_response;
use rollcall_base::http::params::Params;
use rollcall_base::http::{history, reply};
use rollcall_base::messages::catalog::CatalogQuery;
use rollcall_cluster::admission::WorkClass;
use rollcall_core::access::{Caller, Grant, Protocol};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::http::{HttpRequest, HttpResponse, RequestHead};
use rollcall_meta_core::auth::Permission;
use rollcall_protocol::nacos::NacosService;
use rollcall_protocol::nacos::tools::ToolApi;
use rollcall_protocol::refusal::RefusalKind;
use serde_json::json;

use crate::admission::HttpWork;
use crate::cluster_queries::catalog_response;
use crate::http_error::HttpError;
use crate::request_counts::RequestKind;
use crate::shared::SharedParts;
use lists::ListResponder;
use query::V1Query;
use routes::V1Route;

pub(super) use routes::allowed_methods;

const OPENAPI_JSON: &str = include_str!("../../openapi.json");
const UNMATCHED_CREDENTIALS: &str = "permission denied for anonymous; the credentials match no access key, because they are wrong or have expired";

/// A request whose head is valid and whose client is authenticated.
pub(super) struct V1Call {
    route: V1Route,
    query: V1Query,
    pub(crate) caller: Caller,
    unused_credential: Option<UnusedCredential>,
}

/// Why a request with credentials has only the permissions of `anonymous`, although keys exist.
#[derive(Clone, Copy, PartialEq, Eq)]
enum UnusedCredential {
    AdminToken,
    /// They are wrong or have expired.
    Unmatched,
}

impl V1Call {
    /// Returns `None` if the request bypasses admission control.
    pub(super) fn work(&self, method: &Method) -> Option<HttpWork> {
        Some(match self.route {
            // Only the owner of the lease can tell a renewal from a registration.
            V1Route::Provider(..) if method == Method::PUT => return None,
            V1Route::Provider(..) => HttpWork::Deregistration(WorkClass::Registration),
            _ if method.is_safe() => HttpWork::Refusable(WorkClass::Read),
            _ => HttpWork::Refusable(WorkClass::StoredWrite),
        })
    }

    /// The kind under which the request is counted, unless only its result shows that.
    pub(super) fn kind(&self, method: &Method) -> Option<RequestKind> {
        Some(match self.route {
            V1Route::Provider(..) if method == Method::PUT => return None,
            V1Route::Provider(..) => RequestKind::Unpublish,
            V1Route::OpenApi => RequestKind::Other,
            _ if method.is_safe() => RequestKind::Query,
            _ => RequestKind::Other,
        })
    }

    /// Adds a warning to the response for each part of the request that may not have the intended
    /// effect.
    pub(super) fn warn_of_ignored(&self, method: &Method, response: &mut HttpResponse) {
        let headers = response.headers_mut();
        let is_stream = headers.get(CONTENT_TYPE).is_some_and(|it| it == lists::EVENT_STREAM);
        let of_query = self.query.warning(self.route.parameters(method, is_stream));
        let of_name = self.route.service().and_then(|it| self.query.name_warning(it));
        for warning in
            [of_query.as_deref(), of_name, self.credential_warning(method)].into_iter().flatten()
        {
            if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{warning}\"").as_bytes()) {
                headers.append(WARNING, value);
            }
        }
    }

    fn credential_warning(&self, method: &Method) -> Option<&'static str> {
        let is_registration = matches!(self.route, V1Route::Provider(..)) && method == Method::PUT;
        match self.unused_credential? {
            UnusedCredential::AdminToken => is_registration.then_some(
                "the admin token is not an access key, so the provider is registered as anonymous",
            ),
            UnusedCredential::Unmatched => {
                Some("the credentials match no access key, so the request counts as anonymous")
            }
        }
    }
}

/// The `/v1` API of one core.
pub(crate) struct HttpApi {
    shared: SharedParts,
    lists: ListResponder,
}

impl HttpApi {
    pub(super) fn new(shared: SharedParts) -> Self {
        Self { lists: ListResponder::new(Rc::clone(&shared.gateway)), shared }
    }

    /// Examines a head whose method the path allows. It holds all parameters and credentials, so a
    /// client without permission sends no body.
    pub(super) fn admit(&self, head: &RequestHead, peer: SocketAddr) -> Result<V1Call, HttpError> {
        let route = V1Route::parse(head.uri.path())?;
        let query = V1Query::parse(head.uri.query())?;
        let credentials = query.credentials();
        let caller = self.shared.auth.authenticate_http(Protocol::V1, head, peer, &credentials)?;
        let is_unused = caller.principal.is_none()
            && !self.shared.auth.guard.borrow().is_open()
            && (head.headers.contains_key(AUTHORIZATION) || query.has_credentials());
        let unused_credential = is_unused.then_some(match caller.is_operator {
            true => UnusedCredential::AdminToken,
            false => UnusedCredential::Unmatched,
        });
        let call = V1Call { route, query, caller, unused_credential };
        // An operator needs no permission on a service to change its overrides.
        let is_exempt = call.caller.is_operator && matches!(call.route, V1Route::Override(..));
        if head.method == Method::PUT && !is_exempt {
            let name = call.route.service().unwrap_or_default();
            self.authorize(&call, Permission::Publish, name)?;
        }
        check_body(head)?;
        Ok(call)
    }

    /// Handles an admitted request. A HEAD request arrives as GET.
    pub(super) async fn handle(
        &self,
        call: &V1Call,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let SharedParts { gateway, auth, instances, queries, .. } = &self.shared;
        let (caller, query) = (&call.caller, &call.query);
        let id = |name| query.service_id(gateway, name);
        let subscribe = |name| self.authorize(call, Permission::Subscribe, name);
        match (&call.route, request.head.method.as_str()) {
            (V1Route::OpenApi, _) => Ok(reply::typed(reply::JSON, OPENAPI_JSON)),
            (V1Route::Catalog, _) => {
                auth.authorize_listing(caller)?;
                let listing = queries.ask_catalog(caller, ToolApi::V1, CatalogQuery::Published);
                Ok(catalog_response(listing.await.map_err(|it| it.refusal)?, ["", ""]).await)
            }
            (V1Route::Services, _) => {
                let (instance_id, group) = query.scope()?;
                let group = NacosService {
                    namespace: instance_id.to_owned(),
                    group: group.to_owned(),
                    name: String::new(),
                };
                let (_, names) = queries.list_services(caller, &group, usize::MAX).await?;
                Ok(reply::json(&names))
            }
            (V1Route::Service(name), _) => self.lists.get(&subscribe(name)?, query, request).await,
            (V1Route::Provider(name, provider), "PUT") => {
                let ttl = query.ttl()?;
                leases::put(gateway, caller, id(name)?, provider, request, ttl).await
            }
            (V1Route::Provider(name, provider), _) => {
                leases::end(gateway, caller, id(name)?, provider, request).await
            }
            (V1Route::Instances(name), _) => {
                Ok(instances_response(&instances.instances_of(&subscribe(name)?, None).await?))
            }
            (V1Route::History(name), _) => {
                let grant = subscribe(name)?;
                let params = Params::from_query(request.head.uri.query());
                let filter = history::parse_filter(&params, Clock::now().wall_ms);
                let filter = filter.map_err(|why| bad_request(why.to_string()))?;
                let json = queries.history_of(&grant, filter).await?;
                Ok(reply::typed(reply::JSON, json))
            }
            (V1Route::Override(name, address), "GET") => {
                overrides::read(instances, &subscribe(name)?, address).await
            }
            (V1Route::Override(name, address), method) => {
                let change = overrides::requested_change(method, &request.body)?;
                instances.change_override(caller, &id(name)?, address.clone(), change).await?;
                Ok(success())
            }
        }
    }

    fn authorize(
        &self,
        call: &V1Call,
        permission: Permission,
        name: &str,
    ) -> Result<Grant, HttpError> {
        let service = call.query.service_id(&self.shared.gateway, name)?;
        let is_unmatched = call.unused_credential == Some(UnusedCredential::Unmatched);
        match self.shared.auth.authorize(&call.caller, permission, &service) {
            Err(refusal) if is_unmatched && refusal.kind == RefusalKind::Denied => {
                Err(HttpError(StatusCode::FORBIDDEN, UNMATCHED_CREDENTIALS.to_owned()))
            }
            result => Ok(result?),
        }
    }
}

/// Refuses a body that cannot be used. Only PUT has one, and a long poll must not hold a long one.
fn check_body(head: &RequestHead) -> Result<(), HttpError> {
    let headers = &head.headers;
    let length = headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok());
    let length: usize = length.and_then(|it| it.parse().ok()).unwrap_or_default();
    let is_chunked = headers.contains_key(TRANSFER_ENCODING);
    let is_coded = |coding: &HeaderValue| !coding.as_bytes().eq_ignore_ascii_case(b"identity");
    if head.method == Method::PUT && headers.get_all(CONTENT_ENCODING).iter().any(is_coded) {
        let reason = "a compressed request body is not supported".to_owned();
        return Err(HttpError(StatusCode::UNSUPPORTED_MEDIA_TYPE, reason));
    }
    if head.method.is_safe() && (is_chunked || length > limits::HTTP_SHORT_BODY_BYTES) {
        let reason = format!("a {} request takes no body", head.method);
        return Err(HttpError(StatusCode::PAYLOAD_TOO_LARGE, reason));
    }
    Ok(())
}

/// Renders an error of this API.
pub(super) fn error_response(HttpError(status, reason): HttpError) -> HttpResponse {
    let code = RefusalKind::from_http_status(status.as_u16()).as_str();
    reply::json_with(
        status,
        &json!({"success": false, "message": redact_echo(&reason), "code": code}),
    )
}

fn success() -> HttpResponse {
    reply::json(&json!({"success": true}))
}

fn bad_request(reason: impl Into<String>) -> HttpError {
    HttpError(StatusCode::BAD_REQUEST, reason.into())
}

fn not_found(reason: &str) -> HttpError {
    HttpError(StatusCode::NOT_FOUND, reason.to_owned())
}

fn unavailable(reason: impl ToString) -> HttpError {
    HttpError(StatusCode::SERVICE_UNAVAILABLE, reason.to_string())
}
