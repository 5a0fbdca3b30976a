//! Configuration errors. Each is one line with the source, the value and what is expected.

use std::fmt;

/// Everything wrong with a configuration; never empty.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigErrors(pub Vec<ConfigError>);

impl fmt::Display for ConfigErrors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, error) in self.0.iter().enumerate() {
            if index > 0 {
                f.write_str("\n")?;
            }
            fmt::Display::fmt(error, f)?;
        }
        Ok(())
    }
}

impl std::error::Error for ConfigErrors {}

/// One thing wrong with a configuration.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ConfigError {
    /// The file cannot be read.
    #[error("config {file}: cannot be read: {reason}")]
    Unreadable {
        /// The file's path as given.
        file: String,
        /// The I/O error.
        reason: String,
    },
    /// The file is not TOML.
    #[error("config {file}: line {line}: {reason}")]
    Syntax {
        /// The file's path as given.
        file: String,
        /// The line number, starting at 1.
        line: usize,
        /// What the parser expected.
        reason: String,
    },
    /// No such section.
    #[error("config {origin}: unknown section; did you mean [{nearest}]?")]
    UnknownSection {
        /// Where the section was set.
        origin: SettingOrigin,
        /// The most similar valid section.
        nearest: &'static str,
    },
    /// No such key.
    #[error("config {origin}: unknown key; did you mean {nearest}?")]
    UnknownKey {
        /// Where the key was set.
        origin: SettingOrigin,
        /// The most similar valid key, in the syntax of the same source.
        nearest: String,
    },
    /// An invalid value.
    #[error("config {origin} = {}: {problem}", .value.escape_debug())]
    Value {
        /// Where the value was set.
        origin: SettingOrigin,
        /// The value as given.
        value: String,
        /// What is expected.
        problem: String,
    },
    /// Values that conflict with each other.
    #[error("config: {0}")]
    Conflict(String),
    /// Host names that the configuration depends on do not resolve, which may be temporary.
    #[error("config: {0}")]
    Unresolved(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingOrigin {
    /// A configuration file.
    File {
        /// The file's path as given.
        file: String,
        /// The section, without brackets; empty outside of any.
        section: String,
        /// The key; empty for the section itself.
        key: String,
    },
    /// The environment variable with this name.
    Environment(String),
    /// The flag with this name.
    Flag(&'static str),
}

impl SettingOrigin {
    /// A location in a file.
    pub fn file(file: &str, section: &str, key: &str) -> Self {
        Self::File { file: file.to_owned(), section: section.to_owned(), key: key.to_owned() }
    }

    /// The precedence of this source. A higher one overrides a lower one.
    pub(super) fn rank(&self) -> u8 {
        match self {
            Self::File { .. } => 0,
            Self::Environment(_) => 1,
            Self::Flag(_) => 2,
        }
    }

    /// The name of `[section] key` in the syntax of this source.
    pub fn with_key(&self, section: &str, key: &str) -> String {
        match self {
            Self::Environment(_) => environment_variable(section, key),
            Self::File { .. } | Self::Flag(_) => format!("[{section}] {key}"),
        }
    }
}

impl fmt::Display for SettingOrigin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::File { file, section, key } if section.is_empty() => write!(f, "{file}: {key}"),
            Self::File { file, section, key } if key.is_empty() => write!(f, "{file}: [{section}]"),
            Self::File { file, section, key } => write!(f, "{file}: [{section}] {key}"),
            Self::Environment(variable) => write!(f, "environment: {variable}"),
            Self::Flag(flag) => write!(f, "command line: {flag}"),
        }
    }
}

/// The environment variable that sets `[section] key`.
pub fn environment_variable(section: &str, key: &str) -> String {
    format!("{}{section}__{key}", super::settings::ENVIRONMENT_PREFIX).to_ascii_uppercase()
}
