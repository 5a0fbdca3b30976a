//! The decisions of `rollcall import-nacos`: what to copy, what to leave alone, and which placeholders to keep. No node uses them.

pub mod ledger;
pub mod mapping;
pub mod mirror;
#[cfg(test)]
mod tests;

use md5::{Digest, Md5};

/// Whether Nacos has decrypted the content of an entry. The MD5 that it reports is that of the stored content.
pub fn is_decrypted(content: &str, md5: &str) -> bool {
    u128::from_str_radix(md5, 16)
        .is_ok_and(|it| it != u128::from_be_bytes(Md5::digest(content).into()))
}
