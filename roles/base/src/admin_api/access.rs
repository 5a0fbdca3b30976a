//! Access keys, roles, and the tokens of Nacos. A response may hold a secret, so no type has `Debug`.

use std::collections::BTreeSet;

use rollcall_meta_core::auth::{AdminRole, Pattern, PatternSet};
use rollcall_protocol::message::Message;
use serde::{Deserialize, Serialize};

/// An item of `/api/access`, and the data of `/api/access/add` and `/api/access/rotate`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyDescription {
    /// The name of the key.
    pub access_key: String,
    pub publish: Vec<Pattern>,
    pub subscribe: Vec<Pattern>,
    pub may: AdminRole,
    pub read_config: Vec<Pattern>,
    pub write_config: Vec<Pattern>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub propose_config: Vec<Pattern>,
    /// The roles that the key has. The other fields do not include their permissions.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub roles: Vec<String>,
    /// `None` for a key that has only its first generated secret.
    #[serde(flatten)]
    pub credentials: Option<KeyCredentials>,
    /// Whether the first user shares its key with an administrator of Nacos.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub shared_with_nacos: bool,
    /// Only in the response to a change, and only for a key without a password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub secret_key: Option<String>,
}

/// The state of a key that has a password, was imported or was rotated.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyCredentials {
    pub has_password: bool,
    pub imported: bool,
    pub changed_since_import: bool,
    /// Until when the previous secret is accepted too.
    pub overlap_until_ms: Option<u64>,
}

/// The dry run of a change of a key or a role. Unlike the response to the change
/// itself, it has no message and always has its warnings.
#[derive(Serialize)]
#[cfg_attr(test, derive(serde::Deserialize))]
pub struct KeyPreviewResponse {
    pub success: bool,
    pub data: KeyPreview,
    pub warnings: Vec<Message>,
}

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct KeyPreview {
    /// Lines that name the clients that the change would cut off.
    pub cut_offs: Vec<Message>,
}

/// An item of `/api/access/roles`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct RoleDescription {
    pub role: String,
    /// The permissions that were given in the form of Nacos, each as `ACTION:RESOURCE`.
    pub permissions: Vec<String>,
    /// The permissions that were given as patterns.
    #[serde(flatten)]
    pub patterns: PatternSet,
    pub may: AdminRole,
    pub members: Vec<String>,
    pub imported: bool,
    pub changed_since_import: bool,
}

/// The data of `/api/access/import`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportedKey {
    pub access_key: String,
    /// `created`, `updated`, `unchanged`, `kept` or `unshared`.
    pub outcome: String,
    /// Whether the key is that of the first user.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_user: Option<bool>,
}

/// The body of `/api/access/roles/import`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct RoleImport {
    pub name: String,
    /// Each as `ACTION:RESOURCE`.
    pub permissions: BTreeSet<String>,
    pub members: BTreeSet<String>,
    /// Whether `public` is the default namespace in a resource, as in Nacos 3.
    pub nacos3: bool,
    /// Nacos has removed the role.
    pub removed: bool,
}

/// The data of `/api/access/roles/import`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ImportedRole {
    pub outcome: RoleOutcome,
    /// The members that do not get the role, because their keys were made or changed in Rollcall.
    pub left_out: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RoleOutcome {
    Created,
    Updated,
    Unchanged,
    Removed,
    /// The role was made or changed in Rollcall.
    Kept,
}

/// `/api/access/nacos-tokens`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TokenAcceptance {
    pub accepted: bool,
    /// It may be in the past.
    pub until_ms: Option<u64>,
}

/// The data of `/api/access/nacos-tokens/accept`.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AcceptedTokens {
    pub until_ms: u64,
}
