//! The field `content` of a request: a JSON string, or `{"base64": "..."}`.
//!
//! A control character takes six bytes in a JSON string, so some entries fit in a request only in Base64.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rollcall_core::limits;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserializer, Serialize};
use serde_json::json;

const BASE64: &str = "base64";

/// The JSON of an object that has the field `content`, or of an import of one, in a form that fits in a request.
pub fn request_json(object: &impl Serialize) -> String {
    let plain = serde_json::to_string(object).expect("strings and numbers serialize");
    if plain.len() <= limits::CONFIG_CONTENT_BYTES_MAX / 2 * 3 {
        return plain;
    }
    let mut object = json!(object);
    let path = if object.get("configs").is_some() { "/configs/0/content" } else { "/content" };
    if let Some(content) = object.pointer_mut(path) {
        *content = json!({ BASE64: STANDARD.encode(content.as_str().unwrap_or_default()) });
    }
    object.to_string()
}

/// Reads either form.
pub(crate) fn deserialize<'de, D: Deserializer<'de>>(source: D) -> Result<Arc<str>, D::Error> {
    source.deserialize_any(ContentVisitor)
}

struct ContentVisitor;

impl<'de> Visitor<'de> for ContentVisitor {
    type Value = Arc<str>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a string")
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<Arc<str>, E> {
        Ok(text.into())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Arc<str>, A::Error> {
        let bytes = match map.next_key::<String>()?.as_deref() {
            Some(BASE64) => STANDARD.decode(map.next_value::<String>()?).ok(),
            _ => None,
        };
        let text = bytes.and_then(|it| String::from_utf8(it).ok());
        let why = "content must be a string, or an object whose field base64 encodes UTF-8";
        text.map(Arc::from).ok_or_else(|| Error::custom(why))
    }
}
