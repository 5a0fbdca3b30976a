//! Whether the proof with which a client has shown that it holds a key still counts.

pub use rollcall_protocol::model::proof::Proof;

use super::{AccessKey, AccessKeys};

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
