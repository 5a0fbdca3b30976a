//! The fields that an import uses in the responses of Rollcall's admin API, of any release.

use rollcall_core::model::names::DataInfoId;
use serde::Deserialize;
use serde_json::{Map, Value};

use super::{Lenient, LenientText};

/// The response to a change.
#[derive(Deserialize)]
pub(crate) struct ChangeConfirmation {
    pub(crate) success: bool,
    #[serde(default)]
    pub(crate) data: Value,
}

/// A row of `/api/access`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct KeyRow {
    pub(crate) access_key: LenientText,
    pub(crate) imported: Lenient<bool>,
    pub(crate) changed_since_import: Lenient<bool>,
    pub(crate) shared_with_nacos: Lenient<bool>,
}

/// The result of `/api/access/add`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct AddedKeySecret {
    pub(crate) secret_key: LenientText,
}

/// The result of `/api/access/import`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ImportedKey {
    pub(crate) outcome: LenientText,
    /// Whether the key is that of the first user.
    pub(crate) first_user: Lenient<bool>,
}

/// `/api/access/nacos-tokens`.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct TokenAcceptance {
    pub(crate) accepted: Lenient<bool>,
    pub(crate) until_ms: Lenient<u64>,
}

/// `/api/cluster`.
#[derive(Deserialize)]
pub(crate) struct ClusterFaults {
    pub(crate) faults: Vec<LenientText>,
    #[serde(default)]
    pub(crate) overload: Option<Vec<LenientText>>,
}

/// `/api/operators`.
#[derive(Deserialize)]
pub(crate) struct BackupValues {
    pub(crate) values: Vec<BackupRow>,
}

/// A stored value.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct BackupRow {
    pub(crate) data_id: LenientText,
    pub(crate) instance_id: LenientText,
    pub(crate) group: LenientText,
    pub(crate) data: LenientText,
}

/// `/api/services`.
#[derive(Deserialize)]
pub(crate) struct ServiceVersionRows {
    pub(crate) services: Vec<ServiceVersion>,
}

/// A service with the version of its list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceVersion {
    pub(crate) service: LenientText,
    pub(crate) instance_id: LenientText,
    pub(crate) group: LenientText,
    pub(crate) version: LenientText,
}

/// `/api/instances`.
#[derive(Deserialize)]
pub(crate) struct ServedInstances {
    pub(crate) instances: Vec<ServedInstance>,
}

/// An instance, with its name if it is a placeholder.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServedInstance {
    pub(crate) value: LenientText,
    pub(crate) placeholder: LenientText,
    registered_disabled: Lenient<bool>,
}

/// `/api/instances/overrides`.
#[derive(Deserialize)]
pub(crate) struct OverrideRows {
    pub(crate) overrides: Vec<OverrideRow>,
}

/// The override of an address.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverrideRow {
    pub(crate) service: LenientText,
    pub(crate) instance_id: LenientText,
    pub(crate) group: LenientText,
    pub(crate) address: LenientText,
    pub(crate) enabled: Lenient<bool>,
    pub(crate) pinned: Lenient<bool>,
    pub(crate) weight: Lenient<f64>,
    pub(crate) metadata: Lenient<Map<String, Value>>,
}

/// `/api/history`.
#[derive(Deserialize)]
pub(crate) struct RecentChangeRows {
    pub(crate) entries: Vec<RecentChange>,
}

/// A change of an instance.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RecentChange {
    pub(crate) service: LenientText,
    pub(crate) instance_id: LenientText,
    pub(crate) group: LenientText,
    pub(crate) address: LenientText,
    pub(crate) change: LenientText,
    pub(crate) cause: LenientText,
    pub(crate) time_ms: Lenient<u64>,
}

/// The result of `/api/configs/import`.
#[derive(Deserialize)]
pub(crate) struct BatchActions {
    pub(crate) actions: Vec<LenientText>,
}

/// `/api/configs` and `/api/configs/gray`, whose rows have no content.
#[derive(Deserialize)]
pub(crate) struct VersionRecordPage {
    pub(crate) configs: Vec<VersionRecord>,
    pub(crate) next: LenientText,
}

/// A version of a config entry, as Rollcall returns and imports it.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct VersionRecord {
    pub(crate) namespace: LenientText,
    pub(crate) group: LenientText,
    pub(crate) data_id: LenientText,
    pub(crate) content: LenientText,
    pub(crate) md5: LenientText,
    #[serde(rename = "type")]
    pub(crate) kind: LenientText,
    pub(crate) app: LenientText,
    pub(crate) description: LenientText,
    pub(crate) tags: LenientText,
    pub(crate) encrypted_data_key: LenientText,
    pub(crate) gray: LenientText,
    pub(crate) beta_ips: LenientText,
    pub(crate) gray_tag: LenientText,
    pub(crate) created_ms: Lenient<u64>,
    pub(crate) modified_ms: Lenient<u64>,
}

impl BackupRow {
    pub(crate) fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.data_id, &self.instance_id, &self.group)
    }
}

impl ServiceVersion {
    pub(crate) fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }
}

impl ServedInstance {
    pub(crate) fn has_disabled_itself(&self) -> bool {
        self.registered_disabled.0 == Some(true)
    }
}

impl OverrideRow {
    pub(crate) fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }
}

impl RecentChange {
    pub(crate) fn id(&self) -> DataInfoId {
        DataInfoId::new(&self.service, &self.instance_id, &self.group)
    }
}

impl VersionRecord {
    /// The record in an import, without the absent fields.
    pub(crate) fn to_json(&self) -> Value {
        let texts = [
            ("namespace", &self.namespace),
            ("group", &self.group),
            ("dataId", &self.data_id),
            ("content", &self.content),
            ("type", &self.kind),
            ("app", &self.app),
            ("description", &self.description),
            ("tags", &self.tags),
            ("encryptedDataKey", &self.encrypted_data_key),
            ("betaIps", &self.beta_ips),
            ("grayTag", &self.gray_tag),
        ];
        let times = [("createdMs", &self.created_ms), ("modifiedMs", &self.modified_ms)];
        let texts = texts.iter().map(|(name, it)| (*name, Value::from(it.0.as_deref())));
        let times = times.iter().map(|(name, it)| (*name, Value::from(it.0)));
        texts.chain(times).filter(|(_, it)| !it.is_null()).collect()
    }
}
