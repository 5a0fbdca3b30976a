//! The protobuf envelope of every gRPC message: a type name and a JSON body.

use std::collections::BTreeMap;

use bytes::Bytes;
use prost::encoding::{
    WireType, decode_key, decode_varint, encode_key, encode_varint, encoded_len_varint,
};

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
        let json_len = text.len() + shared.len();
        let (metadata, body) = (field_bytes(kind.len()), field_bytes(json_len));
        // A vector without spare capacity becomes `Bytes` without a second allocation.
        let mut own = Vec::with_capacity(field_bytes(metadata) + field_bytes(body) - shared.len());
        write_field_header(2, metadata, &mut own);
        write_field_header(3, kind.len(), &mut own);
        own.extend_from_slice(kind.as_bytes());
        write_field_header(3, body, &mut own);
        write_field_header(2, json_len, &mut own);
        own.extend_from_slice(text);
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

/// The type of a message, found without decoding it. It is empty if the message is invalid.
#[inline]
pub(super) fn peek_type(message: &[u8]) -> &[u8] {
    let metadata = peek_field(2, message);
    metadata.and_then(|it| peek_field(3, it)).unwrap_or_default()
}

/// The first field with this tag. All fields of a payload have a length.
#[inline]
fn peek_field(wanted: u32, mut message: &[u8]) -> Option<&[u8]> {
    while let (tag, WireType::LengthDelimited) = decode_key(&mut message).ok()? {
        let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
        let (field, rest) = message.split_at_checked(len)?;
        if tag == wanted {
            return Some(field);
        }
        message = rest;
    }
    None
}

/// The encoded length of a field with `len` bytes of content.
fn field_bytes(len: usize) -> usize {
    1 + encoded_len_varint(len as u64) + len
}

fn write_field_header(tag: u32, len: usize, out: &mut Vec<u8>) {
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
        let message = GrpcMessage::new("Kind", text.as_bytes(), Bytes::from_static(b"shared"));

        let whole = [&message.own[..], &message.shared[..]].concat();
        let payload = Payload::decode(&whole[..]).expect("a payload");

        assert_eq!(peek_type(&whole), b"Kind");
        assert_eq!(peek_type(&whole[..5]), b"");
        assert_eq!(message.len(), whole.len());
        assert_eq!(payload.metadata.expect("there").r#type, "Kind");
        assert_eq!(payload.body.expect("there").value, text + "shared");
    }
}
