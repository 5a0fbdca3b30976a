//! A config entry as backups and imports carry it, and the checks that it must pass.

use std::sync::Arc;

pub(crate) use rollcall_base::config_store::kind::inferred_kind;
use rollcall_meta_core::config_store::{
    Approval, ConfigAttributes, ConfigEntry, ConfigKey, GrayRule, KeptAttributes, Percent, Review,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde::{Deserialize, Serialize};

/// The group of an entry that names none.
pub const DEFAULT_GROUP: &str = "DEFAULT_GROUP";
/// The prefix of a dataId that makes Nacos encrypt the entry.
const ENCRYPTED_PREFIX: &str = "cipher-";

/// An entry, a gray version or a draft, with its content. It has no `Debug`, so that it cannot be logged.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct ConfigRecord {
    /// The namespace of the entry.
    #[serde(default)]
    pub namespace: String,
    /// The group within the namespace.
    #[serde(default)]
    pub group: String,
    /// The name within the group.
    pub data_id: String,
    /// If absent, it follows from the extension of the dataId.
    #[serde(rename = "type", skip_serializing_if = "Option::is_none")]
    pub kind: Option<String>,
    /// The application that the entry belongs to.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub app: Option<String>,
    /// A description for operators.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The search labels, separated by commas, and the base of a gray version.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tags: Option<String>,
    /// The key with which a client has encrypted the content, itself encrypted.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypted_data_key: Option<String>,
    /// Makes it the beta for these addresses, separated by commas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub beta_ips: Option<String>,
    /// Makes it the gray version for the clients with this tag.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gray_tag: Option<String>,
    /// Makes it the gray version for this share of the clients.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gray_percent: Option<Percent>,
    /// Makes it a draft.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub draft: Option<DraftRecord>,
    /// Who has proposed and approved the content.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub approval: Option<Approval>,
    /// The creation time, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub created_ms: Option<u64>,
    /// The time of the last change, in Unix milliseconds.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub modified_ms: Option<u64>,
    /// The text that clients receive.
    #[serde(
        deserialize_with = "super::content::deserialize",
        skip_serializing_if = "str::is_empty"
    )]
    pub content: Arc<str>,
}

/// The fields of a [draft](rollcall_meta_core::config_store::Draft), from which its revision follows.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DraftRecord {
    author: String,
    note: String,
    base: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    rejection: Option<Review>,
}

impl DraftRecord {
    /// The author, and the reviewer who has rejected the draft.
    pub fn describe(&self) -> String {
        match &self.rejection {
            Some(review) => format!("by {}, rejected by {}", self.author, review.reviewer),
            None => format!("by {}", self.author),
        }
    }

    fn apply_to(&self, entry: ConfigEntry) -> Result<ConfigEntry, Message> {
        if entry.gray().is_some() || entry.approval().is_some() || self.author.is_empty() {
            return Err(message!(
                "record_draft",
                "a draft must have an author, and neither a gray rule nor an approval"
            ));
        }
        check_base(&self.base)?;
        let draft = entry.into_draft(&self.author, &self.note, &self.base);
        let draft =
            draft.and_then(|it| self.rejection.iter().cloned().try_fold(it, ConfigEntry::rejected));
        draft.map_err(|refusal| refusal.to_message())
    }
}

/// Checks the base of a draft.
pub(super) fn check_base(md5: &str) -> Result<(), Message> {
    let is_valid = [0, 32].contains(&md5.len()) && md5.bytes().all(|it| it.is_ascii_hexdigit());
    let why = message!(
        "draft_base_invalid",
        "the base MD5 of a draft must be empty or 32 hexadecimal digits"
    );
    is_valid.then_some(()).ok_or(why)
}

impl ConfigRecord {
    /// A record without attributes.
    pub fn new(key: &ConfigKey, content: Arc<str>) -> Self {
        Self {
            namespace: key.namespace().to_owned(),
            group: key.group().to_owned(),
            data_id: key.data_id().to_owned(),
            kind: None,
            app: None,
            description: None,
            tags: None,
            encrypted_data_key: None,
            beta_ips: None,
            gray_tag: None,
            gray_percent: None,
            draft: None,
            approval: None,
            created_ms: None,
            modified_ms: None,
            content,
        }
    }

    /// The record from which [`Self::to_entry`] makes the same entry.
    pub fn of(entry: &ConfigEntry) -> Self {
        let unless_empty = |text: &str| (!text.is_empty()).then(|| text.to_owned());
        Self {
            kind: Some(entry.kind().to_owned()),
            app: unless_empty(entry.app()),
            description: unless_empty(entry.description()),
            tags: unless_empty(if entry.gray().is_some() && entry.draft().is_none() {
                entry.stored_tags()
            } else {
                entry.tags()
            }),
            encrypted_data_key: unless_empty(entry.data_key()),
            beta_ips: entry.gray().and_then(GrayRule::beta_addresses).map(str::to_owned),
            gray_tag: entry.gray().and_then(GrayRule::selected_tag).map(str::to_owned),
            gray_percent: entry.gray().and_then(GrayRule::percent),
            draft: entry.draft().map(|it| DraftRecord {
                author: it.author().to_owned(),
                note: it.note().to_owned(),
                base: it.base().to_owned(),
                rejection: it.rejection().cloned(),
            }),
            approval: entry.approval().cloned(),
            created_ms: Some(entry.created_ms()),
            modified_ms: Some(entry.modified_ms()),
            ..Self::new(entry.key(), Arc::clone(entry.content()))
        }
    }

    /// The record for an export or a copy. An approval holds only for its own entry.
    pub fn copy_of(entry: &ConfigEntry) -> Self {
        Self { approval: None, ..Self::of(entry) }
    }

    /// The attributes that it does not name. A record with its times is from a backup, and is the whole entry.
    pub fn omitted(&self) -> KeptAttributes {
        let omits = |field: &Option<String>| field.is_none() && self.created_ms.is_none();
        KeptAttributes {
            kind: omits(&self.kind),
            app: omits(&self.app),
            description: omits(&self.description),
            tags: omits(&self.tags),
            data_key: omits(&self.encrypted_data_key),
        }
    }

    /// The entry, or why the store cannot take it.
    pub fn to_entry(&self, now_ms: u64) -> Result<ConfigEntry, Message> {
        let key = key(&self.namespace, &self.group, &self.data_id)?;
        if self.content.trim_ascii().is_empty() {
            return Err(message!(
                "content_empty",
                "the content is empty, which Nacos clients treat as a missing entry"
            ));
        }
        let kind = self.kind.as_deref();
        let attributes = ConfigAttributes {
            kind: kind.unwrap_or_else(|| inferred_kind(&self.data_id)).into(),
            app: self.app.as_deref().unwrap_or_default().into(),
            description: self.description.as_deref().unwrap_or_default().into(),
        };
        let entry = ConfigEntry::new(key, Arc::clone(&self.content), attributes, now_ms);
        let tags = self.tags.as_deref().unwrap_or_default();
        let rule =
            gray_rule(self.beta_ips.as_deref(), self.gray_tag.as_deref(), self.gray_percent)?;
        let is_gray = rule.is_some();
        let entry = entry
            .and_then(|it| if is_gray { it.with_stored_tags(tags) } else { it.with_tags(tags) })
            .and_then(|it| it.with_data_key(self.encrypted_data_key.as_deref().unwrap_or_default()))
            .map_err(|refusal| refusal.to_message())?
            .with_gray(rule)
            .with_approval(self.approval.clone());
        let entry = self.draft.iter().try_fold(entry, |entry, draft| draft.apply_to(entry))?;
        let [created_ms, modified_ms] = [self.created_ms, self.modified_ms];
        Ok(entry.with_times(created_ms.unwrap_or(now_ms), modified_ms.unwrap_or(now_ms)))
    }
}

/// The rule in the fields `betaIps`, `grayTag` and `grayPercent`. An empty field is an error, so that content
/// for a few clients never reaches all.
pub fn gray_rule(
    beta_ips: Option<&str>,
    tag: Option<&str>,
    percent: Option<Percent>,
) -> Result<Option<GrayRule>, Message> {
    match (beta_ips, tag, percent) {
        (None, None, percent) => Ok(percent.map(GrayRule::percentage)),
        (Some(ips), None, None) if ips.trim().is_empty() => {
            Err(message!("gray_address_missing", "a beta needs an address"))
        }
        (Some(ips), None, None) => GrayRule::beta(ips).map(Some).map_err(|it| it.to_message()),
        (None, Some(tag), None) => GrayRule::tag(tag).map(Some).map_err(|it| it.to_message()),
        _ => Err(message!(
            "gray_rule_ambiguous",
            "a gray version has either addresses, a tag or a percentage"
        )),
    }
}

/// The entries of all records. The error names the first invalid record by its position.
pub fn to_entries(records: &[ConfigRecord], now_ms: u64) -> Result<Vec<Arc<ConfigEntry>>, Message> {
    let entries = records.iter().zip(1_usize..).map(|(record, number)| {
        let entry = record.to_entry(now_ms).map(Arc::new);
        entry.map_err(|why| {
            message!("record_number", "config entry number {number}: {why}", number, why)
        })
    });
    entries.collect()
}

/// The key with these parts. An empty namespace or group is the default one.
pub fn key(namespace: &str, group: &str, data_id: &str) -> Result<ConfigKey, Message> {
    let group = if group.is_empty() { DEFAULT_GROUP } else { group };
    ConfigKey::new(namespace, group, data_id).map_err(|error| error.to_message())
}

/// Whether clients with an encryption plugin expect the entry to be encrypted.
pub fn is_encrypted_name(data_id: &str) -> bool {
    data_id.strip_prefix(ENCRYPTED_PREFIX).is_some_and(|it| !it.is_empty())
}

/// Describes a JSON error without the value that it quotes.
pub fn without_value(error: &serde_json::Error) -> String {
    let text = error.to_string();
    match text.rsplit_once(", expected ") {
        Some((_, expected)) if text.starts_with("invalid ") => {
            format!("a value has the wrong type: expected {expected}")
        }
        _ => text,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_type_follows_from_the_last_extension() {
        for (data_id, kind) in [
            ("shop.YML", "yaml"),
            ("shop.json.properties", "properties"),
            ("com.example.Shop", "text"),
            ("yaml", "text"),
        ] {
            assert_eq!(inferred_kind(data_id), kind, "{data_id}");
        }
    }

    #[test]
    fn an_entry_survives_its_record() {
        let json = r#"{"namespace":"dev","group":"G","dataId":"a.yml","type":"","app":"shop","description":"d","tags":"a,b","encryptedDataKey":"k","createdMs":1,"modifiedMs":2,"content":"a\r\n"}"#;
        let record: ConfigRecord = serde_json::from_str(json).expect("a record");

        let entry = record.to_entry(9).expect("an entry");

        let again = serde_json::to_string(&ConfigRecord::of(&entry));
        assert_eq!(again.expect("JSON"), json);
    }

    #[test]
    fn a_json_error_does_not_quote_a_value() {
        for json in [
            r#""31337, expected 1""#,
            r#"{"dataId":"a","content":31337}"#,
            r#"{"dataId":"a","createdMs":"31337"}"#,
            r#"{"dataId":"a","createdMs":-31337}"#,
        ] {
            let error = serde_json::from_str::<ConfigRecord>(json).err();

            let text = without_value(&error.expect("not a record"));
            assert!(!text.contains("31337") && text.contains("expected"), "{text}");
        }
    }
}
