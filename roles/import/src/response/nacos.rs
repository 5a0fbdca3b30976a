//! The fields that an import uses in the responses of Nacos, in the shapes of Nacos 1 and 2.
//!
//! A field is required if its absence would delete or blank a copy.

use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value};

use super::{Lenient, LenientText};

/// An object whose keys are data, in the order of the response.
type JsonObject = Map<String, Value>;

/// The envelope of a result.
#[derive(Deserialize)]
pub(crate) struct ResultCode {
    pub(crate) code: Lenient<i64>,
}

/// An accepted login.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct LoginToken {
    pub(crate) access_token: String,
    pub(crate) token_ttl: Lenient<u64>,
}

/// The state of a server. A custom build can report null as its version.
#[derive(Deserialize)]
pub(crate) struct NacosServerState {
    pub(crate) version: Lenient<Value>,
    pub(crate) rollcall_version: Lenient<Value>,
    pub(crate) auth_enabled: LenientText,
}

/// The only switch that has the same name in every release.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PushSwitch {
    pub(crate) push_enabled: bool,
}

/// A page of a list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct RowPage<T> {
    pub(crate) page_items: Vec<T>,
    pub(crate) pages_available: Lenient<u64>,
}

/// The size of a page and of its list.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PageSize {
    pub(crate) page_items: Option<Vec<IgnoredAny>>,
    pub(crate) total_count: Lenient<u64>,
}

/// A created namespace.
#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct NamespaceRow {
    pub(crate) namespace: String,
    pub(crate) namespace_show_name: LenientText,
    pub(crate) namespace_desc: LenientText,
}

/// The names of the services by namespace, under either key.
#[derive(Deserialize)]
pub(crate) struct UsedNamespaces {
    #[serde(rename = "META-INF/services")]
    pub(crate) relocated: Lenient<JsonObject>,
    pub(crate) services: Lenient<JsonObject>,
}

/// A service with its [`ClusterHosts`] by name.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct OverviewRow {
    pub(crate) group_name: String,
    pub(crate) service_name: String,
    #[serde(default)]
    pub(crate) metadata: Value,
    pub(crate) cluster_map: JsonObject,
}

/// The hosts are read one by one, so that an invalid one does not hold up the others.
#[derive(Deserialize)]
pub(crate) struct ClusterHosts {
    pub(crate) hosts: Vec<Value>,
}

/// What `Instance` does not show of a host. Without an address, the response is malformed.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HostRow {
    #[serde(rename = "ip")]
    pub(crate) _ip: String,
    #[serde(default)]
    pub(crate) ephemeral: Value,
    pub(crate) valid: Lenient<bool>,
}

/// The instances of a cluster, to be read one by one.
#[derive(Deserialize)]
pub(crate) struct CatalogInstances {
    pub(crate) list: Vec<Value>,
}

/// An instance that a client has registered.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PublishedRow {
    pub(crate) namespace: String,
    pub(crate) group: String,
    pub(crate) service_name: String,
    #[serde(default)]
    pub(crate) registered_instance: Value,
}

/// The settings of a service and of its clusters.
#[derive(Deserialize)]
pub(crate) struct CatalogSettings {
    pub(crate) service: ServiceFields,
    #[serde(default)]
    pub(crate) clusters: Option<Vec<ClusterDetail>>,
}

/// The settings of the service itself.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServiceFields {
    pub(crate) protect_threshold: Lenient<f64>,
    pub(crate) metadata: Lenient<JsonObject>,
    #[serde(default)]
    pub(crate) selector: Value,
}

/// The selector of a service.
#[derive(Deserialize)]
pub(crate) struct SelectorKind {
    #[serde(rename = "type")]
    pub(crate) kind: LenientText,
}

/// The settings of a cluster.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterDetail {
    pub(crate) name: LenientText,
    #[serde(default)]
    pub(crate) health_checker: Value,
    #[serde(rename = "useIPPort4Check")]
    pub(crate) uses_instance_port: Lenient<bool>,
    #[serde(rename = "defaultCheckPort")]
    pub(crate) check_port: Lenient<u64>,
    pub(crate) metadata: Lenient<JsonObject>,
}

/// The settings of a cluster in Nacos 3.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ClusterDetailV3 {
    #[serde(default)]
    pub(crate) health_checker: Value,
    #[serde(default)]
    pub(crate) healthy_check_port: Value,
    #[serde(default)]
    pub(crate) use_instance_port_for_check: Value,
    #[serde(default)]
    pub(crate) metadata: Value,
}

/// A config entry in a list or a search.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EntryRow {
    pub(crate) data_id: String,
    pub(crate) group: String,
    pub(crate) content: LenientText,
    pub(crate) md5: LenientText,
    #[serde(rename = "type")]
    pub(crate) kind: LenientText,
    pub(crate) app_name: LenientText,
    pub(crate) last_modified: Lenient<u64>,
}

/// The ordinary version of a config entry, or a gray one.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct EntryVersion {
    pub(crate) content: String,
    pub(crate) md5: LenientText,
    pub(crate) encrypted_data_key: LenientText,
    #[serde(rename = "type")]
    pub(crate) kind: LenientText,
    pub(crate) app_name: LenientText,
    pub(crate) desc: LenientText,
    pub(crate) config_tags: LenientText,
    pub(crate) create_time: Lenient<u64>,
    pub(crate) modify_time: Lenient<u64>,
    pub(crate) beta_ips: LenientText,
    pub(crate) gray_tag: LenientText,
}

/// A gray version in Nacos 3, with its [`GrayRuleV3`] as JSON text.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct GrayV3 {
    pub(crate) gray_name: LenientText,
    pub(crate) gray_rule: String,
}

/// The addresses of a beta, or a tag.
#[derive(Deserialize)]
pub(crate) struct GrayRuleV3 {
    #[serde(rename = "type")]
    pub(crate) kind: LenientText,
    pub(crate) expr: String,
}

/// A record in the history of an entry, with its [`HistoryDetails`] as JSON text.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct HistoryRow {
    #[serde(default)]
    pub(crate) id: Value,
    pub(crate) publish_type: LenientText,
    pub(crate) op_type: LenientText,
    pub(crate) gray_name: LenientText,
    pub(crate) ext_info: LenientText,
}

/// The further attributes of a record.
#[derive(Deserialize)]
pub(crate) struct HistoryDetails {
    pub(crate) gray_name: LenientText,
}

/// A user with the hash of the password.
#[derive(Deserialize)]
pub(crate) struct UserRow {
    pub(crate) username: String,
    pub(crate) password: LenientText,
}

/// A role of a user.
#[derive(Deserialize)]
pub(crate) struct RoleRow {
    pub(crate) username: String,
    pub(crate) role: String,
}

/// A permission of a role.
#[derive(Deserialize)]
pub(crate) struct PermissionRow {
    pub(crate) role: String,
    pub(crate) resource: String,
    pub(crate) action: String,
}

impl NacosServerState {
    /// The version, which is empty unless it is a string.
    pub(crate) fn release(&self) -> &str {
        self.version.0.as_ref().and_then(Value::as_str).unwrap_or_default()
    }
}
