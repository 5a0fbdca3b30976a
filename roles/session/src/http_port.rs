//! The HTTP port for clients, which the Nacos HTTP API and the `/v1` API share.
//!
//! Every core serves it. It checks the head of each request and routes it to one of the two. Requests
//! for the admin API are redirected to the admin port. The admin port in turn hands
//! over its connections that request `/v1` paths.

mod start_page;

use std::borrow::Cow;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use hyper::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue, LOCATION};
use hyper::{Method, StatusCode};
use rollcall_base::admin_client::port_hint::PortHint;
use rollcall_base::auth::node_guard::audit_denial;
use rollcall_base::config::redaction::redact_url;
use rollcall_base::http::browser::{is_from_browser, may_be_from_page};
use rollcall_base::http::{is_v1_path, powershell, reply};
use rollcall_cluster::admission::OVERLOADED;
use rollcall_core::access::Protocol;
use rollcall_core::limits;
use rollcall_io::http::{
    Admitted, HandoffChannel, Http2Connection, HttpBody, HttpCapacity, HttpListener, HttpRefusal,
    HttpRequest, HttpResponse, HttpServer, HttpService, LongQuery, OverTls, Preparation,
    QueuedRequest, RequestHead, Urgency,
};
use rollcall_protocol::http::ParameterError;
use rollcall_protocol::nacos::{ContextPath, Form, context_path};
use rollcall_protocol::refusal::Denial;
use rollcall_protocol::support::transfer_memory::TransferMemory;

use super::admission::await_turn;
use super::http::{self, HttpApi, V1Call};
use super::http_error::HttpError;
use super::nacos::{self, Nacos, NacosOperation};
use super::request_counts::RequestKind;
use super::shared::SharedParts;
use super::transfers::off_core;

impl From<ParameterError> for HttpError {
    fn from(error: ParameterError) -> Self {
        Self(StatusCode::BAD_REQUEST, error.into())
    }
}

/// Where the HTTP connections of one core come from.
#[derive(Debug)]
pub struct HttpSources {
    /// Empty if the Nacos HTTP port is off.
    pub listeners: Vec<HttpListener>,
    /// Receives the connections that request `/v1` paths on the admin port.
    pub from_admin_port: HandoffChannel,
    /// The limits that all cores share.
    pub capacity: HttpCapacity,
}

/// The request router of the port.
#[derive(Clone)]
pub(super) struct HttpPort {
    pub(super) shared: SharedParts,
    pub(super) nacos: Rc<Nacos>,
    pub(super) http: Rc<HttpApi>,
    pub(super) admin_port: u16,
    pub(super) is_admin_path: fn(&str) -> bool,
    pub(super) context_path: ContextPath,
    /// Whether it serves the connections that the admin port hands over.
    pub(super) is_handoff: bool,
}

/// What the path of a request names.
enum Target {
    V1,
    StartPage,
    Nacos(NacosOperation),
}

impl Target {
    fn protocol(&self) -> Protocol {
        match self {
            Self::V1 => Protocol::V1,
            Self::StartPage | Self::Nacos(_) => Protocol::NacosHttp,
        }
    }

    /// The methods of the path, unless the path is unknown or the method needs no check.
    fn allowed_methods(&self, head: &RequestHead) -> Option<Cow<'static, str>> {
        match self {
            Self::V1 => http::allowed_methods(head.uri.path()).map(Cow::from),
            Self::StartPage => Some("GET, HEAD".into()),
            Self::Nacos(it) if it.is_served() => None,
            Self::Nacos(it) => nacos::allowed_methods(&it.path).map(Cow::from),
        }
    }
}

/// Who answers an admitted request.
pub(super) enum Destination {
    V1(V1Call),
    Nacos(NacosOperation),
    AdminPort(String),
    StartPage,
}

impl Destination {
    fn kind(&self, request: &HttpRequest) -> Option<RequestKind> {
        match self {
            Self::V1(call) => call.kind(&request.head.method),
            Self::Nacos(operation) => Some(operation.kind(request)),
            Self::AdminPort(_) | Self::StartPage => Some(RequestKind::Other),
        }
    }

    fn urgency(&self, method: &Method) -> Urgency {
        match self {
            Self::V1(call) if call.work(method).is_none() => Urgency::Vital,
            Self::Nacos(operation) if operation.is_vital() => Urgency::Vital,
            Self::StartPage => Urgency::Vital,
            _ => Urgency::Ordinary,
        }
    }
}

impl HttpPort {
    /// Serves the connections of `sources` on this executor.
    pub(super) fn start(self, sources: HttpSources) -> std::io::Result<HttpServer> {
        let server = HttpServer::start(sources.listeners, sources.capacity, self.clone())?;
        let handoff = AdminPortHandoff {
            // The admin port hands over no Nacos requests, even if their context path is the root.
            port: Self { context_path: ContextPath::default(), is_handoff: true, ..self },
            to_admin_port: sources.from_admin_port.clone(),
        };
        server.accept_handoffs(sources.from_admin_port, handoff);
        Ok(server)
    }

    fn target(&self, head: &RequestHead) -> Target {
        let path = head.uri.path();
        let nacos = |route| Target::Nacos(NacosOperation::find(head.method.as_str(), route));
        match self.context_path.resolve(path) {
            Some(route) if start_page::is_at(&route) => Target::StartPage,
            Some(route) => nacos(route),
            None if path == "/" => Target::StartPage,
            None if is_v1_path(path) => Target::V1,
            None => nacos(String::new()),
        }
    }

    /// Applies every check that needs only the head. `allowed` is from `Target::allowed_methods`.
    fn destination(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
        target: Target,
        allowed: Option<&str>,
    ) -> Result<Destination, HttpError> {
        match target {
            // The admin port checks these requests itself.
            Target::Nacos(it) if !it.is_served() && (self.is_admin_path)(&it.path) => {
                return Ok(Destination::AdminPort(it.path));
            }
            Target::StartPage if [Method::GET, Method::HEAD].contains(&head.method) => {
                return Ok(Destination::StartPage);
            }
            _ => {}
        }
        let is_tls = head.extensions.get::<OverTls>().is_some();
        let is_browser =
            if self.is_handoff { is_from_browser(&head.headers) } else { may_be_from_page(head) };
        self.shared.auth.admit_http(target.protocol(), head, peer, is_tls, is_browser)?;
        if let Some(allowed) = allowed
            && !allowed.split(", ").any(|it| it == head.method.as_str())
        {
            let reason = format!("method not allowed; use {allowed}");
            return Err(HttpError(StatusCode::METHOD_NOT_ALLOWED, reason));
        }
        match target {
            Target::V1 => self.http.admit(head, peer).map(Destination::V1),
            Target::StartPage => Ok(Destination::StartPage),
            Target::Nacos(operation) => Ok(Destination::Nacos(operation)),
        }
    }

    /// Nacos clients may send their credentials in a form, so the head cannot identify them.
    async fn call_nacos(
        &self,
        operation: &NacosOperation,
        request: &HttpRequest,
    ) -> Result<HttpResponse, HttpError> {
        let head = &request.head;
        let form = parse_form(request).await?;
        let selected = operation.credentials(&form);
        let credentials = selected.as_deref().unwrap_or(&form);
        let auth = &self.shared.auth;
        if let Some(preparation) = auth.prepare_http(head, request.peer, credentials) {
            preparation.await;
        }
        let caller =
            auth.authenticate_http(Protocol::NacosHttp, head, request.peer, credentials)?;
        let response = self.nacos.on_http_request(&caller, operation, &form, request);
        Ok(response.await)
    }

    /// Records a refusal, and renders it in the format of the request's API.
    fn refuse(&self, head: &RequestHead, peer: SocketAddr, error: HttpError) -> HttpResponse {
        let target = self.target(head);
        self.shared.auth.refuse_http(target.protocol(), peer, &error);
        match target {
            Target::V1 => http::error_response(error),
            Target::StartPage => nacos::error_response(context_path::STANDARD, error),
            Target::Nacos(it) => nacos::error_response(&it.path, error),
        }
    }

    /// Refuses a request in overload. The connection stays open, because a new one would cost more.
    fn shed(&self, destination: &Destination) -> HttpResponse {
        let error = HttpError(StatusCode::SERVICE_UNAVAILABLE, OVERLOADED.to_owned());
        let (protocol, response) = match destination {
            Destination::Nacos(it) => (Protocol::NacosHttp, nacos::error_response(&it.path, error)),
            _ => (Protocol::V1, http::error_response(error)),
        };
        self.shared.auth.count_shed(protocol);
        response
    }

    fn record(&self, protocol: Protocol, peer: SocketAddr, refusal: &HttpRefusal) {
        let error = HttpError(refusal.status, refusal.message.clone());
        self.shared.auth.refuse_http(protocol, peer, &error);
    }

    /// Redirects to the admin port, which checks the permissions for admin requests. It reads no
    /// credentials from parameters, so leaving them out does not change its response.
    fn redirect_to_admin(&self, path: &str, request: &HttpRequest) -> HttpResponse {
        let at = SocketAddr::new(request.local.ip(), self.admin_port);
        let query = request.head.uri.query().map(|query| format!("?{query}"));
        let to = format!("http://{at}{path}{}", query.unwrap_or_default());
        redirect(redact_url(&to))
    }
}

impl HttpService for HttpPort {
    type Context = Destination;

    fn prepare(&self, head: &RequestHead, peer: SocketAddr) -> Option<Preparation> {
        let may_have_password = || {
            self.shared.auth.has_passwords()
                || head.headers.contains_key(hyper::header::AUTHORIZATION)
                || head.uri.query().is_some_and(|it| it.contains("password"))
        };
        if !is_v1_path(head.uri.path()) || !may_have_password() {
            return None;
        }
        let form = Form::of_request(head.uri.query(), None, &[]).ok()?;
        self.shared.auth.prepare_http(head, peer, &form)
    }

    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Destination>, Box<HttpResponse>> {
        let target = self.target(head);
        let allowed = target.allowed_methods(head);
        let mut response = if head.method == Method::OPTIONS && allowed.is_some() {
            let mut response = HttpResponse::new(HttpBody::empty());
            *response.status_mut() = StatusCode::NO_CONTENT;
            response
        } else {
            match self.destination(head, peer, target, allowed.as_deref()) {
                Ok(context) => {
                    let urgency = context.urgency(&head.method);
                    return Ok(Admitted::Here { context, urgency });
                }
                Err(error) => self.refuse(head, peer, error),
            }
        };
        self.shared.auth.request_counts.add(RequestKind::Other);
        if [StatusCode::NO_CONTENT, StatusCode::METHOD_NOT_ALLOWED].contains(&response.status()) {
            let allow = allowed.and_then(|it| HeaderValue::from_str(&it).ok());
            response.headers_mut().extend(allow.map(|it| (ALLOW, it)));
        }
        Err(Box::new(response))
    }

    fn body_bytes_max(&self, head: &RequestHead) -> Option<usize> {
        // Most requests have no body, and need no second lookup of their route.
        if head.method != Method::POST {
            return None;
        }
        nacos::body_bytes_max(head.method.as_str(), &self.context_path.resolve(head.uri.path())?)
    }

    fn transfer_memory(&self) -> Option<&Arc<TransferMemory>> {
        Some(&self.shared.configs.transfer_memory)
    }

    fn takes_long_query(&self, head: &RequestHead) -> bool {
        self.body_bytes_max(head).is_some()
    }

    fn queue<'a>(
        &'a self,
        destination: &'a Destination,
        request: &HttpRequest,
    ) -> Option<QueuedRequest<'a>> {
        let work = match destination {
            Destination::V1(call) => call.work(&request.head.method)?,
            Destination::Nacos(operation) => operation.work(request)?,
            Destination::AdminPort(_) | Destination::StartPage => return None,
        };
        let started =
            await_turn(&self.shared.requests, &self.shared.gateway.wake_handle, request, work)?;
        Some(Box::pin(async move { started.await.map_err(|_| Box::new(self.shed(destination))) }))
    }

    async fn answer(&self, destination: Destination, mut request: HttpRequest) -> HttpResponse {
        if request.head.method == Method::HEAD {
            // The server leaves the body out.
            request.head.method = Method::GET;
        }
        if let Some(kind) = destination.kind(&request) {
            self.shared.auth.request_counts.add(kind);
        }
        let is_nacos = matches!(destination, Destination::Nacos(_));
        // Without the boxes, every request would allocate and copy the largest of these futures.
        let result = match &destination {
            Destination::V1(call) => Box::pin(self.http.handle(call, &request)).await,
            Destination::Nacos(operation) => self.call_nacos(operation, &request).await,
            Destination::AdminPort(path) => Ok(self.redirect_to_admin(path, &request)),
            Destination::StartPage => {
                Ok(Box::pin(start_page::respond(&self.shared, &request, self.admin_port)).await)
            }
        };
        if let (Destination::V1(call), Err(HttpError(StatusCode::FORBIDDEN, _))) =
            (&destination, &result)
        {
            let (user, object) =
                (call.caller.user().to_owned(), request.head.uri.path().to_owned());
            audit_denial(Protocol::V1, request.peer.ip(), &Denial { user, object });
        }
        let mut response = result.unwrap_or_else(|it| self.refuse(&request.head, request.peer, it));
        if let Destination::V1(call) = &destination {
            call.warn_of_ignored(&request.head.method, &mut response);
        }
        if is_nacos
            && response.status() == StatusCode::NOT_FOUND
            && !request.head.uri.path().starts_with(context_path::STANDARD)
        {
            PortHint::add(&mut response, self.admin_port);
        }
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            // A load balancer can then send the retry to another node.
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
        }
        if powershell::is_from_powershell(&request.head.headers) {
            return powershell::with_readable_keys(response);
        }
        response
    }

    fn on_refused(&self, peer: SocketAddr, refusal: &HttpRefusal) {
        self.record(Protocol::NacosHttp, peer, refusal);
    }

    /// Hands an HTTP/2 connection to the gRPC server, so one open port is enough for clients whose
    /// gRPC port is configurable.
    fn take_over(&self, connection: Http2Connection) {
        self.nacos.take_over(connection);
    }
}

/// Serves the connections that the admin port handed over. It hands a connection back when a
/// request is not for `/v1`.
struct AdminPortHandoff {
    port: HttpPort,
    to_admin_port: HandoffChannel,
}

impl HttpService for AdminPortHandoff {
    type Context = Destination;

    fn prepare(&self, head: &RequestHead, peer: SocketAddr) -> Option<Preparation> {
        self.port.prepare(head, peer)
    }

    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<Destination>, Box<HttpResponse>> {
        if is_v1_path(head.uri.path()) {
            self.port.admit(head, peer)
        } else {
            Ok(Admitted::Handoff(self.to_admin_port.clone()))
        }
    }

    fn queue<'a>(
        &'a self,
        destination: &'a Destination,
        request: &HttpRequest,
    ) -> Option<QueuedRequest<'a>> {
        self.port.queue(destination, request)
    }

    async fn answer(&self, destination: Destination, request: HttpRequest) -> HttpResponse {
        self.port.answer(destination, request).await
    }

    fn on_refused(&self, peer: SocketAddr, refusal: &HttpRefusal) {
        self.port.record(Protocol::V1, peer, refusal);
    }
}

async fn parse_form(request: &HttpRequest) -> Result<Form, HttpError> {
    let parse = |head: &RequestHead, body: &[u8]| {
        let long_query = head.extensions.get::<LongQuery>().map(|it| it.0.as_str());
        let content_type = head.headers.get(CONTENT_TYPE).map(HeaderValue::as_bytes);
        Form::of_request(long_query.or(head.uri.query()), content_type, body)
    };
    if request.body.len() <= limits::CONFIG_INLINE_BYTES_MAX {
        return Ok(parse(&request.head, &request.body)?);
    }
    let (head, body) = (Box::new(request.head.clone()), request.body.clone());
    Ok(off_core(move || parse(&head, &body)).await??)
}

fn redirect(to: String) -> HttpResponse {
    let mut response = reply::typed(reply::TEXT, format!("see {to}\n"));
    *response.status_mut() = match HeaderValue::from_bytes(to.as_bytes()) {
        Ok(to) => {
            response.headers_mut().insert(LOCATION, to);
            StatusCode::TEMPORARY_REDIRECT
        }
        Err(_) => StatusCode::BAD_REQUEST,
    };
    response
}
