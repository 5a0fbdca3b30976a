//! The stored values in a backup, and the preview of a restore.

use std::fmt;

use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DataInfoId;
use serde::{Deserialize, Serialize};

/// The first section of `/api/operators`. Commands pass on all sections as they are.
#[derive(Serialize, Deserialize)]
pub struct StoredValueList {
    pub values: Vec<StoredValue>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StoredValue {
    pub data_id: String,
    pub instance_id: String,
    pub group: String,
    pub data: String,
    /// The roles that list this key.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
}

impl StoredValue {
    pub fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.data_id, &self.instance_id, &self.group)
    }
}

/// What a backup holds. An encrypted one has this in plain text.
#[derive(Clone, Copy, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct BackupSummary {
    pub has_configs: bool,
    /// Its author may not read all config entries.
    pub lacks_configs: bool,
    /// Its author may not read the password hashes.
    pub lacks_passwords: bool,
}

/// `/api/operators/key`.
#[derive(Serialize, Deserialize)]
pub struct BackupKey {
    pub key: String,
}

/// `/api/operators/preview`: what a restore would do to the settings. It holds no secret and no stored text.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct RestorePreview {
    /// One item for each setting that would change.
    pub changes: Vec<SettingChange>,
    /// What an operator must know first, because it changes whose credentials are accepted.
    pub warnings: Vec<Message>,
    /// Lines that name the clients that the restored keys would cut off.
    #[serde(default, rename = "cutOffs", skip_serializing_if = "Vec::is_empty")]
    pub cut_offs: Vec<Message>,
    /// The credentials that stay valid and that the request does not have.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained: Vec<RetainedCredential>,
    /// What the request has and the restore leaves out, because it was ended after the backup.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub skipped: Vec<SkippedCredential>,
    /// The caller is admitted only as a local program, which the restored keys end.
    #[serde(default, rename = "endsLocalTrust", skip_serializing_if = "std::ops::Not::not")]
    pub ends_local_trust: bool,
}

/// A setting that a restore would change.
#[derive(Debug, Serialize, Deserialize)]
pub struct SettingChange {
    pub kind: SettingKind,
    /// The name of a key or a switch, the id of a value, or the address of a client.
    pub name: String,
    pub action: SettingAction,
    /// The effects, each of which completes "the restore …".
    pub details: Vec<String>,
}

/// The kinds of settings, the most sensitive first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SettingKind {
    Key,
    Switch,
    /// Any other stored value.
    Value,
    Client,
}

/// What a restore does with one setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum SettingAction {
    /// The setting does not exist, and is created.
    Create,
    /// The setting exists, differs and is replaced.
    Overwrite,
    /// The setting is removed.
    Remove,
}

/// A part of a backup that was ended after that backup. Each holds the name of the key or the role.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", content = "name", rename_all = "camelCase")]
pub enum SkippedCredential {
    /// A key that was removed. Another key may have its name.
    Key(String),
    /// A secret or password that was replaced. The permissions of its key are restored.
    Secret(String),
    /// A role that was removed.
    Role(String),
}

impl SkippedCredential {
    pub fn key_name(&self) -> Option<&str> {
        match self {
            Self::Key(name) | Self::Secret(name) => Some(name),
            Self::Role(_) => None,
        }
    }

    /// One warning that names all of them.
    pub fn warning(all: &[Self]) -> Option<Message> {
        let names = Vec::from_iter(all.iter().map(Self::to_string)).join(", ");
        (!all.is_empty()).then(|| {
            message!("restore_skips", "the restore skips what was removed or replaced after the backup: {names}; to bring these back, pass --revive", names)
        })
    }
}

impl fmt::Display for SkippedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Key(name) => write!(f, "key {name}"),
            Self::Secret(name) => write!(f, "the secret or password of key {name}"),
            Self::Role(name) => write!(f, "role {name}"),
        }
    }
}

/// A credential that the cluster has and a backup does not.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "kind", content = "name", rename_all = "camelCase")]
pub enum RetainedCredential {
    /// The key that the nodes have created from their configuration.
    FirstUser(String),
    /// Another access key.
    Key(String),
    /// A secret or password of a key that the backup has with other ones.
    Secret(String),
    /// The signing key of Nacos.
    NacosTokens,
}

impl RetainedCredential {
    /// The name of the key, if the backup lacks that key entirely.
    pub fn missing_key(&self) -> Option<&str> {
        match self {
            Self::FirstUser(name) | Self::Key(name) => Some(name),
            Self::Secret(_) | Self::NacosTokens => None,
        }
    }

    /// One warning that names all of them.
    pub fn warning(all: &[Self]) -> Option<Message> {
        let names = Vec::from_iter(all.iter().map(Self::to_string)).join(", ");
        (!all.is_empty()).then(|| {
            message!("restore_keeps", "these credentials are not in the backup, and stay valid: {names}; end those that you do not want with `rollcall access`", names)
        })
    }
}

impl fmt::Display for RetainedCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FirstUser(name) => write!(f, "key {name} (the first user)"),
            Self::Key(name) => write!(f, "key {name}"),
            Self::Secret(name) => write!(f, "a secret or password of key {name}"),
            Self::NacosTokens => f.write_str("the tokens of Nacos"),
        }
    }
}
