//! A table whose values are encrypted if its file is. The keys of its rows never are.

use std::borrow::Cow;

use redb::{Key, TableDefinition, TableHandle};
use rollcall_io::encryption::Cipher;

/// The definition of such a table. A value opens only in the row for which it was sealed.
pub(crate) struct SecretTable<K: Key + 'static>(
    pub(crate) TableDefinition<'static, K, &'static [u8]>,
);

impl<K: Key + 'static> SecretTable<K> {
    pub(crate) const fn new(name: &'static str) -> Self {
        Self(TableDefinition::new(name))
    }

    pub(crate) fn seal(&self, cipher: &Cipher, key: &K::SelfType<'_>, value: Vec<u8>) -> Vec<u8> {
        cipher.seal(&[self.0.name().as_bytes(), &[0], K::as_bytes(key).as_ref()], value)
    }

    pub(crate) fn open<'a>(
        &self,
        cipher: &Cipher,
        key: &K::SelfType<'_>,
        value: &'a [u8],
    ) -> Result<Cow<'a, [u8]>, redb::Error> {
        let name = self.0.name();
        cipher.open(&[name.as_bytes(), &[0], K::as_bytes(key).as_ref()], value).ok_or_else(|| {
            redb::Error::Corrupted(format!("an encrypted record of the table {name} was altered"))
        })
    }
}
