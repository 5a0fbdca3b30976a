//! Renames the JSON keys that PowerShell cannot turn into properties.
//!
//! It fails on a whole document if two keys of an object differ only in case, or if a key is empty or
//! reserved. Users choose many keys, such as those of metadata. Such a key gets the suffix `~2`, `~3`
//! and so on, and all other bytes stay as they are.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hasher};

const RESERVED: [&str; 6] = ["", "PSADAPTED", "PSBASE", "PSEXTENDED", "PSOBJECT", "PSTYPENAMES"];

/// How often each key of an object has occurred, by the hash of its upper-case form.
type KeyCounts = BTreeMap<u64, u64>;

/// Rewrites one document, which may arrive in pieces.
#[derive(Debug, Default)]
pub struct KeyRenamer {
    /// The open objects, and `None` for each open array. Bounded by the keys of the document.
    open: Vec<Option<KeyCounts>>,
    /// The current or next string is a key.
    is_key: bool,
    is_in_string: bool,
    is_escaped: bool,
    key: Vec<u8>,
}

impl KeyRenamer {
    /// Rewrites the next piece.
    pub fn rewrite(&mut self, piece: &[u8]) -> Vec<u8> {
        let mut out = Vec::with_capacity(piece.len());
        for &byte in piece {
            if !self.is_in_string {
                self.on_structure(byte);
            } else if byte == b'"' && !self.is_escaped {
                self.is_in_string = false;
                if std::mem::take(&mut self.is_key) {
                    self.end_key(&mut out);
                }
            } else {
                self.is_escaped = byte == b'\\' && !self.is_escaped;
                self.key.extend(self.is_key.then_some(byte));
            }
            out.push(byte);
        }
        out
    }

    fn on_structure(&mut self, byte: u8) {
        match byte {
            b'"' => self.is_in_string = true,
            b'{' | b'[' => {
                self.is_key = byte == b'{';
                self.open.push(self.is_key.then(KeyCounts::new));
            }
            b'}' | b']' => drop(self.open.pop()),
            b',' => self.is_key = matches!(self.open.last(), Some(Some(_))),
            _ => {}
        }
    }

    /// Appends the suffix that the key needs, if any.
    fn end_key(&mut self, out: &mut Vec<u8>) {
        let mut name: String = String::from_utf8_lossy(&self.key).chars().map(upper_case).collect();
        self.key.clear();
        while let Some(Some(counts)) = self.open.last_mut() {
            let reserved = u64::from(RESERVED.contains(&name.as_str()));
            let mut hasher = DefaultHasher::new();
            hasher.write(name.as_bytes());
            let count = counts.entry(hasher.finish()).or_insert(reserved);
            *count += 1;
            if *count == 1 {
                return;
            }
            let suffix = format!("~{count}");
            out.extend_from_slice(suffix.as_bytes());
            name.push_str(&suffix);
        }
    }
}

/// Maps one character to one, as .NET does.
fn upper_case(character: char) -> char {
    let mut upper = character.to_uppercase();
    upper.next().filter(|_| upper.next().is_none()).unwrap_or(character)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(json: &str, expected: &str) {
        for size in 1..=json.len() {
            let mut renamer = KeyRenamer::default();
            let pieces = json.as_bytes().chunks(size).flat_map(|it| renamer.rewrite(it));
            assert_eq!(String::from_utf8_lossy(&Vec::from_iter(pieces)), expected);
        }
    }

    #[test]
    fn the_keys_of_an_object_become_distinct() {
        check(r#"{"ab":{},"Ab":[],"AB":3}"#, r#"{"ab":{},"Ab~2":[],"AB~3":3}"#);
        check(r#"[{"É":1,"é":2}]"#, r#"[{"É":1,"é~2":2}]"#);
        check(r#"{"a~2":1,"a":2,"A":3}"#, r#"{"a~2":1,"a":2,"A~2~2":3}"#);
        check(r#"{"":1,"psbase":2}"#, r#"{"~2":1,"psbase~2":2}"#);
    }

    #[test]
    fn values_other_objects_and_plain_text_are_unchanged() {
        for text in [
            r#"{"a":"A","b":{"A":["a","A",{},""]},"c":[{"a":1},{"A":1}]}"#,
            r#"{"a\\":"{\"a\":1,\"A\":2}","a":""}"#,
            r#"}], "a", "A" {}"" is no JSON"#,
        ] {
            check(text, text);
        }
    }
}
