//! Logins of users that have no key yet. SDKs do not register again when a key appears, so the login
//! must already say which key it would belong to.
//!
//! ```text
//! root secret, name ──► salt ──► bcrypt of the password ──► password id
//! ```
//!
//! A key that gets a password takes its id in place of the creation time. The same name and
//! password thus make the same key, until that key is removed. A provisional token carries the id and grants nothing
//! until that key exists. Testing a guess against an id takes the root secret and one bcrypt.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use super::{ANONYMOUS, AccessKey, AccessKeys, ENCODED_NAME, PasswordClaim, PasswordHash};
use crate::limits;
use rollcall_cluster::link::Secret;

/// Read as Unix milliseconds, an id is before 2005, so it never equals a creation time.
const ID_BYTES: usize = 5;
/// The id and the tag together are as long as the proof of any other token.
const TAG_BYTES: usize = 32 - ID_BYTES;

/// The bcrypt salt of one user's passwords.
pub fn password_salt(root: &Secret, name: &str) -> [u8; 16] {
    let derived = root.derive("rollcall password salt", &[name.into()]);
    std::array::from_fn(|at| derived[at])
}

/// The id of a password that was hashed with [`password_salt`].
pub fn password_id(root: &Secret, hash: &PasswordHash) -> u64 {
    id_after(root, hash, None)
}

/// The id of a password for a name that may have been removed at this version.
fn id_after(root: &Secret, hash: &PasswordHash, removal_version: Option<i64>) -> u64 {
    let version = removal_version.map(|it| it.to_le_bytes().to_vec());
    let parts = Vec::from_iter([hash.reveal().into()].into_iter().chain(version));
    read_id(&root.derive("rollcall password id", &parts))
}

pub(super) fn is_password_id(born_ms: u64) -> bool {
    born_ms >> (8 * ID_BYTES) == 0
}

pub(super) fn read_id(bytes: &[u8]) -> u64 {
    let bytes = bytes.iter().take(ID_BYTES);
    bytes.fold(0, |id, &byte| id << 8 | u64::from(byte))
}

fn token_mac(root: &Secret, head: &str, id: u64) -> Hmac<Sha256> {
    let key = root.derive("rollcall provisional token", &[]);
    let mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&key);
    let mac = mac.expect("HMAC accepts keys of any length");
    mac.chain_update(id.to_le_bytes()).chain_update(head)
}

/// Hides the id, so that two tokens do not show whether their passwords are equal.
fn mask(root: &Secret, tag: &[u8]) -> u64 {
    read_id(&root.derive("rollcall provisional mask", &[tag.into()]))
}

impl AccessKey {
    /// The id that the logins with a password carry, if they are for this key.
    pub fn password_id(&self, root: &Secret, hash: &PasswordHash) -> u64 {
        id_after(root, hash, self.removal_version)
    }
}

impl AccessKeys {
    /// Whether a user without a key may log in: clients without credentials have some permission, and
    /// SDKs fail all their calls after a refused login.
    pub fn is_provisional(&self, name: &str) -> bool {
        let is_public = self.find(ANONYMOUS).is_some_and(AccessKey::has_permissions);
        self.is_disabled() || is_public && self.find(name).is_none()
    }

    /// Returns the claim whose hash identifies a password, if a key could have this name and password.
    pub fn provisional_claim(&self, name: &str, given: &str) -> Option<PasswordClaim> {
        let root = self.root.as_ref()?;
        let is_possible = (1..=limits::NAME_BYTES_MAX).contains(&name.len())
            && !given.is_empty()
            && !given.contains('\0');
        is_possible.then(|| PasswordClaim::provisional(name, given, password_salt(root, name)))
    }

    /// [`AccessKey::password_id`] for the key with this name, or for the next one.
    pub fn password_id(&self, name: &str, hash: &PasswordHash) -> Option<u64> {
        let removed = || self.removals.get(name).copied();
        let removal_version = self.find(name).map_or_else(removed, |key| key.removal_version);
        Some(id_after(self.root.as_ref()?, hash, removal_version))
    }

    /// Issues a token which proves that its holder has presented the password with this id.
    pub fn issue_provisional_token(&self, name: &str, id: u64, now_ms: u64) -> Option<String> {
        let root = self.root.as_ref()?;
        let ends_ms = now_ms.saturating_add(limits::TOKEN_TTL_MS);
        let head = format!("{ENCODED_NAME}{}:{ends_ms}", URL_SAFE_NO_PAD.encode(name));
        let tag = token_mac(root, &head, id).finalize().into_bytes();
        let tag = &tag[..TAG_BYTES];
        let masked = (id ^ mask(root, tag)).to_be_bytes();
        let proof = [tag, &masked[masked.len() - ID_BYTES..]].concat();
        Some(format!("{head}:{}", URL_SAFE_NO_PAD.encode(proof)))
    }

    /// Verifies a provisional token, and returns its user name and password id.
    pub fn read_provisional_token(&self, token: &str, now_ms: u64) -> Option<(String, u64)> {
        let (name, _) = token.strip_prefix(ENCODED_NAME)?.split_once(':')?;
        let (root, (head, proof)) = (self.root.as_ref()?, token.rsplit_once(':')?);
        let proof: [u8; 32] = URL_SAFE_NO_PAD.decode(proof).ok()?.try_into().ok()?;
        let (tag, masked) = proof.split_at(TAG_BYTES);
        let id = read_id(masked) ^ mask(root, tag);
        token_mac(root, head, id).verify_truncated_left(tag).ok()?;
        let name = String::from_utf8(URL_SAFE_NO_PAD.decode(name).ok()?).ok()?;
        (!Self::has_expired(token, now_ms)).then_some((name, id))
    }
}
