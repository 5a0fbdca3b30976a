//! Reads the `[Service]` section of a systemd unit and its drop-ins, and environment files.
//!
//! `systemctl show` is no alternative: it needs a running systemd, and does not print `LoadCredential=`.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

/// The directives of a unit, in the order in which they apply.
pub(super) struct UnitFile {
    /// The full name, such as `rollcall@meta.service`.
    pub(super) name: String,
    directives: Vec<(String, String)>,
}

impl UnitFile {
    /// Reads `rollcall.service` or an instance of the template. An earlier directory has precedence.
    pub(super) fn read(directories: &[&Path], instance: Option<&str>) -> Option<Self> {
        let names = match instance {
            Some(it) => vec![format!("rollcall@{it}.service"), "rollcall@.service".to_owned()],
            None => vec!["rollcall.service".to_owned()],
        };
        let paths = directories.iter().flat_map(|it| names.iter().map(|name| it.join(name)));
        let main = paths.clone().find(|it| it.exists())?;
        let mut drop_ins = BTreeMap::new();
        let folders = paths.filter_map(|it| fs::read_dir(it.with_extension("service.d")).ok());
        for entry in folders.flatten().flatten() {
            if entry.path().extension().is_some_and(|it| it == "conf") {
                drop_ins.entry(entry.file_name()).or_insert(entry.path());
            }
        }
        let mut unit = Self { name: names.first()?.clone(), directives: Vec::new() };
        for file in [main].into_iter().chain(drop_ins.into_values()) {
            unit.add(&fs::read_to_string(file).unwrap_or_default(), instance.unwrap_or_default());
        }
        Some(unit)
    }

    fn add(&mut self, text: &str, instance: &str) {
        let credentials = self.credentials_directory();
        let specifiers = [
            ("%d", &*credentials),
            ("%i", instance),
            ("%n", &self.name),
            ("%E", "/etc"),
            ("%S", "/var/lib"),
        ];
        let expand = |part: &str| {
            specifiers.iter().fold(part.to_owned(), |it, (from, to)| it.replace(from, to))
        };
        let mut is_service = false;
        for line in logical_lines(text, " ").lines() {
            match line.split_once('=') {
                _ if line.starts_with('[') => is_service = line == "[Service]",
                // An empty value resets a list.
                Some((key, "")) if is_service => self.directives.retain(|(it, _)| it != key.trim()),
                Some((key, value)) if is_service => {
                    let parts: Vec<_> = value.trim().split("%%").map(expand).collect();
                    self.directives.push((key.trim().to_owned(), parts.join("%")));
                }
                _ => {}
            }
        }
    }

    /// Where the service finds its credentials.
    pub(super) fn credentials_directory(&self) -> String {
        format!("/run/credentials/{}", self.name)
    }

    /// The values of a directive.
    pub(super) fn values(&self, key: &str) -> impl Iterator<Item = &str> {
        let own = self.directives.iter().filter(move |(it, _)| it == key);
        own.map(|(_, value)| value.as_str())
    }
}

/// The text without comments, and with each continued line joined to the next.
fn logical_lines(text: &str, joint: &str) -> String {
    let lines = text.lines().map(str::trim).filter(|it| !it.starts_with(['#', ';']));
    Vec::from_iter(lines).join("\n").replace("\\\n", joint)
}

/// Splits a value at whitespace outside of quotes.
pub(super) fn words(value: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut letters = value.chars();
    while let Some(letter) = letters.next() {
        match (letter, quote) {
            ('\\', _) => word.extend(letters.next()),
            _ if quote == Some(letter) => quote = None,
            ('"' | '\'', None) => quote = Some(letter),
            (' ' | '\t', None) => words.push(std::mem::take(&mut word)),
            _ => word.push(letter),
        }
    }
    words.push(word);
    words.retain(|it| !it.is_empty());
    words
}

/// The variables in an environment file.
pub(super) fn environment(text: &str) -> Vec<(String, String)> {
    let text = logical_lines(text, "");
    let pairs = text.lines().filter_map(|line| line.split_once('='));
    pairs.map(|(name, value)| (name.trim().to_owned(), unquoted(value.trim()))).collect()
}

/// Quotes count only around the whole value, and backslashes work as in a shell.
fn unquoted(value: &str) -> String {
    let inside = |quote| value.strip_prefix(quote)?.strip_suffix(quote);
    if let Some(literal) = inside('\'') {
        return literal.to_owned();
    }
    let quoted = inside('"');
    let mut letters = quoted.unwrap_or(value).chars().peekable();
    let mut plain = String::new();
    while let Some(letter) = letters.next() {
        let is_escaped = |it: &char| letter == '\\' && (quoted.is_none() || "\"\\`$".contains(*it));
        plain.push(letters.next_if(is_escaped).unwrap_or(letter));
    }
    plain
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environment_file_is_read_as_systemd_reads_it() {
        for (text, value) in [
            ("# B=1\n A = b c \r\n", "b c"),
            ("A=[\"a\", \"b\"]#=", "[\"a\", \"b\"]#="),
            (r"A='a\\b'", r"a\\b"),
            (r#"A="a\"\b""#, r#"a"\b"#),
            ("A=a\\\nb\\c", "abc"),
        ] {
            assert_eq!(environment(text), [("A".to_owned(), value.to_owned())]);
        }
    }
}
