//! Namespaces in requests and responses. Clients may use a namespace that nobody has created, so
//! creating one only gives it a display name and a place in the list.

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::message;
use crate::message::Message;
use crate::nacos::PUBLIC_NAMESPACE;

use super::ToolApi;

/// Nacos's limits, in characters.
const ID_CHARS_MAX: usize = 128;
const NAME_CHARS_MAX: usize = 128;
const DESCRIPTION_CHARS_MAX: usize = 256;
const NOT_IN_NAMES: [char; 7] = ['@', '#', '$', '%', '^', '&', '*'];

/// What is stored about a namespace.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NamespaceInfo {
    /// The display name.
    pub name: String,
    pub description: Option<String>,
}

impl NamespaceInfo {
    /// Checks the texts as Nacos does.
    pub fn new(name: &str, description: Option<&str>) -> Result<Self, Message> {
        if !(1..=NAME_CHARS_MAX).contains(&name.chars().count()) || name.contains(NOT_IN_NAMES) {
            return Err(message!(
                "namespace_name_invalid",
                "invalid namespace name: expected 1 to {limit} characters other than @#$%^&*",
                limit = NAME_CHARS_MAX
            ));
        }
        if description.is_some_and(|it| it.chars().count() > DESCRIPTION_CHARS_MAX) {
            return Err(message!(
                "namespace_description_invalid",
                "invalid namespace description: limit is {limit} characters",
                limit = DESCRIPTION_CHARS_MAX
            ));
        }
        Ok(Self { name: name.to_owned(), description: description.map(str::to_owned) })
    }
}

/// The id of a namespace to create: the requested one, or a UUID of `random` if that is blank.
pub fn new_id(requested: &str, random: [u8; 16]) -> Result<String, Message> {
    let id = requested.trim();
    if id.is_empty() {
        // The version, 4, and the variant have fixed bits.
        let bits = u128::from_be_bytes(random) & !((0xf << 76) | (0x3 << 62));
        let mut uuid = format!("{:032x}", bits | (0x4 << 76) | (0x2 << 62));
        for at in [20, 16, 12, 8] {
            uuid.insert(at, '-');
        }
        return Ok(uuid);
    }
    check_id(id).map(|()| id.to_owned())
}

/// Checks the id of a namespace to create, as Nacos does.
pub fn check_id(id: &str) -> Result<(), Message> {
    let is_valid = |it: char| it.is_ascii_alphanumeric() || it == '_' || it == '-';
    if id.is_empty() || id.len() > ID_CHARS_MAX || !id.chars().all(is_valid) {
        return Err(message!(
            "namespace_id_invalid",
            "invalid namespace id: expected up to {limit} letters, digits, _ and -",
            limit = ID_CHARS_MAX
        ));
    }
    Ok(())
}

/// A namespace that was created or is in use, with what the caller may see in it.
#[derive(Debug, Default)]
pub struct NamespaceView {
    /// `None` unless it was created.
    pub info: Option<NamespaceInfo>,
    /// The number of services.
    pub services: usize,
    /// The number of config entries.
    pub configs: usize,
}

impl NamespaceView {
    /// An entry of the list of namespaces. No namespace has a quota.
    pub fn entry(&self, id: &str, api: ToolApi) -> Value {
        let (shown_id, kind) = match (id, api) {
            (PUBLIC_NAMESPACE, ToolApi::V1 | ToolApi::V2) => ("", 0),
            (PUBLIC_NAMESPACE, ToolApi::V3) => (id, 0),
            (_, ToolApi::V1 | ToolApi::V2) => (id, 2),
            (_, ToolApi::V3) => (id, 1),
        };
        let (name, description) = match &self.info {
            Some(info) => (info.name.as_str(), info.description.as_deref()),
            None => (id, (id == PUBLIC_NAMESPACE).then_some("Default Namespace")),
        };
        json!({
            "namespace": shown_id,
            "namespaceShowName": name,
            "namespaceDesc": description,
            "quota": 0,
            "configCount": self.configs,
            "serviceCount": self.services,
            "type": kind,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_names_are_checked_as_in_nacos() {
        assert_eq!(new_id(" dev-1_a ", [0; 16]).as_deref(), Ok("dev-1_a"));
        assert_eq!(new_id("", [0xff; 16]).as_deref(), Ok("ffffffff-ffff-4fff-bfff-ffffffffffff"));
        for id in ["a.b", "a b", "开发", &"a".repeat(129)] {
            assert!(new_id(id, [0; 16]).is_err(), "{id}");
        }
        assert!(NamespaceInfo::new(&"开".repeat(128), Some("")).is_ok());
        for name in ["", "a#b", &"a".repeat(129)] {
            assert!(NamespaceInfo::new(name, None).is_err(), "{name}");
        }
    }
}
