//! Matches the address that an operator searches for against clients and published values.

use std::net::{IpAddr, SocketAddr, SocketAddrV4};

use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::publisher::Publisher;
use serde::{Deserialize, Serialize};

/// A parsed search text. All spellings of an IP address or a host name are equal.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressSearch {
    text: String,
    pattern: Pattern,
    /// The host of the pattern, if it is an IP address.
    ip: Option<IpAddr>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
enum Pattern {
    /// One port of a host.
    Exact(InstanceAddress),
    /// All ports of a host, in canonical form.
    Host(String),
    /// The hosts that start with this text, which ends with a dot: `10.0.`.
    Prefix(String),
}

impl AddressSearch {
    /// Parses a host, `HOST:PORT`, a prefix that ends with a dot, or a whole published value.
    pub fn new(text: &str) -> Self {
        let text = text.trim();
        let is_ip = without_brackets(text).parse::<IpAddr>().is_ok();
        let pattern = match InstanceAddress::of_text(text) {
            Some(address) if !is_ip => Pattern::Exact(address),
            _ if text.ends_with('.') => Pattern::Prefix(text.to_ascii_lowercase()),
            _ => Pattern::Host(canonical_host(text)),
        };
        let ip = match &pattern {
            Pattern::Exact(address) => address.host().parse().ok(),
            Pattern::Host(host) => host.parse().ok(),
            Pattern::Prefix(_) => None,
        };
        Self { text: text.to_owned(), pattern, ip }
    }

    /// Whether a publisher's client connects from the address, or one of its values names it.
    pub fn matches_publisher(&self, publisher: &Publisher) -> bool {
        let mut values = publisher.boxes.texts().flatten();
        self.matches_client(publisher.address.into())
            || values.any(|value| self.matches_value(&value.to_string_lossy()))
    }

    /// Whether a client connects from the address.
    pub fn matches_client(&self, client: SocketAddr) -> bool {
        let ip = client.ip().to_canonical();
        match &self.pattern {
            Pattern::Exact(exact) => self.ip == Some(ip) && exact.port() == client.port(),
            Pattern::Host(_) => self.ip == Some(ip),
            Pattern::Prefix(prefix) => ip.to_string().starts_with(prefix),
        }
    }

    /// Whether a published value names the address. A value need not have a port.
    pub fn matches_value(&self, value: &str) -> bool {
        // Most values have this form, which has one reading and needs no text of its host.
        let bare = authority(value);
        if let Ok(address) = bare.parse::<SocketAddrV4>() {
            return value == self.text || self.matches_client(address.into());
        }
        let address = InstanceAddress::of_text(value);
        let host = || match &address {
            Some(address) if bare.parse::<IpAddr>().is_err() => address.host(),
            _ => canonical_host(bare),
        };
        value == self.text
            || match &self.pattern {
                Pattern::Exact(exact) => address.as_ref() == Some(exact),
                // An IPv6 address with a port and no brackets can also be read as a longer address.
                Pattern::Host(wanted) => {
                    host() == *wanted || address.as_ref().is_some_and(|it| it.host() == *wanted)
                }
                Pattern::Prefix(prefix) => host().starts_with(prefix),
            }
    }
}

/// A value without its scheme, path and query.
fn authority(value: &str) -> &str {
    let end = value.bytes().position(|it| matches!(it, b'?' | b'/')).unwrap_or(value.len());
    if !value[end..].starts_with('/') {
        return &value[..end];
    }
    let value = value.split('?').next().unwrap_or_default();
    let value = value.split_once("://").map_or(value, |(_, rest)| rest);
    value.split('/').next().unwrap_or_default()
}

fn without_brackets(host: &str) -> &str {
    let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
    bare.unwrap_or(host)
}

fn canonical_host(host: &str) -> String {
    match without_brackets(host).parse::<IpAddr>() {
        Ok(ip) => ip.to_canonical().to_string(),
        Err(_) => host.to_ascii_lowercase(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_is_found_by_its_host_its_port_or_a_prefix() {
        for (search, value, is_match) in [
            ("10.0.0.7", "10.0.0.7:12200?weight=2", true),
            ("10.0.0.7", "bolt://10.0.0.7:12200/a", true),
            ("10.0.0.7", "http://10.0.0.7/health", true),
            ("10.0.0.7", "[::ffff:10.0.0.7]:80", true),
            ("10.0.0.7", "10.0.0.70:80", false),
            ("10.0.0.7", "10.0.0.8:80?via=10.0.0.7", false),
            ("10.0.0.7:80", "10.0.0.7:80?a=b", true),
            ("10.0.0.7:80", "10.0.0.7:8080", false),
            ("10.0.", "10.0.3.4:80", true),
            ("10.0.", "10.10.0.4:80", false),
            ("DB.example", "db.EXAMPLE:5432", true),
            ("fe80::1", "[FE80:0::1]:80", true),
            ("[fe80::1]", "fe80::1:80", true),
            ("fe80::1:2", "fe80::1:2", true),
            ("[fe80::1]:80", "[fe80::1]:81", false),
            ("any text/at all", "any text/at all", true),
            ("é", "", false),
        ] {
            let found = AddressSearch::new(search).matches_value(value);
            assert_eq!(found, is_match, "{search} in {value}");
        }
    }

    #[test]
    fn a_client_is_found_by_any_spelling_of_its_address() {
        for (search, client, is_match) in [
            ("10.0.0.7", "10.0.0.7:80", true),
            ("::ffff:a00:7", "10.0.0.7:80", true),
            ("10.0.0.7:80", "[::ffff:10.0.0.7]:80", true),
            ("10.0.0.7:81", "10.0.0.7:80", false),
            ("10.0.0.7", "10.0.0.70:80", false),
            ("10.0.", "[::ffff:10.0.0.7]:80", true),
            ("10.1.", "10.0.0.7:80", false),
            ("FE80:0::1", "[fe80::1%2]:80", true),
            ("[fe80::1]:80", "[fe80::1]:80", true),
            ("db.example:80", "10.0.0.7:80", false),
        ] {
            let found = AddressSearch::new(search).matches_client(client.parse().unwrap());
            assert_eq!(found, is_match, "{search} for {client}");
        }
    }
}
