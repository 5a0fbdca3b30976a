//! The raw value of each key, merged from the file, the environment and the flags. A later source
//! overrides an earlier one.
//!
//! Each section takes its values out. Whatever remains is an unknown key, so the code that reads
//! the keys is the only list of them and cannot drift.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::fs::File;
use std::io::{self, Read};
use std::ops::RangeInclusive;
use std::path::Path;
use std::str::FromStr;
use std::time::Duration;

use super::error::{ConfigError, ConfigErrors, SettingOrigin};

/// The prefix of environment variables that are settings: `ROLLCALL__SECTION__KEY`.
pub(super) const ENVIRONMENT_PREFIX: &str = "ROLLCALL__";

/// The largest configuration file. The limit stops a wrong path, such as a device or a log, from exhausting memory.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The value of one command line flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FlagValue {
    /// The flag as typed, with its dashes.
    pub flag: &'static str,
    /// The section of the key it sets.
    pub section: &'static str,
    /// The key it sets.
    pub key: &'static str,
    /// The value as given.
    pub value: String,
}

/// The merged sources, and the errors found so far.
#[derive(Debug, Default)]
pub struct RawSettings {
    values: BTreeMap<(String, String), RawSetting>,
    sections: BTreeMap<String, SettingOrigin>,
    keys: BTreeSet<(&'static str, &'static str)>,
    /// The keys that were read and had a value.
    set: BTreeSet<(&'static str, &'static str)>,
    errors: Vec<ConfigError>,
}

#[derive(Debug)]
struct RawSetting {
    origin: SettingOrigin,
    value: String,
}

impl RawSettings {
    /// Adds the keys of a TOML file.
    pub fn add_file(&mut self, path: &Path) {
        match read_text(path) {
            Ok(text) => self.add_text(&path.display().to_string(), &text),
            Err(error) => {
                self.errors.push(ConfigError::Unreadable {
                    file: path.display().to_string(),
                    reason: error.to_string(),
                });
            }
        }
    }

    /// Adds the keys of TOML text; `file` is how errors name it.
    pub fn add_text(&mut self, file: &str, text: &str) {
        let table = match text.parse::<toml::Table>() {
            Ok(table) => table,
            Err(error) => return self.errors.push(syntax_error(file, text, &error)),
        };
        for (section, value) in table {
            match value {
                toml::Value::Table(keys) => self.add_section(file, section, keys),
                other => self.insert(
                    SettingOrigin::file(file, "", &section),
                    "",
                    &section,
                    value_text(&other),
                ),
            }
        }
    }

    /// Adds the variables that begin with `ROLLCALL__`.
    pub fn add_environment(&mut self, variables: impl IntoIterator<Item = (String, String)>) {
        for (variable, value) in variables {
            let Some(name) = variable.strip_prefix(ENVIRONMENT_PREFIX) else {
                continue;
            };
            let name = name.to_ascii_lowercase();
            let (section, key) = name.split_once("__").unwrap_or(("", &name));
            self.insert(
                SettingOrigin::Environment(variable.clone()),
                section,
                key,
                value,
            );
        }
    }

    /// Adds the values of command-line flags.
    pub fn add_flags(&mut self, flags: impl IntoIterator<Item = FlagValue>) {
        for FlagValue {
            flag,
            section,
            key,
            value,
        } in flags
        {
            self.insert(SettingOrigin::Flag(flag), section, key, value);
        }
    }

    fn add_section(&mut self, file: &str, section: String, keys: toml::Table) {
        for (key, value) in keys {
            self.insert(
                SettingOrigin::file(file, &section, &key),
                &section,
                &key,
                value_text(&value),
            );
        }
        let origin = SettingOrigin::file(file, &section, "");
        self.sections.insert(section, origin);
    }

    fn insert(&mut self, origin: SettingOrigin, section: &str, key: &str, value: String) {
        self.values.insert(
            (section.to_owned(), key.to_owned()),
            RawSetting { origin, value },
        );
    }

    /// The parsed value of a key, or `default`. `must` is the error text that describes valid
    /// values.
    pub fn parsed<T: FromStr>(
        &mut self,
        section: &'static str,
        key: &'static str,
        default: T,
        must: &str,
    ) -> T {
        self.parsed_if_set(section, key, must).unwrap_or(default)
    }

    /// The value of a key that has no default.
    pub fn parsed_if_set<T: FromStr>(
        &mut self,
        section: &'static str,
        key: &'static str,
        must: &str,
    ) -> Option<T> {
        let setting = self.take(section, key)?;
        match setting.value.parse() {
            Ok(value) => Some(value),
            Err(_) => {
                self.reject(setting, must);
                None
            }
        }
    }

    /// A whole number within `range`, or `default`.
    pub fn number<T>(
        &mut self,
        section: &'static str,
        key: &'static str,
        default: T,
        range: RangeInclusive<T>,
    ) -> T
    where
        T: FromStr + PartialOrd + Copy + Display,
    {
        let Some(setting) = self.take(section, key) else {
            return default;
        };
        let (low, high) = (*range.start(), *range.end());
        match setting.value.parse::<T>() {
            Ok(value) if value < low => self.reject(setting, &format!("must be {low} or more")),
            Ok(value) if value > high => self.reject(setting, &format!("must be {high} or less")),
            Ok(value) => return value,
            Err(_) => self.reject(
                setting,
                &format!("must be a whole number from {low} to {high}"),
            ),
        }
        default
    }

    /// A time in milliseconds within `range`, or `default`.
    pub fn millis(
        &mut self,
        section: &'static str,
        key: &'static str,
        default: Duration,
        range: RangeInclusive<u64>,
    ) -> Duration {
        let default = u64::try_from(default.as_millis()).unwrap_or(u64::MAX);
        Duration::from_millis(self.number(section, key, default, range))
    }

    /// The origin and raw text of a key, if it is set.
    pub fn text(
        &mut self,
        section: &'static str,
        key: &'static str,
    ) -> Option<(SettingOrigin, String)> {
        self.take(section, key)
            .map(|setting| (setting.origin, setting.value))
    }

    /// Records that a value is invalid.
    pub fn reject_text(&mut self, origin: SettingOrigin, value: String, problem: &str) {
        self.reject(RawSetting { origin, value }, problem);
    }

    /// Like [`Self::text`], for a secret. Report its errors with [`Self::reject_secret`], which
    /// masks the value.
    pub fn secret(
        &mut self,
        section: &'static str,
        key: &'static str,
    ) -> Option<(SettingOrigin, String)> {
        self.text(section, key)
    }

    /// Records that a secret is invalid, without including it.
    pub fn reject_secret(&mut self, origin: SettingOrigin, problem: &str) {
        self.errors.push(ConfigError::Value {
            origin,
            value: "***".to_owned(),
            problem: problem.to_owned(),
        });
    }

    /// Records a conflict between values that are each valid.
    pub fn conflict(&mut self, problem: String) {
        self.errors.push(ConfigError::Conflict(problem));
    }

    /// Returns all errors, including unknown keys and sections.
    pub fn finish(mut self) -> Result<(), ConfigErrors> {
        self.reject_unknown_sections();
        self.reject_unknown_keys();
        if self.errors.is_empty() {
            Ok(())
        } else {
            Err(ConfigErrors(self.errors))
        }
    }

    /// The keys that have been read.
    pub(super) fn keys(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        self.keys.iter().copied()
    }

    /// Whether the file, the environment or a flag set this key, which must have been read already.
    pub(super) fn was_set(&self, section: &'static str, key: &'static str) -> bool {
        self.set.contains(&(section, key))
    }

    fn take(&mut self, section: &'static str, key: &'static str) -> Option<RawSetting> {
        self.keys.insert((section, key));
        let setting = self.values.remove(&(section.to_owned(), key.to_owned()))?;
        self.set.insert((section, key));
        Some(setting)
    }

    fn reject(&mut self, setting: RawSetting, problem: &str) {
        self.errors.push(ConfigError::Value {
            origin: setting.origin,
            value: setting.value,
            problem: problem.to_owned(),
        });
    }

    fn reject_unknown_sections(&mut self) {
        for (section, origin) in std::mem::take(&mut self.sections) {
            if self.keys.iter().any(|(valid, _)| *valid == section) {
                continue;
            }
            self.values.retain(|(setting, _), _| *setting != section);
            let nearest = nearest(
                self.keys
                    .iter()
                    .map(|(valid, _)| (distance(valid, &section), *valid)),
            );
            self.errors.push(ConfigError::UnknownSection {
                origin,
                nearest: nearest.unwrap_or_default(),
            });
        }
    }

    fn reject_unknown_keys(&mut self) {
        for ((section, key), setting) in std::mem::take(&mut self.values) {
            // The exact key in another section is a better suggestion than a similar key in this
            // one.
            let candidates = self.keys.iter().map(|valid| {
                let distance = 4 * distance(valid.1, &key) + distance(valid.0, &section).min(3);
                (distance, *valid)
            });
            let (section, key) = nearest(candidates).unwrap_or_default();
            let nearest = setting.origin.with_key(section, key);
            self.errors.push(ConfigError::UnknownKey {
                origin: setting.origin,
                nearest,
            });
        }
    }
}

fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(FILE_BYTES_MAX + 1);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let problem = format!("the file is larger than {FILE_BYTES_MAX} bytes");
        return Err(io::Error::other(problem));
    }
    String::from_utf8(bytes)
        .map_err(|_| io::Error::other("the file is not UTF-8; save it as UTF-8"))
}

/// The edit distance between a valid name and the start of a given one, which can be of any length.
fn distance(valid: &str, given: &str) -> usize {
    let start: String = given.chars().take(64).collect();
    strsim::damerau_levenshtein(valid, &start)
}

fn nearest<T>(candidates: impl Iterator<Item = (usize, T)>) -> Option<T> {
    candidates
        .min_by_key(|(distance, _)| *distance)
        .map(|(_, candidate)| candidate)
}

/// The text a flag or variable would use for the same value.
fn value_text(value: &toml::Value) -> String {
    match value {
        toml::Value::String(text) => text.clone(),
        toml::Value::Array(items) => items.iter().map(value_text).collect::<Vec<_>>().join(","),
        other => other.to_string(),
    }
}

fn syntax_error(file: &str, text: &str, error: &toml::de::Error) -> ConfigError {
    let before = error
        .span()
        .map_or("", |span| text.get(..span.start).unwrap_or(text));
    ConfigError::Syntax {
        file: file.to_owned(),
        line: before.matches('\n').count() + 1,
        reason: error.message().lines().collect::<Vec<_>>().join(", "),
    }
}
