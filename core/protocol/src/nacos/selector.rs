//! The `selector` of a service or of a list of services. Rollcall has no labels to select by.

use serde_json::Value;

/// Why a request with a selector is refused.
pub const UNSUPPORTED: &str =
    "selector is not supported: Rollcall has no CMDB labels, so its type must be none";

/// Whether a selector keeps everything. The Java SDK sends the type `label` for a blank expression too.
pub fn selects_all(text: &str) -> bool {
    let Ok(selector @ (Value::Object(_) | Value::Null)) = serde_json::from_str(text) else {
        return text.trim().is_empty();
    };
    let is_blank = |field| match &selector[field] {
        Value::String(text) => text.trim().is_empty(),
        other => other.is_null(),
    };
    selector["type"] == "none"
        || (is_blank("type") || selector["type"] == "label") && is_blank("expression")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_selector_without_effect_is_accepted() {
        for text in ["", "null", "{}", r#"{"type":"none"}"#, r#"{"type":"label","expression":""}"#]
        {
            assert!(selects_all(text), "{text}");
        }
        for text in ["a", "[]", r#"{"type":"mine"}"#, r#"{"type":"label","expression":"a = b"}"#] {
            assert!(!selects_all(text), "{text}");
        }
    }
}
