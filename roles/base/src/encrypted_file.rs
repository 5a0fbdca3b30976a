//! An encrypted file that is not a database: a backup, or the root secret of a single node.
//!
//! It is JSON, so that it can pass wherever the plain file could. Its chunks are sealed with their
//! positions, and an empty one marks the end, so none can be moved or cut off unnoticed.

use data_encoding::BASE64;
use rollcall_io::encryption::{Cipher, EncryptionKey, KeyHeader};
use serde::{Deserialize, Serialize};

const FORMAT: u32 = 1;

/// The parts of such a file. `S` is what it tells a reader without the key.
#[derive(Serialize, Deserialize)]
pub struct EncryptedFile<S> {
    /// The version of the format.
    encrypted: u32,
    key: String,
    pub summary: S,
    chunks: Vec<String>,
}

/// Produces the text of such a file in pieces.
pub struct FileSealer {
    cipher: Cipher,
    position: u64,
}

impl FileSealer {
    /// Returns the sealer and the start of the text.
    pub fn start(header: KeyHeader, cipher: Cipher, summary: impl Serialize) -> (Self, String) {
        let key = header.to_string();
        let empty = EncryptedFile { encrypted: FORMAT, key, summary, chunks: Vec::new() };
        let text = serde_json::to_string(&empty).expect("plain data always serializes");
        (Self { cipher, position: 0 }, text.trim_end_matches("]}").to_owned())
    }

    pub fn chunk(&mut self, plain: Vec<u8>) -> String {
        if plain.is_empty() { String::new() } else { format!("\"{}\",", self.seal(plain)) }
    }

    pub fn finish(mut self) -> String {
        format!("\"{}\"]}}", self.seal(Vec::new()))
    }

    fn seal(&mut self, plain: Vec<u8>) -> String {
        self.position += 1;
        BASE64.encode(&self.cipher.seal(&[&self.position.to_le_bytes()], plain))
    }
}

impl<S: serde::de::DeserializeOwned> EncryptedFile<S> {
    /// `None` for any other text.
    pub fn parse(text: &[u8]) -> Option<Self> {
        serde_json::from_slice(text).ok()
    }

    /// The error is a reason that follows the file's name, as for [`Self::open`].
    pub fn header(&self) -> Result<KeyHeader, String> {
        match self.encrypted {
            FORMAT => KeyHeader::parse(self.key.as_bytes()).ok_or_else(altered),
            other => Err(format!("has format {other}; use the release that wrote it")),
        }
    }

    pub fn open(self, file_key: &EncryptionKey) -> Result<Vec<u8>, String> {
        let (cipher, mut plain, mut has_ended) = (Cipher::new(file_key), Vec::new(), false);
        for (chunk, position) in self.chunks.into_iter().zip(1_u64..) {
            let sealed = BASE64.decode(chunk.as_bytes()).map_err(|_| altered())?;
            let opened = cipher.open(&[&position.to_le_bytes()], &sealed).ok_or_else(altered)?;
            plain.extend_from_slice(&opened);
            has_ended = opened.is_empty();
        }
        has_ended.then_some(plain).ok_or_else(altered)
    }
}

fn altered() -> String {
    "was altered or damaged after it was encrypted".to_owned()
}

#[cfg(test)]
mod tests {
    use rollcall_io::encryption::{KeyUse, Keyring};

    use super::*;

    #[test]
    fn a_file_opens_only_with_all_its_chunks_in_their_order() {
        let keys = Keyring { current: EncryptionKey::from_hex(&"1".repeat(64)), previous: None };
        let (header, cipher) = keys.new_file(KeyUse::Backup).expect("a key");
        let (mut sealer, mut text) = FileSealer::start(header, cipher, ());
        text.extend(["first ", "", "second"].map(|it| sealer.chunk(it.into())));
        text += &sealer.finish();
        let open = |edit: fn(&mut Vec<String>)| {
            let mut file = EncryptedFile::<()>::parse(text.as_bytes()).expect("valid JSON");
            edit(&mut file.chunks);
            let key = keys.of_file(&file.header()?, KeyUse::Backup).expect("the key");
            file.open(&key)
        };
        assert_eq!(open(|_| ()), Ok(b"first second".to_vec()));
        assert_eq!(open(|chunks| chunks.swap(0, 1)), Err(altered()));
        assert_eq!(open(|chunks| chunks.truncate(2)), Err(altered()));
        assert_eq!(open(|chunks| drop(chunks.remove(1))), Err(altered()));
        assert_eq!(open(Vec::clear), Err(altered()));
    }
}
