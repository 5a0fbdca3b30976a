//! Encodes the gRPC messages to Nacos clients. No field is ever null, because some clients fail on
//! that.
//!
//! The fields that all messages have are written as constant text, which takes a fraction of the
//! time of serializing them.

use std::borrow::Cow;

use bytes::Bytes;
use serde::Serialize;
use serde_json::{Value, json};

use super::digits::DecimalDigits;
use super::sdk::Sdk;
use super::{GrpcMessage, service_info};

/// The response to a call.
#[derive(Clone, Debug)]
pub enum NacosResponse {
    /// The id of the connection.
    ServerCheck(String),
    /// The response to a keepalive.
    HealthCheck,
    /// The instances were registered or deregistered.
    Published {
        /// The request's `type` field. It must need no escapes in JSON.
        operation: &'static str,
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
    /// Like `Subscribed` or `Queried`, with another `lastRefTime`.
    Redated {
        /// Whether it is the response to a query.
        is_query: bool,
        /// The encoded service.
        service: Bytes,
        /// The value to send.
        ref_time: u64,
    },
}

/// `headers` is always empty, but the Rust client requires the field.
const REQUEST_START: &[u8] = br#"{"headers":{},"requestId":"#;
const SUCCESS_START: &[u8] = br#"{"resultCode":200,"errorCode":0,"success":true,"message":"""#;
/// The same two, up to the opening quote of the request id.
const REQUEST_BEFORE_ID: &[u8] = br#"{"headers":{},"requestId":""#;
const SUCCESS_BEFORE_ID: &[u8] =
    br#"{"resultCode":200,"errorCode":0,"success":true,"message":"","requestId":""#;
/// Holds most messages without growing.
const TEXT_CAPACITY: usize = 128;

/// The abilities that Nacos 3 clients check before they use a feature. Java tries some features
/// whose ability is not listed.
const ABILITIES: [(&str, bool); 6] = [
    ("supportPersistentInstanceByGrpc", true),
    ("fuzzyWatch", true),
    ("lock", false),
    ("mcp", true),
    ("agent", true),
    ("agentCardV1", false),
];

impl NacosResponse {
    /// Encodes the response to the request with this id.
    pub fn encode(self, id: &str, sdk: Sdk) -> GrpcMessage {
        let escaped_id = escaped(id);
        let start: [&[u8]; 3] = [SUCCESS_BEFORE_ID, &escaped_id, br#"","serviceInfo":"#];
        match self {
            Self::ServerCheck(name) => {
                let more = json!({"connectionId": name, "supportAbilityNegotiation": true});
                success("ServerCheckResponse", id, &more)
            }
            Self::HealthCheck => {
                let text: [&[u8]; 3] = [SUCCESS_BEFORE_ID, &escaped_id, b"\"}"];
                GrpcMessage::joined("HealthCheckResponse", &text, Bytes::new())
            }
            Self::Published { operation, is_batch } => {
                let kind = match is_batch {
                    true => "BatchInstanceResponse",
                    false => "InstanceResponse",
                };
                let text: [&[u8]; 5] = [
                    SUCCESS_BEFORE_ID,
                    &escaped_id,
                    br#"","type":""#,
                    operation.as_bytes(),
                    b"\"}",
                ];
                GrpcMessage::joined(kind, &text, Bytes::new())
            }
            Self::Subscribed(service) => {
                let message = with_service("SubscribeServiceResponse", start, service, None, sdk);
                GrpcMessage { has_pushed_list: true, ..message }
            }
            Self::Queried(service) => {
                with_service("QueryServiceResponse", start, service, None, sdk)
            }
            Self::Listed { count, names } => {
                let more = json!({"count": count, "serviceNames": names});
                success("ServiceListResponse", id, &more)
            }
            Self::Redated { is_query, service, ref_time } => {
                let kind = match is_query {
                    true => "QueryServiceResponse",
                    false => "SubscribeServiceResponse",
                };
                let message = with_service(kind, start, service, Some(ref_time), sdk);
                GrpcMessage { has_pushed_list: !is_query, ..message }
            }
        }
    }
}

/// Encodes a successful response of type `kind`. `more` is a struct or a map with its other fields,
/// or `()`.
pub fn success(kind: &str, request_id: &str, more: &impl Serialize) -> GrpcMessage {
    unshared(kind, &encode_response(request_id, None, more))
}

/// Like [`success`], with one field whose value is already JSON.
pub fn success_with(kind: &str, request_id: &str, field: &str, mut json: String) -> GrpcMessage {
    json.push('}');
    let text: [&[u8]; 5] =
        [SUCCESS_BEFORE_ID, &escaped(request_id), b"\",\"", field.as_bytes(), b"\":"];
    GrpcMessage::joined(kind, &text, json.into())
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

/// Encodes the push of a service to a subscriber.
pub fn notify(request_id: u32, service: Bytes, sdk: Sdk) -> GrpcMessage {
    encode_push(request_id, service, None, sdk)
}

/// Like [`notify`], with another `lastRefTime`.
pub fn notify_redated(request_id: u32, service: Bytes, ref_time: u64, sdk: Sdk) -> GrpcMessage {
    encode_push(request_id, service, Some(ref_time), sdk)
}

fn encode_push(request_id: u32, service: Bytes, ref_time: Option<u64>, sdk: Sdk) -> GrpcMessage {
    let id = DecimalDigits::of(request_id);
    let start: [&[u8]; 3] =
        [REQUEST_BEFORE_ID, id.as_bytes(), br#"","module":"naming","serviceInfo":"#];
    with_service("NotifySubscriberRequest", start, service, ref_time, sdk)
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
    let mut text = start_text(SUCCESS_START);
    if let Some((code, message)) = error {
        text =
            format!(r#"{{"resultCode":500,"errorCode":{code},"success":false,"message":"#).into();
        append_json(message, &mut text);
    }
    text.extend_from_slice(br#","requestId":"#);
    append_json(request_id, &mut text);
    finish_text(text, more)
}

fn encode_request(request_id: &str, module: &str, more: &impl Serialize) -> Vec<u8> {
    let mut text = start_text(REQUEST_START);
    append_json(request_id, &mut text);
    text.extend_from_slice(br#","module":"#);
    append_json(module, &mut text);
    finish_text(text, more)
}

fn start_text(start: &[u8]) -> Vec<u8> {
    let mut text = Vec::with_capacity(TEXT_CAPACITY);
    text.extend_from_slice(start);
    text
}

/// Appends the fields of `more` to an open object, and closes it.
fn finish_text(mut text: Vec<u8>, more: &impl Serialize) -> Vec<u8> {
    let start = text.len();
    append_json(more, &mut text);
    if text[start..].starts_with(b"{\"") {
        text[start] = b',';
    } else {
        text.truncate(start);
        text.push(b'}');
    }
    text
}

fn append_json(value: &(impl Serialize + ?Sized), text: &mut Vec<u8>) {
    serde_json::to_writer(text, value)
        .expect("structs and maps with string keys always serialize to JSON");
}

fn unshared(kind: &str, text: &[u8]) -> GrpcMessage {
    GrpcMessage::new(kind, text, Bytes::new())
}

/// A text as it stands between the quotes of a JSON string.
pub(super) fn escaped(text: &str) -> Cow<'_, [u8]> {
    if !text.bytes().any(|it| matches!(it, b'"' | b'\\' | 0..=0x1f)) {
        return Cow::Borrowed(text.as_bytes());
    }
    let mut bytes = Vec::new();
    crate::json::append_text(&mut bytes, text);
    Cow::Owned(bytes)
}

/// Encodes a message whose last field is the encoded service, which includes the message's closing brace.
fn with_service(
    kind: &str,
    start: [&[u8]; 3],
    mut service: Bytes,
    ref_time: Option<u64>,
    sdk: Sdk,
) -> GrpcMessage {
    // The start of the service, if it differs for this client.
    let mut own = Vec::new();
    if sdk.rejects_nacos_3_fields()
        && let Some(fields) = service_info::after_all_ips(&service)
    {
        own = start_text(b"{");
        service = fields;
    }
    if let Some(ref_time) = ref_time {
        service = super::ref_time::replace(&service, ref_time, &mut own);
    }
    GrpcMessage::joined(kind, &[start[0], start[1], start[2], own.as_slice()], service)
}

#[cfg(test)]
mod tests {
    mod fields;

    use prost::Message as _;

    use super::*;
    use crate::nacos::payload::Payload;

    fn body(message: &GrpcMessage) -> Value {
        let whole = [&message.own[..], &message.shared[..]].concat();
        let payload = Payload::decode(&whole[..]).expect("a payload");
        serde_json::from_slice(&payload.body.expect("a body").value).expect("JSON")
    }

    #[test]
    fn a_response_has_the_common_fields_and_its_own() {
        let accepted = json!({"resultCode": 200, "errorCode": 0, "success": true, "message": "", "requestId": "\""});
        let refused = json!({"resultCode": 500, "errorCode": 403, "success": false, "message": "a\\", "requestId": "1", "more": {}});

        assert_eq!(body(&success("Kind", "\"", &())), accepted);
        assert_eq!(body(&success("Kind", "\"", &json!({}))), accepted);
        assert_eq!(body(&failure("Kind", "1", 403, "a\\", &json!({"more": {}}))), refused);
    }

    #[test]
    fn a_push_is_a_server_request_with_the_service() {
        let push = notify(u32::MAX, Bytes::from_static(b"[]}"), Sdk::Unknown);

        let more = json!({"serviceInfo": []});
        let expected = json!({"headers": {}, "requestId": "4294967295", "module": "naming", "serviceInfo": []});
        assert_eq!(body(&push), expected);
        assert_eq!(body(&server_request("Kind", "4294967295", "naming", &more)), expected);
    }

    #[test]
    fn a_response_from_constant_text_has_the_bytes_of_a_serialized_one() {
        let published = NacosResponse::Published { operation: "registerInstance", is_batch: false };
        let queried = NacosResponse::Queried(Bytes::from_static(b"[]}"));
        for (response, kind, more) in [
            (NacosResponse::HealthCheck, "HealthCheckResponse", json!({})),
            (published, "InstanceResponse", json!({"type": "registerInstance"})),
            (queried, "QueryServiceResponse", json!({"serviceInfo": []})),
        ] {
            for id in ["", "7", "é\x7f", "\"", "\\", "a\x1f"] {
                let GrpcMessage { own, shared, .. } = response.clone().encode(id, Sdk::Unknown);
                assert_eq!([&own[..], &shared[..]].concat(), success(kind, id, &more).own.to_vec());
            }
        }
    }
}
