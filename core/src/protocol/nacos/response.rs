//! Encodes the gRPC messages to Nacos clients. No field is ever null, because some clients fail on
//! that.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

use super::Message;
use super::request::{Configuration, Misunderstood};

/// The response to a call.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The id of the connection.
    ServerCheck(String),
    /// The response to a keepalive.
    HealthCheck,
    /// The instances were registered or deregistered.
    Published {
        /// The request's `type` field.
        word: String,
        /// Whether it was a batch request.
        is_batch: bool,
    },
    /// The subscription is active. Holds the encoded service.
    Subscribed(Bytes),
    /// The subscription has ended.
    Unsubscribed,
    /// The encoded service.
    Queried(Bytes),
    /// One page of service names.
    Listed {
        /// The number of services on all pages.
        count: usize,
        /// The names on this page.
        names: Vec<String>,
    },
    /// The configuration service is not implemented.
    Unconfigured(Configuration),
    /// The request failed.
    Refused {
        /// The Nacos error code.
        code: u16,
        /// The reason, for people.
        message: String,
    },
}

impl From<Misunderstood> for Answer {
    fn from(why: Misunderstood) -> Self {
        Self::Refused {
            code: why.code(),
            message: why.to_string(),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Response<'a> {
    result_code: u16,
    error_code: u16,
    success: bool,
    message: &'a str,
    request_id: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    connection_id: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    support_ability_negotiation: Option<bool>,
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    count: Option<usize>,
    #[serde(skip_serializing_if = "Option::is_none")]
    service_names: Option<&'a [String]>,
    #[serde(skip_serializing_if = "Option::is_none")]
    changed_configs: Option<[(); 0]>,
}

/// The abilities that Nacos 3 clients check before they use a feature.
const ABILITIES: [(&str, bool); 4] = [
    ("supportPersistentInstanceByGrpc", true),
    ("fuzzyWatch", false),
    ("lock", false),
    ("mcp", false),
];
/// The error codes for a missing configuration and for an unsupported operation.
const NO_SUCH_CONFIGURATION: u16 = 300;
const NOT_DONE: u16 = 501;

impl<'a> Response<'a> {
    fn fail(&mut self, code: u16, message: &'a str) {
        (self.result_code, self.success) = (500, false);
        (self.error_code, self.message) = (code, message);
    }
}

impl Answer {
    /// Encodes the response to the request with this id.
    pub fn message(self, request_id: &str) -> Message {
        let mut response = Response {
            result_code: 200,
            error_code: 0,
            success: true,
            message: "",
            request_id,
            connection_id: None,
            support_ability_negotiation: None,
            r#type: None,
            count: None,
            service_names: None,
            changed_configs: None,
        };
        match &self {
            Self::ServerCheck(id) => {
                response.connection_id = Some(id);
                response.support_ability_negotiation = Some(true);
            }
            Self::Published { word, .. } => response.r#type = Some(word),
            Self::Listed { count, names } => {
                response.count = Some(*count);
                response.service_names = Some(names);
            }
            Self::Unconfigured(Configuration::Listen) => response.changed_configs = Some([]),
            Self::Unconfigured(wanted) => {
                let code = match wanted {
                    Configuration::Query => NO_SUCH_CONFIGURATION,
                    _ => NOT_DONE,
                };
                response.fail(
                    code,
                    "Rollcall does not implement the Nacos configuration service",
                );
            }
            Self::Refused { code, message } => response.fail(*code, message),
            _ => {}
        }
        let text = serde_json::to_vec(&response).expect("texts and numbers");
        match self {
            Self::ServerCheck(_) => whole("ServerCheckResponse", &text),
            Self::HealthCheck => whole("HealthCheckResponse", &text),
            Self::Published { is_batch: true, .. } => whole("BatchInstanceResponse", &text),
            Self::Published { .. } => whole("InstanceResponse", &text),
            Self::Unsubscribed => whole("SubscribeServiceResponse", &text),
            Self::Subscribed(service) => with_service("SubscribeServiceResponse", text, service),
            Self::Queried(service) => with_service("QueryServiceResponse", text, service),
            Self::Listed { .. } => whole("ServiceListResponse", &text),
            Self::Unconfigured(wanted) => whole(
                match wanted {
                    Configuration::Query => "ConfigQueryResponse",
                    Configuration::Listen => "ConfigChangeBatchListenResponse",
                    Configuration::Publish => "ConfigPublishResponse",
                    Configuration::Remove => "ConfigRemoveResponse",
                },
                &text,
            ),
            Self::Refused { .. } => whole("ErrorResponse", &text),
        }
    }
}

/// A request that the server sends on a client's stream.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Told<'a> {
    /// Always empty, but the Rust client requires the field.
    headers: BTreeMap<&'a str, &'a str>,
    request_id: &'a str,
    module: &'a str,
    #[serde(flatten)]
    more: BTreeMap<&'a str, Value>,
}

/// Encodes the push of a service to a subscriber.
pub fn notify(request_id: u32, service: Bytes) -> Message {
    let text = told(&request_id.to_string(), "naming", []);
    with_service("NotifySubscriberRequest", text, service)
}

/// Encodes a liveness probe.
pub fn detect() -> Message {
    whole("ClientDetectionRequest", &told("detection", "internal", []))
}

/// Encodes the server's abilities. The client waits for them and does not respond.
pub fn abilities() -> Message {
    let table = ABILITIES.map(|(name, is_there)| (name.to_owned(), is_there.into()));
    let table = Value::Object(table.into_iter().collect());
    let text = told("abilities", "internal", [("abilityTable", table)]);
    whole("SetupAckRequest", &text)
}

/// Encodes a request to reconnect to another server. Some client libraries do not understand it.
pub fn reset(host: &str, port: &str) -> Message {
    let to = [("serverIp", host.into()), ("serverPort", port.into())];
    whole("ConnectResetRequest", &told("reset", "internal", to))
}

fn told<const N: usize>(request_id: &str, module: &str, more: [(&str, Value); N]) -> Vec<u8> {
    let told = Told {
        headers: BTreeMap::new(),
        request_id,
        module,
        more: more.into(),
    };
    serde_json::to_vec(&told).expect("texts")
}

fn whole(kind: &str, text: &[u8]) -> Message {
    Message::new(kind, text, Bytes::new())
}

/// Appends the encoded service as the last field. Its bytes include the object's closing brace.
fn with_service(kind: &str, mut text: Vec<u8>, service: Bytes) -> Message {
    text.pop();
    text.extend_from_slice(b",\"serviceInfo\":");
    Message::new(kind, &text, service)
}
