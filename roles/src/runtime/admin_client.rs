//! The HTTP client that all commands share: one blocking request per connection, without a runtime.

mod error;
mod response;

use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream, ToSocketAddrs};
use std::time::Duration;

use rollcall_io::tls::TlsClientFiles;
use serde::de::DeserializeOwned;

use crate::config::{Config, MaskedString};

pub use error::Error;
pub(crate) use response::AdminResponse;

/// The timeout for connecting, sending and queries. The node may query its peers, which have three
/// seconds.
const QUERY_TIMEOUT: Duration = Duration::from_secs(5);
/// The response timeout for requests that change something.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);
/// The address prefix that selects TLS.
const HTTPS: &str = "https://";

/// A client for the HTTP API of one node. Any node forwards commands to the rest of its cluster.
#[derive(Debug)]
pub struct AdminClient {
    /// The node's HTTP port as `host:port`, prefixed with `https://` for TLS.
    pub address: String,
    /// The admin token or access key, if one is set.
    pub token: Option<MaskedString>,
    /// How to verify the node's certificate.
    pub trust: Option<TlsClientFiles>,
}

impl AdminClient {
    /// A client with the credentials and TLS settings from `config`.
    pub fn from_config(address: String, config: Config) -> Self {
        Self {
            address,
            token: config.admin.token,
            trust: config.tls.trust(),
        }
    }

    /// A client without credentials.
    pub(crate) fn anonymous(address: String, trust: Option<TlsClientFiles>) -> Self {
        Self {
            address,
            token: None,
            trust,
        }
    }

    /// The body of the response to a request whose body is JSON or empty. A refusal is an error.
    pub(crate) fn request(&self, method: &str, path: &str, body: &str) -> Result<String, Error> {
        self.send(method, path, body)?.accept(self, path)
    }

    /// Like [`Self::request`], but the response must be JSON of the shape `T`.
    pub(crate) fn request_json<T: DeserializeOwned>(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<T, Error> {
        self.parse(&self.request(method, path, body)?)
    }

    /// Parses an accepted body. Another shape means that the peer is not a compatible node.
    pub(crate) fn parse<T: DeserializeOwned>(&self, body: &str) -> Result<T, Error> {
        serde_json::from_str(body).map_err(|error| self.unexpected(&error.to_string()))
    }

    /// The error for an accepted response that no node sends.
    pub(crate) fn unexpected(&self, why: &str) -> Error {
        Error::NotANode(self.address.clone(), error::quoted(why))
    }

    /// The whole response, for a caller that expects a status other than 200.
    pub(crate) fn send(
        &self,
        method: &str,
        path: &str,
        body: &str,
    ) -> Result<AdminResponse, Error> {
        let plain = self
            .address
            .strip_prefix("http://")
            .unwrap_or(&self.address);
        let at = plain.strip_prefix(HTTPS).unwrap_or(plain);
        let at = at.trim_end_matches('/');
        // A change can be slow: a new meta node replicates the Raft log before it votes.
        let timeout = match method {
            "GET" => QUERY_TIMEOUT,
            _ => COMMAND_TIMEOUT,
        };
        let (stream, address) = connect(at, timeout).map_err(|error| self.unreached(error))?;
        let authorization = self.token.as_ref();
        let authorization =
            authorization.map(|token| format!("Authorization: Bearer {}\r\n", token.reveal()));
        let authorization = authorization.unwrap_or_default();
        let kind = match body {
            "" => "",
            _ => "Content-Type: application/json\r\n",
        };
        let length = body.len();
        let request = format!(
            "{method} {path} HTTP/1.0\r\nHost: {address}\r\n{kind}Content-Length: {length}\r\n{authorization}\r\n{body}"
        );
        if !self.address.starts_with(HTTPS) {
            return self.exchange(stream, &request);
        }
        let Some(trust) = &self.trust else {
            return Err(Error::Refused(format!(
                "{}: no certificate authority to verify the node: set [tls] authority in the file given with --config",
                self.address
            )));
        };
        let host = at.rsplit_once(':').map_or(at, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let stream = trust.wrap(host, stream);
        self.exchange(stream.map_err(|error| self.unreached(error))?, &request)
    }

    fn exchange(
        &self,
        mut stream: impl Read + Write,
        request: &str,
    ) -> Result<AdminResponse, Error> {
        let sent = stream.write_all(request.as_bytes());
        sent.map_err(|error| self.unreached(response::name_timeout(error)))?;
        AdminResponse::read(&self.address, stream)
    }

    fn unreached(&self, error: io::Error) -> Error {
        Error::Unreached(self.address.clone(), error)
    }
}

fn connect(at: &str, read_timeout: Duration) -> io::Result<(TcpStream, SocketAddr)> {
    let unnamed = || io::Error::other("the host name has no address");
    let address = at.to_socket_addrs()?.next().ok_or_else(unnamed)?;
    let stream = TcpStream::connect_timeout(&address, QUERY_TIMEOUT)?;
    stream.set_read_timeout(Some(read_timeout))?;
    stream.set_write_timeout(Some(QUERY_TIMEOUT))?;
    Ok((stream, address))
}
