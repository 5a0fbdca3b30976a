//! The name of a config entry, with the rules of Nacos.

use std::fmt;

use serde::{Deserialize, Serialize};

use crate::limits;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::Name;

/// The namespace of a request that names none.
pub const DEFAULT_NAMESPACE: &str = "public";
/// What a name may have besides letters and digits.
const SYMBOLS: &str = "_-.:";

/// Names an entry. Keys are ordered by namespace, then group, then dataId.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ConfigKey {
    namespace: Name,
    group: Name,
    data_id: Name,
}

/// Why a text cannot be a part of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum InvalidConfigKey {
    /// The group or the dataId is blank.
    Missing {
        /// The name of the part.
        part: &'static str,
    },
    /// A part is too long.
    TooLong {
        /// The name of the part.
        part: &'static str,
        /// Its length.
        bytes: usize,
        /// The maximum length.
        limit: usize,
    },
    /// A part has a character that is not allowed.
    Character {
        /// The name of the part.
        part: &'static str,
        /// The other characters that it may have.
        symbols: &'static str,
    },
    /// A part has a character that no release of Nacos allows.
    Symbol {
        /// The name of the part.
        part: &'static str,
    },
}

impl ToMessage for InvalidConfigKey {
    fn to_message(&self) -> Message {
        match self {
            Self::Missing { part } => message!("key_part_required", "{part} is required", part),
            Self::TooLong { part, bytes, limit } => message!(
                "part_too_large",
                "{part} of {bytes} bytes: limit is {limit}",
                part,
                bytes,
                limit
            ),
            Self::Character { part, symbols } => message!(
                "key_part_ascii",
                "invalid {part}: only ASCII letters, digits and the characters {symbols} are allowed",
                part,
                symbols
            ),
            Self::Symbol { part } => message!(
                "key_part_characters",
                "invalid {part}: only letters, digits and the characters {symbols} are allowed",
                part,
                symbols = SYMBOLS
            ),
        }
    }
}

impl ConfigKey {
    /// Accepts the names that any release of Nacos stores. A blank namespace is the default one.
    pub fn new(namespace: &str, group: &str, data_id: &str) -> Result<Self, InvalidConfigKey> {
        let namespace = namespace_or_default(namespace);
        check("dataId", data_id, limits::CONFIG_DATA_ID_BYTES_MAX)?;
        check("group", group, limits::CONFIG_GROUP_BYTES_MAX)?;
        check("namespace", namespace, limits::CONFIG_OLDER_NAMESPACE_BYTES_MAX)?;
        Ok(Self { namespace: namespace.into(), group: group.into(), data_id: data_id.into() })
    }

    /// The same group and dataId in the default namespace.
    #[must_use]
    pub fn in_default_namespace(self) -> Self {
        Self { namespace: DEFAULT_NAMESPACE.into(), ..self }
    }

    /// Applies the narrower rules of Nacos 2.5.
    pub fn check_strict(&self) -> Result<(), InvalidConfigKey> {
        for (part, text, symbols) in [
            ("dataId", self.data_id(), SYMBOLS),
            ("group", self.group(), SYMBOLS),
            ("namespace", self.namespace(), "_-"),
        ] {
            if !text.chars().all(|it| it.is_ascii_alphanumeric() || symbols.contains(it)) {
                return Err(InvalidConfigKey::Character { part, symbols });
            }
        }
        check("namespace", self.namespace(), limits::CONFIG_NAMESPACE_BYTES_MAX)
    }

    /// The namespace, which is never empty.
    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The namespace as Nacos 1 and 2 write it: empty for the default one.
    pub fn tenant(&self) -> &str {
        match self.namespace() {
            DEFAULT_NAMESPACE => "",
            other => other,
        }
    }

    pub fn group(&self) -> &str {
        &self.group
    }

    /// The dataId.
    pub fn data_id(&self) -> &str {
        &self.data_id
    }

    /// Whether the dataId in lower case contains a text. A search calls this for every entry.
    pub fn has_in_name(&self, lowercase_part: &str) -> bool {
        let name = self.data_id();
        if name.bytes().fold(true, |all, it| all & it.is_ascii() & !it.is_ascii_uppercase()) {
            return name.contains(lowercase_part);
        }
        name.to_lowercase().contains(lowercase_part)
    }

    /// The total length of the parts.
    pub(super) fn bytes(&self) -> usize {
        self.namespace.len() + self.group.len() + self.data_id.len()
    }
}

impl fmt::Display for ConfigKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.group, self.data_id)
    }
}

pub(super) fn namespace_or_default(namespace: &str) -> &str {
    if namespace.trim().is_empty() { DEFAULT_NAMESPACE } else { namespace }
}

fn check(part: &'static str, text: &str, limit: usize) -> Result<(), InvalidConfigKey> {
    let bytes = text.len();
    if text.chars().all(char::is_whitespace) {
        return Err(InvalidConfigKey::Missing { part });
    }
    if bytes > limit {
        return Err(InvalidConfigKey::TooLong { part, bytes, limit });
    }
    // Every read checks its names, and most need not be decoded.
    let is_plain = text
        .bytes()
        .all(|it| it.is_ascii_alphanumeric() || SYMBOLS.bytes().any(|symbol| symbol == it));
    if !is_plain && !text.chars().all(|it| it.is_alphanumeric() || SYMBOLS.contains(it)) {
        return Err(InvalidConfigKey::Symbol { part });
    }
    Ok(())
}

impl ToMessage for ConfigKey {
    fn to_message(&self) -> Message {
        Message::verbatim(self)
    }
}
