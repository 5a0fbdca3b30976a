//! A secret that cannot be printed by accident.

use std::fmt;

use rollcall_protocol::encoding::saved_text::unquote;
use serde::{Serialize, Serializer};
use zeroize::Zeroizing;

/// Text that is printed, logged and serialized as `***`, and zeroed when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct MaskedString(Zeroizing<String>);

impl MaskedString {
    /// Wraps a secret.
    pub fn new(text: String) -> Self {
        Self(Zeroizing::new(text))
    }

    /// The secret itself, for authenticating to a node.
    pub fn reveal(&self) -> &str {
        &self.0
    }

    /// Whether `candidate` is the secret. The time taken does not depend on where they differ.
    ///
    /// Quotes around either do not count: from one file of variables, a shell removes them and Docker does not.
    pub fn matches(&self, candidate: &str) -> bool {
        let (secret, candidate) = (unquote(&self.0).as_bytes(), unquote(candidate).as_bytes());
        let differing = secret.iter().zip(candidate).fold(0, |bits, (a, b)| bits | (a ^ b));
        secret.len() == candidate.len() && std::hint::black_box(differing) == 0
    }
}

impl fmt::Debug for MaskedString {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl Serialize for MaskedString {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_is_recognised_and_never_shown() {
        let token = MaskedString::new("correct-horse-battery".to_owned());

        assert!(token.matches("correct-horse-battery"));
        assert!(!token.matches("correct-horse-batterY"));
        assert!(!token.matches("correct-horse"));
        assert!(!token.matches(""));
        assert_eq!(format!("{token:?}"), "***");
    }
}
