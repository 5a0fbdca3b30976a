//! Encodes the gRPC messages of the Nacos configuration service.

use bytes::Bytes;
use serde::Serialize;
use serde_json::json;

use crate::nacos::GrpcMessage;
use crate::nacos::response::{escaped, failure, server_request, success};

use super::{ConfigAction, ConfigName};

/// Precedes the number of a notification in its request id. Plain numbers belong to naming pushes.
const NOTIFICATION_PREFIX: &str = "config-";

/// The type of a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigResponseKind {
    /// The response to [`ConfigAction::Query`].
    Query,
    /// The response to [`ConfigAction::Publish`].
    Publish,
    /// The response to [`ConfigAction::Remove`].
    Remove,
    /// The response to [`ConfigAction::Listen`] and [`ConfigAction::Unlisten`].
    Listen,
}

impl ConfigResponseKind {
    /// The type of the response to an action.
    pub fn of(action: &ConfigAction) -> Self {
        match action {
            ConfigAction::Query(_) => Self::Query,
            ConfigAction::Publish(_) => Self::Publish,
            ConfigAction::Remove(_) => Self::Remove,
            ConfigAction::Listen(_) | ConfigAction::Unlisten(_) => Self::Listen,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Query => "ConfigQueryResponse",
            Self::Publish => "ConfigPublishResponse",
            Self::Remove => "ConfigRemoveResponse",
            Self::Listen => "ConfigChangeBatchListenResponse",
        }
    }

    /// Encodes the success of a write.
    pub fn written(self, request_id: &str) -> GrpcMessage {
        success(self.name(), request_id, &())
    }

    /// Encodes a failure, with the fields that the Rust SDK requires of every response.
    pub fn failed(self, request_id: &str, code: u16, message: &str) -> GrpcMessage {
        let required = match self {
            Self::Query => json!({"lastModified": 0, "beta": false}),
            Self::Listen => json!({"changedConfigs": []}),
            Self::Publish | Self::Remove => json!({}),
        };
        failure(self.name(), request_id, code, message, &required)
    }
}

/// The part of a query's response that is the same for all clients. It has no `tag`, which is a
/// boolean in some SDKs and a string in others.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub struct QueriedConfig<'a> {
    pub content: &'a str,
    /// Its MD5.
    pub md5: &'a str,
    /// The time of the last change, in Unix milliseconds.
    pub last_modified: u64,
    /// The data key of an encrypted entry, or an empty text.
    pub encrypted_data_key: &'a str,
}

impl QueriedConfig<'_> {
    /// An upper bound of the encoded size.
    pub fn encoded_bytes_max(&self) -> usize {
        /// The names of the fields, and the time.
        const FIXED_BYTES: usize = 128;
        let texts = [self.content, self.md5, self.encrypted_data_key];
        FIXED_BYTES + texts.into_iter().map(escaped_len_max).sum::<usize>()
    }

    /// Encodes a comma, the fields and the closing brace of the response, into a buffer of this capacity.
    pub fn encode(&self, capacity: usize) -> Vec<u8> {
        let mut json = Vec::with_capacity(capacity);
        serde_json::to_writer(&mut json, self)
            .expect("strings and numbers always serialize to JSON");
        json[0] = b',';
        json
    }
}

/// The most bytes that a text takes in a JSON string.
fn escaped_len_max(text: &str) -> usize {
    /// The sum of such a chunk fits in a byte, which lets the compiler use vector instructions.
    const CHUNK_BYTES: usize = 48;
    let added_by = |&byte: &u8| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 1_u8,
        ..b' ' => 5,
        _ => 0,
    };
    let chunks = text.as_bytes().chunks(CHUNK_BYTES);
    let added = chunks.map(|chunk| usize::from(chunk.iter().map(added_by).sum::<u8>()));
    text.len() + added.sum::<usize>()
}

/// Encodes the response to a query, from the entry's format and the result of [`QueriedConfig::encode`].
pub fn queried(request_id: &str, kind: &str, is_beta: bool, entry: Bytes) -> GrpcMessage {
    let (request_id, kind) = (escaped(request_id), escaped(kind));
    let beta = if is_beta { "true" } else { "false" };
    let text: [&[u8]; 7] = [
        br#"{"resultCode":200,"errorCode":0,"success":true,"message":"","beta":"#,
        beta.as_bytes(),
        br#","requestId":""#,
        &request_id,
        br#"","contentType":""#,
        &kind,
        b"\"",
    ];
    GrpcMessage::joined(ConfigResponseKind::Query.name(), &text, entry)
}

/// About the size of the response that carries this content, which JSON makes larger.
pub fn queried_bytes(content: &str) -> usize {
    /// The envelope and the other fields.
    const OTHER_BYTES: usize = 2 << 10;
    escaped_len_max(content) + OTHER_BYTES
}

/// Encodes the response to a listen request.
pub fn listened(request_id: &str, changed: &[ConfigName]) -> GrpcMessage {
    let more = json!({"changedConfigs": changed});
    success(ConfigResponseKind::Listen.name(), request_id, &more)
}

/// Encodes the notification that an entry has changed.
pub fn notification(number: u64, name: &ConfigName) -> GrpcMessage {
    let request_id = format!("{NOTIFICATION_PREFIX}{number}");
    server_request("ConfigChangeNotifyRequest", &request_id, "config", name)
}

/// The number of the notification that a client's response acknowledges, if it is for one.
pub fn notification_number(request_id: &str) -> Option<u64> {
    request_id.strip_prefix(NOTIFICATION_PREFIX)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use prost::Message as _;
    use serde_json::Value;

    use super::*;
    use crate::nacos::payload::Payload;

    fn body(message: &GrpcMessage) -> Value {
        let whole = [&message.own[..], &message.shared[..]].concat();
        let payload = Payload::decode(&whole[..]).expect("a payload");
        serde_json::from_slice(&payload.body.expect("a body").value).expect("JSON")
    }

    #[test]
    fn the_response_to_a_query_joins_its_own_and_its_shared_part() {
        let entry = QueriedConfig {
            content: " a\"\r\n\0é ",
            md5: "m",
            last_modified: 7,
            encrypted_data_key: "k",
        };

        let response = body(&queried("\"1", "yaml", true, entry.encode(0).into()));

        assert_eq!(response["content"], entry.content);
        assert_eq!(response["requestId"], "\"1");
        assert_eq!(response["encryptedDataKey"], "k");
        assert_eq!((&response["contentType"], &response["beta"]), (&json!("yaml"), &json!(true)));
        assert!(entry.encode(0).len() <= entry.encoded_bytes_max());
        assert_eq!(response["lastModified"], 7);
        assert_eq!(response.get("tag"), None);
    }

    #[test]
    fn the_measured_size_of_a_text_covers_its_escapes() {
        for character in (0..=0xff_u8).map(char::from) {
            let text = character.to_string().repeat(200);
            let encoded = serde_json::to_string(&text).expect("a string").len() - 2;
            // These two have short escapes, but are too rare to be measured exactly.
            let expected = if matches!(character, '\x08' | '\x0c') { 3 * encoded } else { encoded };
            assert_eq!(escaped_len_max(&text), expected, "{character:?}");
        }
    }

    #[test]
    fn an_acknowledgement_identifies_its_notification() {
        let request = body(&notification(42, &ConfigName::default()));

        let request_id = request["requestId"].as_str().expect("an id");
        assert_eq!(notification_number(request_id), Some(42));
        assert_eq!(notification_number("42"), None);
        assert_eq!(request["tenant"], "");
    }
}
