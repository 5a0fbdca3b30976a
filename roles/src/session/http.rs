//! The `/v1` API: service discovery with plain HTTP and JSON, for clients without a registry
//! library.
//!
//! It is served on the Nacos HTTP port and on the session role's admin port. Every route accepts
//! `?group=` and `?instanceId=`.
//!
//! ```text
//! GET    /v1/services                 list service names
//! GET    /v1/services/NAME            list providers; the ETag is the version
//!          ?wait=SECONDS              wait for a version other than If-None-Match or ?after=
//!          Accept: text/event-stream  stream the list and its changes; resume with Last-Event-ID
//! PUT    /v1/services/NAME/PROVIDER   register for ?ttl=SECONDS; repeat to renew
//! DELETE /v1/services/NAME/PROVIDER   deregister
//! ```

mod changes;
mod compression;
mod leases;

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, ETAG, HeaderName, HeaderValue,
    IF_NONE_MATCH, VARY,
};
use hyper::{HeaderMap, StatusCode};
use percent_encoding::percent_decode_str;
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::{Form, NacosService};
use rollcall_core::session::request::ClientRequest as SessionRequest;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpRequest, HttpResponse, Sink};
use rollcall_io::net::SocketEndedBy;
use serde_json::json;

use crate::admin::reply;
use crate::session::gateway::requests::accepted;
use crate::session::gateway::{
    Endpoints, Gateway, GatewayConnection, HttpError, ListSink, ListUpdate,
};

use changes::LastResultCache;
use compression::CompressionCache;
use leases::ProviderLeases;

/// The prefix of all service routes.
pub(super) const SERVICES_PATH: &str = "/v1/services";
/// The path of the OpenAPI description.
pub(super) const OPENAPI_PATH: &str = "/v1/openapi.json";
pub(super) const OPENAPI_JSON: &str = include_str!("../../openapi.json");
/// The content type of server-sent events.
const EVENT_STREAM: &str = "text/event-stream";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// How often an idle event stream gets a comment line. A failed write reveals a client that is
/// gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// The longest wait of a long poll.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Whether a path belongs to the `/v1` API.
pub(crate) fn is_v1_path(path: &str) -> bool {
    path.starts_with("/v1/")
}

/// The resource that a request path names.
enum ServicesRoute {
    Services,
    Service(String),
    Provider(String, String),
}

impl ServicesRoute {
    /// Parses the part of a path after `/v1/services`. Returns `None` if there is no such route.
    fn parse(suffix: &str) -> Option<Self> {
        let part = |text: &str| {
            let text = percent_decode_str(text).decode_utf8().ok()?;
            let is_name = !text.trim().is_empty() && text.len() <= limits::NAME_BYTES_MAX;
            is_name.then(|| text.into_owned())
        };
        let mut parts = suffix.strip_prefix('/').unwrap_or(suffix).split('/');
        let parts = (parts.next()?, parts.next(), parts.next());
        Some(match parts {
            ("", None, _) => Self::Services,
            (service, None, _) => Self::Service(part(service)?),
            (service, Some(provider), None) => Self::Provider(part(service)?, part(provider)?),
            _ => return None,
        })
    }

    /// The allowed methods.
    fn methods(&self) -> &'static str {
        match self {
            Self::Services | Self::Service(_) => "GET",
            Self::Provider(..) => "PUT, DELETE",
        }
    }
}

/// Holds the newest list until the response takes it.
#[derive(Default)]
struct LatestList {
    next: RefCell<Option<ListUpdate>>,
    is_closed: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl ListSink for LatestList {
    fn on_list(&self, list: ListUpdate) -> bool {
        self.next.replace(Some(list));
        self.wake();
        false
    }

    fn on_closed(&self) {
        self.is_closed.set(true);
        self.wake();
    }
}

impl LatestList {
    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    async fn next(&self) -> Option<ListUpdate> {
        poll_fn(|context| {
            let next = self.next.take();
            if next.is_some() || self.is_closed.get() {
                return Poll::Ready(next);
            }
            self.waker.replace(Some(context.waker().clone()));
            Poll::Pending
        })
        .await
    }
}

/// The subscription of one request. It ends on drop.
struct RequestSubscription {
    api: Rc<HttpApi>,
    connection: Rc<GatewayConnection>,
    latest: Rc<LatestList>,
}

impl RequestSubscription {
    /// Waits for the next version of the list, starting with the current one. Returns `None` when
    /// the connection has ended.
    async fn next(&self) -> Option<ListUpdate> {
        let list = self.latest.next().await?;
        self.api.gateway.acknowledge(&self.connection, list.number);
        Some(list)
    }

    /// Streams the list and then its changes, as events whose ids are versions. The first list is
    /// skipped if the client already has that version.
    async fn stream_events(self, client_version: &str, sink: &mut Sink) {
        let mut previous = None;
        loop {
            match rt::timeout(KEEPALIVE_INTERVAL, self.next()).await {
                Some(Some(list)) => {
                    let version = list.version.number();
                    if previous.is_some() || version.to_string() != client_version {
                        sink.send(self.event(previous.as_ref(), &list)).await;
                    }
                    previous = Some(list.json);
                }
                // The client reconnects, to another node.
                Some(None) => return,
                None => sink.send(Bytes::from_static(b":\n\n")).await,
            }
        }
    }

    /// Encodes the event that leads from `before` to `list`. All streams at the same version share
    /// the bytes.
    fn event(&self, before: Option<&Bytes>, list: &ListUpdate) -> Bytes {
        let inputs: Vec<_> = before.into_iter().chain([&list.json]).collect();
        let event = self.api.events.get_or_make(&inputs, || {
            let change = before.and_then(|before| changes::diff(before, &list.json));
            let (event, data) = match &change {
                Some(change) => ("change", change),
                None => ("list", &list.json),
            };
            let head = format!("event: {event}\nid: {}\ndata: ", list.version.number());
            Some([head.as_bytes(), data, b"\n\n"].concat().into())
        });
        event.expect("the event was built above")
    }
}

impl Drop for RequestSubscription {
    fn drop(&mut self) {
        self.connection.outbox.close(SocketEndedBy::Peer);
    }
}

/// The `/v1` API of one core.
pub(crate) struct HttpApi {
    gateway: Rc<Gateway>,
    leases: ProviderLeases,
    /// The latest server-sent event, shared by all streams of the same list.
    events: LastResultCache,
    /// The latest compressed list in each encoding.
    compressed: CompressionCache,
}

impl HttpApi {
    pub(super) fn new(gateway: Rc<Gateway>) -> Self {
        Self {
            gateway,
            leases: ProviderLeases::default(),
            events: LastResultCache::default(),
            compressed: CompressionCache::default(),
        }
    }

    /// Expires leases and clears the caches.
    pub(super) fn sweep(self: &Rc<Self>, now: Instant) {
        self.expire_leases(now);
        self.events.clear();
        self.compressed.clear();
    }

    /// Handles a request. `suffix` is its path after `/v1/services`.
    pub(super) async fn handle(
        self: &Rc<Self>,
        suffix: &str,
        form: &Form,
        request: &HttpRequest,
    ) -> HttpResponse {
        let result = self.route(suffix, form, request).await;
        result.unwrap_or_else(|HttpError(status, reason)| {
            self.gateway.count_refused();
            let outcome = json!({"success": false, "message": reason});
            reply::json_with(status, &outcome)
        })
    }

    async fn route(
        self: &Rc<Self>,
        suffix: &str,
        form: &Form,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let path = ServicesRoute::parse(suffix);
        let path = path.ok_or_else(|| {
            api_error(StatusCode::NOT_FOUND, "unknown path; see /v1/openapi.json")
        })?;
        let endpoints = Endpoints::of(request);
        let method = request.head.method.as_str();
        if !path.methods().split(", ").any(|it| it == method) {
            let reason = format!("method not allowed; use {}", path.methods());
            return Err(api_error(StatusCode::METHOD_NOT_ALLOWED, &reason));
        }
        match (method, path) {
            (_, ServicesRoute::Services) => {
                let part = |name| form.value(name).unwrap_or_default();
                let group = form.clone().with("groupName", part("group"));
                let group = group.with("namespaceId", part("instanceId"));
                let group = NacosService::group_from_form(&group)?;
                let names = self.gateway.list_services(&group).await;
                let names =
                    names.map_err(|reason| api_error(StatusCode::SERVICE_UNAVAILABLE, &reason))?;
                Ok(reply::json(&names))
            }
            (_, ServicesRoute::Service(name)) => {
                let service = self.service_id(&name, form);
                self.gateway
                    .authorize(form, Permission::Subscribe, &service)?;
                self.get_service(service, form, &request.head.headers, endpoints)
                    .await
            }
            ("PUT", ServicesRoute::Provider(name, provider)) => {
                let service = self.service_id(&name, form);
                let value = std::str::from_utf8(&request.body).ok();
                let value = value.ok_or_else(|| {
                    api_error(
                        StatusCode::BAD_REQUEST,
                        "the request body is not valid UTF-8",
                    )
                })?;
                let value = if value.is_empty() { &provider } else { value };
                let ttl = self
                    .put_lease(service, &provider, value, form, endpoints)
                    .await?;
                Ok(reply::json(&json!({"success": true, "ttl": ttl.as_secs()})))
            }
            (_, ServicesRoute::Provider(name, provider)) => {
                let service = self.service_id(&name, form);
                self.end_lease(service, &provider, form).await?;
                Ok(reply::json(&json!({"success": true})))
            }
        }
    }

    fn service_id(&self, name: &str, form: &Form) -> DataInfoId {
        let [instance_id, group] =
            ["instanceId", "group"].map(|part| form.value(part).unwrap_or_default());
        let mut names = self.gateway.names.borrow_mut();
        names.data_info_id(name, instance_id, group)
    }

    /// The registration id of a provider. With an access key the id is scoped to that key, so other
    /// clients cannot name it.
    fn provider_id(&self, provider: &str, principal: &str) -> RegisterId {
        let id = rollcall_core::protocol::json::register_id(provider);
        let owner = (!principal.is_empty()).then(|| self.gateway.keys().borrow().owner(principal));
        owner
            .flatten()
            .map_or(id.clone(), |owner| id.owned_by(owner))
    }

    async fn get_service(
        self: &Rc<Self>,
        service: DataInfoId,
        form: &Form,
        headers: &HeaderMap,
        endpoints: Endpoints,
    ) -> Result<HttpResponse, HttpError> {
        let header = |name| headers.get(name)?.to_str().ok();
        let is_stream = header(&ACCEPT).is_some_and(|accept| accept.contains(EVENT_STREAM));
        let client_version = header(&IF_NONE_MATCH).or(form.value("after"));
        if !is_stream && client_version.is_some() {
            self.gateway.check_staying()?;
        }
        let subscription = self.subscribe(service, endpoints).await?;
        if is_stream {
            let client_version = header(&LAST_EVENT_ID).unwrap_or_default().to_owned();
            let stream = HttpBody::produced(async move |mut sink| {
                subscription.stream_events(&client_version, &mut sink).await;
                Ok(())
            });
            let stream = stream.await;
            let stream = stream.map_err(|error| unavailable(&error.to_string()))?;
            let mut response = reply::typed_body(EVENT_STREAM, stream.endless());
            let headers = response.headers_mut();
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            return Ok(response);
        }
        let first = rt::timeout(limits::NACOS_LIST_TIMEOUT, subscription.next()).await;
        let mut list = first
            .flatten()
            .ok_or_else(|| unavailable("provider list not available yet; retry"))?;
        let client_version = client_version.unwrap_or_default().trim_matches('"');
        let wait = form.value("wait").and_then(|wait| wait.parse().ok());
        let until = Clock::monotonic() + Duration::from_secs(wait.unwrap_or(0)).min(WAIT_MAX);
        while list.version.number().to_string() == client_version {
            let left = until.since(Clock::monotonic());
            match rt::timeout(left, subscription.next()).await.flatten() {
                Some(next) => list = next,
                None => {
                    let mut same = with_etag(reply::typed(reply::JSON, Bytes::new()), &list);
                    *same.status_mut() = StatusCode::NOT_MODIFIED;
                    same.headers_mut().remove(CONTENT_TYPE);
                    return Ok(same);
                }
            }
        }
        let compressed = self.compressed.compress_for(headers, &list.json);
        let (encoding, body) = compressed.map_or((None, list.json.clone()), |(it, compressed)| {
            (Some(HeaderValue::from_static(it.name())), compressed)
        });
        let mut response = with_etag(reply::typed(reply::JSON, body), &list);
        let headers = response.headers_mut();
        headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
        headers.extend(encoding.map(|encoding| (CONTENT_ENCODING, encoding)));
        Ok(response)
    }

    async fn subscribe(
        self: &Rc<Self>,
        service: DataInfoId,
        endpoints: Endpoints,
    ) -> Result<RequestSubscription, HttpError> {
        let connection = self
            .gateway
            .open_connectionless(endpoints)
            .map_err(|reason| unavailable(&reason))?;
        // Closing it ends the response.
        connection.notices_close.set(true);
        let latest = Rc::new(LatestList::default());
        connection.list_sink.replace(Some(Rc::clone(&latest) as _));
        let register_id = RegisterId::new(&connection.name);
        let request = SessionRequest::Json {
            info: self
                .gateway
                .registration(&connection, &service, register_id),
            registers: true,
        };
        let subscription = RequestSubscription {
            api: Rc::clone(self),
            connection,
            latest,
        };
        let response = self.gateway.submit(&subscription.connection, request);
        accepted(response)
            .await
            .map_err(|reason| unavailable(&reason.to_string()))?;
        Ok(subscription)
    }
}

fn with_etag(mut response: HttpResponse, list: &ListUpdate) -> HttpResponse {
    let tag = format!("\"{}\"", list.version.number());
    let tag = HeaderValue::try_from(tag).expect("a quoted number is a valid header value");
    response.headers_mut().insert(ETAG, tag);
    response
}

fn api_error(status: StatusCode, reason: &str) -> HttpError {
    HttpError(status, reason.to_owned())
}

fn unavailable(reason: &str) -> HttpError {
    api_error(StatusCode::SERVICE_UNAVAILABLE, reason)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn service_and_provider_names_may_contain_any_character() {
        let names = |suffix| match ServicesRoute::parse(suffix) {
            Some(ServicesRoute::Services) => vec![String::new()],
            Some(ServicesRoute::Service(name)) => vec![name],
            Some(ServicesRoute::Provider(name, provider)) => vec![name, provider],
            None => Vec::new(),
        };

        assert_eq!(names(""), [""]);
        assert_eq!(names("/"), [""]);
        assert_eq!(names("/com.example.Echo"), ["com.example.Echo"]);
        assert_eq!(
            names("/a%2Fb/10.0.0.7:80%3Fp=1"),
            ["a/b", "10.0.0.7:80?p=1"]
        );
        for none in ["/a/b/c", "/a/", "/%20", "/%ff", "//b"] {
            assert!(names(none).is_empty(), "{none}");
        }
    }

    #[test]
    fn the_openapi_description_matches_the_routes() {
        let described: serde_json::Value = serde_json::from_str(OPENAPI_JSON).expect("JSON");
        let paths = described["paths"].as_object().expect("paths");
        assert_eq!(paths.len(), 3);
        for (path, operations) in paths {
            let suffix = path.strip_prefix(SERVICES_PATH).expect("all begin so");
            let route = ServicesRoute::parse(&suffix.replace(['{', '}'], "")).expect("a path");
            let methods = operations.as_object().expect("methods").keys();
            let methods = methods.filter(|it| *it != "parameters");
            let methods: Vec<_> = methods.map(|it| it.to_uppercase()).collect();
            assert_eq!(methods.join(", "), route.methods(), "{path}");
        }
    }
}
