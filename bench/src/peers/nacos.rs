//! Nacos clients for Rollcall, r-nacos and Nacos itself: Nacos 2 over gRPC, and heartbeats over HTTP.
//!
//! The published value is split across the metadata of a service's instances. The server pushes the
//! whole service on a stream, and clients acknowledge each push.

mod blocking;
mod connection;
pub(crate) mod payload;
mod peaks;
mod rates;

use std::io;

use memchr::memmem::Finder;
use serde_json::{Value as Json, json};

use super::http2::first_frame;
use super::{PUBLISHER, PubSubProtocol, Received};
pub(crate) use blocking::BlockingClient;
use connection::Connection;
use payload::{Marker, TEXT};
pub(crate) use peaks::{PeakClients, PeakOperation};
pub(crate) use rates::{Heartbeats, Registrations};

const SERVICE: &str = "com.example.Fanout";
const GROUP: &str = "DEFAULT_GROUP";

static VERSION: Marker = Marker::new(|| Finder::new(r#""lastRefTime":"#));

/// Clients of one service.
#[derive(Debug)]
pub(super) struct Nacos {
    expected: ExpectedList,
    clients: Vec<Client>,
}

#[derive(Debug)]
struct Client {
    connection: Connection,
    last: LastPush,
}

/// The last change that a subscriber has received, or 0, and its version.
#[derive(Debug, Default)]
struct LastPush {
    change: u64,
    version: Option<i64>,
}

/// The list that subscribers must receive.
#[derive(Debug)]
struct ExpectedList {
    instances: usize,
    /// Whether the server keeps the order of the instances, and repeats only its last push.
    is_strict: bool,
    change: u64,
    /// The part of the value that each instance has.
    parts: Vec<String>,
    previous_parts: Vec<String>,
}

impl Nacos {
    /// Creates clients for a service with the given number of instances.
    pub(super) fn new(instances: usize, is_strict: bool) -> Self {
        let expected = ExpectedList {
            instances,
            is_strict,
            change: 0,
            parts: Vec::new(),
            previous_parts: Vec::new(),
        };
        Self { expected, clients: Vec::new() }
    }

    /// Opens the next connection.
    fn open(&mut self, out: &mut Vec<u8>) {
        self.clients.push(Client { connection: Connection::open(out), last: LastPush::default() });
    }

    /// Appends the registration of all instances, each with its part of the value.
    fn register(&mut self, out: &mut Vec<u8>) {
        let instances = (0..self.expected.instances).map(|number| {
            let part = self.expected.parts.get(number);
            let metadata = part.map_or_else(|| json!({}), |part| json!({ "text": part }));
            instance(number, SERVICE, metadata)
        });
        let instances: Vec<_> = instances.collect();
        let mut request = json!({
            "module": "naming", "requestId": "2", "namespace": "public", "serviceName": SERVICE, "groupName": GROUP,
        });
        let kind = match &instances[..] {
            [one] => {
                request["type"] = "registerInstance".into();
                request["instance"] = one.clone();
                "InstanceRequest"
            }
            _ => {
                request["type"] = "batchRegisterInstance".into();
                request["instances"] = instances.into();
                "BatchInstanceRequest"
            }
        };
        self.clients[PUBLISHER].connection.call(kind, &request, out);
    }
}

impl PubSubProtocol for Nacos {
    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        self.open(out);
        // Metadata from an instance's first registration is kept forever. Register without any, so
        // that it can change later.
        self.register(out);
    }

    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>) {
        self.open(out);
        let request = json!({
            "module": "naming", "requestId": "1", "namespace": "public", "serviceName": SERVICE, "groupName": GROUP,
            "subscribe": true, "clusters": "",
        });
        let connection = &mut self.clients[subscriber].connection;
        connection.call("SubscribeServiceRequest", &request, out);
    }

    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>) {
        self.expected.set(change, text);
        self.register(out);
    }

    /// The server probes a client after 20 s of silence and drops it 3 s later.
    fn must_ping(&self) -> bool {
        true
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        self.ping_from(PUBLISHER, out);
    }

    fn ping_from(&mut self, connection: usize, out: &mut Vec<u8>) {
        let request = json!({"module": "internal", "requestId": "3"});
        let connection = &mut self.clients[connection].connection;
        connection.call("HealthCheckRequest", &request, out);
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        let Some((incoming, len)) = first_frame(bytes)? else {
            return Ok(None);
        };
        let Client { connection, last } = &mut self.clients[connection];
        let mut received = Received::Nothing;
        connection.on_frame(&incoming, out, |kind, body| {
            let meaning = match kind {
                b"NotifySubscriberRequest" => self.expected.check(body, last),
                b"SubscribeServiceResponse" => Received::Ready(0),
                b"HealthCheckResponse" => Received::Pong,
                b"ClientDetectionRequest" | b"InstanceResponse" | b"BatchInstanceResponse" => {
                    Received::Nothing
                }
                _ => Received::Wrong,
            };
            if meaning != Received::Nothing {
                received = meaning;
            }
        })?;
        Ok(Some((received, len)))
    }
}

impl ExpectedList {
    fn set(&mut self, change: u64, text: &str) {
        let len = text.len().div_ceil(self.instances).max(1);
        let parts = text.as_bytes().chunks(len).map(String::from_utf8_lossy);
        self.previous_parts = std::mem::replace(&mut self.parts, parts.map(String::from).collect());
        self.change = change;
    }

    /// Checks a push to a subscriber that has received the changes up to `last`.
    fn check(&self, push: &[u8], last: &mut LastPush) -> Received {
        let version = version(push);
        // Rollcall pushes a change again that closely followed the response to a subscription.
        let last_parts =
            if last.change == self.change { &self.parts } else { &self.previous_parts };
        if last.change > 0 && last.version == version && self.has_parts(push, last_parts) {
            return Received::Nothing;
        }
        if self.change > 0 && self.has_parts(push, &self.parts) {
            let is_repeated = last.change == self.change;
            *last = LastPush { change: self.change, version };
            return match (self.is_strict, is_repeated) {
                (true, _) => version.map_or(Received::Wrong, Received::Value),
                (false, true) => Received::Nothing,
                (false, false) => Received::Value(self.change.cast_signed()),
            };
        }
        let has_value = TEXT.find(push).is_some();
        // The push that follows a subscription may arrive after the first change was published.
        let is_initial = !has_value && last.change == 0;
        if is_initial || has_value && !self.is_strict { Received::Nothing } else { Received::Wrong }
    }

    fn has_parts(&self, push: &[u8], parts: &[String]) -> bool {
        let pushed = payload::strings(&TEXT, push);
        let expected = parts.iter().map(String::as_bytes);
        if self.is_strict {
            return pushed.eq(expected);
        }
        let (mut pushed, mut expected): (Vec<_>, Vec<_>) = (pushed.collect(), expected.collect());
        pushed.sort_unstable();
        expected.sort_unstable();
        pushed == expected
    }
}

fn version(push: &[u8]) -> Option<i64> {
    let rest = payload::after(&VERSION, push)?;
    let digits = rest.iter().take_while(|byte| byte.is_ascii_digit()).count();
    str::from_utf8(&rest[..digits]).ok()?.parse().ok()
}

/// A different IP address for each instance.
fn ip(number: usize) -> String {
    format!("10.0.{}.{}", number / 200 % 256, number % 200 + 10)
}

/// Builds the JSON of an instance registration.
fn instance(number: usize, service: &str, metadata: Json) -> Json {
    json!({
        "ip": ip(number), "port": 12200, "weight": 1.0, "healthy": true, "enabled": true, "ephemeral": true,
        "clusterName": "DEFAULT", "serviceName": service, "metadata": metadata,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The meaning of consecutive pushes to one subscriber, after change 7 has published `ab`.
    fn meanings(is_strict: bool, pushes: &[&[&str]]) -> Vec<Received> {
        let mut expected = Nacos::new(2, is_strict).expected;
        expected.set(7, "ab");
        let mut received = LastPush::default();
        let check = |parts: &&[&str]| {
            let hosts: Vec<_> = parts.iter().map(|part| json!({"text": part})).collect();
            let push = json!({"lastRefTime": 42, "hosts": hosts}).to_string();
            expected.check(push.as_bytes(), &mut received)
        };
        pushes.iter().map(check).collect()
    }

    #[test]
    fn only_the_initial_push_of_rollcall_may_lack_the_value() {
        let found = meanings(true, &[&[], &["a"], &["a", "b"], &["b", "a"], &[]]);

        use Received::{Nothing, Value, Wrong};
        assert_eq!(found, [Nothing, Wrong, Value(42), Wrong, Wrong]);
    }

    #[test]
    fn the_last_push_may_come_again_with_the_same_version_and_content() {
        let (mut expected, mut last) = (Nacos::new(1, true).expected, LastPush::default());
        let mut check = |expected: &ExpectedList, version: i64, text: &str| {
            let push = json!({"lastRefTime": version, "hosts": [{"text": text}]}).to_string();
            expected.check(push.as_bytes(), &mut last)
        };
        expected.set(1, "a");
        assert_eq!(check(&expected, 10, "a"), Received::Value(10));
        assert_eq!(check(&expected, 10, "a"), Received::Nothing);
        expected.set(2, "b");
        assert_eq!(check(&expected, 10, "a"), Received::Nothing);
        assert_eq!(check(&expected, 10, "x"), Received::Wrong);
        assert_eq!(check(&expected, 11, "b"), Received::Value(11));
        assert_eq!(check(&expected, 10, "a"), Received::Wrong);
    }

    #[test]
    fn another_server_may_reorder_instances_and_repeat_pushes() {
        let found = meanings(false, &[&["x", "y"], &["b", "a"], &["a", "b"], &[]]);

        use Received::{Nothing, Value, Wrong};
        assert_eq!(found, [Nothing, Value(7), Nothing, Wrong]);
    }
}
