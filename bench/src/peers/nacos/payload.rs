//! The protobuf envelope of Nacos messages, and a scanner for their JSON bodies. Parsing a body
//! would take longer than the server needs to send it.

use std::io;
use std::sync::LazyLock;

use memchr::memmem::Finder;

use crate::peers::invalid;

/// The protobuf wire type of length-delimited fields.
const LENGTH_DELIMITED: u8 = 2;

/// What precedes a value in a JSON body. Building a searcher costs more than a search.
pub(super) type Marker = LazyLock<Finder<'static>>;

pub(crate) static MD5: Marker = Marker::new(|| Finder::new(r#""md5":""#));
static REQUEST_ID: Marker = Marker::new(|| Finder::new(r#""requestId":""#));
pub(crate) static SUCCESS: Marker = Marker::new(|| Finder::new(r#""resultCode":200"#));
/// The metadata entry that carries the published value.
pub(super) static TEXT: Marker = Marker::new(|| Finder::new(r#""text":""#));

/// The bytes after the first occurrence of a marker.
pub(super) fn after<'a>(marker: &Marker, body: &'a [u8]) -> Option<&'a [u8]> {
    Some(&body[marker.find(body)? + marker.needle().len()..])
}

/// The strings that follow a marker. They must have no escaped quote.
pub(crate) fn strings<'a>(
    marker: &'static Marker,
    mut body: &'a [u8],
) -> impl Iterator<Item = &'a [u8]> {
    std::iter::from_fn(move || {
        let found = after(marker, body)?;
        let (text, rest) = found.split_at(memchr::memchr(b'"', found)?);
        body = rest;
        Some(text)
    })
}

/// Encodes a Nacos `Payload`. Field 2 is the metadata, with the type in its field 3. Field 3 is the
/// body, with the JSON in its field 2.
pub(super) fn encode(kind: &str, json: &[u8]) -> Vec<u8> {
    encode_with_token(kind, json, None)
}

/// The same with an access token, which is an entry of the map in field 7 of the metadata.
pub(crate) fn encode_with_token(kind: &str, json: &[u8], token: Option<&str>) -> Vec<u8> {
    let headers = token
        .map(|it| field(7, &[field(1, b"accessToken"), field(2, it.as_bytes())].concat()))
        .unwrap_or_default();
    let mut out = Vec::with_capacity(kind.len() + headers.len() + json.len() + 16);
    for (outer, inner, bytes, rest) in [(2, 3, kind.as_bytes(), &headers[..]), (3, 2, json, &[])] {
        let digits = (bytes.len() | 1).ilog2() as usize / 7 + 1;
        write_field_header(outer, 1 + digits + bytes.len() + rest.len(), &mut out);
        write_field_header(inner, bytes.len(), &mut out);
        out.extend_from_slice(bytes);
        out.extend_from_slice(rest);
    }
    out
}

fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
    let mut out = Vec::new();
    write_field_header(number, bytes.len(), &mut out);
    out.extend_from_slice(bytes);
    out
}

/// Encodes the response to a request of the server.
pub(crate) fn acknowledgement(kind: &[u8], request: &[u8]) -> Vec<u8> {
    let name = kind.strip_suffix(b"Request").unwrap_or(kind);
    let kind = [str::from_utf8(name).unwrap_or_default(), "Response"].concat();
    let start = br#"{"resultCode":200,"errorCode":0,"success":true,"requestId":""#;
    let id = strings(&REQUEST_ID, request).next();
    encode(&kind, &[&start[..], id.unwrap_or_default(), &b"\"}"[..]].concat())
}

/// Extracts the type and the JSON body of a payload.
pub(crate) fn decode(payload: &[u8]) -> io::Result<(&[u8], &[u8])> {
    let metadata = find(2, payload)?;
    let body = find(3, payload)?;
    Ok((find(3, metadata)?, find(2, body)?))
}

fn write_field_header(number: u8, mut len: usize, out: &mut Vec<u8>) {
    out.push(number << 3 | LENGTH_DELIMITED);
    while len >= 0x80 {
        out.push(u8::try_from(len & 0x7f).expect("seven bits") | 0x80);
        len >>= 7;
    }
    out.push(u8::try_from(len).expect("seven bits"));
}

/// Returns the first field with the given number. All fields before it must be length-delimited.
fn find(field_number: u8, mut message: &[u8]) -> io::Result<&[u8]> {
    while let Some((&tag, rest)) = message.split_first() {
        let mut len = 0;
        let mut digits = 0;
        for &byte in rest {
            len |= usize::from(byte & 0x7f) << (7 * digits).min(usize::BITS - 1);
            digits += 1;
            if byte < 0x80 {
                break;
            }
        }
        let start = digits as usize;
        let bytes = rest.get(start..start.saturating_add(len));
        let Some(bytes) = bytes.filter(|_| tag & 7 == LENGTH_DELIMITED) else {
            return Err(invalid("a message of another form"));
        };
        if tag >> 3 == field_number {
            return Ok(bytes);
        }
        message = &rest[start + len..];
    }
    Ok(&[])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_payload_of_any_length_round_trips() {
        for len in [0, 125, 126, 127, 128, 16_383, 16_384] {
            let json = vec![b'x'; len];

            let payload = encode("Kind", &json);

            assert_eq!(decode(&payload).expect("valid"), (&b"Kind"[..], &json[..]));
        }
    }
}
