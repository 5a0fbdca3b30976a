//! Finds and loads the versions of configuration entries that a caller may read.

use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::auth::Permission;
use rollcall_core::limits;
use rollcall_core::meta::config_store::{ConfigKey, ConfigVersion, VersionQuery, VersionSummary};

use super::search::ConfigSearch;
use super::{NO_SUCH_VERSION, find, key_in, wait_for_permit};
use crate::auth::config_store_rights::{ConfigRights, READ_DENIED};
use crate::node::{AdminNode, LargeResponsePermit};

/// Selects versions.
pub(crate) struct VersionSearch<'a> {
    /// `None` selects all entries that match `names`.
    pub(crate) key: Option<ConfigKey>,
    pub(crate) names: ConfigSearch<'a>,
    pub(crate) only_deletions: bool,
    pub(crate) below: Option<u64>,
}

/// A page of versions, newest first.
#[derive(Default)]
pub(crate) struct FoundVersions {
    pub(crate) versions: Vec<VersionSummary>,
    /// The parameter `below` of the next page, if there may be one.
    pub(crate) next: Option<u64>,
}

/// A version with its contents.
pub(crate) struct LoadedVersion {
    pub(crate) version: ConfigVersion,
    /// Held while a large version is in memory.
    pub(super) permit: Option<LargeResponsePermit>,
}

impl<'a> VersionSearch<'a> {
    /// The search in the parameters `namespace`, `group`, `dataId`, `named`, `deleted` and `below`.
    pub(crate) fn from_params(params: &'a Params) -> Result<Self, ApiError> {
        let data_id = params.raw("dataId").filter(|it| !it.is_empty());
        Ok(Self {
            key: data_id.map(|_| key_in(params)).transpose()?,
            names: ConfigSearch::from_params(params)?,
            only_deletions: params.boolean("deleted")?.unwrap_or_default(),
            below: params.value("below").map_or(Ok(None), |_| id_in(params, "below"))?,
        })
    }

    /// Refuses a caller who could see none of the results.
    pub(crate) fn check(&self, rights: &ConfigRights) -> Result<(), ApiError> {
        match &self.key {
            Some(key) => rights.check_read(key),
            None if rights.has_any(Permission::ReadConfig) => Ok(()),
            None => Err(READ_DENIED),
        }
    }

    /// Up to `limit` matches. The page ends early if few versions match.
    pub(crate) async fn run(
        &self,
        node: &dyn AdminNode,
        rights: &ConfigRights,
        limit: usize,
    ) -> Result<FoundVersions, ApiError> {
        let (mut versions, mut below, mut size) = (Vec::new(), self.below, limit + 1);
        for _ in 0..limits::CONFIG_HISTORY_SCAN_PAGES_MAX {
            size = size.min(limits::CONFIG_VERSIONS_PAGE_MAX);
            let query = VersionQuery { key: self.key.clone(), below, skip: 0, limit: size };
            let page = node.config_versions(query).await?.versions;
            let is_last = page.len() < size;
            for version in page {
                let is_match = self.names.matches(&version.key)
                    && (!self.only_deletions || version.after.is_none())
                    && rights.may_read(&version.key);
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

/// What a version did to its entry.
pub(crate) fn action(version: &VersionSummary) -> &'static str {
    match (&version.before, &version.after) {
        (_, None) => "delete",
        (None, _) => "create",
        _ => "update",
    }
}

/// The version number in a parameter. An empty one is an error, so that it cannot select another version.
pub(crate) fn id_in(params: &Params, name: &'static str) -> Result<Option<u64>, ApiError> {
    let id = params.raw(name).map(str::parse).transpose();
    id.map_err(|_| ApiError::Parameter { name, why: "must be the number of a version".to_owned() })
}

/// The id of the latest change that this node has applied to any entry.
pub(crate) fn last_id(node: &dyn AdminNode) -> u64 {
    node.meta().configs().cursor().map_or(0, |it| it.last_id)
}

/// The version of an entry with this id, or else the last one that this node has applied.
pub(crate) async fn load(
    node: &dyn AdminNode,
    rights: &ConfigRights,
    key: &ConfigKey,
    id: Option<u64>,
) -> Result<LoadedVersion, ApiError> {
    rights.check_read(key)?;
    let missing = || {
        let number = id.map(|id| format!(" {id}")).unwrap_or_default();
        let why = format!(
            "{NO_SUCH_VERSION}{number} of {key} is in this node's history; see `rollcall config history`"
        );
        ApiError::NoSuchItem { why }
    };
    let summary = match id {
        Some(id) => newest(node, Some(key), id, 0).await?.filter(|it| it.id == id),
        None => last_change(node, key).await?,
    };
    let summary = summary.ok_or_else(missing)?;
    let sides = summary.before.iter().chain(&summary.after);
    let mut permit = None;
    if sides.map(|it| it.bytes).sum::<usize>() > limits::CONFIG_LARGE_VERSION_BYTES {
        let taken = wait_for_permit(|| node.large_response_permit()).await;
        let why = "another large response is in progress; retry".to_owned();
        permit = Some(taken.ok_or(ApiError::Unavailable { why })?);
    }
    let version = node.config_version(summary.id).await?;
    let version = version.filter(|it| it.key == *key).ok_or_else(missing)?;
    Ok(LoadedVersion { version, permit })
}

/// The change that led to the entry's present state. It fails if the history may lack a later one.
async fn last_change(
    node: &dyn AdminNode,
    key: &ConfigKey,
) -> Result<Option<VersionSummary>, ApiError> {
    let (end, current) = (last_id(node), find(node, key).ok());
    let Some(last) = newest(node, Some(key), end, 0).await? else {
        return Ok(None);
    };
    // Ids are consecutive, so counting back from the end arrives at this version unless one is missing.
    let later = usize::try_from(end.saturating_sub(last.id)).unwrap_or(usize::MAX);
    let counted = newest(node, None, end, later).await?;
    // A missing version may have arrived between those two reads.
    let again = newest(node, Some(key), end, 0).await?;
    let is_complete = [counted, again].iter().all(|it| it.as_ref() == Some(&last));
    if is_complete
        && last.after.as_ref().map(|it| it.md5.as_str()) == current.as_ref().map(|it| it.md5())
    {
        return Ok(Some(last));
    }
    let why = format!("this node's history may lack the last change of {key}; name a version");
    Err(ApiError::Unavailable { why })
}

/// The newest version up to the id `end`, after `skip` others.
async fn newest(
    node: &dyn AdminNode,
    key: Option<&ConfigKey>,
    end: u64,
    skip: usize,
) -> Result<Option<VersionSummary>, ApiError> {
    let query = VersionQuery { key: key.cloned(), below: end.checked_add(1), skip, limit: 1 };
    Ok(node.config_versions(query).await?.versions.pop())
}
