//! Finds contents that lose their backslashes, because the script's author did not mean them as escapes.
//!
//! The column `md5` is often stale, so it counts only if it equals the MD5 of one of the two readings.

use std::sync::Arc;

use md5::{Digest, Md5};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::foreign::OTHER_DATABASE_ADVICE;

/// What follows a backslash in the escapes that programs write. MySQL drops any other backslash.
const USUAL_ESCAPES: &[u8] = b"0bnrtZ'\"\\";

/// The MD5 that a string has if a backslash is an ordinary character.
#[derive(Default)]
pub(super) struct PlainReading {
    /// With the line breaks of the file, and with LF, because the file may have been converted.
    hashers: [Md5; 2],
    hashed_bytes: usize,
    has_escape: bool,
    has_unusual_escape: bool,
}

/// Compares the values of one row.
#[derive(Default)]
pub(super) struct BackslashCheck {
    content: Option<(Arc<str>, PlainReading)>,
    md5: Option<u128>,
}

impl PlainReading {
    /// Records that MySQL reads `source` as one byte, which follows `text`.
    pub(super) fn add_replaced(&mut self, text: &[u8], source: &[u8]) {
        let unchanged = text.get(self.hashed_bytes..).unwrap_or_default();
        let with_lf: &[u8] = match source {
            [b'\r', ..] => b"\n",
            [b'\\', b'\r', b'\n'] => b"\\\n",
            other => other,
        };
        for (hasher, source) in self.hashers.iter_mut().zip([source, with_lf]) {
            hasher.update(unchanged);
            hasher.update(source);
        }
        self.hashed_bytes = text.len() + 1;
        if let [b'\\', escaped, ..] = source {
            self.has_escape = true;
            self.has_unusual_escape |= !USUAL_ESCAPES.contains(escaped);
        }
    }

    pub(super) fn has_escape(&self) -> bool {
        self.has_escape
    }

    /// `text` is the whole string as MySQL reads it.
    fn has_md5(self, text: &[u8], md5: u128) -> bool {
        let rest = text.get(self.hashed_bytes..).unwrap_or_default();
        self.hashers.into_iter().any(|it| digest(it.chain_update(rest)) == md5)
    }
}

impl BackslashCheck {
    /// Notes the literal of a column, and the other reading of its string.
    pub(super) fn add(&mut self, column: &str, text: &Arc<str>, plain: Option<PlainReading>) {
        match column {
            "content" => {
                self.content = plain.filter(|it| it.has_escape).map(|it| (Arc::clone(text), it));
            }
            "md5" => self.md5 = u128::from_str_radix(text.trim_ascii(), 16).ok(),
            _ => {}
        }
    }

    /// Whether the content may have lost a backslash. It is an error if the MD5 proves that.
    pub(super) fn may_have_lost_one(self) -> Result<bool, Message> {
        let Some((content, plain)) = self.content else {
            return Ok(false);
        };
        let is_unusual = plain.has_unusual_escape;
        match self.md5 {
            Some(md5) if plain.has_md5(content.as_bytes(), md5) => Err(message!(
                "dump_literal_backslashes",
                "the row's md5 shows that its backslashes are part of the content, but MySQL reads them as escapes; double them, or {advice}",
                advice = OTHER_DATABASE_ADVICE
            )),
            Some(md5) => Ok(is_unusual && digest(Md5::new_with_prefix(&*content)) != md5),
            None => Ok(is_unusual),
        }
    }
}

fn digest(hasher: Md5) -> u128 {
    u128::from_be_bytes(hasher.finalize().into())
}
