//! Clients of the `/v1` HTTP API. The publisher updates one of ten providers. Watchers receive
//! server-sent events: first the list, then added and removed providers.

use std::collections::VecDeque;
use std::io;

use memchr::memmem;

use super::http1::head;
use super::{LatestValue, PUBLISHER, PubSubProtocol, Received};

const SERVICE: &str = "/v1/services/com.example.Fanout";
/// The keepalive comment that watchers receive when nothing changes.
const KEEPALIVE: &[u8] = b":";
/// Providers that do not change.
const OTHERS: usize = 9;

/// Watchers of one service.
#[derive(Debug, Default)]
pub(super) struct Watchers {
    newest: LatestValue,
    /// The meaning of each pending response to the publisher, in order.
    awaited: VecDeque<Received>,
    watchers: Vec<WatcherState>,
}

/// The state of a watcher's connection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum WatcherState {
    #[default]
    Requested,
    HasHeaders,
    HasList,
}

impl Watchers {
    fn put(&mut self, provider: &str, text: &str, out: &mut Vec<u8>) {
        let len = text.len();
        let head = format!(
            "PUT {SERVICE}/{provider}?ttl=3600 HTTP/1.1\r\nHost: localhost\r\nContent-Length: {len}\r\n\r\n"
        );
        out.extend_from_slice(head.as_bytes());
        out.extend_from_slice(text.as_bytes());
        self.awaited.push_back(Received::Nothing);
    }

    /// Parses a response to the publisher.
    fn parse_response(&mut self, bytes: &[u8]) -> io::Result<Option<(Received, usize)>> {
        let Some(head) = head(bytes)? else {
            return Ok(None);
        };
        let end = head.len + head.content_len.unwrap_or_default();
        if bytes.len() < end {
            return Ok(None);
        }
        let received = self.awaited.pop_front();
        Ok(Some((received.unwrap_or(Received::Wrong), end)))
    }

    /// Parses an event, which ends with an empty line.
    fn parse_event(&mut self, connection: usize, bytes: &[u8]) -> Option<(Received, usize)> {
        let len = memmem::find(bytes, b"\n\n")? + 2;
        let event = &bytes[..len];
        if event.starts_with(KEEPALIVE) {
            return Some((Received::Nothing, len));
        }
        let former = std::mem::replace(&mut self.watchers[connection], WatcherState::HasList);
        let is_newest = memmem::find(event, &self.newest.text).is_some();
        let received = match (former, is_newest) {
            (WatcherState::HasHeaders, _) => Received::Ready(0),
            (_, true) => Received::Value(self.newest.change),
            (_, false) => Received::Wrong,
        };
        Some((received, len))
    }
}

impl PubSubProtocol for Watchers {
    fn write_handshake(&mut self, out: &mut Vec<u8>) {
        for number in 1..=OTHERS {
            self.put(&format!("10.0.0.{number}:12200"), "", out);
        }
    }

    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>) {
        self.watchers.resize(subscriber + 1, WatcherState::Requested);
        let request = format!(
            "GET {SERVICE} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n"
        );
        out.extend_from_slice(request.as_bytes());
    }

    fn publish(&mut self, change: u64, text: &str, out: &mut Vec<u8>) {
        self.newest.set(change, text);
        self.put("10.0.0.10:12200", text, out);
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        let request = "GET /nacos/v1/console/health/liveness HTTP/1.1\r\nHost: localhost\r\n\r\n";
        out.extend_from_slice(request.as_bytes());
        self.awaited.push_back(Received::Pong);
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        _: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        if connection == PUBLISHER {
            return self.parse_response(bytes);
        }
        if self.watchers[connection] != WatcherState::Requested {
            return Ok(self.parse_event(connection, bytes));
        }
        Ok(head(bytes)?.map(|head| {
            self.watchers[connection] = WatcherState::HasHeaders;
            (Received::Nothing, head.len)
        }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_event_is_the_list_and_each_further_one_a_change() {
        let mut watchers = Watchers::default();
        watchers.subscribe(1, &mut Vec::new());
        let next = |watchers: &mut Watchers, bytes: &[u8]| {
            for len in 0..bytes.len() {
                let received = watchers.parse_message(1, &bytes[..len], &mut Vec::new());
                assert_eq!(received.expect("no fault"), None);
            }
            let received = watchers.parse_message(1, bytes, &mut Vec::new()).expect("no fault");
            assert_eq!(received.expect("it is complete").1, bytes.len());
            received.map(|(received, _)| received)
        };

        let head = b"HTTP/1.1 200 OK\r\nconnection: close\r\n\r\n";
        assert_eq!(next(&mut watchers, head), Some(Received::Nothing));
        let list = b"data: {}\n\n";
        assert_eq!(next(&mut watchers, list), Some(Received::Ready(0)));

        watchers.publish(7, "seven", &mut Vec::new());
        let change = b"data: seven\n\n";
        assert_eq!(next(&mut watchers, change), Some(Received::Value(7)));
    }
}
