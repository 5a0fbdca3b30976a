//! Client protocols of all measured servers behind one trait, so that the same loop can measure
//! each of them.

mod bolt;
mod etcd;
pub(crate) mod http1;
pub(crate) mod http2;
pub(crate) mod nacos;
mod nats;
mod redis;
mod watchers;
mod zookeeper;

use std::io::{self, ErrorKind};

use crate::harness::kind::Kind;

/// The index of the publisher's connection. Subscribers are numbered from 1.
pub(crate) const PUBLISHER: usize = 0;

/// The client protocol of one server, for a publisher and its subscribers, each on its own
/// connection.
pub(crate) trait PubSubProtocol {
    /// Appends the publisher's handshake.
    fn write_handshake(&mut self, _out: &mut Vec<u8>) {}

    /// Appends a subscriber's handshake and subscription.
    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>);

    /// Appends a request that publishes `text`, which every subscriber is then expected to receive.
    /// Changes are numbered from 1.
    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>);

    /// Appends a ping, whose response shows that the server has processed the publisher's earlier
    /// requests.
    fn ping(&mut self, out: &mut Vec<u8>);

    /// Appends a ping on any connection, to keep it open.
    fn ping_from(&mut self, _connection: usize, out: &mut Vec<u8>) {
        self.ping(out);
    }

    /// Whether the server closes connections that do not ping.
    fn must_ping(&self) -> bool {
        false
    }

    /// Parses the first message in `bytes`, if it is complete, and returns its meaning and length.
    /// Bytes appended to `out` are sent on the same connection.
    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>>;
}

/// The meaning of a received message for the measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Received {
    /// Nothing to count.
    Nothing,
    /// The subscription is active, with this initial version, or zero if there is no value yet.
    Ready(i64),
    /// The subscriber received the complete value of the latest change, with this version.
    Value(i64),
    /// The response to a ping.
    Pong,
    /// An unexpected message, such as a wrong value or an error.
    Wrong,
}

/// The number of instances in the service that Nacos clients subscribe to.
const INSTANCES: usize = 10;

/// Returns the client protocol for a server.
pub(crate) fn protocol_for(kind: Kind, subscribers: usize) -> Box<dyn PubSubProtocol> {
    match kind {
        Kind::Redis => Box::new(redis::Redis::default()),
        Kind::Etcd => Box::new(etcd::Etcd::default()),
        Kind::Zookeeper => Box::new(zookeeper::Zookeeper::default()),
        Kind::Rnacos => Box::new(nacos::Nacos::new(1, true)),
        Kind::ForNacos => Box::new(nacos::Nacos::new(INSTANCES, true)),
        Kind::RunningNacos => Box::new(nacos::Nacos::new(INSTANCES, false)),
        Kind::ForWatchers => Box::new(watchers::Watchers::default()),
        Kind::Nats => Box::new(nats::Nats::default()),
        _ => Box::new(bolt::Bolt::new(kind, subscribers)),
    }
}

/// The latest published value, for protocols that carry it verbatim.
#[derive(Debug, Default)]
struct LatestValue {
    change: i64,
    text: Vec<u8>,
}

impl LatestValue {
    fn set(&mut self, change: u64, text: &str) {
        self.change = i64::try_from(change).expect("a run ends");
        self.text.clear();
        self.text.extend_from_slice(text.as_bytes());
    }

    fn check(&self, text: &[u8]) -> Received {
        if text == self.text { Received::Value(self.change) } else { Received::Wrong }
    }
}

/// Returns the first complete line without its terminator, and its length including the terminator.
fn first_line(bytes: &[u8]) -> Option<(&[u8], usize)> {
    let end = bytes.iter().position(|&byte| byte == b'\n')?;
    let line = &bytes[..end];
    Some((line.strip_suffix(b"\r").unwrap_or(line), end + 1))
}

/// Parses a decimal number.
fn number(digits: &[u8]) -> io::Result<usize> {
    let text = std::str::from_utf8(digits).ok();
    text.and_then(|text| text.parse().ok())
        .ok_or_else(|| invalid(format!("{} is not a number", String::from_utf8_lossy(digits))))
}

fn invalid(reason: impl Into<String>) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason.into())
}
