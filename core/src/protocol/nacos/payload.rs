//! The envelope of every message: its type by name, and JSON.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::encoding::{WireType, encode_key, encode_varint, encoded_len_varint};

/// What a message is and who sends it.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    /// The name of its class in Java, without a package.
    #[prost(string, tag = "3")]
    pub r#type: String,
    /// What the client believes its address to be.
    #[prost(string, tag = "8")]
    pub client_ip: String,
    /// A token, the application.
    #[prost(btree_map = "string, string", tag = "7")]
    pub headers: BTreeMap<String, String>,
}

/// `google.protobuf.Any`, whose type nobody looks at.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Body {
    /// JSON.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// A message (`nacos.md` 2.1).
#[derive(Clone, PartialEq, prost::Message)]
pub struct Payload {
    /// What it is.
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<Metadata>,
    /// What it says.
    #[prost(message, optional, tag = "3")]
    pub body: Option<Body>,
}

/// A message as it is sent: bytes of its own, then bytes that it may share with others.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Message {
    /// In front.
    pub own: Bytes,
    /// Behind them.
    pub shared: Bytes,
}

impl Message {
    /// A message of this type whose JSON begins with `text` and goes on with `shared`.
    pub(in crate::protocol) fn new(kind: &str, text: &[u8], shared: Bytes) -> Self {
        let said = text.len() + shared.len();
        let body = 1 + encoded_len_varint(said as u64) + said;
        let metadata = 1 + encoded_len_varint(kind.len() as u64) + kind.len();
        let mut own = Vec::with_capacity(text.len() + kind.len() + 24);
        begin(2, metadata, &mut own);
        begin(3, kind.len(), &mut own);
        own.extend_from_slice(kind.as_bytes());
        begin(3, body, &mut own);
        begin(2, said, &mut own);
        own.extend_from_slice(text);
        let own = own.into();
        Self { own, shared }
    }

    /// Bytes of both parts.
    #[expect(clippy::len_without_is_empty, reason = "each message has a type")]
    pub fn len(&self) -> usize {
        self.own.len() + self.shared.len()
    }
}

fn begin(tag: u32, len: usize, out: &mut Vec<u8>) {
    encode_key(tag, WireType::LengthDelimited, out);
    encode_varint(len as u64, out);
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_message_in_two_parts_is_one_payload() {
        let text = "x".repeat(300);
        let message = Message::new("Kind", text.as_bytes(), Bytes::from_static(b"shared"));

        let whole = [&message.own[..], &message.shared[..]].concat();
        let payload = Payload::decode(&whole[..]).expect("a payload");

        assert_eq!(message.len(), whole.len());
        assert_eq!(payload.metadata.expect("there").r#type, "Kind");
        assert_eq!(payload.body.expect("there").value, text + "shared");
    }
}
