//! Tells a name from a secret. An identity provider's opaque id can have the shape of a key's secret.

use rollcall_base::config::redaction::{redact, register_public_name, secret_shaped_words};
use rollcall_base::http::access::AccessPolicy;
use rollcall_cluster::link::Secret;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{AccessKey, derive_secret};

/// Whether a name contains no secret. If so, logs and errors show it from now on.
pub fn admit(policy: &AccessPolicy, meta_state: &MetaState, name: &str) -> bool {
    let may_hold_secret = |root: &&Secret| name.len() >= derive_secret(root, name, 0).len();
    if let Some(root) = policy.root_secret.as_ref().filter(may_hold_secret) {
        // The words have no escapes.
        let text = secret_shaped_words(name).join(" ") + name;
        // The time 0 includes the secrets whose overlap has ended.
        let is_secret = AccessKey::all(meta_state).iter().any(|(owner, key)| {
            key.secrets(0).any(|it| text.contains(&derive_secret(root, owner, it.born_ms)))
        });
        if is_secret {
            return false;
        }
        register_public_name(name);
    }
    redact(name) == name
}
