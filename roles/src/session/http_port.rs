//! The HTTP port for clients, which the Nacos HTTP API and the `/v1` API share.
//!
//! It authenticates each request and routes it to one of the two. Requests for the admin API or the
//! console are redirected to the admin port. The admin port in turn hands over its connections that
//! request `/v1` paths.

use std::net::SocketAddr;
use std::rc::Rc;

use hyper::header::{HOST, HeaderValue, LOCATION};
use hyper::http::uri::Authority;
use hyper::{Method, StatusCode};
use rollcall_core::limits;
use rollcall_core::protocol::nacos::Form;
use rollcall_io::http::{
    self, Admitted, Http2, HttpLimits, HttpListener, HttpServer, Passage, Request, RequestHead,
    Response, Urgency,
};

use crate::admin::auth::access::is_of_a_browser;
use crate::admin::is_for_operators;
use crate::admin::params::Params;
use crate::admin::reply;

use super::gateway::{Gateway, Refused};
use super::http::{DESCRIBED_AT, DESCRIPTION, HttpApi, SERVICES, is_plain};
use super::nacos::{self, Nacos};

/// Paths that redirect a browser to the console.
const CONSOLE_PATHS: [&str; 3] = ["/", "/nacos", "/nacos/"];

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
        from_operators: Passage,
    ) -> std::io::Result<HttpServer> {
        let limits = HttpLimits::default().with_connections(limits::NACOS_HTTP_CONNECTIONS_MAX);
        let server = HttpServer::start(listeners, limits, self.clone())?;
        let guests = Guests {
            door: self,
            home: from_operators.clone(),
        };
        server.take_in(from_operators, guests);
        Ok(server)
    }

    /// Redirects to the admin port, which checks the permissions for admin requests.
    fn lead_to_operators(&self, request: &Request) -> Response {
        let at = SocketAddr::new(request.local.ip(), self.admin_port);
        let path = request.head.uri.path_and_query();
        let to = format!("http://{at}{}", path.map_or("/", |path| path.as_str()));
        redirect(StatusCode::TEMPORARY_REDIRECT, to)
    }

    /// Redirects to the console, under the host name by which the browser reached this port.
    fn lead_to_console(&self, request: &Request) -> Response {
        let port = self.admin_port;
        let host = request.head.headers.get(HOST);
        let at = match host.and_then(|host| Authority::try_from(host.as_bytes()).ok()) {
            Some(authority) => format!("{}:{port}", authority.host()),
            None => SocketAddr::new(request.local.ip(), port).to_string(),
        };
        let scheme = if request.is_sealed { "https" } else { "http" };
        redirect(StatusCode::SEE_OTHER, format!("{scheme}://{at}/console"))
    }
}

impl http::Service for HttpPort {
    type Known = ();

    /// Refuses writes from browsers, so that a web page cannot publish on behalf of its visitor.
    fn admit(&self, head: &RequestHead, _: SocketAddr) -> Result<Admitted<()>, Box<Response>> {
        if head.method != Method::GET && is_of_a_browser(&head.headers) {
            self.gateway.count_refused();
            let why = "write requests from browsers are not allowed on this API".to_owned();
            let refused = Refused(StatusCode::FORBIDDEN, why);
            return Err(Box::new(nacos::error_response(head, refused)));
        }
        Ok(Admitted::Here {
            known: (),
            urgency: Urgency::Ordinary,
        })
    }

    /// Hands an HTTP/2 connection to the gRPC server, so one open port is enough for clients whose
    /// gRPC port is configurable.
    fn take_over(&self, connection: Http2) {
        self.nacos.take_over(connection);
    }

    /// Clients put parameters in the query or in the body, whatever the method.
    async fn answer(&self, (): (), request: Request) -> Response {
        let head = &request.head;
        let in_body = std::str::from_utf8(&request.body).unwrap_or_default();
        let params = [head.uri.query(), Some(in_body)].map(Params::of_query);
        let form = Form::new(params.iter().flat_map(Params::pairs));
        let form = self.gateway.knowing(form, head);
        if is_for_operators(head.uri.path()) {
            return self.lead_to_operators(&request);
        }
        if head.method == Method::GET && CONSOLE_PATHS.contains(&head.uri.path()) {
            return self.lead_to_console(&request);
        }
        if head.uri.path() == DESCRIBED_AT {
            return reply::typed(reply::JSON, DESCRIPTION);
        }
        if let Some(behind) = head.uri.path().strip_prefix(SERVICES) {
            return self.http.tell_plainly(behind, &form, &request).await;
        }
        self.nacos.answer_http(form, &request).await
    }
}

/// Serves the connections that the admin port handed over. It hands a connection back when a
/// request is not for `/v1`.
struct Guests {
    door: HttpPort,
    home: Passage,
}

impl http::Service for Guests {
    type Known = ();

    fn admit(&self, head: &RequestHead, peer: SocketAddr) -> Result<Admitted<()>, Box<Response>> {
        if is_plain(head.uri.path()) {
            self.door.admit(head, peer)
        } else {
            Ok(Admitted::There(self.home.clone()))
        }
    }

    async fn answer(&self, (): (), request: Request) -> Response {
        self.door.answer((), request).await
    }
}

fn redirect(status: StatusCode, to: String) -> Response {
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
