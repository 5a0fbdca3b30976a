//! The signing key of a Nacos that is being replaced. Running SDKs keep its tokens for hours, and
//! most do not log in again after a refusal.

use std::fmt;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::{Deserialize, Serialize};

use crate::MetaState;
use crate::cluster_settings::nacos_tokens_id;
use crate::limits;

/// The keys in the configuration files that Nacos ships. They also appear there in Base64.
const PUBLISHED_KEYS: [&str; 2] = [
    "SecretKey012345678901234567890123456789012345678901234567890123456789",
    "ThisIsMyCustomSecretKey012345678",
];
/// Nacos signs with no shorter key.
const KEY_BYTES_MIN: usize = 32;

/// Why a signing key is refused.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum SigningKeyError {
    /// Anybody can sign with it.
    #[error(
        "this is a published default key of Nacos, with which anyone can forge a token; shorten the lifetime of tokens in Nacos instead, or restart the clients"
    )]
    Published,
    /// Nacos cannot have used it.
    #[error(
        "the signing key must be one line of {KEY_BYTES_MIN} to {} bytes: only the value of token.secret.key in the configuration of Nacos",
        limits::NACOS_TOKEN_BYTES_MAX
    )]
    Malformed,
}

/// Which tokens of Nacos are accepted.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NacosTokens {
    /// The HMAC keys that the releases of Nacos make of the configured text.
    keys: Vec<Vec<u8>>,
    /// Tokens are accepted before this time, in Unix milliseconds.
    pub until_ms: u64,
}

impl NacosTokens {
    /// Takes the signing key as the configuration of Nacos spells it.
    pub fn new(text: &str, until_ms: u64) -> Result<Self, SigningKeyError> {
        let text = text.trim();
        if !(KEY_BYTES_MIN..=limits::NACOS_TOKEN_BYTES_MAX).contains(&text.len())
            || text.contains(char::is_control)
            || text.contains("token.secret.key")
        {
            return Err(SigningKeyError::Malformed);
        }
        let keys = hmac_keys(text);
        let mut published = PUBLISHED_KEYS.into_iter().flat_map(hmac_keys);
        // `echo KEY | base64` adds a line end.
        if published.any(|it| keys.iter().any(|key| key.trim_ascii() == it.trim_ascii())) {
            return Err(SigningKeyError::Published);
        }
        Ok(Self { keys, until_ms })
    }

    /// The stored setting, also if its time has passed.
    pub fn find(settings: &MetaState) -> Option<Self> {
        serde_json::from_str(settings.value(&nacos_tokens_id())?).ok()
    }

    /// The setting as a stored value.
    pub fn value(&self) -> Arc<str> {
        serde_json::to_string(self).expect("numbers always serialize to JSON").into()
    }

    /// The keys with which a token may be signed at this time.
    pub fn keys(&self, now_ms: u64) -> &[Vec<u8>] {
        if now_ms < self.until_ms { &self.keys } else { &[] }
    }
}

impl fmt::Debug for NacosTokens {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("NacosTokens").field(&self.until_ms).finish()
    }
}

/// Nacos reads the text as Base64. Nacos 2.1 falls back on the text itself.
fn hmac_keys(text: &str) -> Vec<Vec<u8>> {
    let keys = decode_leniently(text).into_iter().chain([text.into()]);
    keys.filter(|key| key.len() >= KEY_BYTES_MIN).collect()
}

/// Nacos accepts any length, drops leftover bits, and ignores other characters at both ends.
fn decode_leniently(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_matches(|it: char| !it.is_ascii_alphanumeric() && !"+/=".contains(it));
    let padding = (text.len() - text.trim_end_matches('=').len()).min(2);
    let filler = "A".repeat(text.len().next_multiple_of(4) - text.len());
    let mut bytes = STANDARD.decode(text.replace('=', "A") + filler.as_str()).ok()?;
    bytes.truncate((text.len() * 3 / 4).checked_sub(padding)?);
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_signing_key_is_read_in_each_spelling_of_nacos_and_ends_on_time() {
        let first = |text: &str| NacosTokens::new(text, 2).expect("valid").keys(1)[0].clone();
        let (padded, whole) = (STANDARD.encode([7; 32]), STANDARD.encode([7; 48]));
        let plain = "a key that is not Base64 and is long enough";

        for text in [&padded, padded.trim_end_matches('='), &format!("\"{padded}\"\n")] {
            assert_eq!(first(text), [7; 32]);
        }
        assert_eq!(first(&format!("{whole}9")), [7; 48]);
        assert_eq!(first(plain), plain.as_bytes());
        assert!(NacosTokens::new(plain, 2).expect("valid").keys(2).is_empty());
        assert_eq!(NacosTokens::new("=", 2), Err(SigningKeyError::Malformed));
    }

    #[test]
    fn a_published_signing_key_is_refused_in_each_spelling() {
        let spellings =
            |key: &str| [key.to_owned(), STANDARD.encode(key), STANDARD.encode(format!("{key}\n"))];
        // The last character of the first key has no effect.
        let equivalent = format!("{}x", &PUBLISHED_KEYS[0][..68]);

        for text in PUBLISHED_KEYS.into_iter().flat_map(spellings).chain([equivalent]) {
            assert_eq!(NacosTokens::new(&text, 2), Err(SigningKeyError::Published));
        }
    }
}
