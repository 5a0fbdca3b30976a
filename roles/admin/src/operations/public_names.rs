//! Tells a name from a secret. An identity provider's opaque id can have the shape of a key's secret.

use rollcall_base::config::redaction::{redact, register_public_name, secret_shaped_words};
use rollcall_base::http::access::AccessPolicy;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::AccessKey;

/// Whether a name contains no secret. If so, logs and errors show it from now on.
pub(crate) fn admit(policy: &AccessPolicy, meta_state: &MetaState, name: &str) -> bool {
    let words = secret_shaped_words(name);
    if let Some(root) = policy.root_secret.as_ref().filter(|_| !words.is_empty()) {
        // The time 0 includes the secrets whose overlap has ended.
        let is_secret = AccessKey::all(meta_state).iter().any(|(owner, key)| {
            words.iter().any(|word| key.match_secret(root, owner, word, 0).is_some())
        });
        if is_secret {
            return false;
        }
        register_public_name(name);
    }
    redact(name) == name
}
