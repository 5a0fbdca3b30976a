//! The shared secret of a cluster, and proofs of knowing it.

use std::fmt;

use argon2::{Algorithm, Argon2, Params, Version};
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::limits::{LINK_SECRET_BYTES_MAX, LINK_SECRET_BYTES_MIN};

/// The size of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// The secret shared by all nodes of a cluster. It prints as `***`, and is zeroed when dropped.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<Vec<u8>>);

/// A secret is too short to resist guessing, or too long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{bytes} bytes: must be {LINK_SECRET_BYTES_MIN} to {LINK_SECRET_BYTES_MAX}")]
pub struct InvalidSecretLength {
    /// The length in bytes, without surrounding whitespace.
    pub bytes: usize,
}

impl Secret {
    /// Creates a secret from a file's contents, without surrounding whitespace.
    pub fn new(text: &[u8]) -> Result<Self, InvalidSecretLength> {
        let secret = text.trim_ascii();
        let bytes = secret.len();
        if (LINK_SECRET_BYTES_MIN..=LINK_SECRET_BYTES_MAX).contains(&bytes) {
            Ok(Self(Zeroizing::new(secret.to_vec())))
        } else {
            Err(InvalidSecretLength { bytes })
        }
    }

    /// Stretches the secret with Argon2, so that a weak secret cannot be brute-forced from values
    /// derived from it. Each guess costs tens of milliseconds and 19 MiB, as this call does. `salt`
    /// separates equal secrets.
    pub fn hardened(&self, salt: &str) -> Self {
        let salt = Sha256::digest(salt);
        let mut hardened = Zeroizing::new([0; PROOF_BYTES]);
        // The secrets of all access keys depend on these values, so they must not follow the
        // defaults of the library.
        let (memory_kib, passes, lanes) = (19 * 1024, 2, 1);
        let params = Params::new(memory_kib, passes, lanes, None).expect("valid constants");
        let argon2 = Argon2::new(Algorithm::Argon2id, Version::V0x13, params);
        let done = argon2.hash_password_into(&self.0, &salt, &mut *hardened);
        done.expect("the salt and output lengths are valid constants");
        Self(Zeroizing::new(hardened.to_vec()))
    }

    /// Derives a secret for one purpose.
    pub fn derive(&self, purpose: &str, parts: &[Vec<u8>]) -> [u8; PROOF_BYTES] {
        self.proof(purpose, parts)
    }

    /// Returns a MAC of `parts` that requires the secret to compute.
    pub(super) fn proof(&self, purpose: &str, parts: &[Vec<u8>]) -> [u8; PROOF_BYTES] {
        self.mac(purpose, parts).finalize().into_bytes().into()
    }

    /// Verifies a proof in constant time.
    pub(super) fn verify(&self, proof: &[u8], purpose: &str, parts: &[Vec<u8>]) -> bool {
        self.mac(purpose, parts).verify_slice(proof).is_ok()
    }

    /// Each part is prefixed with its length, so that different lists of parts never produce the
    /// same input.
    fn mac(&self, purpose: &str, parts: &[Vec<u8>]) -> Hmac<Sha256> {
        let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&self.0)
            .expect("HMAC accepts keys of any length");
        for part in [purpose.as_bytes()].into_iter().chain(parts.iter().map(Vec::as_slice)) {
            mac.update(&(part.len() as u64).to_le_bytes());
            mac.update(part);
        }
        mac
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_proof_holds_for_its_parts_its_purpose_and_its_secret_alone() {
        let secret = Secret::new(b"  correct-horse-battery\n").expect("long enough");
        let same = Secret::new(b"correct-horse-battery").expect("long enough");
        let other = Secret::new(b"correct-horse-batterY").expect("long enough");
        let parts = [b"one".to_vec(), b"two".to_vec()];
        let shifted = [b"onet".to_vec(), b"wo".to_vec()];

        let proof = secret.proof("dialler", &parts);

        assert!(same.verify(&proof, "dialler", &parts));
        assert!(!other.verify(&proof, "dialler", &parts));
        assert!(!secret.verify(&proof, "dialled", &parts));
        assert!(!secret.verify(&proof, "dialler", &shifted));
        assert!(!secret.verify(&proof[..16], "dialler", &parts));
    }

    #[test]
    fn a_secret_is_long_enough_and_never_printed() {
        let secret = Secret::new(b"correct-horse-battery").expect("long enough");

        assert_eq!(format!("{secret:?}"), "***");
        assert_eq!(Secret::new(b" short \n"), Err(InvalidSecretLength { bytes: 5 }));
        let long = vec![b'a'; LINK_SECRET_BYTES_MAX + 1];
        assert!(Secret::new(&long).is_err());
    }
}
