//! The content of a response whose status reports a server failure.
//!
//! Fields on the wire: `detailMessage`, `cause` (a self-reference, meaning no cause), `stackTrace`
//! (an empty typed list). Without the list's type name, a Java client on a JDK with closed modules
//! fails.

use std::fmt::Display;

use super::fields::{read_message, read_string};
use crate::bolt::{Frame, Head, Kind, Status};
use crate::encoding::hessian::{Writer, definition, definition_len};

/// The Java class name.
pub const CLASS: &str = "com.alipay.remoting.rpc.exception.RpcServerException";

const FIELDS: &[&str] = &["detailMessage", "cause", "stackTrace"];
const DEFINITION: [u8; definition_len(CLASS, FIELDS)] = definition(CLASS, FIELDS);
const STACK_TRACE_TYPE: &str = "[java.lang.StackTraceElement";

/// Appends the content in a form that both known versions of the Java library accept.
pub fn encode(out: &mut Vec<u8>, message: &str) {
    let mut writer = Writer::new(out);
    writer.raw(&DEFINITION);
    writer.object(0);
    writer.text(message);
    writer.reference(0);
    writer.typed_list(STACK_TRACE_TYPE, 0);
    writer.end();
}

/// Reads the message of an exception, if the content has one.
pub fn message(content: &[u8]) -> Option<String> {
    let mut message = None;
    // The message is of use even if a later field cannot be read.
    let _ = read_message(content, CLASS, |name, reader| {
        let is_message = name == b"detailMessage";
        if is_message {
            message = read_string(reader, "detailMessage")?;
        }
        Ok(is_message)
    });
    message
}

/// Appends the response frame for a failed request. Appends nothing for a one-way request.
pub fn write_response(
    out: &mut Vec<u8>,
    request: &Frame<'_>,
    status: Status,
    message: &dyn Display,
) {
    if matches!(request.kind, Kind::OneWay { .. }) {
        return;
    }
    // The content is Hessian, whatever the codec of the request.
    let head = Head { codec: crate::bolt::CODEC_HESSIAN, ..Head::answer(request, status, CLASS) };
    head.write(out, |out| encode(out, &message.to_string()));
}

#[cfg(test)]
mod tests {
    use super::*;

    use crate::bolt::{Decoded, decode};
    use crate::encoding::hessian::Value;

    #[test]
    fn the_content_is_an_object_that_is_its_own_cause() {
        let mut out = Vec::new();

        encode(&mut out, "it failed");

        let Ok(Value::Object { class, fields }) = Value::decode(&out) else { panic!("no object") };
        assert_eq!(class.name(), CLASS.as_bytes());
        assert!(matches!(&fields[0], Value::Text(text) if text.to_str().unwrap() == "it failed"));
        assert!(matches!(fields[1], Value::Reference(0)));
        assert!(
            matches!(&fields[2], Value::List { type_name: Some(_), items } if items.is_empty())
        );
    }

    #[test]
    fn a_one_way_request_gets_no_answer() {
        let request = b"\x01\x02\x00\x01\x01\x00\x00\x00\x09\x01\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00\x00";
        let Ok(Decoded::Frame { frame, .. }) = decode(request) else { panic!("no frame") };
        let mut out = Vec::new();

        write_response(&mut out, &frame, Status::ServerException, &"it failed");

        assert!(out.is_empty(), "{out:?}");
    }
}
