//! The host and port of an instance, in one canonical form.

use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::message::{Message, ToMessage};
use crate::model::publisher::Publisher;
use crate::nacos::instance::{InstanceText, is_host};
use crate::{limits, message};

/// Where an instance accepts calls. All spellings of an IP address or a host name are equal.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct InstanceAddress {
    host: Host,
    port: u16,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum Host {
    Ip(IpAddr),
    /// In lower case.
    Name(Box<str>),
}

impl InstanceAddress {
    /// Returns `None` unless `host` is an IP address or a host name.
    pub fn new(host: &str, port: u16) -> Option<Self> {
        let bare = host.strip_prefix('[').and_then(|it| it.strip_suffix(']'));
        let host = bare.unwrap_or(host);
        let host = match host.parse::<IpAddr>() {
            Ok(ip) => Host::Ip(ip.to_canonical()),
            Err(_) if is_host(host) && host.len() <= limits::NAME_BYTES_MAX => {
                Host::Name(host.to_ascii_lowercase().into())
            }
            Err(_) => return None,
        };
        Some(Self { host, port })
    }

    /// The address in a published value, if it has one.
    pub fn of_text(published: &str) -> Option<Self> {
        let text = InstanceText::parse(published)?;
        Self::new(text.host, text.port)
    }

    /// The addresses in the values of a publisher.
    pub fn all_of(publisher: &Publisher) -> impl Iterator<Item = Self> {
        let texts = publisher.boxes.texts().flatten();
        texts.filter_map(|text| Self::of_text(&text.to_string_lossy()))
    }

    /// The number of a publisher's values that have this address.
    pub fn count_in(&self, publisher: &Publisher) -> usize {
        Self::all_of(publisher).filter(|it| it == self).count()
    }

    /// The IP address without brackets, or the host name.
    pub fn host(&self) -> String {
        match &self.host {
            Host::Ip(ip) => ip.to_string(),
            Host::Name(name) => name.to_string(),
        }
    }

    pub fn port(&self) -> u16 {
        self.port
    }
}

impl ToMessage for InstanceAddress {
    fn to_message(&self) -> Message {
        Message::verbatim(self)
    }
}

impl fmt::Display for InstanceAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host() {
            host if host.contains(':') => write!(f, "[{host}]:{}", self.port),
            host => write!(f, "{host}:{}", self.port),
        }
    }
}

impl FromStr for InstanceAddress {
    type Err = Message;

    fn from_str(text: &str) -> Result<Self, Message> {
        Self::of_text(text).ok_or_else(|| {
            let start = &text[..text.floor_char_boundary(limits::NAME_BYTES_MAX)];
            message!("address_invalid", "invalid address {start:?}: expected HOST:PORT", start)
        })
    }
}

impl TryFrom<String> for InstanceAddress {
    type Error = Message;

    fn try_from(text: String) -> Result<Self, Message> {
        text.parse()
    }
}

impl From<InstanceAddress> for String {
    fn from(address: InstanceAddress) -> Self {
        address.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_spellings_of_an_address_are_equal() {
        for (canonical, others) in [
            ("[fe80::1]:80", ["FE80:0:0:0:0:0:0:1:80", "a://[fe80::01]:80/b"]),
            ("10.0.0.7:80", ["[::ffff:10.0.0.7]:80", "10.0.0.7:080?a=b:1"]),
            ("db.example:80", ["DB.Example:80", "http://db.example:80/"]),
        ] {
            let address: InstanceAddress = canonical.parse().unwrap();

            assert_eq!(address.to_string(), canonical);
            for other in others {
                assert_eq!(other.parse().as_ref(), Ok(&address), "{other}");
            }
        }
    }

    #[test]
    fn a_text_without_a_host_and_a_port_is_no_address() {
        let long = format!("{}:80", "é".repeat(limits::NAME_BYTES_MAX));
        for text in ["", "host", ":80", "a b:80", "host:65536", &long] {
            assert!(text.parse::<InstanceAddress>().is_err(), "{text}");
        }
    }
}
