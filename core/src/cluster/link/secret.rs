//! The secret that the nodes of a cluster share, and what proves that one knows it.

use std::fmt;

use argon2::Argon2;
use hmac::{Hmac, KeyInit, Mac};
use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use crate::limits::{LINK_SECRET_BYTES_MAX, LINK_SECRET_BYTES_MIN};

/// Bytes of a proof.
pub(crate) const PROOF_BYTES: usize = 32;

/// What all nodes of a cluster know and nobody else. Shows as `***`, and leaves no copy in memory.
#[derive(Clone, PartialEq, Eq)]
pub struct Secret(Zeroizing<Vec<u8>>);

/// A text that is no secret: too short to be beyond guessing, or longer than any.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{bytes} bytes: must be {LINK_SECRET_BYTES_MIN} to {LINK_SECRET_BYTES_MAX}")]
pub struct UnfitSecret {
    /// How many bytes it has, blanks around it not counted.
    pub bytes: usize,
}

impl Secret {
    /// The secret in a file: its bytes without the blanks and line ends around them.
    pub fn new(text: &[u8]) -> Result<Self, UnfitSecret> {
        let secret = text.trim_ascii();
        let bytes = secret.len();
        if (LINK_SECRET_BYTES_MIN..=LINK_SECRET_BYTES_MAX).contains(&bytes) {
            Ok(Self(Zeroizing::new(secret.to_vec())))
        } else {
            Err(UnfitSecret { bytes })
        }
    }

    /// A secret that whoever learns something derived from it cannot guess back to this one, however plain its text: every guess takes what this
    /// takes, some hundredths of a second and 19 MiB. `salt` keeps equal texts apart.
    pub fn hardened(&self, salt: &str) -> Self {
        let salt = Sha256::digest(salt);
        let mut hardened = Zeroizing::new([0; PROOF_BYTES]);
        let done = Argon2::default().hash_password_into(&self.0, &salt, &mut *hardened);
        done.expect("lengths that are fixed");
        Self(Zeroizing::new(hardened.to_vec()))
    }

    /// Another secret, for one purpose alone.
    pub fn derive(&self, purpose: &str, parts: &[Vec<u8>]) -> [u8; PROOF_BYTES] {
        self.proof(purpose, parts)
    }

    /// What nobody can say of `parts` who does not know the secret.
    pub(super) fn proof(&self, purpose: &str, parts: &[Vec<u8>]) -> [u8; PROOF_BYTES] {
        self.mac(purpose, parts).finalize().into_bytes().into()
    }

    /// Whether `proof` is that; takes the same time wherever it differs.
    pub(super) fn is_proved(&self, proof: &[u8], purpose: &str, parts: &[Vec<u8>]) -> bool {
        self.mac(purpose, parts).verify_slice(proof).is_ok()
    }

    /// Each part goes in with its length, so that no two lists of parts are the same bytes.
    fn mac(&self, purpose: &str, parts: &[Vec<u8>]) -> Hmac<Sha256> {
        let mut mac = <Hmac<Sha256> as KeyInit>::new_from_slice(&self.0)
            .expect("a key of any length will do");
        for part in [purpose.as_bytes()]
            .into_iter()
            .chain(parts.iter().map(Vec::as_slice))
        {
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

        assert!(same.is_proved(&proof, "dialler", &parts));
        assert!(!other.is_proved(&proof, "dialler", &parts));
        assert!(!secret.is_proved(&proof, "dialled", &parts));
        assert!(!secret.is_proved(&proof, "dialler", &shifted));
        assert!(!secret.is_proved(&proof[..16], "dialler", &parts));
    }

    #[test]
    fn a_secret_is_long_enough_and_never_shown() {
        let secret = Secret::new(b"correct-horse-battery").expect("long enough");

        assert_eq!(format!("{secret:?}"), "***");
        assert_eq!(Secret::new(b" short \n"), Err(UnfitSecret { bytes: 5 }));
        let long = vec![b'a'; LINK_SECRET_BYTES_MAX + 1];
        assert!(Secret::new(&long).is_err());
    }
}
