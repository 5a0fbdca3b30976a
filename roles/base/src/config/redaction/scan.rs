//! Finds credentials in arbitrary text, in linear time.

use std::iter;
use std::ops::Range;

use memchr::{memchr2, memchr2_iter, memchr3};

/// How the names of credentials end, in lower case and without punctuation.
const NAME_ENDINGS: [&str; 17] = [
    "password",
    "passwordhash",
    "passwd",
    "pwd",
    "secret",
    "token",
    "signature",
    "authorization",
    "cookie",
    "credential",
    "credentials",
    "secretkey",
    "accesskey",
    "apikey",
    "datakey",
    "serveridentity",
    "identityvalue",
];
/// No ending is longer.
const ENDING_LETTERS_MAX: usize = 16;
/// The names that count in `Name: value`. Others, such as "token", also precede a colon in prose.
const HEADER_NAMES: [&str; 5] =
    ["authorization", "cookie", "password", "accesstoken", "spas-signature"];
/// The length of 32 bytes in Base64: a key's secret, or the proof in a token.
const SECRET_CHARS: usize = 43;
/// The digits of the expiry in a login token.
const EXPIRY_DIGITS: usize = 13;
/// How far the `@` of a URL is looked for.
const USERINFO_BYTES_MAX: usize = 512;

/// Text with its percent and backslash escapes decoded, however deeply they are nested.
pub(super) struct Unescaped {
    pub(super) bytes: Vec<u8>,
    /// Where each byte starts in the original text, and lastly where that ends. Empty if nothing is escaped.
    offsets: Vec<usize>,
    /// How often each byte was escaped. A delimiter does not end a value that is escaped less.
    depths: Vec<u8>,
}

impl Unescaped {
    pub(super) fn new(text: &str) -> Self {
        if memchr2(b'%', b'\\', text.as_bytes()).is_none() {
            return Self { bytes: text.into(), offsets: Vec::new(), depths: vec![0; text.len()] };
        }
        let (mut bytes, mut depths) =
            (Vec::with_capacity(text.len()), Vec::with_capacity(text.len()));
        let mut offsets = Vec::with_capacity(text.len() + 1);
        for (offset, byte) in text.bytes().enumerate() {
            bytes.push(byte);
            offsets.push(offset);
            depths.push(0_u8);
            while let Some((length, decoded)) = trailing_escape(&bytes) {
                let at = bytes.len() - length;
                (bytes[at], depths[at]) = (decoded, depths[at].saturating_add(1));
                bytes.truncate(at + 1);
                offsets.truncate(at + 1);
                depths.truncate(at + 1);
            }
        }
        offsets.push(text.len());
        Self { bytes, offsets, depths }
    }

    /// Where a position is in the original text.
    pub(super) fn offset(&self, at: usize) -> usize {
        self.offsets.get(at).copied().unwrap_or(at)
    }

    /// The positions of everything that has the name or the shape of a credential.
    pub(super) fn credentials(&self) -> Vec<Range<usize>> {
        let mut words = self.long_word_starts().peekable();
        // No other byte can begin a credential.
        let mut next = |from: usize| {
            while words.next_if(|it| *it < from).is_some() {}
            let end = words.peek().copied().unwrap_or(self.bytes.len());
            let between = self.bytes.get(from..end).unwrap_or_default();
            memchr3(b':', b'=', b'B', between).map_or(end, |it| from + it)
        };
        let (mut found, mut at) = (Vec::new(), next(0));
        while at < self.bytes.len() {
            let range = match &self.bytes[at..] {
                [b':', b'/', b'/', ..] => self.userinfo(at + 3),
                [b':', ..] => self.token_proof(at).or_else(|| self.named_value(at)),
                [b'=', ..] => self.named_value(at),
                rest if rest.starts_with(b"Bearer ") || rest.starts_with(b"Basic ") => {
                    Some(self.value(at, self.depths[at]))
                }
                _ => self.key_secret(at).filter(|it| !super::is_public(&self.bytes[it.clone()])),
            };
            let range = range.filter(|it| !it.is_empty());
            at = next(range.as_ref().map_or(at + 1, |it| it.end));
            found.extend(range);
        }
        found
    }

    /// Ascending positions that include the start of each word as long as a secret. Such a word contains an
    /// aligned chunk of half its length.
    fn long_word_starts(&self) -> impl Iterator<Item = usize> {
        const CHUNK: usize = SECRET_CHARS / 2;
        let chunks = iter::zip((0..).step_by(CHUNK), self.bytes.as_chunks::<CHUNK>().0);
        chunks.filter(|(_, chunk)| chunk.iter().all(|it| is_word(*it))).map(|(at, _)| {
            let before = self.bytes[..at].iter().rev().take(CHUNK);
            at - before.take_while(|it| is_word(**it)).count()
        })
    }

    /// The positions of a secret. A form parser may have turned its `+` into a space.
    pub(super) fn occurrences(&self, secret: &[u8]) -> impl Iterator<Item = Range<usize>> {
        let is_same = |(a, b): (&u8, &u8)| a == b || matches!((a, b), (b' ', b'+'));
        let starts = secret.first().into_iter().flat_map(|it| memchr2_iter(*it, b' ', &self.bytes));
        starts.map(|at| at..at + secret.len()).filter(move |range| {
            self.bytes.get(range.clone()).is_some_and(|it| it.iter().zip(secret).all(is_same))
        })
    }

    /// The value in `name=value`, `"name": value` or `Name: value`.
    fn named_value(&self, separator: usize) -> Option<Range<usize>> {
        let before = &self.bytes[..separator];
        let is_padding = |it: &u8| matches!(it, b' ' | b'+' | b'"' | b'\'' | b'[' | b']');
        let end = before.iter().rposition(|it| !is_padding(it))? + 1;
        let name = before[..end].rsplit(|it| !is_word(*it) && *it != b'.').next()?;
        let is_quoted = before[end..].iter().any(|it| matches!(it, b'"' | b'\''));
        let (next, depth) = (separator + 1, self.depths[separator]);
        let start = self.find(next, |byte, _| byte != b' ');
        if self.bytes[separator] == b'=' || is_quoted {
            // In `name= other`, the value is empty.
            let start = if end == separator { next } else { start };
            return is_credential_name(name).then(|| self.value(start, depth));
        }
        let mut headers = HEADER_NAMES.iter();
        let is_header = start > next && headers.any(|it| name.eq_ignore_ascii_case(it.as_bytes()));
        is_header.then(|| self.value(start, depth))
    }

    /// The value at `start`, without its quotes or its authentication scheme.
    fn value(&self, start: usize, depth: u8) -> Range<usize> {
        let until = |from, ends: &[u8], depth| {
            from..self.find(from, |byte, its_depth| its_depth <= depth && ends.contains(&byte))
        };
        let scheme = ["bearer ", "basic "].into_iter().find(|scheme| {
            let given = self.bytes.get(start..start + scheme.len());
            given.is_some_and(|it| it.eq_ignore_ascii_case(scheme.as_bytes()))
        });
        let start = scheme.map_or(start, |it| self.find(start + it.len(), |byte, _| byte != b' '));
        let is_assigned = self.bytes[..start].ends_with(b"=");
        match self.bytes[start..] {
            // The text has been redacted before.
            [b'*', b'*', b'*', b'"' | b':' | b' ' | b'&', ..] => start..start,
            [quote @ (b'"' | b'\''), ..] if !is_assigned || self.depths[start] <= depth => {
                until(start + 1, &[quote, b'\n'], self.depths[start])
            }
            [b'[' | b'{', ..] if !is_assigned => until(start, b"\n", depth),
            _ => until(start, b"&\" \n", depth),
        }
    }

    /// The `user:password` of the URL whose authority begins at `start`.
    fn userinfo(&self, start: usize) -> Option<Range<usize>> {
        let is_inside = |at: &usize| {
            self.depths[*at] > self.depths[start - 1] || !b"/?#\" \n".contains(&self.bytes[*at])
        };
        let authority = (start..self.bytes.len()).take(USERINFO_BYTES_MAX).take_while(is_inside);
        Some(start..authority.filter(|at| self.bytes[*at] == b'@').last()?)
    }

    /// The proof after `:EXPIRY:` in a login token. An error may quote only the start of it.
    fn token_proof(&self, colon: usize) -> Option<Range<usize>> {
        let start = colon + EXPIRY_DIGITS + 2;
        let expiry = self.bytes.get(colon + 1..start)?.strip_suffix(b":")?;
        let proof = start..self.find(start, |byte, _| !is_word(byte));
        let is_long = proof.len() > SECRET_CHARS / 2;
        (is_long && expiry.iter().all(u8::is_ascii_digit)).then_some(proof)
    }

    /// A word that is 32 random bytes in Base64. The counts tell it from a long name, and miss
    /// about one secret in 100,000.
    pub(super) fn key_secret(&self, start: usize) -> Option<Range<usize>> {
        let range = start..start + SECRET_CHARS;
        let neighbors = [self.bytes[..start].last(), self.bytes.get(range.end)];
        let is_delimited = neighbors.iter().all(|it| it.is_none_or(|byte| !is_word(*byte)));
        (is_delimited && has_secret_shape(self.bytes.get(range.clone())?)).then_some(range)
    }

    /// The first position from `start` whose byte and depth match, or else the end.
    fn find(&self, start: usize, matches: impl Fn(u8, u8) -> bool) -> usize {
        let end = self.bytes.len();
        let found = (start..end).find(|at| matches(self.bytes[*at], self.depths[*at]));
        found.unwrap_or(end)
    }
}

fn has_secret_shape(word: &[u8]) -> bool {
    let count = |class: fn(&u8) -> bool| word.iter().filter(|it| class(it)).count();
    word.iter().all(|it| is_word(*it))
        // The last character holds only four bits.
        && word.last().is_some_and(|it| b"AEIMQUYcgkosw048".contains(it))
        && count(u8::is_ascii_uppercase) >= 4
        && (4..=31).contains(&count(u8::is_ascii_lowercase))
}

/// Whether a parameter, a header or a field with this name holds a credential.
pub(super) fn is_credential_name(name: &[u8]) -> bool {
    let letters = name.iter().filter(|it| it.is_ascii_alphabetic());
    let mut reversed = [0; ENDING_LETTERS_MAX];
    for (slot, letter) in iter::zip(&mut reversed, letters.rev()) {
        *slot = letter.to_ascii_lowercase();
    }
    let ends_with = |ending: &&str| iter::zip(ending.bytes().rev(), reversed).all(|(a, b)| a == b);
    matches!(reversed, [b'k', b'a' | b's', 0, ..]) || NAME_ENDINGS.iter().any(ends_with)
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_')
}

/// The length and the meaning of the escape that `bytes` ends with.
fn trailing_escape(bytes: &[u8]) -> Option<(usize, u8)> {
    let digit = |byte: u8| char::from(byte).to_digit(16);
    let hex = |high, low| u8::try_from(digit(high)? * 16 + digit(low)?).ok();
    match *bytes {
        [.., b'\\', byte @ (b'\\' | b'"' | b'\'' | b'/')] => Some((2, byte)),
        [.., b'\\', b'n' | b'r' | b't'] => Some((2, b' ')),
        [.., b'\\', b'u', b'0', b'0', high, low] => Some((6, hex(high, low)?)),
        [.., b'%', high, low] => Some((3, hex(high, low)?)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_ending_makes_a_credential_of_a_name_of_any_length() {
        for ending in NAME_ENDINGS {
            assert!(ending.len() <= ENDING_LETTERS_MAX, "{ending}");
            let spelled = String::from_iter(ending.to_uppercase().chars().flat_map(|it| [it, '_']));
            for name in [ending.to_owned(), format!("{}{spelled}", "long.".repeat(9))] {
                assert!(is_credential_name(name.as_bytes()), "{name}");
                assert!(!is_credential_name(format!("{name}x").as_bytes()), "{name}");
            }
        }
    }
}
