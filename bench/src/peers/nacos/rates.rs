//! Nacos clients that send one request after another: registrations over gRPC, and heartbeats over
//! HTTP.

use std::io;

use rollcall_cluster::admission::OVERLOADED;
use serde_json::json;

use super::connection::Connection;
use super::{GROUP, instance, ip, payload};
use crate::harness::clients::Address;
use crate::harness::request_load::RequestProtocol;
use crate::harness::target::Target;
use crate::peers::{http1, http2, invalid};

/// The placeholder for the changing digits.
const NUMBER: &str = "0000000000";

/// Clients that register an instance again and again, with a different value each time. Requests
/// are prepared, and only a few digits change.
#[derive(Debug)]
pub(crate) struct Registrations {
    clients: Vec<Registrant>,
}

#[derive(Debug)]
struct Registrant {
    connection: Connection,
    request: Vec<u8>,
    number_at: usize,
    sent: u32,
}

impl Registrations {
    /// Creates the clients, each with its own service.
    pub(crate) fn new(connections: usize) -> Self {
        let clients = (0..connections).map(|number| {
            let service = format!("com.example.Registration{number}");
            let request = json!({
                "module": "naming", "requestId": "2", "namespace": "public", "serviceName": service, "groupName": GROUP,
                "type": "registerInstance", "instance": instance(0, &service, json!({ "text": NUMBER })),
            });
            let request = payload::encode("InstanceRequest", request.to_string().as_bytes());
            let number_at = memchr::memmem::find(&request, NUMBER.as_bytes());
            Registrant {
                connection: Connection::default(),
                number_at: number_at.expect("it was written there"),
                request,
                sent: 0,
            }
        });
        Self { clients: clients.collect() }
    }
}

impl RequestProtocol for Registrations {
    fn address(target: &Target) -> io::Result<Address> {
        Ok(target.address)
    }

    fn write_handshake(&mut self, connection: usize, out: &mut Vec<u8>) {
        self.clients[connection].connection = Connection::open(out);
    }

    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>) {
        let client = &mut self.clients[connection];
        client.sent = client.sent.wrapping_add(1);
        let mut request = client.request.clone();
        let mut number = client.sent;
        for digit in request[client.number_at..][..NUMBER.len()].iter_mut().rev() {
            *digit = b'0' + (number % 10) as u8;
            number /= 10;
        }
        client.connection.call_encoded(request, out);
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
        let mut is_response = false;
        let connection = &mut self.clients[connection].connection;
        connection.on_frame(&incoming, out, |kind, _| {
            is_response |= kind == b"InstanceResponse";
        })?;
        Ok(Some((len, is_response)))
    }
}

/// Clients that send instance heartbeats over persistent HTTP connections.
#[derive(Debug)]
pub(crate) struct Heartbeats {
    requests: Vec<Vec<u8>>,
}

impl Heartbeats {
    /// Creates the clients, each for a different instance, spread over `services` services.
    pub(crate) fn new(connections: usize, services: usize) -> Self {
        let beat = |number: usize| {
            let (ip, service) = (ip(number), format!("G%40%40shop{}", number % services));
            let beat = format!(
                "%7B%22serviceName%22%3A%22{service}%22%2C%22ip%22%3A%22{ip}%22%2C%22port%22%3A80%2C%22weight%22%3A1%2C%22cluster%22%3A%22DEFAULT%22%2C%22metadata%22%3A%7B%7D%2C%22scheduled%22%3Atrue%7D"
            );
            let path = format!(
                "/nacos/v1/ns/instance/beat?namespaceId=public&serviceName={service}&beat={beat}"
            );
            format!("PUT {path} HTTP/1.1\r\nHost: localhost\r\nContent-Length: 0\r\n\r\n")
                .into_bytes()
        };
        Self { requests: (0..connections).map(beat).collect() }
    }
}

impl RequestProtocol for Heartbeats {
    /// Nacos closes a connection after 100 requests.
    const RECONNECTS: bool = true;

    fn address(target: &Target) -> io::Result<Address> {
        target.address_of_nacos_http()
    }

    fn write_request(&mut self, connection: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.requests[connection]);
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<Option<(usize, bool)>> {
        let Some((body, len)) = http1::response(bytes)? else {
            return Ok(None);
        };
        let has = |text: &str| memchr::memmem::find(&body, text.as_bytes()).is_some();
        if has("clientBeatInterval") {
            Ok(Some((len, true)))
        } else if has(OVERLOADED) {
            self.write_request(connection, out);
            Ok(Some((len, false)))
        } else {
            Err(invalid(String::from_utf8_lossy(&body)))
        }
    }
}
