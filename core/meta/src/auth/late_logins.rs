//! Provisional logins that had to be answered before bcrypt gave the id of their password.
//!
//! Such a login gets a random *temporary id* instead. Only the node that has answered it learns which
//! password that id stands for, so that node links it to the key that gets this password.

use std::collections::VecDeque;
use std::sync::Arc;

use rollcall_cluster::link::Secret;
use rollcall_protocol::machine::Instant;

use super::provisional::read_id;
use super::{AccessKey, PasswordClaim, PasswordHash};
use crate::limits;

/// The finding that the password of provisional logins is a secret of a key.
#[derive(Debug, PartialEq, Eq)]
pub struct LoginLink {
    /// The key's name.
    pub name: String,
    /// The time of that secret.
    pub born_ms: u64,
    /// The id that the logins carry.
    pub password_id: u64,
    /// The id is that of one node, and not that of the password.
    pub is_temporary: bool,
}

impl LoginLink {
    /// Adds the link to its key, and returns whether that has changed the key.
    pub fn apply(&self, key: &mut AccessKey, now_ms: u64) -> bool {
        let fits = !self.is_temporary || key.has_room_for_alias();
        fits && key.link_login(self.born_ms, self.password_id, now_ms)
    }
}

struct LateLogin {
    name: Arc<str>,
    digest: [u8; 32],
    temporary_id: u64,
    /// Unset while bcrypt has not finished.
    hash: Option<PasswordHash>,
    link_due_at: Instant,
}

/// The late logins of one node that no key covers yet, the oldest first.
#[derive(Default)]
pub struct LateLogins(VecDeque<LateLogin>);

impl LateLogins {
    /// The temporary id of a claim that waits for bcrypt. Equal claims share one.
    pub fn temporary_id(&mut self, claim: &PasswordClaim, random: [u8; 8]) -> u64 {
        let digest = claim.provisional_digest();
        if let Some(login) = self.0.iter().find(|login| login.digest == digest) {
            return login.temporary_id;
        }
        if self.0.len() >= limits::LATE_LOGINS_MAX {
            self.0.pop_front();
        }
        let temporary_id = read_id(&random);
        self.0.push_back(LateLogin {
            name: Arc::clone(&claim.name),
            digest,
            temporary_id,
            hash: None,
            link_due_at: Instant::default(),
        });
        temporary_id
    }

    /// Records the hash of a provisional claim, if that claim has a temporary id.
    pub fn on_hashed(&mut self, claim: &PasswordClaim, hash: PasswordHash) {
        let digest = claim.provisional_digest();
        if let Some(login) = self.0.iter_mut().find(|login| login.digest == digest) {
            login.hash = Some(hash);
        }
    }

    /// Returns the links that the keys lack. Each is repeated at intervals until its key has it.
    pub fn missing_links(
        &mut self,
        root: &Secret,
        find_key: impl Fn(&str) -> Option<AccessKey>,
        now: Instant,
        now_ms: u64,
    ) -> Vec<LoginLink> {
        let mut links = Vec::new();
        self.0.retain_mut(|login| {
            let (Some(hash), Some(key)) = (&login.hash, find_key(&login.name)) else {
                return true;
            };
            // Each node has its own temporary id, and none may displace the clients of another.
            if key.has_generation(login.temporary_id) || !key.has_room_for_alias() {
                return false;
            }
            let born_ms = key.password_id(root, hash);
            if key.has_secret(born_ms, now_ms) && login.link_due_at <= now {
                login.link_due_at = now + limits::LOGIN_LINK_INTERVAL;
                let (name, password_id) = (login.name.to_string(), login.temporary_id);
                links.push(LoginLink { name, born_ms, password_id, is_temporary: true });
            }
            true
        });
        links
    }
}

impl std::fmt::Debug for LateLogins {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("LateLogins").finish_non_exhaustive()
    }
}
