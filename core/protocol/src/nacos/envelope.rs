//! Reads the protobuf envelope of a client's message in place. Of its headers, only the credentials are used.

use prost::Message as _;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};

use super::credentials::PresentedCredentials;
use super::payload::Payload;

/// The parts of a `Payload`. If a field or a header repeats, the last one counts.
#[derive(Default)]
pub(super) struct RequestEnvelope<'a> {
    pub(super) kind: &'a str,
    /// It is valid UTF-8.
    pub(super) client_ip: &'a [u8],
    pub(super) body: &'a [u8],
    /// The values of `PresentedCredentials::FIELDS`, if any was sent.
    credentials: Option<[&'a str; PresentedCredentials::FIELDS.len()]>,
}

impl<'a> RequestEnvelope<'a> {
    pub(super) fn read(message: &'a [u8]) -> Result<Self, String> {
        let mut envelope = Self::default();
        if envelope.read_payload(message).is_some() {
            return Ok(envelope);
        }
        // The generated decoder names the fault.
        Err(Payload::decode(message).err().map(|it| it.to_string()).unwrap_or_default())
    }

    fn read_payload(&mut self, mut payload: &'a [u8]) -> Option<()> {
        while !payload.is_empty() {
            match next_field(&mut payload)? {
                (2, metadata) => self.read_metadata(metadata?)?,
                (3, body) => self.read_body(body?)?,
                _ => {}
            }
        }
        Some(())
    }

    fn read_body(&mut self, mut body: &'a [u8]) -> Option<()> {
        while !body.is_empty() {
            if let (2, json) = next_field(&mut body)? {
                self.body = json?;
            }
        }
        Some(())
    }

    fn read_metadata(&mut self, mut metadata: &'a [u8]) -> Option<()> {
        while !metadata.is_empty() {
            match next_field(&mut metadata)? {
                (3, kind) => self.kind = str::from_utf8(kind?).ok()?,
                (7, header) => self.read_header(header?)?,
                (8, client_ip) => self.client_ip = client_ip.filter(|it| is_text(it))?,
                _ => {}
            }
        }
        Some(())
    }

    fn read_header(&mut self, mut header: &'a [u8]) -> Option<()> {
        let (mut name, mut value): (&[u8], &'a [u8]) = (&[], &[]);
        while !header.is_empty() {
            match next_field(&mut header)? {
                (1, text) => name = text.filter(|it| is_text(it))?,
                (2, text) => value = text.filter(|it| is_text(it))?,
                _ => {}
            }
        }
        if let Some(index) = credential_index(name) {
            self.credentials.get_or_insert_default()[index] = str::from_utf8(value).ok()?;
        }
        Some(())
    }

    pub(super) fn credentials(&self) -> PresentedCredentials {
        let Some(values) = &self.credentials else {
            return PresentedCredentials::default();
        };
        PresentedCredentials::find(|name| Some(values[credential_index(name.as_bytes())?]))
    }
}

#[inline]
fn credential_index(name: &[u8]) -> Option<usize> {
    PresentedCredentials::FIELDS.iter().position(|it| it.as_bytes() == name)
}

/// Whether the bytes are UTF-8. Short ASCII texts, which nearly all are, take a few word operations.
#[inline]
fn is_text(bytes: &[u8]) -> bool {
    let bits = match bytes.last_chunk::<8>() {
        Some(&last) => {
            let words = bytes.as_chunks::<8>().0.iter();
            words.fold(u64::from_le_bytes(last), |bits, &it| bits | u64::from_le_bytes(it))
        }
        None => bytes.iter().fold(0_u64, |bits, &it| bits | u64::from(it)),
    };
    bits & 0x8080_8080_8080_8080 == 0 || str::from_utf8(bytes).is_ok()
}

/// The type of a message, found without decoding it. It is empty if the message is invalid.
pub(super) fn peek_type(message: &[u8]) -> &[u8] {
    let metadata = peek_field(2, message);
    metadata.and_then(|it| peek_field(3, it)).unwrap_or_default()
}

/// The first field with this tag. All fields of a payload have a length.
#[inline]
fn peek_field(wanted: u32, mut message: &[u8]) -> Option<&[u8]> {
    while let (tag, Some(field)) = next_field(&mut message)? {
        if tag == wanted {
            return Some(field);
        }
    }
    None
}

/// Consumes a field, unless it is invalid. Returns its tag, and its content if it has a length.
#[inline]
fn next_field<'a>(message: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    let bytes: &'a [u8] = message;
    match *bytes {
        // The key and the length mostly take one byte each.
        [key @ 8..=0x7f, len @ 0..=0x7f, ref rest @ ..]
            if key & 7 == WireType::LengthDelimited as u8 =>
        {
            let (field, rest) = rest.split_at_checked(usize::from(len))?;
            *message = rest;
            Some((u32::from(key >> 3), Some(field)))
        }
        _ => next_field_of_any_form(message),
    }
}

#[inline(never)]
fn next_field_of_any_form<'a>(message: &mut &'a [u8]) -> Option<(u32, Option<&'a [u8]>)> {
    let mut rest: &'a [u8] = message;
    let (tag, wire_type) = decode_key(&mut rest).ok()?;
    if wire_type != WireType::LengthDelimited {
        skip_field(wire_type, tag, &mut rest, DecodeContext::default()).ok()?;
        *message = rest;
        return Some((tag, None));
    }
    let len = usize::try_from(decode_varint(&mut rest).ok()?).ok()?;
    let (field, rest) = rest.split_at_checked(len)?;
    *message = rest;
    Some((tag, Some(field)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::nacos::payload::{Metadata, PayloadBody};

    fn encode(kind: &str, headers: &[(&str, &str)]) -> Vec<u8> {
        let headers = headers.iter().map(|it| (it.0.to_owned(), it.1.to_owned())).collect();
        let metadata = Metadata { r#type: kind.to_owned(), client_ip: "::1".to_owned(), headers };
        let body = PayloadBody { value: kind.to_owned().into() };
        Payload { metadata: Some(metadata), body: Some(body) }.encode_to_vec()
    }

    fn compare(message: &[u8]) {
        let expected = Payload::decode(message).map_err(|it| it.to_string()).map(|payload| {
            let Metadata { r#type, client_ip, headers } = payload.metadata.unwrap_or_default();
            let found = PresentedCredentials::find(|name| Some(headers.get(name)?.as_str()));
            (r#type, client_ip.into_bytes(), payload.body.unwrap_or_default().value.to_vec(), found)
        });
        let read = RequestEnvelope::read(message).map(|it| {
            (it.kind.to_owned(), it.client_ip.to_vec(), it.body.to_vec(), it.credentials())
        });
        assert_eq!(read, expected, "{}", message.escape_ascii());
    }

    #[test]
    fn the_envelope_agrees_with_prost_on_valid_and_damaged_messages() {
        let first = encode("A", &[("username", "a"), ("password", "b"), ("app", "the 商店")]);
        let merged = [first, b"\x08\x01".to_vec(), encode("", &[("password", "c")])].concat();
        for at in 0..merged.len() {
            compare(&merged[..at]);
            let mut changed = merged.clone();
            for byte in 0..=u8::MAX {
                changed[at] = byte;
                compare(&changed);
            }
        }
        let long = format!("Bearer {}", "x".repeat(200));
        for name in ["accessToken", "Authorization", "authorization"] {
            compare(&encode(&long, &[(name, long.as_str())]));
        }
    }

    #[test]
    fn the_type_is_found_without_decoding() {
        let message = encode("Kind", &[]);

        assert_eq!(peek_type(&message), b"Kind");
        assert_eq!(peek_type(&message[..5]), b"");
    }
}
