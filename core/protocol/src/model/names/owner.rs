//! The owner of a registration, and its place in the registration's id.
//!
//! Nodes rewrite the id of every publisher that registers with an access key or a certificate.
//! Any node can read the owner from the result, also from a journal, and no other client can
//! produce it.
//!
//! ```text
//! UUID   hash of the id (48 bits) | MARKER (16) | tag (40) | generation (16) | more hash (8)
//! text   ~ tag (10 hex digits) generation (4 hex digits) ~ the client's id
//! ```

use std::fmt;

use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::{RegisterId, Uuid};

/// Marks a scoped UUID. It covers the version digit, which is never `f` in a standard UUID.
const MARKER: u16 = 0xf0ca;
const TAG_BITS: u32 = 40;
const DELIMITER: char = '~';
/// The number of hex digits of an owner in a text id.
const OWNER_DIGITS: usize = 14;
/// The scope of a keyless id that would otherwise look like a scoped one.
const KEYLESS: u64 = 0;

/// A short hash of the name of an access key or a certificate. It is stored, so the hash function
/// must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct OwnerTag(u64);

impl OwnerTag {
    /// Returns the tag of the key or certificate with this name.
    #[inline]
    pub fn of(name: &str) -> Self {
        let digest = Sha256::digest(name);
        let bytes = digest.iter().take(TAG_BITS as usize / 8);
        let tag = bytes.fold(0, |tag, &byte| tag << 8 | u64::from(byte));
        Self(tag.max(1))
    }
}

impl fmt::Display for OwnerTag {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:010x}", self.0)
    }
}

/// A certificate, or one generation of an access key, as a registration id reveals it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RegistrationOwner {
    tag: OwnerTag,
    /// A remainder of the key's creation time, or 0 for a certificate.
    generation: u16,
}

impl RegistrationOwner {
    /// Returns the owner with this name. `generation` is the creation time of a key, and `None`
    /// for a certificate.
    #[inline]
    pub fn new(name: &str, generation: Option<u64>) -> Self {
        let shorten = |born_ms: u64| (born_ms % u64::from(u16::MAX)) as u16 + 1;
        Self { tag: OwnerTag::of(name), generation: generation.map_or(0, shorten) }
    }

    /// Returns the tag of the owner's name.
    pub fn tag(self) -> OwnerTag {
        self.tag
    }

    /// Returns whether the owner is a certificate.
    pub fn is_certificate(self) -> bool {
        self.generation == 0
    }

    fn to_bits(self) -> u64 {
        self.tag.0 << 16 | u64::from(self.generation)
    }

    fn from_bits(bits: u64) -> Option<Self> {
        let (tag, generation) = (OwnerTag(bits >> 16), bits as u16);
        (tag.0 != 0).then_some(Self { tag, generation })
    }
}

impl RegisterId {
    /// Returns the id under which nodes store this registration of `owner`. It differs from the ids
    /// of every other owner, whatever ids clients choose. An ordinary keyless id stays as it is.
    #[must_use]
    pub fn scoped_to(&self, owner: Option<RegistrationOwner>) -> Self {
        let bits = match owner {
            Some(owner) => owner.to_bits(),
            None if self.looks_scoped() => KEYLESS,
            None => return self.clone(),
        };
        match self {
            Self::Uuid(uuid) => {
                let hash = uuid.digest();
                let high = hash & !0xffff | u64::from(MARKER);
                Self::Uuid(Uuid::from_halves(high, bits << 8 | hash & 0xff))
            }
            Self::Text(text) => {
                Self::Text(format!("{DELIMITER}{bits:0OWNER_DIGITS$x}{DELIMITER}{text}").into())
            }
        }
    }

    /// Returns whether the id may have the form of a scoped one.
    #[inline]
    pub fn looks_scoped(&self) -> bool {
        match self {
            Self::Uuid(uuid) => uuid.halves().0 as u16 == MARKER,
            Self::Text(text) => text.starts_with(DELIMITER),
        }
    }

    /// Returns the owner of a stored registration, or `None` if it was made without a key.
    pub fn owner(&self) -> Option<RegistrationOwner> {
        if !self.looks_scoped() {
            return None;
        }
        RegistrationOwner::from_bits(match self {
            Self::Uuid(uuid) => uuid.halves().1 >> 8,
            Self::Text(text) => {
                let (digits, rest) = text.get(1..)?.split_at_checked(OWNER_DIGITS)?;
                let bits = u64::from_str_radix(digits, 16).ok();
                bits.filter(|_| rest.starts_with(DELIMITER))?
            }
        })
    }

    /// Returns the tag of [`Self::owner`].
    pub fn owner_tag(&self) -> Option<OwnerTag> {
        self.owner().map(RegistrationOwner::tag)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    const IDS: [&str; 4] =
        ["6ed653d2-e57c-4947-a14d-f8d1319bf4d4", "10.0.0.7#80#DEFAULT", "ü", "~ü"];

    fn owners() -> [Option<RegistrationOwner>; 5] {
        [
            None,
            Some(RegistrationOwner::new("orders", None)),
            Some(RegistrationOwner::new("orders", Some(0))),
            Some(RegistrationOwner::new("orders", Some(u64::MAX - 1))),
            Some(RegistrationOwner::new("shop", Some(0))),
        ]
    }

    #[test]
    fn a_scoped_id_reveals_its_owner_and_keeps_its_form() {
        for id in IDS.map(RegisterId::new) {
            let scoped = owners().map(|owner| id.scoped_to(owner));

            assert_eq!(scoped.clone().map(|it| it.owner()), owners());
            assert!(scoped.iter().all(|it| it.is_uuid() == id.is_uuid()));
            assert_eq!(BTreeSet::from(scoped).len(), owners().len());
        }
    }

    #[test]
    fn no_client_can_name_the_registration_of_another() {
        for id in IDS.map(RegisterId::new) {
            for victim in owners() {
                let stored = id.scoped_to(victim);
                for thief in owners().into_iter().filter(|&it| it != victim) {
                    let named = RegisterId::new(&stored.to_string()).scoped_to(thief);

                    assert_ne!(named, stored);
                    assert_eq!(named.owner(), thief);
                }
            }
        }
    }

    #[test]
    fn an_ordinary_keyless_id_is_stored_as_it_is() {
        for id in IDS[..3].iter().map(|it| RegisterId::new(it)) {
            assert_eq!(id.scoped_to(None), id);
        }
    }

    #[test]
    fn a_tag_is_the_start_of_the_sha256_of_the_name() {
        assert_eq!(OwnerTag::of("abc").to_string(), "ba7816bf8f");
    }
}
