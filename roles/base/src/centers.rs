//! Connects to a session server of another data center, with discovery and TLS.

use std::cell::RefCell;
use std::io::ErrorKind;

use rollcall_core::limits;
use rollcall_core::session::introduction::Introduction;
use rollcall_io::executor::rt;
use rollcall_io::sockets::tcp_client::OutboundConnection;
use rollcall_io::tls::TlsClientFiles;
use rollcall_meta_core::centers::{is_discovery, uses_tls};
use rollcall_meta_core::cluster::ClusterId;
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::Name;

use crate::admin_client::{AdminClient, Error};
use crate::config::Advertise;

/// The path at which a node lists the session servers, as `host:port;host:port`.
const SERVERS_PATH: &str = "/api/servers/query";

/// What a server reports about its data center.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteIdentity {
    pub data_center: Name,
    /// `None` for SOFARegistry, and for Rollcall before 0.11.0.
    pub cluster: Option<ClusterId>,
}

/// Connects once to a configured address, and returns the identity of the server.
pub async fn identify(
    server: &str,
    trust: Option<&TlsClientFiles>,
) -> Result<RemoteIdentity, Message> {
    let stream = CenterDialer::new(trust.cloned()).connect(server, 0).await?;
    let introduction = rt::timeout(limits::CENTER_IDENTITY_TIMEOUT, introduction(&stream)).await;
    let introduction = introduction.ok_or(message!(
        "center_late_identity",
        "the server did not report its data center in time"
    ))??;
    introduction.check_joined()?;
    let cluster = introduction.cluster();
    let data_center = introduction
        .data_center
        .ok_or(message!("center_unnamed", "the server did not name its data center"))?;
    Ok(RemoteIdentity { data_center, cluster })
}

async fn introduction(stream: &OutboundConnection) -> Result<Introduction, Message> {
    let mut bytes = Vec::new();
    Introduction::write_request(&mut bytes);
    stream.write_all(&bytes).await.map_err(Message::verbatim)?;
    bytes.clear();
    loop {
        match bolt::decode(&bytes).map_err(|it| {
            message!("center_not_bolt", "not a Bolt port: {reason}", reason = it.to_string())
        })? {
            Decoded::Frame { frame, len } => match Introduction::read(&frame) {
                Some(introduction) => return Ok(introduction),
                None => drop(bytes.drain(..len)),
            },
            Decoded::Incomplete { .. } => {
                if stream.read(&mut bytes).await.map_err(Message::verbatim)? == 0 {
                    return Err(message!("center_closed", "the server closed the connection"));
                }
            }
        }
    }
}

/// Opens connections to one data center.
pub struct CenterDialer {
    /// The certificate authority and client certificate for servers that use TLS.
    trust: Option<TlsClientFiles>,
    /// The session servers from the last successful discovery.
    discovered: RefCell<Vec<Box<str>>>,
}

impl CenterDialer {
    pub fn new(trust: Option<TlsClientFiles>) -> Self {
        Self { trust, discovered: RefCell::default() }
    }

    /// Connects to a configured address. For a discovery address, `turn` selects one of the servers
    /// that it lists.
    pub async fn connect(&self, address: &str, turn: usize) -> Result<OutboundConnection, Message> {
        let server = if is_discovery(address) {
            self.discover(address, turn).await?
        } else {
            address.into()
        };
        let stream = OutboundConnection::connect(&server, limits::LINK_CONNECT_TIMEOUT).await;
        let stream = stream.map_err(|error| {
            message!(
                "center_cannot_connect",
                "cannot connect to {server}: {error}",
                server,
                error = error.to_string()
            )
        })?;
        if uses_tls(address) {
            let started = self.start_tls(&stream, &server).await;
            started.map_err(|error| {
                message!("center_tls_failed", "TLS with {server} failed: {error}", server, error)
            })?;
        }
        Ok(stream)
    }

    /// Picks a session server from the list that `node` returns. If it does not respond, the
    /// previous list is used.
    async fn discover(&self, node: &str, turn: usize) -> Result<Box<str>, Message> {
        let client = AdminClient::anonymous(node.to_owned(), self.trust.clone());
        let request = rt::on_thread(move || client.request("GET", SERVERS_PATH, ""));
        let mut failure =
            message!("center_no_servers", "{node} did not return a list of session servers", node);
        match rt::timeout(limits::CENTER_DISCOVERY_TIMEOUT, request).await.flatten() {
            Some(Ok(response)) => {
                let servers = response.split(';').filter(|it| it.parse::<Advertise>().is_ok());
                let servers: Vec<_> = servers.map(Box::from).collect();
                if !servers.is_empty() {
                    self.discovered.replace(servers);
                }
            }
            // The advice in the text of this error is meant for commands.
            Some(Err(Error::Unreached(_, error))) => {
                let is_tls_failure = uses_tls(node) && error.kind() == ErrorKind::InvalidData;
                let advice = message!(
                    "center_authority_advice",
                    "; each data center needs the other's CA in [tls] authority and client_authority"
                );
                let advice = if is_tls_failure { advice } else { Message::default() };
                failure = message!(
                    "center_cannot_reach",
                    "cannot reach {node}: {error}{advice}",
                    node,
                    error = error.to_string(),
                    advice
                );
            }
            Some(Err(error)) => {
                let text = error.to_string();
                failure = match text.rsplit_once("; ").filter(|(_, it)| it.contains("--http")) {
                    Some((cause, _)) => message!(
                        "center_port_advice",
                        "{failure}: {cause}; give the discovery port, 9603 by default, or no port",
                        failure,
                        cause
                    ),
                    None => Message::about(failure, Message::verbatim(text)),
                };
            }
            None => {}
        }
        let servers = self.discovered.borrow();
        servers.get(turn % servers.len().max(1)).cloned().ok_or(failure)
    }

    async fn start_tls(&self, stream: &OutboundConnection, server: &str) -> Result<(), Message> {
        let missing_authority = message!(
            "center_needs_authority",
            "TLS needs a certificate authority: set [tls] authority to the CA file of the remote data center"
        );
        let trust = self.trust.as_ref().ok_or(missing_authority)?;
        let host = server.rsplit_once(':').map_or(server, |(host, _)| host);
        let host = host.trim_start_matches('[').trim_end_matches(']');
        let handshake =
            rt::timeout(limits::LINK_HANDSHAKE_TIMEOUT, stream.start_tls(trust, host)).await;
        let handshake =
            handshake.ok_or(message!("center_handshake_timeout", "the handshake timed out"))?;
        handshake.map_err(Message::verbatim)
    }
}
