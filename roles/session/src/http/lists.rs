//! Responds with the providers of a service: at once, after a long poll, or as server-sent events.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use hyper::header::{
    ACCEPT, CACHE_CONTROL, CONTENT_ENCODING, ETAG, HeaderName, HeaderValue, IF_MATCH,
    IF_NONE_MATCH, VARY,
};
use hyper::{HeaderMap, StatusCode};
use rollcall_base::http::reply;
use rollcall_core::access::Grant;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, HttpRequest, HttpResponse, Sink};
use rollcall_protocol::http::{Preferences, entity_tags};

use super::changes::{self, LastResultCache};
use super::compression::{CompressionCache, ContentEncoding};
use super::query::{V1Query, header_lines};
use super::subscription::RequestSubscription;
use super::unavailable;
use crate::gateway::{Endpoints, Gateway, ListUpdate};
use crate::http_error::HttpError;

/// The content type of server-sent events.
pub(super) const EVENT_STREAM: &str = "text/event-stream";
const LAST_EVENT_ID: HeaderName = HeaderName::from_static("last-event-id");
/// Tells nginx to pass a response on at once. By default it waits until a buffer is full.
const ACCEL_BUFFERING: HeaderName = HeaderName::from_static("x-accel-buffering");
/// An event stream's comment line, which clients ignore.
const COMMENT: Bytes = Bytes::from_static(b":\n\n");
/// How often an idle event stream gets a comment line. A failed write reveals a client that is
/// gone.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(15);
/// How long the caches keep a list that is not requested again.
const CACHE_LIFETIME: Duration = Duration::from_secs(1);

/// The encoded forms of the latest lists, which the responses of a core share.
#[derive(Default)]
struct ListCaches {
    events: LastResultCache,
    compressed: CompressionCache,
    is_in_use: Cell<bool>,
}

impl ListCaches {
    /// Returns the caches, and makes sure that they are cleared soon.
    fn in_use(self: &Rc<Self>) -> &Self {
        if !self.is_in_use.replace(true) {
            let caches = Rc::clone(self);
            rt::spawn(async move {
                rt::sleep(CACHE_LIFETIME).await;
                caches.events.clear();
                caches.compressed.clear();
                caches.is_in_use.set(false);
            });
        }
        self
    }

    /// Encodes the event that leads from `before` to `list`.
    fn event(&self, before: Option<&Bytes>, list: &ListUpdate) -> Bytes {
        let inputs: Vec<_> = before.into_iter().chain([&list.json]).collect();
        let event = self.events.get_or_make(&inputs, || {
            let change = before.and_then(|before| changes::diff(before, &list.json));
            let (event, data) = match &change {
                Some(change) => ("change", change),
                None => ("list", &list.json),
            };
            Some([&event_head(event, list)[..], data, b"\n\n"].concat().into())
        });
        event.expect("the event was built above")
    }
}

/// Serves the list requests of one core.
pub(super) struct ListResponder {
    gateway: Rc<Gateway>,
    caches: Rc<ListCaches>,
}

impl ListResponder {
    pub(super) fn new(gateway: Rc<Gateway>) -> Self {
        Self { gateway, caches: Rc::default() }
    }

    pub(super) async fn get(
        &self,
        grant: &Grant,
        query: &V1Query,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let headers = &request.head.headers;
        let accepted = Preferences::parse(header_lines(headers, ACCEPT));
        let json_weight = accepted.weight(&[reply::JSON]).unwrap_or(0);
        let is_stream = accepted.weight(&[EVENT_STREAM]) >= Some(json_weight.max(1));
        let after = query.after()?;
        let has_list = !is_stream && (after.is_some() || headers.contains_key(IF_NONE_MATCH));
        let is_long_poll = has_list && !query.wait()?.is_zero();
        // Any HTTP cache may send `If-None-Match`, and would not try another node.
        if is_long_poll || has_list && after.is_some() {
            self.gateway.refuse_if_moving()?;
        }
        let subscription =
            RequestSubscription::open(&self.gateway, grant, Endpoints::of(request), is_long_poll);
        let subscription = subscription.await?;
        if is_stream {
            return self.stream(subscription, headers).await;
        }
        let first = rt::timeout(limits::NACOS_LIST_TIMEOUT, subscription.next()).await;
        let first = first.flatten();
        let mut list =
            first.ok_or_else(|| unavailable("provider list not available yet; retry"))?;
        check_if_match(headers, &list)?;
        let until = Clock::monotonic() + query.wait()?;
        loop {
            subscription.acknowledge(list.number);
            if list.json.is_empty() {
                let reason = "the list of this service exceeds [session] list_bytes_max";
                return Err(HttpError(StatusCode::INTERNAL_SERVER_ERROR, reason.to_owned()));
            }
            if !is_known(headers, after, &list) {
                return Ok(self.whole(headers, &list));
            }
            let left = until.since(Clock::monotonic());
            let Some(next) = rt::timeout(left, subscription.next()).await.flatten() else {
                // A change of keys may have ended the subscription.
                self.gateway.auth.authorize(grant.caller(), grant.permission(), grant.service())?;
                return Ok(not_modified(headers, &list));
            };
            list = next;
        }
    }

    fn whole(&self, headers: &HeaderMap, list: &ListUpdate) -> HttpResponse {
        let compressed = ContentEncoding::select(headers, list.json.len()).and_then(|encoding| {
            let compressed = self.caches.in_use().compressed.compress(encoding, &list.json);
            Some((encoding, compressed?))
        });
        let (encoding, body) = compressed.unzip();
        let mut response = reply::typed(reply::JSON, body.unwrap_or_else(|| list.json.clone()));
        let name = encoding.map(|it| (CONTENT_ENCODING, HeaderValue::from_static(it.name())));
        response.headers_mut().extend(name);
        with_validators(response, list, encoding)
    }

    async fn stream(
        &self,
        subscription: RequestSubscription,
        headers: &HeaderMap,
    ) -> Result<HttpResponse, HttpError> {
        let known = header_lines(headers, LAST_EVENT_ID).find_map(|it| it.parse().ok());
        let caches = Rc::clone(&self.caches);
        let stream = HttpBody::produced(async move |mut sink| {
            stream_events(&subscription, &caches, known, &mut sink).await;
            Ok(())
        });
        let stream = stream.await.map_err(unavailable)?;
        let mut response = reply::typed_body(EVENT_STREAM, stream.endless());
        let headers = response.headers_mut();
        headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
        headers.insert(ACCEL_BUFFERING, HeaderValue::from_static("no"));
        Ok(response)
    }
}

/// Streams the list and then its changes, as events whose ids are versions. A list is skipped
/// if it has the `known` version. Ends with the subscription; the client then reconnects.
async fn stream_events(
    subscription: &RequestSubscription,
    caches: &Rc<ListCaches>,
    mut known: Option<u64>,
    sink: &mut Sink,
) {
    let mut previous = None;
    loop {
        let list = match rt::timeout(KEEPALIVE_INTERVAL, subscription.next()).await {
            Some(Some(list)) => list,
            Some(None) => return,
            None => {
                subscription.send(sink, COMMENT).await;
                continue;
            }
        };
        let (number, version, before) = (list.number, list.version.number(), previous.take());
        let is_short = (1..=changes::COMPARED_BYTES_MAX).contains(&list.json.len());
        previous = is_short.then(|| list.json.clone());
        // The list is empty if it exceeds its limit. The comment makes the head of the response go out.
        if known.replace(version) == Some(version) || list.json.is_empty() {
            subscription.send(sink, COMMENT).await;
        } else if is_short {
            subscription.send(sink, caches.in_use().event(before.as_ref(), &list)).await;
        } else {
            // A long list is not copied.
            subscription.send(sink, event_head("list", &list)).await;
            subscription.send(sink, list.json).await;
            subscription.send(sink, Bytes::from_static(b"\n\n")).await;
        }
        // Until the client has read the event, newer versions replace each other in the session.
        drop(before);
        sink.flush().await;
        subscription.acknowledge(number);
    }
}

fn event_head(event: &str, list: &ListUpdate) -> Bytes {
    format!("event: {event}\nid: {}\ndata: ", list.version.number()).into()
}

/// Whether the client has this version. `If-None-Match` takes precedence over `after`.
fn is_known(headers: &HeaderMap, after: Option<u64>, list: &ListUpdate) -> bool {
    if !headers.contains_key(IF_NONE_MATCH) {
        return after == Some(list.version.number());
    }
    let version = list.version.number().to_string();
    header_lines(headers, IF_NONE_MATCH).any(|it| entity_tags::matches_weakly(it, &version))
}

fn check_if_match(headers: &HeaderMap, list: &ListUpdate) -> Result<(), HttpError> {
    let version = list.version.number();
    let is_current = |line| entity_tags::matches_strongly(line, &version.to_string());
    if !headers.contains_key(IF_MATCH) || header_lines(headers, IF_MATCH).any(is_current) {
        return Ok(());
    }
    let reason = format!("If-Match does not name the current version, {version}");
    Err(HttpError(StatusCode::PRECONDITION_FAILED, reason))
}

fn not_modified(headers: &HeaderMap, list: &ListUpdate) -> HttpResponse {
    let mut response = HttpResponse::new(HttpBody::empty());
    *response.status_mut() = StatusCode::NOT_MODIFIED;
    with_validators(response, list, ContentEncoding::select(headers, list.json.len()))
}

/// Adds the headers that 200 and 304 share. A strong tag names exact bytes, so the tag of a
/// compressed list is weak.
fn with_validators(
    mut response: HttpResponse,
    list: &ListUpdate,
    encoding: Option<ContentEncoding>,
) -> HttpResponse {
    let prefix = if encoding.is_some() { "W/" } else { "" };
    let tag = HeaderValue::try_from(format!("{prefix}\"{}\"", list.version.number()));
    let headers = response.headers_mut();
    headers.insert(ETAG, tag.expect("a quoted number is a valid header value"));
    headers.insert(VARY, HeaderValue::from_static("accept, accept-encoding"));
    response
}
