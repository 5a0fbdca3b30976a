//! Reads the fields of JSON responses.

use serde_json::Value;

use super::{Fallible, StatusError};

/// A JSON array. Anything else is an error, because an empty list would delete the copies.
pub(super) fn rows(value: &Value) -> Fallible<&Vec<Value>> {
    value
        .as_array()
        .ok_or_else(|| StatusError::Refused("unexpected response: a list is missing".to_owned()))
}

/// A JSON string. Nacos writes an empty one as null, or omits it.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
