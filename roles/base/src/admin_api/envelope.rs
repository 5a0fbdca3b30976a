//! The JSON around the rows of a long response, which the server writes one at a time.

use serde::Serialize;

/// The text before and after the rows of a response.
pub struct Envelope {
    pub head: String,
    pub tail: String,
}

impl Envelope {
    /// Divides a response at its first field, which must be an empty list.
    pub fn of(response: &impl Serialize) -> Self {
        Self::divide(serde_json::to_string(response).expect("strings and numbers serialize"))
    }

    fn divide(mut head: String) -> Self {
        let bracket = head.find("[]").expect("the first field is an empty list");
        Self { tail: head.split_off(bracket + 1), head }
    }
}
