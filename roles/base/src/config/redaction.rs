//! Hides credentials in the text of logs, audit records, history, redirects and errors.
//!
//! Such text quotes requests, which may be malformed or carry a secret in the wrong place. A
//! credential is therefore found by its name, by its shape or by its value, under any escaping.

mod scan;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;
use std::sync::{PoisonError, RwLock};

use rollcall_core::limits;
use serde_json::Value;
use zeroize::Zeroizing;

use scan::Unescaped;

/// What stands in for a credential.
const MASK: &str = "***";

/// The parameters that select what a URL is about. A name may look like a secret, and a redirect
/// that masked it would lead to something else.
const SELECTORS: [&str; 8] =
    ["serviceName", "groupName", "namespaceId", "dataId", "dataInfoId", "group", "namespace", "id"];

/// The admin token, the local token and the cluster secret, unescaped. They can have any shape.
static CONFIGURED: RwLock<Vec<Zeroizing<Vec<u8>>>> = RwLock::new(Vec::new());

/// The words in names that have the shape of a key's secret, but are none.
static PUBLIC_WORDS: RwLock<BTreeSet<Vec<u8>>> = RwLock::new(BTreeSet::new());
/// Leaves room for the names of removed keys. Further words stay hidden.
const PUBLIC_WORDS_MAX: usize = 4 * limits::ACCESS_KEYS_MAX;

/// The words of a text that have the shape of a key's secret.
pub fn secret_shaped_words(text: &str) -> Vec<String> {
    let unescaped = Unescaped::new(text);
    let words = (0..unescaped.bytes.len()).filter_map(|at| unescaped.key_secret(at));
    words.map(|word| String::from_utf8_lossy(&unescaped.bytes[word]).into_owned()).collect()
}

/// Makes [`redact`] show a name in spite of its shape. The name must not contain the secret of a key.
pub fn register_public_name(name: &str) {
    for word in secret_shaped_words(name) {
        let mut words = PUBLIC_WORDS.write().unwrap_or_else(PoisonError::into_inner);
        if words.len() < PUBLIC_WORDS_MAX {
            words.insert(word.into_bytes());
        }
    }
}

fn is_public(word: &[u8]) -> bool {
    PUBLIC_WORDS.read().unwrap_or_else(PoisonError::into_inner).contains(word)
}

/// Makes [`redact`] hide a configured secret wherever it appears.
pub(crate) fn register_secret(secret: &str) {
    let secret = Zeroizing::new(Unescaped::new(secret).bytes);
    let mut configured = CONFIGURED.write().unwrap_or_else(PoisonError::into_inner);
    if !secret.is_empty() && !configured.contains(&secret) {
        configured.push(secret);
    }
}

/// Hides the credentials in text for operators. Call it before truncating the text.
pub fn redact(text: &str) -> String {
    let configured = CONFIGURED.read().unwrap_or_else(PoisonError::into_inner);
    redact_with(text, &configured)
}

/// Like [`redact`], for text that returns to its sender. It is not compared with the configured
/// secrets, because the result would confirm a guess without the delay for wrong secrets.
pub fn redact_echo(text: &str) -> String {
    redact_with(text, &[])
}

/// Like [`redact`], for the value of a parameter or a field.
pub fn redact_value(name: &str, value: &str) -> String {
    if is_credential(name) {
        return MASK.to_owned();
    }
    redact(value)
}

/// Like [`redact`], for JSON that must stay valid. The parser bounds the depth.
pub fn redact_json(value: &mut Value) {
    match value {
        Value::String(text) => *text = redact(text),
        Value::Array(values) => values.iter_mut().for_each(redact_json),
        Value::Object(fields) => {
            for (name, mut value) in std::mem::take(fields) {
                if is_credential(&name) {
                    value = MASK.into();
                }
                redact_json(&mut value);
                fields.insert(redact(&name), value);
            }
        }
        _ => (),
    }
}

/// Like [`redact_echo`], for the target of a redirect or a link. Credential parameters are left
/// out, and the others keep their spelling.
pub fn redact_url(url: &str) -> String {
    let (path, query) = url.split_once('?').unwrap_or((url, ""));
    let kept = query.split('&').filter(|pair| {
        let name = pair.split('=').next().unwrap_or_default();
        !is_credential(name) && !name.eq_ignore_ascii_case("username")
    });
    let redacted = kept.map(|pair| match pair.split_once('=') {
        Some((name, _)) if SELECTORS.contains(&name) => pair.to_owned(),
        _ => redact_echo(pair),
    });
    let query = redacted.collect::<Vec<_>>().join("&");
    let separator = if query.is_empty() { "" } else { "?" };
    format!("{}{separator}{query}", redact_echo(path))
}

pub(crate) fn is_credential(name: &str) -> bool {
    scan::is_credential_name(&Unescaped::new(name).bytes)
}

fn redact_with(text: &str, secrets: &[Zeroizing<Vec<u8>>]) -> String {
    let unescaped = Unescaped::new(text);
    let mut found = unescaped.credentials();
    found.extend(secrets.iter().flat_map(|it| unescaped.occurrences(it)));
    found.sort_by_key(|range| range.start);
    let (mut redacted, mut copied) = (String::with_capacity(text.len()), 0);
    for range in found {
        let [start, end] =
            [range.start, range.end].map(|at| text.floor_char_boundary(unescaped.offset(at)));
        if start >= copied {
            redacted.push_str(&text[copied..start]);
            redacted.push_str(MASK);
        }
        copied = copied.max(end);
    }
    redacted + &text[copied..]
}
