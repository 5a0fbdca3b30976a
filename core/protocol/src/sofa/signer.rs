//! Client-side signing of registrations with an access key.

use std::fmt;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::sofa::Credentials;

/// An access key's name and secret, as a client holds them.
#[derive(Clone)]
pub struct Signer {
    name: Box<str>,
    mac: Hmac<Sha256>,
}

impl Signer {
    /// Creates a signer for the key with this name and secret.
    pub fn new(name: &str, secret: &str) -> Self {
        Self { name: name.into(), mac: keyed_mac(secret) }
    }

    /// Returns credentials for registrations with this instance id. They are valid for a few
    /// minutes.
    pub fn sign<'a>(&'a self, instance_id: &'a str, now_ms: u64) -> Credentials<'a> {
        let timestamp = now_ms.to_string();
        let mac = self.mac.clone();
        let mac = mac.chain_update(instance_id).chain_update(&timestamp);
        Credentials {
            access_key: (&*self.name).into(),
            instance_id: instance_id.into(),
            signature: STANDARD.encode(mac.finalize().into_bytes()).into(),
            timestamp: timestamp.into(),
        }
    }
}

impl fmt::Debug for Signer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Signer").field(&self.name).finish()
    }
}

/// The HMAC with which a client signs and a node verifies.
pub fn keyed_mac(secret: &str) -> Hmac<Sha256> {
    <Hmac<Sha256> as KeyInit>::new_from_slice(secret.as_bytes())
        .expect("HMAC accepts keys of any length")
}
