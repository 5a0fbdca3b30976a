//! Chooses the address of this node for a discovery response. The Bolt port must listen on it, and
//! the client must be able to parse and reach it.

use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use hyper::header::HOST;
use rollcall_base::config::is_host_name;
use rollcall_io::http::HttpRequest;
use rollcall_io::log_limit::LogLimiter;

use crate::node::{AdminNode, NodeFacts};

/// The address at which a client reaches the Bolt port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct BoltAddress {
    /// A host name or IP address, without brackets.
    pub(super) host: String,
    pub(super) port: u16,
}

/// Why this node has no address for a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoBoltAddress {
    /// The Bolt port listens only on loopback, and the client is remote.
    LoopbackOnly,
    /// The Bolt port does not listen on the interface that the request arrived on.
    OtherInterface,
}

/// The loopback name that the client used, if it goes through a TLS tunnel on its own host. Its
/// Bolt connection must use the tunnel too.
pub(super) fn tunnel(request: &HttpRequest) -> Option<String> {
    let host = request.head.headers.get(HOST)?.to_str().ok()?;
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    let ip = name.parse::<IpAddr>();
    let is_loopback = ip.map_or(name == "localhost", |ip| ip.is_loopback());
    (request.is_tls && is_loopback).then(|| name.to_owned())
}

/// Chooses the first of these that exists:
///
/// 1. The client's tunnel.
/// 2. The advertised address.
/// 3. An IPv4 address that the port listens on and the client can reach. Java clients cannot parse
///    IPv6 addresses.
/// 4. The host name in the request.
/// 5. An IPv6 address.
pub(super) fn choose(
    node: &dyn AdminNode,
    facts: &NodeFacts,
    request: &HttpRequest,
) -> Result<BoltAddress, NoBoltAddress> {
    let is_local = is_local(request);
    let is_useful = |ip: &IpAddr| {
        let is_elsewhere = ip.is_loopback() && !is_local;
        !ip.is_unspecified() && !is_elsewhere && !needs_a_zone(*ip)
    };
    let port = facts.bolt.port();
    if let Some(host) = tunnel(request) {
        return Ok(BoltAddress { host, port });
    }
    if let Some(advertise) = &facts.advertise {
        let ip = advertise.host.parse::<IpAddr>();
        if ip.is_err() || ip.is_ok_and(|ip| is_useful(&ip)) {
            let host = advertise.host.clone();
            let port = advertise.port.unwrap_or(port);
            return Ok(BoltAddress { host, port });
        }
    }
    let listening = listening(node, facts, request);
    let mut useful = listening.iter().filter(|ip| is_useful(ip));
    let first = useful.clone().next();
    let ipv4 = useful.find(|ip| ip.is_ipv4());
    let by_name = || {
        let name = requested_host_name(request)?;
        // The name resolves to the address of this request, so the Bolt port must listen on that.
        let is_listening = listening.contains(&request.local.ip());
        (is_listening && (is_local || name != "localhost")).then_some(name)
    };
    let host = match (ipv4, first) {
        (Some(ipv4), _) => ipv4.to_string(),
        (None, Some(ipv6)) => by_name().unwrap_or_else(|| ipv6.to_string()),
        (None, None) if facts.bolt.ip().to_canonical().is_loopback() => {
            return Err(NoBoltAddress::LoopbackOnly);
        }
        (None, None) => return Err(NoBoltAddress::OtherInterface),
    };
    Ok(BoltAddress { host, port })
}

/// The Bolt addresses that are reachable by a client that reached the request's local address.
fn listening(node: &dyn AdminNode, facts: &NodeFacts, request: &HttpRequest) -> Vec<IpAddr> {
    let bound = facts.bolt.ip();
    // A listener bound to one address accepts connections on no other.
    if !bound.is_unspecified() {
        return vec![bound.to_canonical()];
    }
    let local = request.local.ip();
    let mut addresses = vec![local];
    if local.is_ipv6() && local.is_loopback() {
        addresses.push(Ipv4Addr::LOCALHOST.into());
    } else if local.is_ipv6() {
        addresses.extend(node.interface_addresses(local));
    }
    addresses.retain(|ip| ip.is_ipv4() || bound.is_ipv6());
    addresses
}

/// The host name in the request's `Host` header, which resolves to this node.
fn requested_host_name(request: &HttpRequest) -> Option<String> {
    let host = request.head.headers.get(HOST)?.to_str().ok()?;
    let name = host.rsplit_once(':').map_or(host, |(name, _)| name);
    is_host_name(name).then(|| name.to_ascii_lowercase())
}

/// A link-local address is usable only with the client's interface name, which the server does not
/// know.
fn needs_a_zone(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.is_unicast_link_local())
}

/// Whether the client is on this host: it connected over loopback or from the address it connected
/// to.
fn is_local(request: &HttpRequest) -> bool {
    request.peer.ip().is_loopback() || request.peer.ip() == request.local.ip()
}

/// The minimum interval between warnings of one kind.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// Rate-limited warnings about clients that cannot reach this node.
#[derive(Debug)]
pub struct DiscoveryWarnings {
    empty: LogLimiter,
    unparsable: LogLimiter,
}

impl Default for DiscoveryWarnings {
    fn default() -> Self {
        Self { empty: LogLimiter::new(1, WARN_EVERY), unparsable: LogLimiter::new(1, WARN_EVERY) }
    }
}

impl DiscoveryWarnings {
    /// Logs which setting to change when a client gets no address, or one that Java clients cannot
    /// parse. Clients do not report the cause themselves.
    pub(super) fn log(
        &self,
        facts: &NodeFacts,
        request: &HttpRequest,
        address: &Result<BoltAddress, NoBoltAddress>,
    ) {
        let (peer, local, listen) = (request.peer, request.local, facts.bolt);
        match address {
            Err(reason) => {
                let Some(suppressed) = self.empty.allow() else {
                    return;
                };
                let advice = match reason {
                    NoBoltAddress::LoopbackOnly => {
                        "[session] listen is a loopback address: set it to an address that clients can reach, such as 0.0.0.0:9600, or set [node] advertise"
                    }
                    NoBoltAddress::OtherInterface => {
                        "[session] listen does not cover the interface that this client used: set it to [::]:9600, or set [node] advertise"
                    }
                };
                tracing::warn!(target: "rollcall::admin::discovery::own", %peer, %local, %listen, unsaid = suppressed, advice, "cannot offer this node to a client: no reachable Bolt address");
            }
            Ok(address) if address.host.contains(':') => {
                let Some(suppressed) = self.unparsable.allow() else {
                    return;
                };
                let advice = "set [node] advertise to a host name, or add an IPv4 address to the interface and make [session] listen cover it";
                tracing::warn!(target: "rollcall::admin::discovery::own", %peer, %local, %listen, unsaid = suppressed, advice, "discovery returned an IPv6 address, which Java clients cannot parse");
            }
            Ok(_) => {}
        }
    }
}
