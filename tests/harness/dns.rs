//! A raw DNS client over UDP and TCP. It keeps the case of names, and does not retry a truncated
//! answer.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

pub use hickory_proto::op::{Message, ResponseCode};
pub use hickory_proto::rr::RecordType;

use crate::addresses::free_port;
use crate::{Options, Rollcall, WAIT_TIMEOUT};

/// The server fails a query that has waited this long, which happens on a loaded host.
const SERVER_TIMEOUT: Duration = Duration::from_secs(2);

/// The DNS port of a node.
#[derive(Clone, Copy, Debug)]
pub struct DnsPort(pub SocketAddr);

impl DnsPort {
    /// Starts a node that serves DNS on a free port.
    pub fn start(options: Options) -> (Rollcall, Self) {
        let address = free_port(Ipv4Addr::LOCALHOST);
        (Rollcall::with(options.set("dns.listen", address)), Self(address))
    }

    /// Sends a query over UDP. Like a resolver, it repeats a query that is lost or times out.
    pub fn exchange(self, query: &[u8]) -> Vec<u8> {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let started_at = Instant::now();
            assert!(started_at < deadline, "no response to {query:?}");
            let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
            socket.set_read_timeout(Some(SERVER_TIMEOUT)).expect("a timeout");
            socket.send_to(query, self.0).expect("the query is sent");
            let mut response = vec![0; 65_535];
            if let Ok(length) = socket.recv(&mut response)
                && started_at.elapsed() < SERVER_TIMEOUT
            {
                response.truncate(length);
                return response;
            }
        }
    }

    /// Asks over UDP, without EDNS.
    pub fn ask(self, name: &str, kind: RecordType) -> Message {
        decode(&self.exchange(&encode_query(name, kind)))
    }

    /// The data of the answer records, sorted.
    pub fn records(self, name: &str, kind: RecordType) -> Vec<String> {
        sorted_answers(&self.ask(name, kind))
    }

    /// The code of the response to a query for addresses.
    pub fn code(self, name: &str) -> ResponseCode {
        self.ask(name, RecordType::A).metadata.response_code
    }

    /// Opens a TCP connection.
    pub fn connect(self) -> DnsStream {
        let stream = TcpStream::connect(self.0).expect("the node listens");
        stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a timeout");
        DnsStream(stream)
    }

    /// Asks over a new TCP connection. It repeats a query that times out.
    pub fn ask_over_tcp(self, name: &str, kind: RecordType) -> Message {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            let (started_at, mut stream) = (Instant::now(), self.connect());
            assert!(started_at < deadline, "no response for {name}");
            stream.send(&[encode_query(name, kind)]);
            let response = stream.receive();
            let has_failed = response
                .as_ref()
                .is_none_or(|it| it.metadata.response_code == ResponseCode::ServFail);
            if !has_failed || started_at.elapsed() < SERVER_TIMEOUT {
                return response.expect("a response");
            }
        }
    }
}

/// A TCP connection to a DNS port.
#[derive(Debug)]
pub struct DnsStream(pub TcpStream);

impl DnsStream {
    /// Sends the queries in one write. A closed connection shows in [`Self::receive`].
    pub fn send(&mut self, queries: &[Vec<u8>]) {
        let framed = queries.iter().map(|it| [&(it.len() as u16).to_be_bytes()[..], it].concat());
        let _ = self.0.write_all(&framed.flatten().collect::<Vec<_>>());
    }

    /// The next response, or `None` if the connection is closed.
    pub fn receive(&mut self) -> Option<Message> {
        let mut length = [0; 2];
        self.0.read_exact(&mut length).ok()?;
        let mut response = vec![0; u16::from_be_bytes(length).into()];
        self.0.read_exact(&mut response).ok()?;
        Some(decode(&response))
    }
}

/// A query with id 7 and the RD flag, without EDNS.
pub fn encode_query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.').chain([""]) {
        query.push(label.len() as u8);
        query.extend(label.bytes());
    }
    query.extend([u16::from(kind), 1].map(u16::to_be_bytes).as_flattened());
    query
}

/// Appends an OPT record that advertises `size`.
pub fn with_edns(mut query: Vec<u8>, size: u16) -> Vec<u8> {
    let [high, low] = size.to_be_bytes();
    query[11] += 1;
    query.extend([0, 0, 41, high, low, 0, 0, 0, 0, 0, 0]);
    query
}

/// Decodes a response.
pub fn decode(response: &[u8]) -> Message {
    Message::from_vec(response).expect("a valid response")
}

/// The data of a response's answer records, sorted.
pub fn sorted_answers(response: &Message) -> Vec<String> {
    let mut records: Vec<_> = response.answers.iter().map(|it| it.data.to_string()).collect();
    records.sort();
    records
}
