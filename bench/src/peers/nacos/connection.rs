//! One gRPC connection of a Nacos client: its setup, its calls and the requests of the server.
//!
//! A server registers a connection some time after the setup request, and answers calls with error
//! 301 until then. Like the SDKs, the client holds back its calls until the server has acknowledged
//! the setup. Servers before Nacos 2.3 send no acknowledgement, so it also repeats a refused call.

use std::io;
use std::time::{Duration, Instant};

use rollcall_cluster::admission::OVERLOADED;
use serde_json::{Value as Json, json};

use super::payload::{self, SUCCESS};
use crate::peers::http2::{
    ACK, DATA, END_STREAM, Frame, GO_AWAY, HEADERS, PING, RESET, SETTINGS, call, first_message,
    frame, message, preface,
};
use crate::peers::invalid;

/// The stream of the server's requests, which is the first stream of every connection.
pub(super) const PUSH_STREAM: u32 = 1;
/// The error code for a call on a connection that the server has not registered.
const UNREGISTERED: u64 = 301;
/// How long such calls are repeated.
const RETRY_FOR: Duration = Duration::from_secs(10);

/// The client side of one connection.
#[derive(Debug, Default)]
pub(super) struct Connection {
    is_set_up: bool,
    /// The requests that wait for the setup.
    waiting: Vec<Vec<u8>>,
    started_calls: u32,
    /// The calls without a response.
    calls: Vec<Call>,
    /// The start of an incomplete message on the push stream.
    partial_push: Vec<u8>,
    first_refused_at: Option<Instant>,
}

#[derive(Debug)]
struct Call {
    stream: u32,
    request: Vec<u8>,
    partial_response: Vec<u8>,
}

impl Connection {
    /// Appends the first bytes of a connection.
    pub(super) fn open(out: &mut Vec<u8>) -> Self {
        preface(out);
        call(PUSH_STREAM, "/BiRequestStream/requestBiStream", out);
        // A server acknowledges only a setup that has an ability table.
        let setup = json!({
            "module": "internal", "clientVersion": "Nacos-Rust-Client:v1", "tenant": "",
            "labels": {"source": "sdk", "module": "naming"}, "abilityTable": {},
        });
        let setup = payload::encode("ConnectionSetupRequest", setup.to_string().as_bytes());
        message(PUSH_STREAM, &setup, false, out);
        let mut connection = Self::default();
        let check = payload::encode("ServerCheckRequest", br#"{"module":"internal"}"#);
        connection.start_call(check, out);
        connection
    }

    /// Appends a call, or holds it back until the connection is set up.
    pub(super) fn call(&mut self, kind: &str, request: &Json, out: &mut Vec<u8>) {
        self.call_encoded(payload::encode(kind, request.to_string().as_bytes()), out);
    }

    /// Like [`Self::call`], for an encoded payload.
    pub(super) fn call_encoded(&mut self, request: Vec<u8>, out: &mut Vec<u8>) {
        if self.is_set_up {
            self.start_call(request, out);
        } else {
            self.waiting.push(request);
        }
    }

    fn start_call(&mut self, request: Vec<u8>, out: &mut Vec<u8>) {
        self.started_calls += 1;
        let stream = PUSH_STREAM + 2 * self.started_calls;
        call(stream, "/Request/request", out);
        message(stream, &request, true, out);
        self.calls.push(Call { stream, request, partial_response: Vec::new() });
    }

    /// Handles a frame. `on_message` gets the type and the body of each successful response, and of
    /// each request of the server, which is acknowledged here. A call that is refused for good is an error.
    pub(super) fn on_frame(
        &mut self,
        incoming: &Frame<'_>,
        out: &mut Vec<u8>,
        mut on_message: impl FnMut(&[u8], &[u8]),
    ) -> io::Result<()> {
        let stream = incoming.stream;
        let index = self.calls.iter().position(|call| call.stream == stream);
        match (incoming.kind, index) {
            (DATA, Some(index)) => return self.on_response(index, incoming, out, &mut on_message),
            (DATA, None) if stream == PUSH_STREAM => {
                return self.on_pushed(incoming.payload, out, &mut on_message);
            }
            (HEADERS, _) if incoming.has(END_STREAM) && index.is_some() => {
                return Err(invalid(format!("call {stream} ended without a response")));
            }
            (HEADERS, _) if incoming.has(END_STREAM) && stream == PUSH_STREAM => {
                return Err(invalid("the server ended the stream of a connection"));
            }
            (SETTINGS, _) if !incoming.has(ACK) => frame(SETTINGS, ACK, 0, &[], out),
            (PING, _) if !incoming.has(ACK) => frame(PING, ACK, 0, incoming.payload, out),
            // A server may reset a call after its response.
            (RESET, None) if stream != PUSH_STREAM => {}
            (RESET | GO_AWAY, _) => {
                let reason = incoming.payload.escape_ascii();
                return Err(invalid(format!("the server ended call {stream}: {reason}")));
            }
            _ => {}
        }
        Ok(())
    }

    fn on_pushed(
        &mut self,
        data: &[u8],
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(&[u8], &[u8]),
    ) -> io::Result<()> {
        let mut joined = std::mem::take(&mut self.partial_push);
        let mut rest = join(&mut joined, data);
        while let Some((request, len)) = first_message(rest) {
            let (kind, body) = payload::decode(request)?;
            if kind == b"SetupAckRequest" {
                self.on_set_up(out);
            } else {
                message(PUSH_STREAM, &payload::acknowledgement(kind, body), false, out);
                on_message(kind, body);
            }
            rest = &rest[len..];
        }
        self.partial_push = rest.to_vec();
        Ok(())
    }

    fn on_response(
        &mut self,
        index: usize,
        incoming: &Frame<'_>,
        out: &mut Vec<u8>,
        on_message: &mut impl FnMut(&[u8], &[u8]),
    ) -> io::Result<()> {
        let mut joined = std::mem::take(&mut self.calls[index].partial_response);
        let data = join(&mut joined, incoming.payload);
        let Some((response, _)) = first_message(data) else {
            self.calls[index].partial_response = data.to_vec();
            return Ok(());
        };
        let Call { request, .. } = self.calls.swap_remove(index);
        let (kind, body) = payload::decode(response)?;
        if kind != b"ServerCheckResponse" && SUCCESS.find(body).is_some() {
            on_message(kind, body);
            return Ok(());
        }
        let json: Json = serde_json::from_slice(body).unwrap_or_default();
        if json["resultCode"] == 200 {
            if json["supportAbilityNegotiation"] != true {
                self.on_set_up(out);
            }
        } else if json["message"] == OVERLOADED
            || json["errorCode"] == UNREGISTERED && self.may_retry()
        {
            self.start_call(request, out);
        } else {
            let body = String::from_utf8_lossy(body);
            return Err(invalid(format!("the server refused a call: {body}")));
        }
        Ok(())
    }

    fn may_retry(&mut self) -> bool {
        let since = self.first_refused_at.get_or_insert_with(Instant::now);
        since.elapsed() < RETRY_FOR
    }

    fn on_set_up(&mut self, out: &mut Vec<u8>) {
        self.is_set_up = true;
        for request in std::mem::take(&mut self.waiting) {
            self.start_call(request, out);
        }
    }
}

/// Returns `partial` followed by `data`. Usually `partial` is empty, and nothing is copied.
fn join<'a>(partial: &'a mut Vec<u8>, data: &'a [u8]) -> &'a [u8] {
    if partial.is_empty() {
        return data;
    }
    partial.extend_from_slice(data);
    partial
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::peers::http2::first_frame;

    const CHECK: u32 = 3;

    /// Gives the client a message in frames of one byte. Returns the types of the messages that it
    /// sends, and of those that it reports.
    fn receive(
        connection: &mut Connection,
        stream: u32,
        kind: &str,
        body: &Json,
    ) -> io::Result<[Vec<String>; 2]> {
        let text = |kind: &[u8]| String::from_utf8_lossy(kind).into_owned();
        let (mut bytes, mut out) = (Vec::new(), Vec::new());
        let (mut sent, mut reported) = (Vec::new(), Vec::new());
        let encoded = payload::encode(kind, body.to_string().as_bytes());
        message(stream, &encoded, false, &mut bytes);
        let (whole, _) = first_frame(&bytes)?.expect("a frame");
        for payload in whole.payload.chunks(1) {
            let part = Frame { payload, ..whole };
            connection.on_frame(&part, &mut out, |kind, _| reported.push(text(kind)))?;
        }
        let mut rest = &out[..];
        while let Some((frame, len)) = first_frame(rest)? {
            if frame.kind == DATA {
                let (message, _) = first_message(frame.payload).expect("a message");
                sent.push(text(payload::decode(message)?.0));
            }
            rest = &rest[len..];
        }
        Ok([sent, reported])
    }

    /// A connection with one call, and what it sends after the server check.
    fn checked(negotiates: bool) -> (Connection, Vec<String>) {
        let (mut connection, mut out) = (Connection::open(&mut Vec::new()), Vec::new());
        connection.call("InstanceRequest", &json!({}), &mut out);
        assert!(out.is_empty());
        let check = json!({"resultCode": 200, "supportAbilityNegotiation": negotiates});
        let received = receive(&mut connection, CHECK, "ServerCheckResponse", &check);
        let [sent, _] = received.expect("accepted");
        (connection, sent)
    }

    #[test]
    fn calls_wait_for_the_acknowledgement_of_the_setup() {
        let (mut connection, sent) = checked(true);
        assert!(sent.is_empty());

        let received = receive(&mut connection, PUSH_STREAM, "SetupAckRequest", &json!({}));

        assert_eq!(received.expect("accepted")[0], ["InstanceRequest"]);
    }

    #[test]
    fn a_call_is_repeated_until_the_connection_is_registered() {
        let (mut connection, sent) = checked(false);
        assert_eq!(sent, ["InstanceRequest"]);
        let unregistered = json!({"resultCode": 500, "errorCode": 301});
        let accepted = json!({"resultCode": 200});

        for stream in [5, 7] {
            let received = receive(&mut connection, stream, "ErrorResponse", &unregistered);
            assert_eq!(received.expect("repeated"), [vec!["InstanceRequest"], vec![]]);
        }
        let received = receive(&mut connection, 9, "InstanceResponse", &accepted);

        assert_eq!(received.expect("accepted"), [vec![], vec!["InstanceResponse"]]);
    }

    #[test]
    fn a_call_is_repeated_in_overload() {
        let (mut connection, _) = checked(false);
        let refusal = json!({"resultCode": 500, "errorCode": 500, "message": OVERLOADED});

        let received = receive(&mut connection, 5, "ErrorResponse", &refusal);

        assert_eq!(received.expect("repeated")[0], ["InstanceRequest"]);
    }

    #[test]
    fn any_other_refusal_is_an_error_with_the_reason() {
        let (mut connection, _) = checked(false);
        let denied = json!({"resultCode": 500, "errorCode": 403, "message": "unknown user"});

        let error = receive(&mut connection, 5, "ErrorResponse", &denied).expect_err("refused");

        assert!(error.to_string().contains("unknown user"), "{error}");
    }

    #[test]
    fn a_request_of_the_server_is_acknowledged_and_reported() {
        let (mut connection, _) = checked(false);
        let probe = json!({"requestId": "9"});

        let received = receive(&mut connection, PUSH_STREAM, "ClientDetectionRequest", &probe);

        let expected = [["ClientDetectionResponse"], ["ClientDetectionRequest"]];
        assert_eq!(received.expect("accepted"), expected);
    }
}
