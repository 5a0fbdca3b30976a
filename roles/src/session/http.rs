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
use rollcall_core::auth::Right;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{DataInfoId, RegisterId};
use rollcall_core::protocol::nacos::{Form, Service};
use rollcall_core::session::request::Request as SessionRequest;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{Body, Request, Response, Sink};
use rollcall_io::net::EndedBy;
use serde_json::json;

use crate::admin::reply;
use crate::session::gateway::requests::taken;
use crate::session::gateway::{Connection, Endpoints, Gateway, List, Lists, Refused};

use changes::Once;
use compression::Packed;
use leases::Leases;

/// The prefix of all service routes.
pub(super) const SERVICES: &str = "/v1/services";
/// The path of the OpenAPI description.
pub(super) const DESCRIBED_AT: &str = "/v1/openapi.json";
pub(super) const DESCRIPTION: &str = include_str!("../../openapi.json");
/// The content type of server-sent events.
const EVENTS: &str = "text/event-stream";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// How often an idle event stream gets a comment line. A failed write reveals a client that is
/// gone.
const SIGN_OF_LIFE: Duration = Duration::from_secs(15);
/// The longest wait of a long poll.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Whether a path belongs to the `/v1` API.
pub(crate) fn is_plain(path: &str) -> bool {
    path.starts_with("/v1/")
}

/// The resource that a request path names.
enum Path {
    Services,
    Service(String),
    Provider(String, String),
}

impl Path {
    /// Parses the part of a path after `/v1/services`. Returns `None` if there is no such route.
    fn of(behind: &str) -> Option<Self> {
        let part = |text: &str| {
            let text = percent_decode_str(text).decode_utf8().ok()?;
            let is_name = !text.trim().is_empty() && text.len() <= limits::NAME_BYTES_MAX;
            is_name.then(|| text.into_owned())
        };
        let mut parts = behind.strip_prefix('/').unwrap_or(behind).split('/');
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
struct Reader {
    next: RefCell<Option<List>>,
    is_over: Cell<bool>,
    waker: RefCell<Option<Waker>>,
}

impl Lists for Reader {
    fn put(&self, list: List) -> bool {
        self.next.replace(Some(list));
        self.wake();
        false
    }

    fn end(&self) {
        self.is_over.set(true);
        self.wake();
    }
}

impl Reader {
    fn wake(&self) {
        if let Some(waker) = self.waker.take() {
            waker.wake();
        }
    }

    async fn next(&self) -> Option<List> {
        poll_fn(|context| {
            let next = self.next.take();
            if next.is_some() || self.is_over.get() {
                return Poll::Ready(next);
            }
            self.waker.replace(Some(context.waker().clone()));
            Poll::Pending
        })
        .await
    }
}

/// The subscription of one request. It ends on drop.
struct Following {
    api: Rc<HttpApi>,
    connection: Rc<Connection>,
    reader: Rc<Reader>,
}

impl Following {
    /// Waits for the next version of the list, starting with the current one. Returns `None` when
    /// the connection has ended.
    async fn next(&self) -> Option<List> {
        let list = self.reader.next().await?;
        self.api.gateway.settle(&self.connection, list.number);
        Some(list)
    }

    /// Streams the list and then its changes, as events whose ids are versions. The first list is
    /// skipped if the client already has that version.
    async fn tell(self, known: &str, sink: &mut Sink) {
        let mut told = None;
        loop {
            match rt::within(SIGN_OF_LIFE, self.next()).await {
                Some(Some(list)) => {
                    let version = list.version.number();
                    if told.is_some() || version.to_string() != known {
                        sink.send(self.event(told.as_ref(), &list)).await;
                    }
                    told = Some(list.json);
                }
                // The client reconnects, to another node.
                Some(None) => return,
                None => sink.send(Bytes::from_static(b":\n\n")).await,
            }
        }
    }

    /// Encodes the event that leads from `before` to `list`. All streams at the same version share
    /// the bytes.
    fn event(&self, before: Option<&Bytes>, list: &List) -> Bytes {
        let of: Vec<_> = before.into_iter().chain([&list.json]).collect();
        let event = self.api.events.made(&of, || {
            let change = before.and_then(|before| changes::between(before, &list.json));
            let (event, data) = match &change {
                Some(change) => ("change", change),
                None => ("list", &list.json),
            };
            let head = format!("event: {event}\nid: {}\ndata: ", list.version.number());
            Some([head.as_bytes(), data, b"\n\n"].concat().into())
        });
        event.expect("it was made")
    }
}

impl Drop for Following {
    fn drop(&mut self) {
        self.connection.line.cut(EndedBy::Peer);
    }
}

/// The `/v1` API of one core.
pub(crate) struct HttpApi {
    gateway: Rc<Gateway>,
    leases: Leases,
    /// The latest server-sent event, shared by all streams of the same list.
    events: Once,
    /// The latest compressed list in each encoding.
    packed: Packed,
}

impl HttpApi {
    pub(super) fn new(gateway: Rc<Gateway>) -> Self {
        Self {
            gateway,
            leases: Leases::default(),
            events: Once::default(),
            packed: Packed::default(),
        }
    }

    /// Expires leases and clears the caches.
    pub(super) fn sweep(self: &Rc<Self>, now: Instant) {
        self.look_at_leases(now);
        self.events.forget();
        self.packed.forget();
    }

    /// Handles a request. `suffix` is its path after `/v1/services`.
    pub(super) async fn tell_plainly(
        self: &Rc<Self>,
        behind: &str,
        form: &Form,
        request: &Request,
    ) -> Response {
        let told = self.try_to_tell(behind, form, request).await;
        told.unwrap_or_else(|Refused(status, why)| {
            self.gateway.count_refused();
            let outcome = json!({"success": false, "message": why});
            reply::json_with(status, &outcome)
        })
    }

    async fn try_to_tell(
        self: &Rc<Self>,
        behind: &str,
        form: &Form,
        request: &Request,
    ) -> Result<Response, Refused> {
        let path = Path::of(behind);
        let path =
            path.ok_or_else(|| no(StatusCode::NOT_FOUND, "unknown path; see /v1/openapi.json"))?;
        let ends = Endpoints::of(request);
        let method = request.head.method.as_str();
        if !path.methods().split(", ").any(|it| it == method) {
            let why = format!("method not allowed; use {}", path.methods());
            return Err(no(StatusCode::METHOD_NOT_ALLOWED, &why));
        }
        match (method, path) {
            (_, Path::Services) => {
                let part = |name| form.value(name).unwrap_or_default();
                let group = form.clone().with("groupName", part("group"));
                let group = group.with("namespaceId", part("instanceId"));
                let group = Service::group_of_form(&group)?;
                let names = self.gateway.list_services(&group).await;
                let names = names.map_err(|why| no(StatusCode::SERVICE_UNAVAILABLE, &why))?;
                Ok(reply::json(&names))
            }
            (_, Path::Service(name)) => {
                let service = self.named(&name, form);
                self.gateway.allow_id(form, Right::Subscribe, &service)?;
                self.read_plainly(service, form, &request.head.headers, ends)
                    .await
            }
            ("PUT", Path::Provider(name, provider)) => {
                let service = self.named(&name, form);
                let value = std::str::from_utf8(&request.body).ok();
                let value = value.ok_or_else(|| {
                    no(
                        StatusCode::BAD_REQUEST,
                        "the request body is not valid UTF-8",
                    )
                })?;
                let value = if value.is_empty() { &provider } else { value };
                let ttl = self.lease(service, &provider, value, form, ends).await?;
                Ok(reply::json(&json!({"success": true, "ttl": ttl.as_secs()})))
            }
            (_, Path::Provider(name, provider)) => {
                let service = self.named(&name, form);
                self.end_lease(service, &provider, form).await?;
                Ok(reply::json(&json!({"success": true})))
            }
        }
    }

    fn named(&self, name: &str, form: &Form) -> DataInfoId {
        let [instance_id, group] =
            ["instanceId", "group"].map(|part| form.value(part).unwrap_or_default());
        let mut names = self.gateway.names.borrow_mut();
        names.data_info_id(name, instance_id, group)
    }

    /// The registration id of a provider. With an access key the id is scoped to that key, so other
    /// clients cannot name it.
    fn provider_id(&self, provider: &str, who: &str) -> RegisterId {
        let id = rollcall_core::protocol::json::register_id(provider);
        let owner = (!who.is_empty()).then(|| self.gateway.keys().borrow().owner(who));
        owner
            .flatten()
            .map_or(id.clone(), |owner| id.owned_by(owner))
    }

    async fn read_plainly(
        self: &Rc<Self>,
        service: DataInfoId,
        form: &Form,
        headers: &HeaderMap,
        ends: Endpoints,
    ) -> Result<Response, Refused> {
        let following = self.follow_plainly(service, ends).await?;
        let said = |name| headers.get(name)?.to_str().ok();
        if said(&ACCEPT).is_some_and(|accept| accept.contains(EVENTS)) {
            let known = said(&LAST_EVENT_ID).unwrap_or_default().to_owned();
            let told = Body::produced(async move |mut sink| {
                following.tell(&known, &mut sink).await;
                Ok(())
            });
            let told = told.await;
            let told = told.map_err(|error| silent(&error.to_string()))?;
            let mut response = reply::typed_body(EVENTS, told.endless());
            let headers = response.headers_mut();
            headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
            return Ok(response);
        }
        let first = rt::within(limits::NACOS_LIST_MAX, following.next()).await;
        let mut list = first
            .flatten()
            .ok_or_else(|| silent("provider list not available yet; retry"))?;
        let known = said(&IF_NONE_MATCH).or(form.value("after"));
        let known = known.unwrap_or_default().trim_matches('"');
        let wait = form.value("wait").and_then(|wait| wait.parse().ok());
        let until = Clock::monotonic() + Duration::from_secs(wait.unwrap_or(0)).min(WAIT_MAX);
        while list.version.number().to_string() == known {
            let left = until.since(Clock::monotonic());
            match rt::within(left, following.next()).await.flatten() {
                Some(next) => list = next,
                None => {
                    let mut same = tagged(reply::typed(reply::JSON, Bytes::new()), &list);
                    *same.status_mut() = StatusCode::NOT_MODIFIED;
                    same.headers_mut().remove(CONTENT_TYPE);
                    return Ok(same);
                }
            }
        }
        let packed = self.packed.liked(headers, &list.json);
        let (packing, body) = packed.map_or((None, list.json.clone()), |(it, packed)| {
            (Some(HeaderValue::from_static(it.name())), packed)
        });
        let mut response = tagged(reply::typed(reply::JSON, body), &list);
        let headers = response.headers_mut();
        headers.insert(VARY, HeaderValue::from_static("accept-encoding"));
        headers.extend(packing.map(|packing| (CONTENT_ENCODING, packing)));
        Ok(response)
    }

    async fn follow_plainly(
        self: &Rc<Self>,
        service: DataInfoId,
        ends: Endpoints,
    ) -> Result<Following, Refused> {
        let connection = self.gateway.visit(ends).map_err(|why| silent(&why))?;
        let reader = Rc::new(Reader::default());
        connection.reader.replace(Some(Rc::clone(&reader) as _));
        let register_id = RegisterId::new(&connection.name);
        let request = SessionRequest::Plain {
            declared: self.gateway.declared(&connection, &service, register_id),
            registers: true,
        };
        let following = Following {
            api: Rc::clone(self),
            connection,
            reader,
        };
        let asked = self.gateway.ask(&following.connection, request);
        taken(asked).await.map_err(|why| silent(&why.to_string()))?;
        Ok(following)
    }
}

fn tagged(mut response: Response, list: &List) -> Response {
    let tag = format!("\"{}\"", list.version.number());
    let tag = HeaderValue::try_from(tag).expect("digits");
    response.headers_mut().insert(ETAG, tag);
    response
}

fn no(status: StatusCode, why: &str) -> Refused {
    Refused(status, why.to_owned())
}

fn silent(why: &str) -> Refused {
    no(StatusCode::SERVICE_UNAVAILABLE, why)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_path_names_a_service_and_a_provider_of_any_letters() {
        let names = |behind| match Path::of(behind) {
            Some(Path::Services) => vec![String::new()],
            Some(Path::Service(name)) => vec![name],
            Some(Path::Provider(name, provider)) => vec![name, provider],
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
    fn what_can_be_done_is_what_programs_are_told() {
        let described: serde_json::Value = serde_json::from_str(DESCRIPTION).expect("JSON");
        let paths = described["paths"].as_object().expect("paths");
        assert_eq!(paths.len(), 3);
        for (path, does) in paths {
            let behind = path.strip_prefix(SERVICES).expect("all begin so");
            let there = Path::of(&behind.replace(['{', '}'], "")).expect("a path");
            let methods = does.as_object().expect("methods").keys();
            let methods = methods.filter(|it| *it != "parameters");
            let methods: Vec<_> = methods.map(|it| it.to_uppercase()).collect();
            assert_eq!(methods.join(", "), there.methods(), "{path}");
        }
    }
}
