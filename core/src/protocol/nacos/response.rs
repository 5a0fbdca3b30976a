//! Encodes the gRPC messages to Nacos clients. No field is ever null, because some clients fail on
//! that.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::Value;

use super::GrpcMessage;
use super::request::ConfigRequest;

/// The response to a call.
#[derive(Clone, Debug)]
pub enum NacosResponse {
    /// The id of the connection.
    ServerCheck(String),
    /// The response to a keepalive.
    HealthCheck,
    /// The instances were registered or deregistered.
    Published {
        /// The request's `type` field.
        operation: String,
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
    ConfigUnsupported(ConfigRequest),
    /// The request failed.
    Refused {
        /// The Nacos error code.
        code: u16,
        /// The reason, for people.
        message: String,
    },
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResponseBody<'a> {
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
const NOT_IMPLEMENTED: u16 = 501;

impl<'a> ResponseBody<'a> {
    fn fail(&mut self, code: u16, message: &'a str) {
        (self.result_code, self.success) = (500, false);
        (self.error_code, self.message) = (code, message);
    }
}

impl NacosResponse {
    /// Encodes the response to the request with this id.
    pub fn encode(self, request_id: &str) -> GrpcMessage {
        let mut response = ResponseBody {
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
            Self::Published { operation, .. } => response.r#type = Some(operation),
            Self::Listed { count, names } => {
                response.count = Some(*count);
                response.service_names = Some(names);
            }
            Self::ConfigUnsupported(ConfigRequest::Listen) => response.changed_configs = Some([]),
            Self::ConfigUnsupported(request) => {
                let code = match request {
                    ConfigRequest::Query => NO_SUCH_CONFIGURATION,
                    _ => NOT_IMPLEMENTED,
                };
                response.fail(
                    code,
                    "Rollcall does not implement the Nacos configuration service",
                );
            }
            Self::Refused { code, message } => response.fail(*code, message),
            _ => {}
        }
        let text =
            serde_json::to_vec(&response).expect("strings and numbers always serialize to JSON");
        match self {
            Self::ServerCheck(_) => unshared("ServerCheckResponse", &text),
            Self::HealthCheck => unshared("HealthCheckResponse", &text),
            Self::Published { is_batch: true, .. } => unshared("BatchInstanceResponse", &text),
            Self::Published { .. } => unshared("InstanceResponse", &text),
            Self::Unsubscribed => unshared("SubscribeServiceResponse", &text),
            Self::Subscribed(service) => with_service("SubscribeServiceResponse", text, service),
            Self::Queried(service) => with_service("QueryServiceResponse", text, service),
            Self::Listed { .. } => unshared("ServiceListResponse", &text),
            Self::ConfigUnsupported(request) => unshared(
                match request {
                    ConfigRequest::Query => "ConfigQueryResponse",
                    ConfigRequest::Listen => "ConfigChangeBatchListenResponse",
                    ConfigRequest::Publish => "ConfigPublishResponse",
                    ConfigRequest::Remove => "ConfigRemoveResponse",
                },
                &text,
            ),
            Self::Refused { .. } => unshared("ErrorResponse", &text),
        }
    }
}

/// A request that the server sends on a client's stream.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerRequestBody<'a> {
    /// Always empty, but the Rust client requires the field.
    headers: BTreeMap<&'a str, &'a str>,
    request_id: &'a str,
    module: &'a str,
    #[serde(flatten)]
    more: BTreeMap<&'a str, Value>,
}

/// Encodes the push of a service to a subscriber.
pub fn notify(request_id: u32, service: Bytes) -> GrpcMessage {
    let text = encode_request(&request_id.to_string(), "naming", []);
    with_service("NotifySubscriberRequest", text, service)
}

/// Encodes a liveness probe.
pub fn liveness_probe() -> GrpcMessage {
    unshared(
        "ClientDetectionRequest",
        &encode_request("detection", "internal", []),
    )
}

/// Encodes the server's abilities. The client waits for them and does not respond.
pub fn abilities() -> GrpcMessage {
    let table = ABILITIES.map(|(name, is_supported)| (name.to_owned(), is_supported.into()));
    let table = Value::Object(table.into_iter().collect());
    let text = encode_request("abilities", "internal", [("abilityTable", table)]);
    unshared("SetupAckRequest", &text)
}

/// Encodes a request to reconnect to another server. Some client libraries do not understand it.
pub fn reset(host: &str, port: &str) -> GrpcMessage {
    let to = [("serverIp", host.into()), ("serverPort", port.into())];
    unshared(
        "ConnectResetRequest",
        &encode_request("reset", "internal", to),
    )
}

fn encode_request<const N: usize>(
    request_id: &str,
    module: &str,
    more: [(&str, Value); N],
) -> Vec<u8> {
    let body = ServerRequestBody {
        headers: BTreeMap::new(),
        request_id,
        module,
        more: more.into(),
    };
    serde_json::to_vec(&body).expect("strings always serialize to JSON")
}

fn unshared(kind: &str, text: &[u8]) -> GrpcMessage {
    GrpcMessage::new(kind, text, Bytes::new())
}

/// Appends the encoded service as the last field. Its bytes include the object's closing brace.
fn with_service(kind: &str, mut text: Vec<u8>, service: Bytes) -> GrpcMessage {
    text.pop();
    text.extend_from_slice(b",\"serviceInfo\":");
    GrpcMessage::new(kind, &text, service)
}
