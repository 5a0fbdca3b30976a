//! Finds and loads the versions of config entries that a caller may read.

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::auth::Permission;
use rollcall_meta_core::config_store::{
    ConfigKey, ConfigVersion, EntrySummary, VersionPage, VersionQuery, VersionSummary,
};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::Name;

use super::search::ConfigSearch;
use super::{READ_DENIED, ScopedConfigs, literal_key_in, wait_for_permit};
use crate::node::LargeResponsePermit;

/// Selects versions.
pub struct VersionSearch<'a> {
    /// `None` selects all entries that match `names`.
    pub key: Option<ConfigKey>,
    pub names: ConfigSearch<'a>,
    pub only_deletions: bool,
    /// Leaves out the entries that exist again.
    pub only_missing: bool,
    pub below: Option<u64>,
}

/// A page of versions, newest first.
#[derive(Default)]
pub struct FoundVersions {
    pub versions: Vec<VersionSummary>,
    /// The parameter `below` of the next page, if there may be one.
    pub next: Option<u64>,
}

/// A version with its contents.
pub struct LoadedVersion {
    pub version: ConfigVersion,
    /// Held while a large version is in memory.
    pub(super) permit: Option<LargeResponsePermit>,
}

impl<'a> VersionSearch<'a> {
    /// The search in the parameters `namespace`, `group`, `dataId`, `named`, `deleted` and `below`.
    pub async fn from_params(
        configs: &ScopedConfigs,
        params: &'a Params,
    ) -> Result<Self, ApiError> {
        let key = match params.raw("dataId").filter(|it| !it.is_empty()) {
            Some(_) => Some(key_in(configs, params).await?),
            None => None,
        };
        Ok(Self {
            key,
            names: ConfigSearch::from_params(configs, params)?,
            only_deletions: params.boolean("deleted")?.unwrap_or_default(),
            only_missing: false,
            below: params.value("below").map_or(Ok(None), |_| id_in(params, "below"))?,
        })
    }

    /// Refuses a caller who could see none of the results.
    pub fn check(&self, configs: &ScopedConfigs) -> Result<(), ApiError> {
        match &self.key {
            Some(key) => configs.check_read(key),
            None if configs.has_any(Permission::ReadConfig) => Ok(()),
            None => Err(READ_DENIED),
        }
    }

    /// Up to `limit` matches. The page ends early if few versions match.
    pub async fn run(
        &self,
        configs: &ScopedConfigs,
        limit: usize,
    ) -> Result<FoundVersions, ApiError> {
        let (mut versions, mut below, mut size) = (Vec::new(), self.below, limit + 1);
        for _ in 0..limits::CONFIG_HISTORY_SCAN_PAGES_MAX {
            size = size.min(limits::CONFIG_VERSIONS_PAGE_MAX);
            let query = VersionQuery {
                key: self.key.clone(),
                below,
                limit: size,
                includes_former: configs.may_read_all(),
                ..VersionQuery::default()
            };
            let page = configs.node.config_versions(query).await?.versions;
            let is_last = page.len() < size;
            for version in page {
                let is_match = (self.key.is_some() || self.names.matches(&version.key))
                    && (!self.only_deletions
                        || version.after.is_none() && version.gray_name.is_empty())
                    && configs.may_read(&version.key)
                    && !(self.only_missing && configs.has(&version.key, ""));
                if is_match && versions.len() == limit {
                    return Ok(FoundVersions { versions, next: below });
                }
                below = Some(version.id);
                versions.extend(is_match.then_some(version));
            }
            if is_last {
                return Ok(FoundVersions { versions, next: None });
            }
            size = limits::CONFIG_VERSIONS_PAGE_MAX;
        }
        Ok(FoundVersions { versions, next: below })
    }
}

/// Like [`ScopedConfigs::key_in`], but an entry that was deleted from an alias of the default namespace keeps its history.
pub async fn key_in(configs: &ScopedConfigs, params: &Params) -> Result<ConfigKey, ApiError> {
    let (literal, resolved) = (literal_key_in(params)?, configs.key_in(params)?);
    let query = VersionQuery { key: Some(literal.clone()), limit: 1, ..VersionQuery::default() };
    let has_own_history =
        literal != resolved && !configs.node.config_versions(query).await?.versions.is_empty();
    Ok(if has_own_history { literal } else { resolved })
}

/// What a version did to its entry.
pub fn action(version: &VersionSummary) -> &'static str {
    match (&version.before, &version.after) {
        (_, None) if version.gray_name.is_empty() => "delete",
        (_, None) => "stop",
        (None, _) => "create",
        _ => "update",
    }
}

/// The version number in a parameter. An empty one is an error, so that it cannot select another version.
pub fn id_in(params: &Params, name: &'static str) -> Result<Option<u64>, ApiError> {
    let id = params.raw(name).map(str::parse).transpose();
    id.map_err(|_| ApiError::Parameter {
        name,
        why: message!("parameter_version", "must be the number of a version"),
    })
}

/// The newest versions of an entry.
pub async fn latest(
    configs: &ScopedConfigs,
    key: &ConfigKey,
    limit: usize,
) -> Result<VersionPage, ApiError> {
    configs.check_read(key)?;
    let (key, includes_former) = (Some(key.clone()), configs.may_read_all());
    let query = VersionQuery { key, limit, includes_former, ..VersionQuery::default() };
    Ok(configs.node.config_versions(query).await?)
}

/// The id of the latest change that this node has applied to any entry.
pub fn last_id(configs: &ScopedConfigs) -> u64 {
    configs.node.configs().cursor().map_or(0, |it| it.last_id)
}

/// The version of an entry with this id, or else the last one that this node has applied.
pub async fn load(
    configs: &ScopedConfigs,
    key: &ConfigKey,
    id: Option<u64>,
) -> Result<LoadedVersion, ApiError> {
    configs.check_read(key)?;
    let missing = || {
        let why = id.map_or_else(|| no_versions(key), |id| message!("no_version", "no version {id} of {key} is in this node's history; see `rollcall config history`", id, key));
        ApiError::NoSuchItem { why }
    };
    let end = last_id(configs);
    let summary = match id {
        Some(id) => {
            newest(configs, key, id, false).await?.versions.into_iter().find(|it| it.id == id)
        }
        None => last_change(configs, key).await?,
    };
    let summary = summary.ok_or_else(missing)?;
    if summary.is_purged() {
        let why = message!(
            "version_purged",
            "no version {id} of {key} can be shown: an administrator has purged it",
            key,
            id = summary.id
        );
        return Err(ApiError::NoSuchItem { why });
    }
    let sides = summary.before.iter().chain(&summary.after);
    let mut permit = None;
    if sides.map(|it| it.bytes).sum::<usize>() > limits::CONFIG_LARGE_VERSION_BYTES {
        let taken = wait_for_permit(|| configs.node.large_response_permit()).await;
        let why = message!("large_response_busy", "another large response is in progress; retry");
        permit = Some(taken.ok_or(ApiError::Unavailable { why })?);
    }
    let version = configs.node.config_version(summary.id).await?;
    let version = version.filter(|it| it.key == *key).ok_or_else(missing)?;
    // Among the versions that it has deleted, a node does not notice those that it has missed.
    let current =
        configs.node.configs().find((key, version.gray_name())).map(|it| it.modified_ms());
    if id.is_none()
        && last_id(configs) == end
        && current != version.after.as_ref().map(|it| it.modified_ms())
    {
        return Err(may_lack_last(key));
    }
    Ok(LoadedVersion { version, permit })
}

/// The change that led to the entry's present state. It fails if the history may lack a later one.
async fn last_change(
    configs: &ScopedConfigs,
    key: &ConfigKey,
) -> Result<Option<VersionSummary>, ApiError> {
    let (end, store) = (last_id(configs), configs.node.configs().clone());
    let page = newest(configs, key, end, true).await?;
    let last = match page.versions.as_slice() {
        [] => return Ok(None),
        [stop, publish] if is_promotion(publish, stop) => publish,
        [last, ..] => last,
    };
    let current = store.find((key, &last.gray_name));
    if last.is_purged() || !page.may_lack_later && md5_of(&last.after) == current.map(|it| it.md5())
    {
        return Ok(Some(last.clone()));
    }
    Err(may_lack_last(key))
}

pub(super) fn no_versions(key: &ConfigKey) -> Message {
    message!(
        "no_versions",
        "no version of {key} is in this node's history; see `rollcall config history`",
        key
    )
}

fn may_lack_last(key: &ConfigKey) -> ApiError {
    let why = message!(
        "last_version_unknown",
        "this node's history may lack the last change of {key}; name a version",
        key
    );
    ApiError::Unavailable { why }
}

/// The name of the gray release that a version has promoted, or ended by its promotion. Both are one write.
pub async fn promoted_release(configs: &ScopedConfigs, version: &VersionSummary) -> Option<Name> {
    let is_stop = action(version) == "stop";
    let end = version.id + u64::from(is_stop);
    match newest(configs, &version.key, end, false).await.ok()?.versions.as_slice() {
        [publish, stop]
            if publish.id == end
                && (stop.id + 1, stop.at_ms) == (end, publish.at_ms)
                && is_promotion(publish, stop) =>
        {
            Some(stop.gray_name.clone())
        }
        _ => None,
    }
}

/// Whether two changes are how Nacos promotes a gray version: it publishes the content, and then stops the version.
fn is_promotion(publish: &VersionSummary, stop: &VersionSummary) -> bool {
    action(stop) == "stop"
        && publish.gray_name.is_empty()
        && md5_of(&publish.after) == md5_of(&stop.before)
}

fn md5_of(side: &Option<EntrySummary>) -> Option<&str> {
    side.as_ref().map(|it| it.md5.as_str())
}

/// The page with the two newest versions of an entry up to the id `end`.
async fn newest(
    configs: &ScopedConfigs,
    key: &ConfigKey,
    end: u64,
    checks_gaps: bool,
) -> Result<VersionPage, ApiError> {
    let (key, below) = (Some(key.clone()), end.checked_add(1));
    let includes_former = configs.may_read_all();
    let query = VersionQuery { key, below, skip: 0, limit: 2, checks_gaps, includes_former };
    Ok(configs.node.config_versions(query).await?)
}
