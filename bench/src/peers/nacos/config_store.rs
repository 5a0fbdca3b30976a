//! Nacos gRPC clients that both subscribe to a service and listen to a configuration entry, so that
//! the two kinds of push are measured on the same connections.

use std::io;

use memchr::memmem::Finder;
use serde_json::{Value as Json, json};

use super::connection::Connection;
use super::payload::{self, Marker, TEXT};
use super::{GROUP, SERVICE, instance};
use crate::harness::clients::ByteHandler;
use crate::peers::http2::first_frame;

static CONTENT: Marker = Marker::new(|| Finder::new(r#""content":""#));

const NOTIFICATION: &[u8] = b"ConfigChangeNotifyRequest";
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
        self.connections.push(Connection::open(&mut out));
        self.is_behind.push(false);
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
        self.connections[connection].call(kind, request, out);
    }
}

impl ConfigStep {
    /// Whether a message completes this step for its receiver. `text` is the changed value.
    fn ends_with(self, kind: &[u8], body: &[u8], text: &str) -> bool {
        let has_text = |marker| payload::strings(marker, body).next() == Some(text.as_bytes());
        match self {
            Self::NamingPush => kind == b"NotifySubscriberRequest" && has_text(&TEXT),
            Self::Commit => kind == b"ConfigPublishResponse",
            Self::Notified => kind == NOTIFICATION,
            Self::Fetched => kind == b"ConfigQueryResponse" && has_text(&CONTENT),
        }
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
            let (mut has_arrived, mut is_notified) = (false, false);
            self.connections[connection].on_frame(&incoming, out, |kind, body| {
                self.unanswered -= usize::from(kind.ends_with(b"Response"));
                is_notified |= kind == NOTIFICATION;
                has_arrived |= self.step.is_some_and(|it| it.ends_with(kind, body, &self.text));
            })?;
            if is_notified && self.step == Some(ConfigStep::Fetched) {
                let query = json!({"dataId": LISTENED, "group": GROUP, "tenant": ""});
                self.call(connection, "ConfigQueryRequest", &query, out);
            }
            if has_arrived && std::mem::take(&mut self.is_behind[connection]) {
                self.behind -= 1;
            }
        }
        Ok(consumed)
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}
