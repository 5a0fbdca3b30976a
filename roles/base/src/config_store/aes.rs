//! The entries of the `aes` plugin for Nacos, whose names begin with `cipher-aes-`.
//!
//! The data key is the Base64 of the key's hexadecimal text, and the first 16 characters of that text
//! are the IV. The content is AES-CBC with PKCS#7 padding, in hexadecimal. The key is stored beside the
//! content, so this is for compatibility and protects nothing from a reader of both.

use std::sync::Arc;

use aws_lc_rs::cipher::{
    AES_128, AES_192, AES_256, DecryptionContext, EncryptionContext, PaddedBlockDecryptingKey,
    PaddedBlockEncryptingKey, UnboundCipherKey,
};
use aws_lc_rs::iv::FixedLength;
use data_encoding::{BASE64, HEXLOWER, HEXLOWER_PERMISSIVE};
use rollcall_io::host::random_bytes;
use rollcall_meta_core::config_store::ConfigEntry;

const NAME_PREFIX: &str = "cipher-aes-";

pub fn is_aes_name(data_id: &str) -> bool {
    data_id.starts_with(NAME_PREFIX)
}

pub fn new_data_key() -> String {
    BASE64.encode(HEXLOWER.encode(&random_bytes::<16>()).as_bytes())
}

fn key_and_iv(data_key: &str) -> Option<(UnboundCipherKey, FixedLength<16>)> {
    let digits = BASE64.decode(data_key.as_bytes()).ok()?;
    let key = HEXLOWER_PERMISSIVE.decode(&digits).ok()?;
    let algorithm = match key.len() {
        16 => &AES_128,
        24 => &AES_192,
        _ => &AES_256,
    };
    Some((UnboundCipherKey::new(algorithm, &key).ok()?, digits.first_chunk()?.into()))
}

/// The same text and key always give the same result. `None` if the data key is not one of the plugin.
pub fn encrypt(data_key: &str, text: &str) -> Option<String> {
    let ((key, iv), mut bytes) = (key_and_iv(data_key)?, text.as_bytes().to_vec());
    let key = PaddedBlockEncryptingKey::cbc_pkcs7(key).ok()?;
    key.less_safe_encrypt(&mut bytes, EncryptionContext::Iv128(iv)).ok()?;
    Some(HEXLOWER.encode(&bytes))
}

/// `None` unless this is an entry of the plugin, and its key fits.
pub fn decrypt(data_id: &str, data_key: &str, content: &str) -> Option<String> {
    let (key, iv) = is_aes_name(data_id).then(|| key_and_iv(data_key))??;
    let mut bytes = HEXLOWER_PERMISSIVE.decode(content.as_bytes()).ok()?;
    let key = PaddedBlockDecryptingKey::cbc_pkcs7(key).ok()?;
    let plain = key.decrypt(&mut bytes, DecryptionContext::Iv128(iv)).ok()?;
    str::from_utf8(plain).ok().map(str::to_owned)
}

/// Whether an entry has the name and the data key of the plugin.
pub fn is_encrypted(entry: &ConfigEntry) -> bool {
    is_aes_name(entry.key().data_id()) && key_and_iv(entry.data_key()).is_some()
}

/// The content as people read it.
pub fn text_of(entry: &ConfigEntry) -> Arc<str> {
    let plain = decrypt(entry.key().data_id(), entry.data_key(), entry.content());
    plain.map_or_else(|| Arc::clone(entry.content()), Arc::from)
}

/// The content and the data key that store `text` in an entry with these versions, of which it
/// replaces the first. A ciphertext of one of them stays as it is.
///
/// `None` if the text is to be stored as it is, because the entry has another name or exists without
/// encryption. Its clients may then lack the plugin.
pub fn seal(data_id: &str, text: &str, versions: &[&ConfigEntry]) -> Option<(String, String)> {
    is_aes_name(data_id).then_some(())?;
    let is_own = |it: &&&ConfigEntry| {
        **it.content() == *text || decrypt(data_id, it.data_key(), text).is_some()
    };
    if let Some(own) = versions.iter().find(is_own) {
        return is_encrypted(own).then(|| (text.to_owned(), own.data_key().to_owned()));
    }
    let data_key = versions.first().map_or_else(new_data_key, |it| it.data_key().to_owned());
    Some((encrypt(&data_key, text)?, data_key))
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::ConfigKey;

    use super::*;

    const NAME: &str = "cipher-aes-db.properties";
    const TEXT: &str = "db.password=密码\n";
    const DATA_KEY: &str = "MDAxMTIyMzM0NDU1NjY3Nzg4OTlhYWJiY2NkZGVlZmY=";
    /// From `openssl enc -aes-128-cbc`.
    const CIPHERTEXT: &str = "5646dd6929e97b11c5ae7218ec7f2880a1b8a08a67d2061dc123bb0a2b4b597d";

    fn entry(content: &str, data_key: &str) -> ConfigEntry {
        let key = ConfigKey::new("", "G", NAME).expect("a valid key");
        let entry = ConfigEntry::new(key, content.into(), Default::default(), 0);
        entry.and_then(|it| it.with_data_key(data_key)).expect("a small entry")
    }

    #[test]
    fn the_format_is_that_of_the_plugin() {
        assert_eq!(encrypt(DATA_KEY, TEXT).as_deref(), Some(CIPHERTEXT));
        assert_eq!(decrypt(NAME, DATA_KEY, CIPHERTEXT).as_deref(), Some(TEXT));
        for content in ["", "0", "zz", &CIPHERTEXT[..32], &CIPHERTEXT[2..]] {
            assert_eq!(decrypt(NAME, DATA_KEY, content), None, "{content}");
        }
        assert_eq!(decrypt("cipher-kms-db", DATA_KEY, CIPHERTEXT), None);
        assert_eq!(decrypt(NAME, "a2V5", CIPHERTEXT), None);
    }

    #[test]
    fn an_entry_keeps_its_key_or_its_lack_of_one() {
        let (stored, plain) = (entry(CIPHERTEXT, DATA_KEY), entry("a=1", ""));
        let unchanged = Some((CIPHERTEXT.to_owned(), DATA_KEY.to_owned()));
        assert_eq!(seal(NAME, TEXT, &[&stored]), unchanged);
        assert_eq!(seal(NAME, CIPHERTEXT, &[&entry("00", DATA_KEY)]), unchanged);
        assert_eq!(seal(NAME, TEXT, &[&plain]), None);
        assert_eq!(seal("db.properties", TEXT, &[]), None);
        let (content, data_key) = seal(NAME, TEXT, &[]).expect("a new entry is encrypted");
        assert_eq!(&*text_of(&entry(&content, &data_key)), TEXT);
    }
}
