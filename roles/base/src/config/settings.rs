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
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::Duration;

use rollcall_protocol::encoding::saved_text;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::error::{ConfigError, ConfigErrors, SettingOrigin, environment_variable};
use super::nacos_image::NacosImageVariables;
use super::overrides::Overrides;
use super::{aliases, data_dir, misspelled, units};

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
    pub(super) overrides: Overrides,
    pub(super) nacos_image: NacosImageVariables,
    /// The value of [`data_dir::DEFAULT_VARIABLE`].
    pub(super) default_data_dir: Option<PathBuf>,
    /// The directory of the credentials that systemd has passed.
    pub(super) credentials: Option<PathBuf>,
    sections: BTreeMap<String, SettingOrigin>,
    keys: BTreeSet<(&'static str, &'static str)>,
    /// The keys that were read and had a value.
    set: BTreeSet<(&'static str, &'static str)>,
    errors: Vec<ConfigError>,
    warnings: Vec<Message>,
    /// The variables that may be misspelled settings, with the result of [`misspelled::suspect`].
    suspects: BTreeMap<String, String>,
    /// The variables that resemble the variable of a credential, with that variable.
    misspelled_credentials: BTreeMap<String, String>,
    /// The directory of the configuration file.
    directory: Option<PathBuf>,
    /// Whether the settings are for a command that contacts a node, and not for the node itself.
    pub(super) is_for_command: bool,
}

#[derive(Debug)]
struct RawSetting {
    origin: SettingOrigin,
    value: String,
}

impl RawSettings {
    /// Merges all three sources.
    pub(super) fn merge(
        file: Option<&Path>,
        environment: impl IntoIterator<Item = (String, String)>,
        flags: impl IntoIterator<Item = FlagValue>,
    ) -> Self {
        let mut settings = Self::default();
        if let Some(file) = file {
            settings.add_file(file);
        }
        settings.add_environment(environment);
        settings.add_flags(flags);
        settings
    }

    /// Adds the keys of a TOML file.
    pub fn add_file(&mut self, path: &Path) {
        let plain = path.to_str().filter(|_| !path.exists());
        let path = plain.map_or(path, |it| Path::new(saved_text::unquote(saved_text::trim(it))));
        self.directory = path.parent().map(Path::to_owned);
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
        let variables = Vec::from_iter(variables);
        self.nacos_image = NacosImageVariables::find(&variables);
        for (variable, value) in variables.clone() {
            if variable == data_dir::DEFAULT_VARIABLE {
                self.default_data_dir = (!value.is_empty()).then(|| value.into());
                continue;
            }
            if variable == super::CREDENTIALS_VARIABLE {
                self.credentials = (!value.is_empty()).then(|| value.into());
                continue;
            }
            let Some(name) = variable.strip_prefix(ENVIRONMENT_PREFIX) else {
                match misspelled::intended_credential(&variable, &value) {
                    // A script may pass its own variable on to the right one.
                    Some(it) if variables.contains(&(it.clone(), value.clone())) => {}
                    Some(it) => _ = self.misspelled_credentials.insert(variable, it),
                    None => {
                        let suspect = misspelled::suspect(&variable, &value);
                        self.suspects.extend(suspect.map(|name| (variable, name)));
                    }
                }
                continue;
            };
            let name = name.to_ascii_lowercase();
            let (section, key) = name.split_once("__").unwrap_or(("", &name));
            self.insert(SettingOrigin::Environment(variable.clone()), section, key, value);
        }
    }

    /// Adds the values of command-line flags.
    pub fn add_flags(&mut self, flags: impl IntoIterator<Item = FlagValue>) {
        for FlagValue { flag, section, key, value } in flags {
            self.insert(SettingOrigin::Flag(flag), section, key, value);
        }
    }

    fn add_section(&mut self, file: &str, section: String, keys: toml::Table) {
        for (key, value) in keys {
            self.overrides.on_file_value(file, &section, &key, value_text(&value));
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
        let key = aliases::resolve(section, key);
        let entry = (section.to_owned(), key.to_owned());
        if let Some(alias) = aliases::of(section, key)
            && let Some(earlier) = self.values.get(&entry)
            && earlier.origin.rank() == origin.rank()
            && earlier.origin != origin
        {
            self.conflict(format!(
                "[{section}] {key} and its alias {alias} are both set: remove one of the two"
            ));
        }
        self.values.insert(entry, RawSetting { origin, value });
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
        let text = &setting.value;
        let as_list = || toml_list(text)?.parse().ok();
        let in_lower_case = || text.to_ascii_lowercase().parse().ok();
        let value = text.parse().ok().or_else(as_list).or_else(in_lower_case);
        if value.is_none() {
            self.reject(setting, must);
        }
        value
    }

    /// The path of a file to read. If the configuration file names a relative path that the working
    /// directory lacks, the file is looked for next to the configuration file.
    pub(super) fn path(
        &mut self,
        section: &'static str,
        key: &'static str,
    ) -> Option<(SettingOrigin, PathBuf)> {
        let (origin, path) = self.text(section, key)?;
        let path = PathBuf::from(path);
        let is_in_file = matches!(origin, SettingOrigin::File { .. });
        let is_missing = path.is_relative() && !path.exists();
        let Some(directory) = self.directory.as_ref().filter(|_| is_in_file && is_missing) else {
            return Some((origin, path));
        };
        // `rollcall tls init` writes `tls/operator.toml`, which names `tls/operator.pem`.
        let by_name = path.file_name().filter(|_| self.is_for_command);
        let candidates = [path.as_os_str()].into_iter().chain(by_name);
        let found = candidates.map(|it| directory.join(it)).find(|it| it.is_file());
        Some((origin, found.unwrap_or(path)))
    }

    /// A whole number within `range`, or `default`. If the name of the key has a unit, the value
    /// may be in another one.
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
        let number = match units::in_unit_of(key, &setting.value) {
            Ok(number) => number,
            Err(problem) => {
                self.reject(setting, &problem);
                return default;
            }
        };
        match number.parse::<T>() {
            Ok(value) if value < low => self.reject(setting, &format!("must be {low} or more")),
            Ok(value) if value > high => self.reject(setting, &format!("must be {high} or less")),
            Ok(value) => return value,
            Err(_) => self.reject(setting, &format!("must be a whole number from {low} to {high}")),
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
        self.take(section, key).map(|setting| (setting.origin, setting.value))
    }

    /// Records that a value is invalid.
    pub fn reject_text(&mut self, origin: SettingOrigin, value: String, problem: &str) {
        self.reject(RawSetting { origin, value }, problem);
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

    /// Records that host names do not resolve.
    pub(super) fn unresolved(&mut self, problem: String) {
        self.errors.push(ConfigError::Unresolved(problem));
    }

    pub(super) fn has_unresolved(&self) -> bool {
        self.errors.iter().any(|it| matches!(it, ConfigError::Unresolved(_)))
    }

    /// Records a setting that is accepted, but may not be what was meant.
    pub(super) fn warn(&mut self, warning: Message) {
        self.warnings.push(warning);
    }

    /// Returns the warnings, or all errors, including unknown keys and sections.
    pub fn finish(mut self) -> Result<Vec<Message>, ConfigErrors> {
        self.warn_of_misspelled_variables();
        self.reject_misspelled_credentials();
        self.reject_unknown_sections();
        self.reject_unknown_keys();
        if self.errors.is_empty() { Ok(self.warnings) } else { Err(ConfigErrors(self.errors)) }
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
        let mut setting = self.values.remove(&(section.to_owned(), key.to_owned()))?;
        self.set.insert((section, key));
        if let SettingOrigin::Environment(variable) = &setting.origin {
            let plain = self.plain_value(variable, &setting.value, (section, key));
            setting.value = plain.unwrap_or(setting.value);
        }
        self.overrides.on_effective_value(section, key, &setting.origin, Some(&setting.value));
        Some(setting)
    }

    /// The value of a variable without the whitespace and quotes that a file of variables leaves
    /// around it, if it has any.
    fn plain_value(&mut self, variable: &str, value: &str, key: (&str, &str)) -> Option<String> {
        let trimmed = saved_text::trim(value);
        let unquoted = saved_text::unquote(trimmed);
        // An existing path is meant exactly as it is written.
        if unquoted == value || Path::new(value).exists() {
            return None;
        }
        let (plain, effect) = match key {
            _ if unquoted == trimmed => return Some(trimmed.to_owned()),
            // A token is sent as it is, and a node ignores its quotes. An access key has a colon.
            ("admin", "token") if !(self.is_for_command && trimmed.contains(':')) => {
                return Some(trimmed.to_owned());
            }
            // Another name would be another cluster, with other secrets for its access keys.
            ("cluster", "name") => (
                trimmed,
                message!("quotes_in_name", "part of the name; all nodes must have them, or none"),
            ),
            _ => (unquoted, message!("quotes_ignored", "ignored; remove them")),
        };
        self.warn(message!(
            "variable_quotes",
            "the quotes around the value of {variable} are {effect}",
            variable,
            effect
        ));
        Some(plain.to_owned())
    }

    fn warn_of_misspelled_variables(&mut self) {
        for (variable, name) in std::mem::take(&mut self.suspects) {
            // A script may pass its own variable on to the right one.
            let is_set =
                |it: &String| self.set.iter().any(|key| environment_variable(key.0, key.1) == *it);
            if let Some(intended) =
                misspelled::intended(&name, self.keys()).filter(|it| !is_set(it))
            {
                self.warn(message!(
                    "variable_misspelled",
                    "the variable {variable} is ignored; did you mean {intended}?",
                    variable,
                    intended
                ));
            }
        }
    }

    /// A command only warns: without its credential, the node refuses it.
    fn reject_misspelled_credentials(&mut self) {
        for (variable, nearest) in std::mem::take(&mut self.misspelled_credentials) {
            if self.is_for_command {
                self.warn(message!(
                    "variable_misspelled",
                    "the variable {variable} is ignored; did you mean {intended}?",
                    variable,
                    intended = nearest
                ));
            } else {
                let origin = SettingOrigin::Environment(variable);
                self.errors.push(ConfigError::UnknownKey { origin, nearest });
            }
        }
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
            let nearest =
                nearest(self.keys.iter().map(|(valid, _)| (distance(valid, &section), *valid)));
            self.errors
                .push(ConfigError::UnknownSection { origin, nearest: nearest.unwrap_or_default() });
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
            let credential = match &setting.origin {
                SettingOrigin::Environment(name) => misspelled::intended_credential(name, ""),
                SettingOrigin::File { .. } | SettingOrigin::Flag(_) => None,
            };
            let nearest = credential.unwrap_or_else(|| setting.origin.with_key(section, key));
            self.errors.push(ConfigError::UnknownKey { origin: setting.origin, nearest });
        }
    }
}

pub(super) fn read_text(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    let mut file = File::open(path)?.take(FILE_BYTES_MAX + 1);
    file.read_to_end(&mut bytes)?;
    if file.limit() == 0 {
        let problem = format!("the file is larger than {FILE_BYTES_MAX} bytes");
        return Err(io::Error::other(problem));
    }
    let text = saved_text::decode(bytes);
    text.map_err(|why| io::Error::other(format!("the file {why}; save it as UTF-8")))
}

/// A list in the syntax of the configuration file, as a flag or variable takes it.
fn toml_list(text: &str) -> Option<String> {
    let table: toml::Table = format!("list = {text}").parse().ok()?;
    table.get("list").filter(|it| it.is_array()).map(value_text)
}

/// The edit distance between a valid name and the start of a given one, which can be of any length.
pub(super) fn distance(valid: &str, given: &str) -> usize {
    let start: String = given.chars().take(64).collect();
    strsim::damerau_levenshtein(valid, &start)
}

fn nearest<T>(candidates: impl Iterator<Item = (usize, T)>) -> Option<T> {
    candidates.min_by_key(|(distance, _)| *distance).map(|(_, candidate)| candidate)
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
    let before = error.span().map_or("", |span| text.get(..span.start).unwrap_or(text));
    ConfigError::Syntax {
        file: file.to_owned(),
        line: before.matches('\n').count() + 1,
        reason: error.message().lines().collect::<Vec<_>>().join(", "),
    }
}
