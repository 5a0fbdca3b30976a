//! Verifies the JSON Web Tokens that Nacos issued to imported users.

use jsonwebtoken::{AlgorithmFamily, DecodingKey, Validation};
use rollcall_core::access::Principal;
use rollcall_core::limits;
use rollcall_meta_core::auth::{AccessKeys, Proof};
use serde::Deserialize;

#[derive(Deserialize)]
struct NacosClaims {
    sub: String,
    /// In Unix seconds.
    exp: u64,
}

/// Returns the key of the token's user, if the token is accepted at this time.
pub(super) fn verify(keys: &AccessKeys, token: &str, now_ms: u64) -> Option<Principal> {
    let accepted = keys.nacos_tokens().filter(|_| token.len() <= limits::NACOS_TOKEN_BYTES_MAX)?;
    let mut validation = Validation::new_for_family(AlgorithmFamily::Hmac);
    // The expiry is checked below, by the same clock as the other times.
    validation.validate_exp = false;
    let decoded = accepted.keys(now_ms).iter().find_map(|key| {
        let key = DecodingKey::from_secret(key).ok()?;
        jsonwebtoken::decode::<NacosClaims>(token, &key, &validation).ok()
    });
    let NacosClaims { sub, exp } = decoded?.claims;
    let key = keys.find(&sub)?;
    let proof = Proof::NacosToken { expires_ms: exp.saturating_mul(1_000) };
    (now_ms / 1_000 <= exp && key.has_imported_secret(now_ms))
        .then(|| Principal::key(&sub, key.generation()).with_proof(proof))
}
