//! A client of the `/v1` API's server-sent events.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{SocketAddr, TcpStream};

use serde_json::Value as Json;

use crate::WAIT_TIMEOUT;

/// The sorted values of a list of providers.
pub fn values(providers: &Json) -> Vec<&str> {
    let providers = providers.as_array().expect("a list");
    let values = providers.iter().map(|it| it["value"].as_str());
    let mut values: Vec<_> = values.map(|it| it.expect("a text")).collect();
    values.sort_unstable();
    values
}

/// An event stream of one service.
#[derive(Debug)]
pub struct SseStream {
    socket: BufReader<TcpStream>,
    /// The provider values after applying all events received so far.
    pub values: Vec<String>,
    /// The version of the last event.
    pub version: String,
}

impl SseStream {
    /// Subscribes without a known version.
    pub fn subscribe(node: SocketAddr, path: &str) -> Self {
        Self::resume(node, path, "", Vec::new())
    }

    /// Resumes a stream from `version`, at which the providers were `values`.
    pub fn resume(node: SocketAddr, path: &str, version: &str, values: Vec<String>) -> Self {
        let mut socket = TcpStream::connect(node).expect("an open port");
        socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a socket");
        let head = format!(
            "GET {path} HTTP/1.1\r\nHost: {node}\r\nAccept: text/event-stream\r\nLast-Event-ID: {version}\r\n\r\n"
        );
        socket.write_all(head.as_bytes()).expect("a write");
        Self { socket: BufReader::new(socket), values, version: version.to_owned() }
    }

    /// Waits for the next event, applies it and returns the provider values.
    #[expect(clippy::should_implement_trait, reason = "the result borrows from the stream")]
    pub fn next(&mut self) -> Vec<&str> {
        let mut lines = self.socket.by_ref().lines().map(|line| line.expect("a line"));
        let json = lines.find_map(|line| line.strip_prefix("data: ").map(str::to_owned));
        let event: Json = serde_json::from_str(&json.expect("an event")).expect("JSON");
        let named = |what: &str| event[what].as_array().map(|_| values(&event[what]));
        match named("providers") {
            Some(all) => self.values = all.into_iter().map(str::to_owned).collect(),
            None => {
                assert_eq!(event["after"], *self.version);
                let gone = named("gone").expect("a list");
                self.values.retain(|value| !gone.contains(&value.as_str()));
                let came = named("came").expect("a list");
                self.values.extend(came.into_iter().map(str::to_owned));
            }
        }
        self.values.sort_unstable();
        self.version = event["version"].as_str().expect("a text").to_owned();
        self.values.iter().map(String::as_str).collect()
    }
}
