//! What is said to clients. No field is ever null: some of them fail on that (`nacos.md` 2.6).

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

use super::Message;
use super::request::{Configuration, Misunderstood};

/// What a request comes to.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The name of the connection.
    ServerCheck(String),
    /// It lives here, too.
    HealthCheck,
    /// The instances are published, or taken back.
    Published {
        /// What the client called it.
        word: String,
        /// Whether it sent a list.
        is_batch: bool,
    },
    /// The service, which is told of from here on.
    Subscribed(Bytes),
    /// There is no subscription any more.
    Unsubscribed,
    /// The service.
    Queried(Bytes),
    /// These services are on the page, of so many in all.
    Listed {
        /// All.
        count: usize,
        /// Those.
        names: Vec<String>,
    },
    /// There is no configuration here.
    Unconfigured(Configuration),
    /// It is not done.
    Refused {
        /// Why, as clients know it.
        code: u16,
        /// The same for people.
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

/// What clients of Nacos 3 ask for before they use it.
const ABILITIES: [(&str, bool); 4] = [
    ("supportPersistentInstanceByGrpc", true),
    ("fuzzyWatch", false),
    ("lock", false),
    ("mcp", false),
];
/// How a client knows that a configuration is not there, and that something cannot be done.
const NO_SUCH_CONFIGURATION: u16 = 300;
const NOT_DONE: u16 = 501;

impl<'a> Response<'a> {
    fn fail(&mut self, code: u16, message: &'a str) {
        (self.result_code, self.success) = (500, false);
        (self.error_code, self.message) = (code, message);
    }
}

impl Answer {
    /// The message that answers the request of this id.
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

/// What a client is told on its stream, and answers.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Told<'a> {
    /// Always empty, and needed by the client for Rust.
    headers: BTreeMap<&'a str, &'a str>,
    request_id: &'a str,
    module: &'a str,
    #[serde(flatten)]
    more: BTreeMap<&'a str, Value>,
}

/// Tells a subscriber of a service.
pub fn notify(request_id: u32, service: Bytes) -> Message {
    let text = told(&request_id.to_string(), "naming", []);
    with_service("NotifySubscriberRequest", text, service)
}

/// Asks a client whether it is there.
pub fn detect() -> Message {
    whole("ClientDetectionRequest", &told("detection", "internal", []))
}

/// Tells a client what can be done here. It waits for that, and answers nothing.
pub fn abilities() -> Message {
    let table = ABILITIES.map(|(name, is_there)| (name.to_owned(), is_there.into()));
    let table = Value::Object(table.into_iter().collect());
    let text = told("abilities", "internal", [("abilityTable", table)]);
    whole("SetupAckRequest", &text)
}

/// Asks a client to go to another server. Some do not understand it (`nacos.md` 1.10).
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

/// The service comes last, and brings the end of the object with it.
fn with_service(kind: &str, mut text: Vec<u8>, service: Bytes) -> Message {
    text.pop();
    text.extend_from_slice(b",\"serviceInfo\":");
    Message::new(kind, &text, service)
}
