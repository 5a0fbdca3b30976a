//! The HTTP client that all commands share: one blocking request per connection, without a runtime.

mod connection;
mod error;
mod failover;
pub mod port_hint;
mod query;
mod response;

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use rollcall_io::tls::TlsClientFiles;
use serde::de::DeserializeOwned;
use ureq::Body;
use ureq::http::{self, HeaderValue, Response};

use self::connection::{Connection, Stream};
use crate::auth::local_token;
use crate::config::{Config, MaskedString};

pub use error::Error;
pub use failover::FailoverNodes;
pub use query::escaped;
pub use response::AdminResponse;

#[cfg(test)]
mod tests;

/// The timeout for connecting, sending and queries. The node may query its peers, which have three
/// seconds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The response timeout for requests that change something.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The queries that scan the whole cluster or a history, and may take as long as a change.
const SCAN_PATHS: [&str; 6] = [
    "/api/services?",
    "/api/registrations",
    "/api/clients",
    "/api/config/",
    "/api/history",
    "/v1/history/",
];
/// The address prefix that selects TLS.
pub const HTTPS: &str = "https://";
/// The path that every admin port serves without credentials.
const LIVENESS_PATH: &str = "/livez";
/// The prefix of the API for clients, in which a command acts as a client and not as an operator.
const CLIENT_API_PREFIX: &str = "/v1/";
/// A request that changes nothing and reveals no credentials.
const PROBE: Request<'static> =
    Request { method: "GET", path: LIVENESS_PATH, body: "", content_type: "", token: None };
/// The largest body that is sent without a request that finds the right port first.
const UNANNOUNCED_BODY_BYTES_MAX: usize = 32 << 10;
/// How many addresses of a host name are tried.
const ADDRESSES_MAX: usize = 16;

/// A client for the HTTP API of one node. Any node forwards commands to the rest of its cluster.
#[derive(Clone, Debug)]
pub struct AdminClient {
    /// The node's HTTP port as `host:port`, prefixed with `https://` for TLS.
    pub address: String,
    /// The admin token or access key, if one is set.
    pub token: Option<MaskedString>,
    /// How to verify the node's certificate.
    pub trust: Option<TlsClientFiles>,
    /// Replaces the usual timeouts for connecting and for a response.
    pub timeout: Option<Duration>,
    /// Where the search for the node's local token starts. `None` if it is never sent.
    data_dir: Option<PathBuf>,
    /// Whether a request may move to the session port that the node names.
    follows_hints: bool,
    /// The node's session HTTP port, once a port hint has sent a request there.
    session_port: OnceLock<u16>,
    /// Selects the address of the host name that is tried first.
    first_address: usize,
}

impl AdminClient {
    /// The client of a command, with the credentials and TLS settings from `config`. Without a
    /// token, it uses the local token of a node on this host.
    pub fn for_command(address: String, config: &Config) -> Self {
        Self {
            token: config.admin.token.clone(),
            data_dir: Some(config.node.data_dir.clone()),
            follows_hints: true,
            ..Self::anonymous(address, config.tls.trust_of_command())
        }
    }

    /// A client without credentials.
    pub fn anonymous(address: String, trust: Option<TlsClientFiles>) -> Self {
        Self {
            address,
            token: None,
            trust,
            timeout: None,
            data_dir: None,
            follows_hints: false,
            session_port: OnceLock::new(),
            first_address: 0,
        }
    }

    /// The body of the response to a request whose body is JSON or empty. A refusal is an error.
    pub fn request(&self, method: &str, path: &str, body: &str) -> Result<String, Error> {
        self.send(method, path, body)?.accept(self, path)
    }

    /// Like [`Self::request`], but the response must be JSON of the shape `T`.
    pub fn request_json<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<T, Error> {
        self.parse(&self.request(method, path, body)?)
    }

    /// Parses an accepted body. Another shape means that the peer is not a compatible node.
    pub fn parse<T: DeserializeOwned>(&self, body: &str) -> Result<T, Error> {
        serde_json::from_str(body).map_err(|error| self.unexpected(&error.to_string()))
    }

    /// The error for an accepted response that no node sends.
    pub fn unexpected(&self, why: &str) -> Error {
        Error::NotANode(self.address.clone(), error::quoted(why))
    }

    /// The whole response, for a caller that expects a status other than 200. If the port does not
    /// serve the path, the request goes to the node's session port, and so do all later ones.
    pub fn send(&self, method: &str, path: &str, body: &str) -> Result<AdminResponse, Error> {
        self.send_as(method, path, body, "application/json")
    }

    /// Like [`Self::request`], for a `POST` of an encoded form.
    pub fn post_form(&self, path: &str, form: &str) -> Result<String, Error> {
        self.send_as("POST", path, form, "application/x-www-form-urlencoded")?.accept(self, path)
    }

    fn send_as(
        &self,
        method: &str,
        path: &str,
        body: &str,
        content_type: &str,
    ) -> Result<AdminResponse, Error> {
        if self.follows_hints && body.len() > UNANNOUNCED_BODY_BYTES_MAX {
            // The Nacos port would refuse the body before it looks at the path.
            self.send("GET", LIVENESS_PATH, "")?;
        }
        let token = self.token.as_ref();
        let request = Request { method, path, body, content_type, token };
        let mut response = self.send_to(self.session_port.get().copied(), &request)?;
        let is_elsewhere = self.follows_hints && matches!(response.status, 404 | 405);
        let Some(hint) = response.hint.filter(|_| is_elsewhere) else {
            return Ok(response);
        };
        if hint.port == self.session_port.get().copied().unwrap_or(self.host_and_port()?.1) {
            return Ok(response);
        }
        // Behind a port mapping, another node may have that port. It must not get the request or the token.
        match self.send_to(Some(hint.port), &PROBE) {
            Ok(probed) if probed.hint == Some(hint) => {
                self.send_to(Some(*self.session_port.get_or_init(|| hint.port)), &request)
            }
            _ => {
                response.unreached_port = Some(hint.port);
                Ok(response)
            }
        }
    }

    /// Whether the node accepts a connection.
    pub fn check_reachable(&self) -> Result<(), Error> {
        let (host, port) = self.host_and_port()?;
        self.connect(host, port).map(drop)
    }

    /// Whether the node sends any response. A frozen node still accepts connections.
    pub fn check_responsive(&self) -> Result<(), Error> {
        self.send_to(None, &PROBE).map(drop)
    }

    /// Makes the next request start with another address of the host name.
    pub fn skip_address(&mut self) {
        self.first_address = self.first_address.wrapping_add(1);
        self.session_port.take();
    }

    fn host_and_port(&self) -> Result<(&str, u16), Error> {
        let at = self.address.strip_prefix("http://").unwrap_or(&self.address);
        let at = at.strip_prefix(HTTPS).unwrap_or(at).trim_end_matches('/');
        let parts = at.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.ok_or_else(|| {
            Error::Refused(format!(
                "invalid address {:?}: --http takes a host with an optional port, such as 10.0.0.1:9603",
                self.address
            ))
        })?;
        Ok((host.trim_start_matches('[').trim_end_matches(']'), port))
    }

    /// Sends a request to the node's host, at `port` or else at the port of its address.
    fn send_to(&self, port: Option<u16>, request: &Request<'_>) -> Result<AdminResponse, Error> {
        let (host, usual_port) = self.host_and_port()?;
        let connect = || self.connect(host, port.unwrap_or(usual_port));
        let is_admin =
            request.path != LIVENESS_PATH && !request.path.starts_with(CLIENT_API_PREFIX);
        let Some(data_dir) = self.data_dir.as_ref().filter(|_| is_admin && request.token.is_none())
        else {
            return self.send_on(connect()?, host, request);
        };
        // Each start of a node has another token, and each address of a name may be another node.
        let connection = connect()?;
        let token = local_token::find(data_dir, &connection.0);
        let response =
            self.send_on(connection, host, &Request { token: token.as_ref(), ..*request })?;
        // A starting node binds its ports before it writes its token.
        if token.is_none()
            && matches!(response.status, 401 | 403)
            && let Ok(connection) = connect()
            && let Some(token) = local_token::find(data_dir, &connection.0)
        {
            return self.send_on(connection, host, &Request { token: Some(&token), ..*request });
        }
        Ok(response)
    }

    fn send_on(
        &self,
        (stream, address): (TcpStream, SocketAddr),
        host: &str,
        request: &Request<'_>,
    ) -> Result<AdminResponse, Error> {
        // A change can be slow: a new meta node replicates the Raft log before it votes.
        let timeout = match request.method {
            "GET" if !SCAN_PATHS.iter().any(|it| request.path.starts_with(it)) => QUERY_TIMEOUT,
            _ => COMMAND_TIMEOUT,
        };
        let timeouts = stream
            .set_read_timeout(Some(self.timeout.unwrap_or(timeout)))
            .and_then(|()| stream.set_write_timeout(Some(QUERY_TIMEOUT)));
        timeouts.map_err(|error| self.unreached(error))?;
        let stream = self.secured(stream, host)?;
        let response = request.send(stream, address);
        AdminResponse::read(
            &self.address,
            response.map_err(|it| Error::of_http(&self.address, it))?,
        )
    }

    /// Wraps a stream in TLS, if the address asks for that.
    fn secured(&self, stream: TcpStream, host: &str) -> Result<Box<dyn Stream>, Error> {
        if !self.address.starts_with(HTTPS) {
            return Ok(Box::new(stream));
        }
        let Some(trust) = &self.trust else {
            return Err(Error::Refused(format!(
                "{}: no certificate authority to verify the node: set [tls] authority in the file given with --config",
                self.address
            )));
        };
        let unusable =
            |error| Error::Refused(format!("cannot use TLS for {}: {error}", self.address));
        Ok(Box::new(trust.wrap(host, stream).map_err(unusable)?))
    }

    /// Connects to the first address of `host` that accepts.
    fn connect(&self, host: &str, port: u16) -> Result<(TcpStream, SocketAddr), Error> {
        let unresolved = |why: &str| {
            let why = format!("the host name does not resolve ({why})");
            self.unreached(io::Error::new(ErrorKind::NotFound, why))
        };
        let addresses =
            (host, port).to_socket_addrs().map_err(|error| unresolved(&error.to_string()))?;
        let mut addresses: Vec<_> = addresses.take(ADDRESSES_MAX).collect();
        let first = self.first_address.checked_rem(addresses.len());
        addresses.rotate_left(first.unwrap_or_default());
        let mut failure = None;
        for address in addresses {
            match TcpStream::connect_timeout(&address, self.timeout.unwrap_or(QUERY_TIMEOUT)) {
                Ok(stream) => return Ok((stream, address)),
                Err(error) => failure = failure.or(Some(error)),
            }
        }
        Err(failure.map_or_else(|| unresolved("it has no address"), |it| self.unreached(it)))
    }

    fn unreached(&self, error: io::Error) -> Error {
        Error::Unreached(self.address.clone(), error)
    }
}

struct Request<'a> {
    method: &'a str,
    path: &'a str,
    body: &'a str,
    content_type: &'a str,
    token: Option<&'a MaskedString>,
}

impl Request<'_> {
    fn send(
        &self,
        stream: Box<dyn Stream>,
        address: SocketAddr,
    ) -> Result<Response<Body>, ureq::Error> {
        // The scheme is always `http`, because the stream does the encryption.
        let uri = format!("http://{address}{}", self.path);
        let mut head = http::Request::builder().method(self.method).uri(uri);
        if !self.body.is_empty() {
            head = head.header("content-type", self.content_type);
        }
        let bearer = self
            .token
            .map(|it| HeaderValue::from_bytes(format!("Bearer {}", it.reveal()).as_bytes()));
        let agent = Connection::agent(stream, bearer.transpose().map_err(http::Error::from)?);
        agent.run(head.header("connection", "close").body(self.body)?)
    }
}
