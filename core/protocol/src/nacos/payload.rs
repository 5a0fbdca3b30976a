//! The protobuf envelope of every gRPC message: a type name and a JSON body.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::encoding::{WireType, encoded_len_varint};

/// The type and the sender of a message.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Metadata {
    /// The name of the message's Java class, without the package.
    #[prost(string, tag = "3")]
    pub r#type: String,
    /// The address that the client reports for itself.
    #[prost(string, tag = "8")]
    pub client_ip: String,
    /// Headers, such as the access token and the application name.
    #[prost(btree_map = "string, string", tag = "7")]
    pub headers: BTreeMap<String, String>,
}

/// A `google.protobuf.Any`, whose type URL is unused.
#[derive(Clone, PartialEq, prost::Message)]
pub struct PayloadBody {
    /// The JSON text.
    #[prost(bytes = "bytes", tag = "2")]
    pub value: Bytes,
}

/// The `Payload` message of the Nacos gRPC service, used for requests and responses alike.
#[derive(Clone, PartialEq, prost::Message)]
pub struct Payload {
    /// The message's type and headers.
    #[prost(message, optional, tag = "2")]
    pub metadata: Option<Metadata>,
    /// The message's content.
    #[prost(message, optional, tag = "3")]
    pub body: Option<PayloadBody>,
}

impl Payload {
    /// Encodes a client's message.
    pub fn encode_request(metadata: Metadata, json: String) -> Vec<u8> {
        let body = Some(PayloadBody { value: json.into() });
        prost::Message::encode_to_vec(&Self { metadata: Some(metadata), body })
    }

    /// The JSON text of an encoded message.
    pub fn json_of(message: &[u8]) -> Option<Bytes> {
        Some(<Self as prost::Message>::decode(message).ok()?.body?.value)
    }
}

/// An encoded message in two parts, so that many clients can share one list without a copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GrpcMessage {
    /// The first part, specific to this message.
    pub own: Bytes,
    /// The second part, which other messages may share.
    pub shared: Bytes,
    /// It is a response whose shared part is pushed too, so it may use the compressed form of that part.
    pub has_pushed_list: bool,
}

impl GrpcMessage {
    /// Encodes a message of type `kind` whose JSON is `text` followed by `shared`.
    pub(crate) fn new(kind: &str, text: &[u8], shared: Bytes) -> Self {
        Self::joined(kind, &[text], shared)
    }

    /// Like [`Self::new`], for a text in pieces.
    #[inline]
    pub(crate) fn joined(kind: &str, text: &[&[u8]], shared: Bytes) -> Self {
        let json_len = text.iter().map(|it| it.len()).sum::<usize>() + shared.len();
        let (metadata, body) = (field_bytes(kind.len()), field_bytes(json_len));
        // A vector without spare capacity becomes `Bytes` without a second allocation.
        let mut own = Vec::with_capacity(field_bytes(metadata) + field_bytes(body) - shared.len());
        write_field_header(2, metadata, &mut own);
        write_field_header(3, kind.len(), &mut own);
        own.extend_from_slice(kind.as_bytes());
        write_field_header(3, body, &mut own);
        write_field_header(2, json_len, &mut own);
        text.iter().for_each(|it| own.extend_from_slice(it));
        Self::of_parts(own.into(), shared)
    }

    /// A message of two parts that are encoded already.
    pub fn of_parts(own: Bytes, shared: Bytes) -> Self {
        Self { own, shared, has_pushed_list: false }
    }

    /// The total length of both parts.
    #[expect(clippy::len_without_is_empty, reason = "every message has a type")]
    pub fn len(&self) -> usize {
        self.own.len() + self.shared.len()
    }
}

/// The encoded length of a field with `len` bytes of content.
fn field_bytes(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

#[inline]
fn write_field_header(tag: u8, mut len: usize, out: &mut Vec<u8>) {
    out.push((tag << 3) | WireType::LengthDelimited as u8);
    while len >= 0x80 {
        out.push(len as u8 | 0x80);
        len >>= 7;
    }
    out.push(len as u8);
}

#[cfg(test)]
mod tests {
    use prost::Message as _;

    use super::*;

    #[test]
    fn a_message_in_two_parts_is_one_payload() {
        let text = "x".repeat(300);
        let message = GrpcMessage::new("Kind", text.as_bytes(), Bytes::from_static(b"shared"));

        let whole = [&message.own[..], &message.shared[..]].concat();
        let payload = Payload::decode(&whole[..]).expect("a payload");

        assert_eq!(message.len(), whole.len());
        assert_eq!(payload.metadata.expect("there").r#type, "Kind");
        assert_eq!(payload.body.expect("there").value, text + "shared");
    }
}
