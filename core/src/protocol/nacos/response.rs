//! Encodes the gRPC messages to Nacos clients. No field is ever null, because some clients fail on
//! that.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};

use super::GrpcMessage;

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
    /// The subscription has begun or ended. Holds the encoded service.
    Subscribed(Bytes),
    /// The encoded service.
    Queried(Bytes),
    /// One page of service names.
    Listed {
        /// The number of services on all pages.
        count: usize,
        /// The names on this page.
        names: Vec<String>,
    },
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
struct ResponseBody<'a, T> {
    result_code: u16,
    error_code: u16,
    success: bool,
    message: &'a str,
    request_id: &'a str,
    #[serde(flatten)]
    more: T,
}

/// The abilities that Nacos 3 clients check before they use a feature.
const ABILITIES: [(&str, bool); 4] = [
    ("supportPersistentInstanceByGrpc", true),
    ("fuzzyWatch", false),
    ("lock", false),
    ("mcp", false),
];

impl NacosResponse {
    /// Encodes the response to the request with this id.
    pub fn encode(self, id: &str) -> GrpcMessage {
        match self {
            Self::ServerCheck(name) => {
                let more = json!({"connectionId": name, "supportAbilityNegotiation": true});
                success("ServerCheckResponse", id, &more)
            }
            Self::HealthCheck => success("HealthCheckResponse", id, &()),
            Self::Published {
                operation,
                is_batch,
            } => {
                let kind = match is_batch {
                    true => "BatchInstanceResponse",
                    false => "InstanceResponse",
                };
                success(kind, id, &json!({"type": operation}))
            }
            Self::Subscribed(service) => {
                let text = encode_response(id, None, &());
                with_service("SubscribeServiceResponse", text, service)
            }
            Self::Queried(service) => {
                let text = encode_response(id, None, &());
                with_service("QueryServiceResponse", text, service)
            }
            Self::Listed { count, names } => {
                let more = json!({"count": count, "serviceNames": names});
                success("ServiceListResponse", id, &more)
            }
            Self::Refused { code, message } => failure("ErrorResponse", id, code, &message, &()),
        }
    }
}

/// Encodes a successful response of type `kind`. `more` is a struct or a map with its other fields,
/// or `()`.
pub fn success(kind: &str, request_id: &str, more: &impl Serialize) -> GrpcMessage {
    unshared(kind, &encode_response(request_id, None, more))
}

/// Like [`success`], for a failure with a Nacos error code.
pub fn failure(
    kind: &str,
    request_id: &str,
    code: u16,
    message: &str,
    more: &impl Serialize,
) -> GrpcMessage {
    let text = encode_response(request_id, Some((code, message)), more);
    unshared(kind, &text)
}

/// Like [`success`], for a request that the server sends on a client's stream.
pub fn server_request(
    kind: &str,
    request_id: &str,
    module: &str,
    more: &impl Serialize,
) -> GrpcMessage {
    unshared(kind, &encode_request(request_id, module, more))
}

/// A request that the server sends on a client's stream.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ServerRequestBody<'a, T> {
    /// Always empty, but the Rust client requires the field.
    headers: BTreeMap<&'a str, &'a str>,
    request_id: &'a str,
    module: &'a str,
    #[serde(flatten)]
    more: T,
}

/// Encodes the push of a service to a subscriber.
pub fn notify(request_id: u32, service: Bytes) -> GrpcMessage {
    let text = encode_request(&request_id.to_string(), "naming", &());
    with_service("NotifySubscriberRequest", text, service)
}

/// Encodes a liveness probe.
pub fn liveness_probe() -> GrpcMessage {
    server_request("ClientDetectionRequest", "detection", "internal", &())
}

/// Encodes the server's abilities. The client waits for them and does not respond.
pub fn abilities() -> GrpcMessage {
    let table = ABILITIES.map(|(name, is_supported)| (name.to_owned(), is_supported.into()));
    let table = Value::Object(table.into_iter().collect());
    let more = json!({"abilityTable": table});
    server_request("SetupAckRequest", "abilities", "internal", &more)
}

/// Encodes a request to reconnect to another server. Some client libraries do not understand it.
pub fn reset(host: &str, port: &str) -> GrpcMessage {
    let to = json!({"serverIp": host, "serverPort": port});
    server_request("ConnectResetRequest", "reset", "internal", &to)
}

fn encode_response(request_id: &str, error: Option<(u16, &str)>, more: &impl Serialize) -> Vec<u8> {
    let (error_code, message) = error.unwrap_or_default();
    to_json(&ResponseBody {
        result_code: if error.is_none() { 200 } else { 500 },
        error_code,
        success: error.is_none(),
        message,
        request_id,
        more,
    })
}

fn encode_request(request_id: &str, module: &str, more: &impl Serialize) -> Vec<u8> {
    to_json(&ServerRequestBody {
        headers: BTreeMap::new(),
        request_id,
        module,
        more,
    })
}

fn to_json(body: &impl Serialize) -> Vec<u8> {
    serde_json::to_vec(body).expect("structs and maps with string keys always serialize to JSON")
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
