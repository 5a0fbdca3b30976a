//! A server that `--target` names.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::str::FromStr;

/// The default ports of Bolt, Nacos gRPC and Nacos HTTP.
pub(crate) const BOLT_PORT: u16 = 9600;
pub(crate) const GRPC_PORT: u16 = 9848;
pub(crate) const NACOS_HTTP_PORT: u16 = 8848;

/// A resolved `HOST` or `HOST:PORT`.
#[derive(Clone, Debug)]
pub(crate) struct Endpoint {
    pub(crate) host: String,
    /// The host's IPv4 addresses, or else its IPv6 addresses. There is at least one.
    pub(crate) ips: Vec<IpAddr>,
    pub(crate) port: Option<u16>,
}

impl Endpoint {
    pub(crate) fn socket(&self, default_port: u16) -> SocketAddr {
        SocketAddr::new(self.ips[0], self.port.unwrap_or(default_port))
    }
}

impl From<SocketAddr> for Endpoint {
    fn from(socket: SocketAddr) -> Self {
        Self { host: socket.ip().to_string(), ips: vec![socket.ip()], port: Some(socket.port()) }
    }
}

impl FromStr for Endpoint {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim();
        if text.contains('/') {
            return Err("expected HOST or HOST:PORT, without a scheme or a path".to_owned());
        }
        let (host, port) = match text
            .rsplit_once(':')
            .filter(|(host, _)| host.ends_with(']') || !host.contains(':'))
        {
            Some((host, port)) => {
                (host, Some(port.parse().map_err(|_| format!("{port:?} is not a port number"))?))
            }
            None => (text, None),
        };
        let host = host.trim_matches(['[', ']']);
        let sockets = (host, 0)
            .to_socket_addrs()
            .map_err(|error| format!("cannot resolve {host:?}: {error}"))?;
        let mut ips = Vec::from_iter(sockets.map(|it| it.ip()));
        ips.sort_unstable();
        ips.dedup();
        let is_ipv4 = ips.first().ok_or_else(|| format!("{host:?} has no address"))?.is_ipv4();
        ips.retain(|it| it.is_ipv4() == is_ipv4);
        Ok(Self { host: host.to_owned(), ips, port })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_port_is_optional_for_names_and_for_both_kinds_of_address() {
        let sockets = ["localhost:1", "10.0.0.1", "[::1]:1", "[::1]", "::1"]
            .map(|it| it.parse::<Endpoint>().expect("valid").socket(2).to_string());

        assert_eq!(sockets, ["127.0.0.1:1", "10.0.0.1:2", "[::1]:1", "[::1]:2", "[::1]:2"]);
    }
}
