//! Reads all versions of a config entry from Nacos.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use rollcall_meta_core::config_store::{BETA, DEFAULT_NAMESPACE, PERCENTAGE};

use super::history::{GrayHistory, PAGE_ROWS};
use super::{SourceGray, SourceVersions};
use crate::config_store::entry::{EntryName, SourceEntry};
use crate::config_store::record::VersionRecord;
use crate::job::ImportJob;
use crate::lock::locked;
use crate::response::nacos::EntryVersion;
use crate::routes::NacosRoute;
use crate::source::stored_content;
use crate::{Fallible, StatusError};

const TAG_PREFIX: &str = "tag_";
/// The name under which a history that cannot be read is reported.
const ALL_TAGS: &str = "tag_*";

/// The parameters that name an entry in Nacos.
type EntryPairs<'a> = [(&'a str, &'a str); 3];

#[derive(Default)]
pub(crate) struct VersionReader {
    histories: Mutex<BTreeMap<EntryName, GrayHistory>>,
}

impl VersionReader {
    /// Without a tenant, it looks wherever the entry could be. `held` has the entry's gray versions in Rollcall, which may be older
    /// than the history.
    pub(crate) fn read(
        &self,
        job: &ImportJob<'_>,
        name: &EntryName,
        tenant: Option<&str>,
        held: &[VersionRecord],
    ) -> Fallible<SourceVersions> {
        let tenants = match tenant {
            None if name.namespace == DEFAULT_NAMESPACE => &["", DEFAULT_NAMESPACE][..],
            tenant => &[tenant.unwrap_or(&name.namespace)],
        };
        let mut absent = BTreeMap::new();
        for &tenant in tenants {
            let pairs = [("tenant", tenant), ("group", &name.group), ("dataId", &name.data_id)];
            // A promotion publishes, and then stops. In this order, a stop is never seen without its publication.
            let gray = self.read_gray(job, name, &pairs, held)?;
            if let Some(entry) = name.read(job, &pairs)? {
                let with_record = |(gray, found)| (gray, to_record(found, &entry));
                let gray = gray.into_iter().map(with_record).collect();
                return Ok(SourceVersions { ordinary: Some(entry), gray });
            }
            // Nacos keeps the gray versions of a deleted entry in its database, but no list leads to them.
            absent.extend(gray.into_keys().map(|it| (it, SourceGray::Absent)));
            locked(&self.histories).remove(name);
        }
        Ok(SourceVersions { ordinary: None, gray: absent })
    }

    fn read_gray(
        &self,
        job: &ImportJob<'_>,
        name: &EntryName,
        pairs: &EntryPairs<'_>,
        held: &[VersionRecord],
    ) -> Fallible<BTreeMap<String, SourceGray<EntryVersion>>> {
        let mut history = locked(&self.histories).get(name).cloned().unwrap_or_default();
        let updated = update_history(job, pairs, &mut history).map(|()| None);
        let mut found = BTreeMap::from([(ALL_TAGS.to_owned(), SourceGray::of(updated)?)]);
        // Nacos has no percentages, so that version is always Rollcall's own.
        let held = held.iter().map(|it| &*it.gray).filter(|it| *it != PERCENTAGE);
        for gray in BTreeSet::from_iter(history.names().chain(held).chain([BETA])) {
            let version = match gray {
                BETA => job.source.find(NacosRoute::Beta, pairs),
                _ => read_tagged(job, pairs, gray, history.is_stopped(gray)),
            };
            let version = version.and_then(|found: Option<EntryVersion>| {
                let stored = |it| {
                    Ok(EntryVersion { content: stored_content(&job.source, pairs, &it)?, ..it })
                };
                found.map(stored).transpose()
            });
            let mut version = SourceGray::of(version)?;
            let is_stored = match version {
                SourceGray::Present(_) => true,
                SourceGray::Unknown(_) => history.is_stopped(gray) == Some(false),
                SourceGray::Absent | SourceGray::Orphaned => false,
            };
            if is_stored && history.precedes_deletion(gray) {
                version = SourceGray::Orphaned;
            }
            found.insert(gray.to_owned(), version);
        }
        match history.is_worth_keeping() {
            true => locked(&self.histories).insert(name.clone(), history),
            false => locked(&self.histories).remove(name),
        };
        Ok(found)
    }
}

fn update_history(
    job: &ImportJob<'_>,
    pairs: &EntryPairs<'_>,
    history: &mut GrayHistory,
) -> Fallible {
    if !job.source.has_gray_history()? {
        return Ok(());
    }
    let get = |route, more: &[(&str, &str)]| job.source.get(route, &[pairs, more].concat());
    let size = PAGE_ROWS.to_string();
    history.update(
        |page| get(NacosRoute::History, &[("pageNo", &page.to_string()), ("pageSize", &size)]),
        |id| get(NacosRoute::HistoryRecord, &[("nid", &id.to_string())]),
    )
}

/// A version other than the beta, if Nacos has it. `is_stopped` is what the history shows.
fn read_tagged(
    job: &ImportJob<'_>,
    pairs: &EntryPairs<'_>,
    gray: &str,
    is_stopped: Option<bool>,
) -> Fallible<Option<EntryVersion>> {
    let refused = |why: &str| Err(StatusError::Refused(why.to_owned()));
    if is_stopped == Some(true) {
        return Ok(None);
    }
    let Some(tag) = gray.strip_prefix(TAG_PREFIX) else {
        return refused("only betas and versions by tag can be copied");
    };
    let mut version = job.source.get_tagged(pairs, tag)?;
    match &mut version {
        Some(version) => version.gray_tag = tag.into(),
        // The read comes from a cache, which follows the database.
        None if is_stopped.is_some() => {
            return refused("the history of Nacos has it, but Nacos does not return it");
        }
        None => {}
    }
    Ok(version)
}

/// Turns a response into a record of the admin API. In Nacos, a gray version has the type of its entry.
fn to_record(found: SourceGray<EntryVersion>, entry: &SourceEntry) -> SourceGray {
    let version = match found {
        SourceGray::Present(version) => version,
        SourceGray::Absent => return SourceGray::Absent,
        SourceGray::Orphaned => return SourceGray::Orphaned,
        SourceGray::Unknown(why) => return SourceGray::Unknown(why),
    };
    let mut record = VersionRecord {
        namespace: entry.record.namespace.clone(),
        group: entry.record.group.clone(),
        data_id: entry.record.data_id.clone(),
        kind: entry.record.kind.clone(),
        app: entry.record.app.clone(),
        content: version.content.as_str().into(),
        encrypted_data_key: (*version.encrypted_data_key).into(),
        ..VersionRecord::default()
    };
    // Without a rule, the record would replace the ordinary content.
    match version.gray_tag.0.as_deref() {
        Some(tag) => record.gray_tag = tag.into(),
        None => record.beta_ips = (*version.beta_ips).into(),
    }
    SourceGray::Present(record)
}
