//! The console's URL for the start log, in a form that a browser can open.

use std::net::SocketAddr;

use rollcall_base::config::{Advertise, TlsMode};

use super::ROOT;

/// The URL of the console behind an HTTP listener with the given TLS mode.
///
/// A wildcard address cannot be opened, so the advertised host or loopback replaces it. Where TLS is
/// optional, only a loopback URL is plain HTTP, because signing in sends a secret.
pub fn url(listener: SocketAddr, advertise: Option<&Advertise>, tls: TlsMode) -> String {
    let (ip, port) = (listener.ip().to_canonical(), listener.port());
    let (authority, is_loopback) = match advertise {
        _ if !ip.is_unspecified() => (SocketAddr::new(ip, port).to_string(), ip.is_loopback()),
        Some(advertise) => (advertise.without_port().with_port(port), false),
        None if ip.is_ipv4() => (format!("127.0.0.1:{port}"), true),
        None => (format!("localhost:{port}"), true),
    };
    let scheme = match tls {
        TlsMode::Off => "http",
        TlsMode::Accept if is_loopback => "http",
        TlsMode::Accept | TlsMode::Require => "https",
    };
    format!("{scheme}://{authority}{ROOT}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_url_has_a_reachable_host_and_a_scheme_that_the_listener_accepts() {
        use TlsMode::{Accept, Off, Require};
        for (listener, advertise, tls, origin) in [
            ("127.0.0.1:9603", "", Off, "http://127.0.0.1:9603"),
            ("[::1]:9603", "", Accept, "http://[::1]:9603"),
            ("127.0.0.1:1", "n1", Require, "https://127.0.0.1:1"),
            ("10.0.0.5:9603", "", Accept, "https://10.0.0.5:9603"),
            ("0.0.0.0:9603", "", Off, "http://127.0.0.1:9603"),
            ("[::]:9603", "", Require, "https://localhost:9603"),
            ("0.0.0.0:9603", "n1:19600", Accept, "https://n1:9603"),
            ("[::]:9603", "fd00::5", Off, "http://[fd00::5]:9603"),
        ] {
            let listener = listener.parse().expect("an address");
            let url = url(listener, advertise.parse().ok().as_ref(), tls);
            assert_eq!(url, format!("{origin}/console"));
        }
    }
}
