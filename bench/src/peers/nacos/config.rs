//! Nacos gRPC clients that both subscribe to a service and listen to a configuration entry, so that
//! the two kinds of push are measured on the same connections.

use std::io;

use serde_json::{Value as Json, json};

use super::{
    Connection, GROUP, SERVICE, after_marker, contains, fields_of, instance, open, until_quote,
    write_response,
};
use crate::harness::clients::ByteHandler;
use crate::peers::http2::{
    ACK, DATA, GO_AWAY, HEADERS, PING, RESET, SETTINGS, first_frame, first_message, frame,
};
use crate::peers::invalid;

const LISTENED: &str = "listened.yml";
const UNLISTENED: &str = "unlistened.yml";

/// A change, and what ends its measurement.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ConfigStep {
    /// An instance changes, and every client has the list.
    NamingPush,
    /// An entry without listeners changes, and its writer has the response.
    Commit,
    /// The entry changes, and every client has the notification.
    Notified,
    /// The entry changes, and every client has queried its content.
    Fetched,
}

/// The writers, which come first, and the listeners.
#[derive(Debug, Default)]
pub(crate) struct ConfigClients {
    connections: Vec<Connection>,
    step: Option<ConfigStep>,
    text: String,
    /// Whether each connection has yet to receive the current change.
    is_behind: Vec<bool>,
    /// The number of such connections.
    pub(crate) behind: usize,
    /// The calls without a response.
    pub(crate) unanswered: usize,
    /// The connections that the server has closed.
    pub(crate) closed: usize,
}

impl ConfigClients {
    /// Returns the first bytes of the next connection.
    pub(crate) fn open(&mut self, is_listener: bool) -> Vec<u8> {
        let (connection, mut out) = (self.connections.len(), Vec::new());
        self.connections.push(Connection::default());
        self.is_behind.push(false);
        open(&mut out);
        if is_listener {
            let subscribe = json!({"serviceName": SERVICE, "groupName": GROUP, "subscribe": true});
            self.call(connection, "SubscribeServiceRequest", &subscribe, &mut out);
            let context = json!({"dataId": LISTENED, "group": GROUP, "tenant": "", "md5": ""});
            let listen = json!({"listen": true, "configListenContexts": [context]});
            self.call(connection, "ConfigBatchListenRequest", &listen, &mut out);
        }
        out
    }

    /// Returns the request by which one of the `writers` first connections makes a change.
    pub(crate) fn change(
        &mut self,
        step: ConfigStep,
        text: String,
        writer: usize,
        writers: usize,
    ) -> Vec<u8> {
        let publish = |data_id| json!({"dataId": data_id, "group": GROUP, "content": text});
        let (kind, request) = match step {
            ConfigStep::NamingPush => (
                "InstanceRequest",
                json!({
                    "serviceName": SERVICE, "groupName": GROUP, "type": "registerInstance",
                    "instance": instance(0, SERVICE, json!({ "text": text })),
                }),
            ),
            ConfigStep::Commit => ("ConfigPublishRequest", publish(UNLISTENED)),
            ConfigStep::Notified | ConfigStep::Fetched => {
                ("ConfigPublishRequest", publish(LISTENED))
            }
        };
        for (connection, is_behind) in self.is_behind.iter_mut().enumerate() {
            *is_behind = match step {
                ConfigStep::Commit => connection == writer,
                _ => connection >= writers,
            };
        }
        self.behind = self.is_behind.iter().filter(|it| **it).count();
        (self.step, self.text) = (Some(step), text);
        let mut out = Vec::new();
        self.call(writer, kind, &request, &mut out);
        out
    }

    fn call(&mut self, connection: usize, kind: &str, request: &Json, out: &mut Vec<u8>) {
        self.unanswered += 1;
        self.connections[connection].write_request(kind, request, out);
    }

    /// Scans a message instead of parsing it, which would take longer than the server needs to send
    /// it.
    fn on_message(
        &mut self,
        connection: usize,
        message: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<()> {
        let (kind, body) = fields_of(message)?;
        let kind = std::str::from_utf8(kind).unwrap_or_default();
        if let Some(name) = kind.strip_suffix("Request") {
            let id = after_marker(br#""requestId":""#, body).map_or("", until_quote);
            write_response(&format!("{name}Response"), &json!({ "requestId": id }), out);
        } else if contains(body, br#""resultCode":200"#) {
            self.unanswered -= 1;
        } else {
            return Err(invalid(String::from_utf8_lossy(body)));
        }
        let has_text = |marker| after_marker(marker, body).map(until_quote) == Some(&*self.text);
        let has_arrived = match (self.step, kind) {
            (Some(ConfigStep::NamingPush), "NotifySubscriberRequest") => {
                has_text(br#""text":""#.as_slice())
            }
            (Some(ConfigStep::Fetched), "ConfigQueryResponse") => {
                has_text(br#""content":""#.as_slice())
            }
            (Some(ConfigStep::Commit), "ConfigPublishResponse")
            | (Some(ConfigStep::Notified), "ConfigChangeNotifyRequest") => true,
            (Some(ConfigStep::Fetched), "ConfigChangeNotifyRequest") => {
                let query = json!({"dataId": LISTENED, "group": GROUP, "tenant": ""});
                self.call(connection, "ConfigQueryRequest", &query, out);
                false
            }
            _ => false,
        };
        if has_arrived && std::mem::take(&mut self.is_behind[connection]) {
            self.behind -= 1;
        }
        Ok(())
    }
}

impl ByteHandler for ConfigClients {
    fn on_bytes(
        &mut self,
        connection: usize,
        bytes: &[u8],
        out: &mut Vec<u8>,
    ) -> io::Result<usize> {
        let mut consumed = 0;
        while let Some((incoming, len)) = first_frame(&bytes[consumed..])? {
            consumed += len;
            match incoming.kind {
                HEADERS => _ = self.connections[connection].on_headers(&incoming, out)?,
                DATA => {
                    let streams = &mut self.connections[connection].data;
                    let mut data = streams.remove(&incoming.stream).unwrap_or_default();
                    data.extend_from_slice(incoming.payload);
                    while let Some((message, len)) = first_message(&data) {
                        self.on_message(connection, message, out)?;
                        data.drain(..len);
                    }
                    self.connections[connection]
                        .data
                        .insert(incoming.stream, data);
                }
                SETTINGS if !incoming.has(ACK) => frame(SETTINGS, ACK, 0, &[], out),
                PING if !incoming.has(ACK) => frame(PING, ACK, 0, incoming.payload, out),
                RESET | GO_AWAY => return Err(invalid("the server ended a call")),
                _ => {}
            }
        }
        Ok(consumed)
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}
