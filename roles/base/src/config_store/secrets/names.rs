//! Which names of settings stand for a secret.

use crate::config::redaction::is_credential;

/// Words that mark a secret anywhere in a name, as in `passwords.orders`.
const STRONG_WORDS: [&str; 8] =
    ["password", "passwords", "passwd", "pwd", "passphrase", "secret", "secrets", "credentials"];
/// Words that mark one only at the end, so that `token.ttl` stays readable.
const LAST_WORDS: [&str; 3] = ["pass", "auth", "pin"];
/// These count as part of a word too.
const PARTS: [&str; 7] = ["password", "privatekey", "appkey", "encryptkey", "密码", "密钥", "口令"];

pub(super) fn is_name_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-') || !byte.is_ascii()
}

pub(super) fn is_secret_name(name: &str) -> bool {
    // Every such name has one of these, and most other words of a content end here.
    let has_letters = name.bytes().any(|it| !it.is_ascii() || b"psktcaPSKTCA".contains(&it));
    if !has_letters || name.len() < 2 {
        return false;
    }
    let words = words(name);
    let ends_in = |all: &[&str]| words.last().is_some_and(|it| all.contains(&it.as_str()));
    let lower = name.to_ascii_lowercase();
    is_credential(name)
        || ends_in(&LAST_WORDS)
        || words
            .last()
            .is_some_and(|it| it.ends_with("pass") && !["bypass", "compass"].contains(&it.as_str()))
        || (words.len() > 1 && ends_in(&["key"]))
        || words.iter().any(|it| STRONG_WORDS.contains(&it.as_str()))
        || PARTS.iter().any(|it| lower.contains(it))
}

/// Whether all that is nested under a name is secret.
pub(super) fn is_collection(name: &str) -> bool {
    words(name).last().is_some_and(|it| it == "passwords" || it == "secrets")
}

/// The words of `db.old-password2` or `oldPassword`, in lower case.
fn words(name: &str) -> Vec<String> {
    let (mut words, mut previous) = (Vec::<String>::new(), b'.');
    for byte in name.bytes() {
        let is_hump = byte.is_ascii_uppercase() && previous.is_ascii_lowercase();
        match words.last_mut() {
            _ if !byte.is_ascii_alphabetic() => {}
            Some(word) if previous.is_ascii_alphabetic() && !is_hump => {
                word.push(byte.to_ascii_lowercase().into());
            }
            _ => words.push(char::from(byte.to_ascii_lowercase()).to_string()),
        }
        previous = byte;
    }
    words
}
