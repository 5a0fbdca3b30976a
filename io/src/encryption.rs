//! Encryption at rest: the operator's key, and the cipher that is derived from it for one file.
//!
//! Each file has a random salt, from which HKDF-SHA256 derives its own AES-256-GCM key.
//!
//! ```text
//! a sealed record:  ciphertext │ tag: 16 │ nonce: 12
//! ```

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::hkdf::{HKDF_SHA256, Salt};
use data_encoding::{HEXLOWER, HEXLOWER_PERMISSIVE};
use zeroize::Zeroizing;

use crate::host::random_bytes;

/// What sealing adds to a record.
pub const SEAL_BYTES: usize = 16 + NONCE_LEN;
const KEY_BYTES: usize = 32;
const ID_BYTES: usize = 8;
const SALT_BYTES: usize = 32;

/// 32 secret bytes: the operator's key, or the key of one file. It prints as `***`.
#[derive(Clone, PartialEq, Eq)]
pub struct EncryptionKey(Zeroizing<[u8; KEY_BYTES]>);

/// Names a key without revealing it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyId([u8; ID_BYTES]);

/// What a file's key is for. A node hands out the keys of backups, and no others.
#[derive(Clone, Copy, Debug)]
pub enum KeyUse {
    DataDirectory,
    Backup,
}

/// What an encrypted file stores about its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyHeader {
    pub key: KeyId,
    salt: [u8; SALT_BYTES],
}

/// The keys of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Keyring {
    /// The key for everything that the node writes. Without one, it writes plain text.
    pub current: Option<EncryptionKey>,
    /// Only opens files, so that they can be converted.
    pub previous: Option<EncryptionKey>,
}

/// A file needs a key that is not at hand.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WrongKey {
    #[error("is encrypted with the key {0}, but no key is set")]
    Missing(KeyId),
    #[error("is encrypted with the key {needed}, not with {given}")]
    Other { needed: KeyId, given: KeyId },
}

/// Seals and opens the records of one file. The default leaves them as they are.
#[derive(Clone, Debug, Default)]
pub struct Cipher(Option<Arc<SealingKey>>);

#[derive(Debug)]
struct SealingKey {
    key: LessSafeKey,
    /// Nonces count up from a random one, so neither a crash nor a restored file repeats any.
    first_nonce: u128,
    sealed_count: AtomicU64,
}

impl EncryptionKey {
    /// Parses 64 hexadecimal digits.
    pub fn from_hex(text: &str) -> Option<Self> {
        let bytes = Zeroizing::new(HEXLOWER_PERMISSIVE.decode(text.as_bytes()).ok()?);
        Some(Self(Zeroizing::new(bytes[..].try_into().ok()?)))
    }

    pub fn to_hex(&self) -> String {
        HEXLOWER.encode(&*self.0)
    }

    pub fn id(&self) -> KeyId {
        let derived = self.derive(&[], "rollcall key id");
        KeyId(std::array::from_fn(|index| derived.0[index]))
    }

    /// The header of a new file.
    pub fn new_header(&self) -> KeyHeader {
        KeyHeader { key: self.id(), salt: random_bytes() }
    }

    /// The key of the file with this header.
    pub fn of_file(&self, header: &KeyHeader, key_use: KeyUse) -> Self {
        let label = match key_use {
            KeyUse::DataDirectory => "rollcall data directory",
            KeyUse::Backup => "rollcall backup",
        };
        self.derive(&header.salt, label)
    }

    fn derive(&self, salt: &[u8], label: &str) -> Self {
        let (mut derived, info) = (Zeroizing::new([0; KEY_BYTES]), [label.as_bytes()]);
        let extracted = Salt::new(HKDF_SHA256, salt).extract(&*self.0);
        let filled = extracted.expand(&info, HKDF_SHA256).and_then(|it| it.fill(&mut *derived));
        filled.expect("the output has the length of the hash");
        Self(derived)
    }
}

impl fmt::Debug for EncryptionKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl KeyHeader {
    /// Parses the form in which a header is displayed and stored: `KEY_ID.SALT`.
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (key, salt) = str::from_utf8(text).ok()?.split_once('.')?;
        let bytes = |hex: &str| HEXLOWER.decode(hex.as_bytes()).ok();
        Some(Self { key: KeyId(bytes(key)?.try_into().ok()?), salt: bytes(salt)?.try_into().ok()? })
    }
}

impl fmt::Display for KeyHeader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.key, HEXLOWER.encode(&self.salt))
    }
}

impl Keyring {
    pub fn is_empty(&self) -> bool {
        self.current.is_none() && self.previous.is_none()
    }

    pub fn current_id(&self) -> Option<KeyId> {
        self.current.as_ref().map(EncryptionKey::id)
    }

    /// The key of the file with this header.
    pub fn of_file(&self, header: &KeyHeader, key_use: KeyUse) -> Result<EncryptionKey, WrongKey> {
        let (keys, needed) = (self.current.iter().chain(&self.previous), header.key);
        match (keys.clone().find(|it| it.id() == needed), keys.map(EncryptionKey::id).next()) {
            (Some(key), _) => Ok(key.of_file(header, key_use)),
            (None, Some(given)) => Err(WrongKey::Other { needed, given }),
            (None, None) => Err(WrongKey::Missing(needed)),
        }
    }

    /// The header and the cipher of a new file. `None` if files are written in plain text.
    pub fn new_file(&self, key_use: KeyUse) -> Option<(KeyHeader, Cipher)> {
        let key = self.current.as_ref()?;
        let header = key.new_header();
        Some((header, Cipher::new(&key.of_file(&header, key_use))))
    }
}

impl Cipher {
    pub fn new(file_key: &EncryptionKey) -> Self {
        let key = UnboundKey::new(&AES_256_GCM, &*file_key.0).expect("a key has 32 bytes");
        Self(Some(Arc::new(SealingKey {
            key: LessSafeKey::new(key),
            first_nonce: u128::from_le_bytes(random_bytes()),
            sealed_count: AtomicU64::default(),
        })))
    }

    /// Encrypts a record. It opens only with the same `place`, so it cannot stand in for another.
    pub fn seal(&self, place: &[&[u8]], mut record: Vec<u8>) -> Vec<u8> {
        let Some(sealing) = &self.0 else {
            return record;
        };
        let count = sealing.sealed_count.fetch_add(1, Ordering::Relaxed);
        let number = sealing.first_nonce.wrapping_add(count.into()).to_le_bytes();
        let nonce: [u8; NONCE_LEN] = std::array::from_fn(|index| number[index]);
        let (unique, place) = (Nonce::assume_unique_for_key(nonce), Aad::from(place.concat()));
        let tag = sealing.key.seal_in_place_separate_tag(unique, place, &mut record);
        let tag = tag.expect("a record is far below the 64 GiB that the cipher takes");
        record.reserve_exact(SEAL_BYTES);
        record.extend(tag.as_ref().iter().chain(&nonce));
        record
    }

    /// Decrypts a record. `None` if it was altered or moved.
    pub fn open<'a>(&self, place: &[&[u8]], sealed: &'a [u8]) -> Option<Cow<'a, [u8]>> {
        let Some(sealing) = &self.0 else {
            return Some(sealed.into());
        };
        let (rest, nonce) = sealed.split_last_chunk()?;
        let (nonce, mut record) = (Nonce::assume_unique_for_key(*nonce), rest.to_vec());
        let opened = sealing.key.open_in_place(nonce, Aad::from(place.concat()), &mut record);
        let length = opened.ok()?.len();
        record.truncate(length);
        Some(record.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn keyring(digit: &str) -> Keyring {
        Keyring { current: EncryptionKey::from_hex(&digit.repeat(64)), previous: None }
    }

    #[test]
    fn a_record_opens_only_unchanged_and_in_its_place() {
        let (_, cipher) = keyring("a").new_file(KeyUse::Backup).expect("a key");
        let sealed = cipher.seal(&[b"log", b"7"], b"password".to_vec());
        assert_eq!(cipher.open(&[b"log", b"7"], &sealed).as_deref(), Some(&b"password"[..]));
        assert_eq!(cipher.open(&[b"log", b"8"], &sealed), None);
        assert_ne!(cipher.seal(&[b"log", b"7"], b"password".to_vec())[..8], sealed[..8]);
        for index in 0..sealed.len() {
            let mut altered = sealed.clone();
            altered[index] ^= 1;
            assert_eq!(cipher.open(&[b"log", b"7"], &altered), None, "byte {index}");
            assert_eq!(cipher.open(&[b"log", b"7"], &sealed[..index]), None, "{index} bytes");
        }
    }

    #[test]
    fn a_file_key_depends_on_the_key_the_salt_and_the_use() {
        let (header, _) = keyring("a").new_file(KeyUse::Backup).expect("a key");
        let (other_header, _) = keyring("a").new_file(KeyUse::Backup).expect("a key");
        assert_eq!(KeyHeader::parse(header.to_string().as_bytes()), Some(header));
        let key = keyring("A").of_file(&header, KeyUse::Backup).expect("the same key");
        let rotated = Keyring { previous: keyring("a").current, ..keyring("b") };
        assert_eq!(rotated.of_file(&header, KeyUse::Backup), Ok(key.clone()));
        assert_ne!(rotated.of_file(&header, KeyUse::DataDirectory), Ok(key.clone()));
        assert_ne!(rotated.of_file(&other_header, KeyUse::Backup), Ok(key));
        let (needed, given) = (header.key, keyring("b").current_id().expect("a key"));
        let refused = |keys: Keyring| keys.of_file(&header, KeyUse::Backup).err();
        assert_eq!(refused(keyring("b")), Some(WrongKey::Other { needed, given }));
        assert_eq!(refused(Keyring::default()), Some(WrongKey::Missing(needed)));
    }
}
