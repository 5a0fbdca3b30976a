//! How a client has proved that it holds a key, and whether that proof still counts.
//!
//! A connection or a lease outlasts the request that has authenticated it. It keeps the proof, and has the
//! permissions of its key only as long as the key accepts that proof.

use serde::{Deserialize, Serialize};

use super::{AccessKey, AccessKeys};

/// The credential on which a client's hold of a key rests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Proof {
    /// None that can end before the key. Certificates and the authors of stored values have this.
    #[default]
    Lasting,
    /// The secret or password with this time or id, or a token or signature that was made with it.
    Secret(u64),
    /// A token that Nacos has signed.
    NacosToken {
        /// When its client needs another token, in Unix milliseconds.
        expires_ms: u64,
    },
}

impl AccessKeys {
    /// Whether the named key exists and accepts a proof.
    fn accepts(&self, name: &str, proof: Proof) -> bool {
        self.find(name).is_some_and(|key| self.key_accepts(key, proof))
    }

    /// Whether one of these keys accepts a proof.
    #[inline]
    pub fn key_accepts(&self, key: &AccessKey, proof: Proof) -> bool {
        match proof {
            Proof::Lasting => true,
            Proof::Secret(born_ms) => key.keeps_holders_of(born_ms, self.now_ms),
            Proof::NacosToken { .. } => {
                self.nacos_tokens.as_ref().is_some_and(|it| self.now_ms < it.until_ms)
                    && key.has_imported_secret(self.now_ms)
            }
        }
    }

    /// Whether the named key accepts any of the secrets that it had `before`.
    pub fn keeps_a_secret(&self, name: &str, before: &Self) -> bool {
        let mut secrets = before.find(name).into_iter().flat_map(|it| it.secrets(before.now_ms));
        secrets.any(|it| self.accepts(name, Proof::Secret(it.born_ms)))
    }

    /// Whether a proof that these keys accept has ended by this time.
    pub fn is_outdated(&self, now_ms: u64) -> bool {
        self.next_end_ms.is_some_and(|it| it <= now_ms)
    }
}
