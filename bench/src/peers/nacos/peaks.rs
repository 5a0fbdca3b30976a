//! Nacos gRPC clients that repeat one operation on services with ten instances.
//!
//! Each client has a service of its own, and is also a provider of the next nine. Its first request
//! is that setup, so all lists are complete once every client has had one response.

use std::io;
use std::ops::Range;

use memchr::memmem::{self, Finder};
use serde_json::{Value as Json, json};

use super::connection::Connection;
use super::payload::{self, Marker, TEXT};
use super::{GROUP, instance};
use crate::harness::clients::Address;
use crate::harness::request_load::RequestProtocol;
use crate::harness::target::Target;
use crate::peers::{http2, invalid};

/// The providers of a service, and its subscribers, if there are that many clients.
const CLIENTS_PER_SERVICE: usize = 10;
/// The value of an instance before its first change. Later values have the same length.
const INITIAL_VALUE: &str = "----------------";

static IP: Marker = Marker::new(|| Finder::new(r#""ip":""#));

/// What the clients repeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PeakOperation {
    /// Change the instance in the client's own service.
    Register,
    /// Query the services in turn.
    Query,
    /// Change that instance, and wait for its push. Every provider is also a subscriber.
    Push,
}

/// The clients of one thread.
#[derive(Debug)]
pub(crate) struct PeakClients {
    operation: PeakOperation,
    clients: Vec<Client>,
    changes: u64,
    /// The registrations, queries or pushes so far.
    pub(crate) completed: usize,
}

#[derive(Debug, Default)]
struct Client {
    connection: Connection,
    service: String,
    query: Vec<u8>,
    registration: Vec<u8>,
    /// Where `registration` has the value.
    value: Range<usize>,
    requests: usize,
    open_calls: usize,
    is_awaiting_push: bool,
}

impl PeakClients {
    /// Creates one client for each of these service numbers.
    pub(crate) fn new(operation: PeakOperation, services: Range<usize>) -> Self {
        Self { operation, clients: services.map(Client::new).collect(), changes: 0, completed: 0 }
    }

    fn list_len(&self) -> usize {
        self.clients.len().min(CLIENTS_PER_SERVICE)
    }

    fn setup_calls(&self, client: usize) -> Vec<Vec<u8>> {
        let mut calls = vec![self.clients[client].registration.clone()];
        for offset in 0..self.list_len() {
            let service = &self.clients[(client + offset) % self.clients.len()].service;
            if offset > 0 {
                calls.push(registration(service, offset, json!({})));
            }
            if self.operation == PeakOperation::Push {
                let fields = json!({"subscribe": true, "clusters": ""});
                calls.push(request("SubscribeServiceRequest", service, fields));
            }
        }
        calls
    }
}

impl RequestProtocol for PeakClients {
    fn address(target: &Target) -> io::Result<Address> {
        Ok(target.address)
    }

    fn write_handshake(&mut self, connection: usize, out: &mut Vec<u8>) {
        self.clients[connection].connection = Connection::open(out);
    }

    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>) {
        let number = self.clients[connection].requests;
        let calls = if number == 0 {
            self.setup_calls(connection)
        } else if self.operation == PeakOperation::Query {
            vec![self.clients[(connection + number) % self.clients.len()].query.clone()]
        } else {
            self.changes += 1;
            let (client, value) = (&mut self.clients[connection], format!("{:016x}", self.changes));
            client.registration[client.value.clone()].copy_from_slice(value.as_bytes());
            client.is_awaiting_push = self.operation == PeakOperation::Push;
            vec![client.registration.clone()]
        };
        let client = &mut self.clients[connection];
        client.requests += 1;
        client.open_calls = calls.len();
        for call in calls {
            client.connection.call_encoded(call, out);
        }
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(usize, bool)>> {
        let Some((incoming, len)) = http2::first_frame(bytes)? else {
            return Ok(None);
        };
        let (expected, operation) = (self.list_len(), self.operation);
        let client = &mut self.clients[connection];
        let was_waiting = client.is_waiting();
        let (mut responses, mut pushes, mut wrong_len) = (0, 0, None);
        let awaited = &client.registration[client.value.clone()];
        client.connection.on_frame(&incoming, out, |kind, body| {
            let change = pushed_change(kind, body);
            responses += usize::from(kind.ends_with(b"Response"));
            pushes += usize::from(change.is_some());
            client.is_awaiting_push &= change != Some(awaited);
            if change.is_some() || kind == b"QueryServiceResponse" {
                let listed = IP.find_iter(body).count();
                wrong_len = wrong_len.or((listed != expected).then_some(listed));
            }
        })?;
        if let Some(listed) = wrong_len {
            return Err(invalid(format!("a list has {listed} instances: expected {expected}")));
        }
        client.open_calls = client.open_calls.saturating_sub(responses);
        self.completed += if operation == PeakOperation::Push { pushes } else { responses };
        Ok(Some((len, was_waiting && !client.is_waiting())))
    }
}

impl Client {
    fn new(number: usize) -> Self {
        let service = format!("com.example.Peak{number}");
        let registration = registration(&service, 0, json!({"text": INITIAL_VALUE}));
        let at = memmem::find(&registration, INITIAL_VALUE.as_bytes()).expect("it was written");
        let fields = json!({"cluster": "", "healthyOnly": false, "udpPort": 0});
        Self {
            query: request("ServiceQueryRequest", &service, fields),
            value: at..at + INITIAL_VALUE.len(),
            service,
            registration,
            ..Self::default()
        }
    }

    fn is_waiting(&self) -> bool {
        self.open_calls > 0 || self.is_awaiting_push
    }
}

/// The value in a push, unless the push belongs to the setup.
fn pushed_change<'a>(kind: &[u8], body: &'a [u8]) -> Option<&'a [u8]> {
    if kind != b"NotifySubscriberRequest" {
        return None;
    }
    payload::strings(&TEXT, body).next().filter(|&value| value != INITIAL_VALUE.as_bytes())
}

fn registration(service: &str, number: usize, metadata: Json) -> Vec<u8> {
    let fields =
        json!({"type": "registerInstance", "instance": instance(number, service, metadata)});
    request("InstanceRequest", service, fields)
}

fn request(kind: &str, service: &str, mut fields: Json) -> Vec<u8> {
    fields["module"] = "naming".into();
    fields["requestId"] = "2".into();
    fields["namespace"] = "public".into();
    fields["groupName"] = GROUP.into();
    fields["serviceName"] = service.into();
    payload::encode(kind, fields.to_string().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::super::connection::PUSH_STREAM;
    use super::*;

    /// Pushes a list to the first client. Returns whether that ends its request.
    fn push(clients: &mut PeakClients, value: &str, instances: usize) -> io::Result<bool> {
        let hosts = vec![json!({"ip": "10.0.0.1", "text": value}); instances];
        let (body, mut bytes) = (json!({"hosts": hosts}).to_string(), Vec::new());
        let encoded = payload::encode("NotifySubscriberRequest", body.as_bytes());
        http2::message(PUSH_STREAM, &encoded, false, &mut bytes);
        Ok(clients.parse_message(0, &bytes, &mut Vec::new())?.expect("a whole frame").1)
    }

    #[test]
    fn a_change_ends_with_its_own_complete_push() {
        let mut clients = PeakClients::new(PeakOperation::Push, 0..2);
        clients.write_request(0, &mut Vec::new());
        clients.write_request(0, &mut Vec::new());
        clients.clients[0].open_calls = 0;

        assert!(!push(&mut clients, INITIAL_VALUE, 1).expect("part of the setup"));
        assert!(!push(&mut clients, "0000000000000002", 2).expect("complete"));
        assert!(push(&mut clients, "0000000000000001", 2).expect("complete"));
        assert_eq!(clients.completed, 2);
        assert!(push(&mut clients, "0000000000000003", 1).is_err());
    }
}
