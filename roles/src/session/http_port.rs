//! The HTTP port for clients, which the Nacos HTTP API and the `/v1` API share.
//!
//! It authenticates each request and routes it to one of the two. Requests for the admin API or the
//! console are redirected to the admin port. The admin port in turn hands over its connections that
//! request `/v1` paths.

use std::net::SocketAddr;
use std::rc::Rc;

use hyper::header::{CONNECTION, HOST, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Method, StatusCode};
use rollcall_core::limits;
use rollcall_core::protocol::http::ParameterError;
use rollcall_core::protocol::nacos::Form;
use rollcall_io::http::{
    self, Admitted, HandoffChannel, Http2Connection, HttpLimits, HttpListener, HttpRequest,
    HttpResponse, HttpServer, RequestHead, Urgency,
};

use crate::admin::browser::is_from_browser;
use crate::admin::is_nacos_admin_path;
use crate::admin::params::Params;
use crate::admin::reply;

use super::gateway::{Gateway, HttpError};
use super::http::{HttpApi, OPENAPI_JSON, OPENAPI_PATH, SERVICES_PATH, is_v1_path};
use super::nacos::{self, Nacos};

/// Paths that redirect a browser to the console.
const CONSOLE_PATHS: [&str; 3] = ["/", "/nacos", "/nacos/"];

impl From<ParameterError> for HttpError {
    fn from(error: ParameterError) -> Self {
        Self(StatusCode::BAD_REQUEST, error.into())
    }
}

/// The request router of the port.
#[derive(Clone)]
pub(super) struct HttpPort {
    pub(super) gateway: Rc<Gateway>,
    pub(super) nacos: Rc<Nacos>,
    pub(super) http: Rc<HttpApi>,
    pub(super) admin_port: u16,
}

impl HttpPort {
    /// Serves `listeners`, and the connections that the admin port hands over, on this executor.
    pub(super) fn start(
        self,
        listeners: Vec<HttpListener>,
        from_admin_port: HandoffChannel,
    ) -> std::io::Result<HttpServer> {
        let limits = HttpLimits::default().with_connections(limits::NACOS_HTTP_CONNECTIONS_MAX);
        let server = HttpServer::start(listeners, limits, self.clone())?;
        let handoff = AdminPortHandoff {
            port: self,
            to_admin_port: from_admin_port.clone(),
        };
        server.accept_handoffs(from_admin_port, handoff);
        Ok(server)
    }

    /// Redirects to the admin port, which checks the permissions for admin requests.
    fn redirect_to_admin(&self, request: &HttpRequest) -> HttpResponse {
        let at = SocketAddr::new(request.local.ip(), self.admin_port);
        let path = request.head.uri.path_and_query();
        let to = format!("http://{at}{}", path.map_or("/", |path| path.as_str()));
        redirect(StatusCode::TEMPORARY_REDIRECT, to)
    }

    /// Redirects to the console, under the host name by which the browser reached this port.
    fn redirect_to_console(&self, request: &HttpRequest) -> HttpResponse {
        let port = self.admin_port;
        let host = request.head.headers.get(HOST);
        let at = match host.and_then(|host| Authority::try_from(host.as_bytes()).ok()) {
            Some(authority) => format!("{}:{port}", authority.host()),
            None => SocketAddr::new(request.local.ip(), port).to_string(),
        };
        let scheme = if request.is_tls { "https" } else { "http" };
        redirect(StatusCode::SEE_OTHER, format!("{scheme}://{at}/console"))
    }
}

impl http::HttpService for HttpPort {
    type Context = ();

    /// Refuses writes from browsers, so that a web page cannot publish on behalf of its visitor.
    fn admit(&self, head: &RequestHead, _: SocketAddr) -> Result<Admitted<()>, Box<HttpResponse>> {
        if head.method != Method::GET && is_from_browser(&head.headers) {
            self.gateway.count_refused();
            let reason = "write requests from browsers are not allowed on this API".to_owned();
            let refused = HttpError(StatusCode::FORBIDDEN, reason);
            return Err(Box::new(nacos::error_response(head, refused)));
        }
        Ok(Admitted::Here {
            context: (),
            urgency: Urgency::Ordinary,
        })
    }

    /// Hands an HTTP/2 connection to the gRPC server, so one open port is enough for clients whose
    /// gRPC port is configurable.
    fn take_over(&self, connection: Http2Connection) {
        self.nacos.take_over(connection);
    }

    /// Clients put parameters in the query or in the body, whatever the method.
    async fn answer(&self, (): (), request: HttpRequest) -> HttpResponse {
        let head = &request.head;
        let in_body = std::str::from_utf8(&request.body).unwrap_or_default();
        let params = [head.uri.query(), Some(in_body)].map(Params::from_query);
        let form = Form::new(params.iter().flat_map(Params::pairs));
        let form = self.gateway.authenticate(form, head);
        if is_nacos_admin_path(head.uri.path()) {
            return self.redirect_to_admin(&request);
        }
        if head.method == Method::GET && CONSOLE_PATHS.contains(&head.uri.path()) {
            return self.redirect_to_console(&request);
        }
        if head.uri.path() == OPENAPI_PATH {
            return reply::typed(reply::JSON, OPENAPI_JSON);
        }
        let mut response = match head.uri.path().strip_prefix(SERVICES_PATH) {
            Some(suffix) => self.http.handle(suffix, &form, &request).await,
            None => self.nacos.on_http_request(form, &request).await,
        };
        if response.status() == StatusCode::SERVICE_UNAVAILABLE {
            // A load balancer can then send the retry to another node.
            let close = HeaderValue::from_static("close");
            response.headers_mut().insert(CONNECTION, close);
        }
        response
    }
}

/// Serves the connections that the admin port handed over. It hands a connection back when a
/// request is not for `/v1`.
struct AdminPortHandoff {
    port: HttpPort,
    to_admin_port: HandoffChannel,
}

impl http::HttpService for AdminPortHandoff {
    type Context = ();

    fn admit(
        &self,
        head: &RequestHead,
        peer: SocketAddr,
    ) -> Result<Admitted<()>, Box<HttpResponse>> {
        if is_v1_path(head.uri.path()) {
            self.port.admit(head, peer)
        } else {
            Ok(Admitted::Handoff(self.to_admin_port.clone()))
        }
    }

    async fn answer(&self, (): (), request: HttpRequest) -> HttpResponse {
        self.port.answer((), request).await
    }
}

fn redirect(status: StatusCode, to: String) -> HttpResponse {
    let mut response = reply::typed(reply::TEXT, format!("see {to}\n"));
    *response.status_mut() = match HeaderValue::try_from(to) {
        Ok(to) => {
            response.headers_mut().insert(LOCATION, to);
            status
        }
        Err(_) => StatusCode::BAD_REQUEST,
    };
    response
}
