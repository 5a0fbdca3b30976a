//! The etcd client, over the HTTP/1.1 JSON gateway. A watch is a streaming response with one line
//! per event, which includes the value.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use serde_json::{Value as Json, json};

use super::http1::{chunk, head};
use super::{PubSubProtocol, Received, invalid};

const KEY: &str = "com.example.Fanout";

/// Clients of one key.
#[derive(Debug, Default)]
pub(super) struct Etcd {
    /// The latest value, in the gateway's Base64 encoding.
    value: String,
    /// Whether each subscriber has received its response headers.
    is_watching: Vec<bool>,
    line: Vec<u8>,
}

impl Etcd {
    /// Parses one event, which spans one or more chunks and ends with a newline.
    fn parse_event(&mut self, bytes: &[u8]) -> io::Result<Option<(Received, usize)>> {
        self.line.clear();
        let mut at = 0;
        while let Some((data, len)) = chunk(&bytes[at..])? {
            self.line.extend_from_slice(data);
            at += len;
            if data.ends_with(b"\n") {
                return Ok(Some((self.parse_line()?, at)));
            }
        }
        Ok(None)
    }

    fn parse_line(&self) -> io::Result<Received> {
        let event = parsed(&self.line)?;
        let result = &event["result"];
        if result["created"] == true {
            return Ok(Received::Ready(0));
        }
        let Some(kv) = result["events"].get(0).map(|event| &event["kv"]) else {
            return Err(invalid(event.to_string()));
        };
        let version = kv["mod_revision"].as_str().and_then(|text| text.parse().ok());
        let is_expected = kv["value"].as_str() == Some(&self.value);
        Ok(match version {
            Some(version) if is_expected => Received::Value(version),
            _ => Received::Wrong,
        })
    }
}

impl PubSubProtocol for Etcd {
    fn subscribe(&mut self, subscriber: usize, out: &mut Vec<u8>) {
        self.is_watching.resize(subscriber + 1, false);
        let watch = json!({"create_request": {"key": BASE64.encode(KEY)}});
        post("/v3/watch", &watch, out);
    }

    fn publish(&mut self, _: u64, text: &str, out: &mut Vec<u8>) {
        self.value = BASE64.encode(text);
        let put = json!({"key": BASE64.encode(KEY), "value": self.value});
        post("/v3/kv/put", &put, out);
    }

    fn ping(&mut self, out: &mut Vec<u8>) {
        out.extend_from_slice(b"GET /health HTTP/1.1\r\nHost: etcd\r\n\r\n");
    }

    fn parse_message(
        &mut self,
        connection: usize,
        bytes: &[u8],
        _: &mut Vec<u8>,
    ) -> io::Result<Option<(Received, usize)>> {
        if connection != super::PUBLISHER && self.is_watching[connection] {
            return self.parse_event(bytes);
        }
        let Some(head) = head(bytes)? else {
            return Ok(None);
        };
        let Some(content_len) = head.content_len else {
            self.is_watching[connection] = true;
            return Ok(Some((Received::Nothing, head.len)));
        };
        let end = head.len + content_len;
        let Some(body) = bytes.get(head.len..end) else {
            return Ok(None);
        };
        let response = parsed(body)?;
        let received = match (response.get("health"), response.get("header")) {
            (Some(health), _) if health == "true" => Received::Pong,
            (None, Some(_)) => Received::Nothing,
            _ => return Err(invalid(response.to_string())),
        };
        Ok(Some((received, end)))
    }
}

fn parsed(json: &[u8]) -> io::Result<Json> {
    serde_json::from_slice(json)
        .map_err(|error| invalid(format!("{error}: {}", String::from_utf8_lossy(json))))
}

fn post(path: &str, body: &Json, out: &mut Vec<u8>) {
    let body = body.to_string();
    let head =
        format!("POST {path} HTTP/1.1\r\nHost: etcd\r\nContent-Length: {}\r\n\r\n", body.len());
    out.extend_from_slice(head.as_bytes());
    out.extend_from_slice(body.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_in_two_chunks_is_one_delivery() {
        let mut etcd = Etcd::default();
        etcd.subscribe(1, &mut Vec::new());
        etcd.publish(7, "seven", &mut Vec::new());
        let head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n";
        let received = etcd.parse_message(1, head, &mut Vec::new()).expect("no fault");
        assert_eq!(received, Some((Received::Nothing, head.len())));

        let event = r#"{"result":{"events":[{"kv":{"mod_revision":"42","value":"c2V2ZW4="}}]}}"#;
        let bytes = format!("{:x}\r\n{event}\r\n1\r\n\n\r\n", event.len());
        let bytes = bytes.as_bytes();
        for len in 0..bytes.len() {
            let received = etcd.parse_message(1, &bytes[..len], &mut Vec::new());
            assert_eq!(received.expect("no fault"), None);
        }

        let received = etcd.parse_message(1, bytes, &mut Vec::new()).expect("no fault");
        assert_eq!(received, Some((Received::Value(42), bytes.len())));
    }
}
