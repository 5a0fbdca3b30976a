//! The response to every registration.
//!
//! Fields on the wire: `success`, `registId`, `version`, `refused`, `message`. Clients act on
//! `success`, `version` and `refused`. If the version differs from the request's, they resend
//! forever.

use std::borrow::Cow;
use std::fmt::Display;

use super::MessageError;
use super::fields::{read_message, read_name};
use crate::bolt::{Frame, Head, Kind, Status};
use crate::encoding::hessian::{Writer, definition, definition_len};
use crate::model::names::RegisterId;

/// The Java class name.
pub const CLASS: &str = "com.alipay.sofa.registry.core.model.RegisterResponse";

const FIELDS: &[&str] = &["success", "registId", "version", "refused", "message"];
const DEFINITION: [u8; definition_len(CLASS, FIELDS)] = definition(CLASS, FIELDS);

/// The definition, the start of an object of that class, and `true`.
const SUCCESS_START: [u8; DEFINITION.len() + 3] = {
    let mut start = [0; _];
    let (definition, rest) = start.split_at_mut(DEFINITION.len());
    definition.copy_from_slice(&DEFINITION);
    rest.copy_from_slice(b"o\x90T");
    start
};

/// The result of a registration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RegisterResponse<'a> {
    /// Whether the registration was handled. If not, the client retries.
    pub success: bool,
    /// The request's registration id.
    pub regist_id: Option<Cow<'a, str>>,
    /// The request's version.
    pub version: i64,
    /// Whether the client must not retry. Clients honor this only if `success` is true.
    pub refused: bool,
    /// A message for logs.
    pub message: Option<Cow<'a, str>>,
}

impl<'a> RegisterResponse<'a> {
    /// Reads the content of a frame.
    pub fn decode(content: &'a [u8]) -> Result<Self, MessageError> {
        let mut response = Self::default();
        read_message(content, CLASS, |name, reader| {
            match name {
                b"success" => response.success = reader.boolean()?.unwrap_or(false),
                b"registId" => response.regist_id = read_name(reader, "registId")?,
                b"version" => response.version = reader.long()?.unwrap_or(0),
                b"refused" => response.refused = reader.boolean()?.unwrap_or(false),
                b"message" => response.message = reader.text()?.map(|text| text.to_string_lossy()),
                _ => return Ok(false),
            }
            Ok(true)
        })?;
        Ok(response)
    }

    /// Appends the content as the Java server writes it.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut writer = Writer::new(out);
        writer.raw(&DEFINITION);
        writer.object(0);
        writer.boolean(self.success);
        writer.optional_text(self.regist_id.as_deref());
        writer.long(self.version);
        writer.boolean(self.refused);
        writer.optional_text(self.message.as_deref());
    }
}

/// Appends the content of a success, as [`RegisterResponse::encode`] does. `message` is ASCII.
#[inline]
pub fn write_success(id: &RegisterId, version: i64, message: &str, out: &mut Vec<u8>) {
    let mut writer = Writer::new(out);
    writer.raw(&SUCCESS_START);
    match id {
        RegisterId::Uuid(uuid) => writer.ascii(&uuid.text()),
        RegisterId::Text(text) => writer.text(text),
    }
    writer.long(version);
    writer.boolean(false);
    writer.ascii(message.as_bytes());
}

/// Appends the response frame that permanently refuses a request. Appends nothing for a one-way
/// request.
pub fn write_refusal(out: &mut Vec<u8>, request: &Frame<'_>, reason: &dyn Display) {
    if matches!(request.kind, Kind::OneWay { .. }) {
        return;
    }
    let response = RegisterResponse {
        success: true,
        refused: true,
        message: Some(Cow::Owned(reason.to_string())),
        ..RegisterResponse::default()
    };
    Head::answer(request, Status::Success, CLASS).write(out, |out| response.encode(out));
}

/// Like [`write_refusal`], for a request that the client must repeat.
pub fn write_retry(out: &mut Vec<u8>, request: &Frame<'_>, reason: &str) {
    if matches!(request.kind, Kind::OneWay { .. }) {
        return;
    }
    let response = RegisterResponse { message: Some(reason.into()), ..RegisterResponse::default() };
    Head::answer(request, Status::Success, CLASS).write(out, |out| response.encode(out));
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Sent by the Java server 5.4.2.
    const ACCEPTED: &[u8] =
        b"O\xc84com.alipay.sofa.registry.core.model.RegisterResponse\x95\x07success\x08registId\
        \x07version\x07refused\x07messageo\x90TS\x00$6ed653d2-e57c-4947-a14d-f8d1319bf4d4\xe1F\
        \x1bPublisher register success!";

    /// As the Java server 5.4.2 writes it.
    const REJECTED: &[u8] =
        b"O\xc84com.alipay.sofa.registry.core.model.RegisterResponse\x95\x07success\x08registId\
        \x07version\x07refused\x07messageo\x90FN\xe0FS\x00'Publisher register failed!Type:REGIST\
        ER";

    fn encoded(message: &RegisterResponse<'_>) -> Vec<u8> {
        let mut out = Vec::new();
        message.encode(&mut out);
        out
    }

    fn accepted() -> RegisterResponse<'static> {
        RegisterResponse {
            success: true,
            regist_id: Some("6ed653d2-e57c-4947-a14d-f8d1319bf4d4".into()),
            version: 1,
            refused: false,
            message: Some("Publisher register success!".into()),
        }
    }

    fn rejected() -> RegisterResponse<'static> {
        RegisterResponse {
            message: Some("Publisher register failed!Type:REGISTER".into()),
            ..Default::default()
        }
    }

    #[test]
    fn a_success_is_written_as_any_other_response() {
        for id in ["6ed653d2-e57c-4947-a14d-f8d1319bf4d4", "né"] {
            let (mut out, message) = (Vec::new(), "Publisher register success!");
            write_success(&RegisterId::new(id), 1, message, &mut out);

            let regist_id = Some(id.into());
            let expected = RegisterResponse { regist_id, ..accepted() };
            assert_eq!(out, encoded(&expected));
        }
    }

    #[test]
    fn round_trip() {
        assert_eq!(RegisterResponse::decode(ACCEPTED).unwrap(), accepted());
        assert_eq!(RegisterResponse::decode(REJECTED).unwrap(), rejected());
    }

    #[test]
    fn golden_bytes() {
        assert_eq!(encoded(&accepted()), ACCEPTED);
        assert_eq!(encoded(&rejected()), REJECTED);
    }

    #[test]
    fn every_truncation_is_an_error() {
        for len in 0..ACCEPTED.len() {
            assert!(RegisterResponse::decode(&ACCEPTED[..len]).is_err(), "{len}");
        }
    }
}
