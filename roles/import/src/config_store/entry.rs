//! The name of a config entry, and its ordinary version in Nacos.

use std::fmt;

use rollcall_base::config_store::kind::known_kind;
use rollcall_core::migration::ledger::fingerprint;
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;

use super::record::VersionRecord;
use crate::Fallible;
use crate::job::ImportJob;
use crate::response::nacos::EntryVersion;
use crate::routes::NacosRoute;
use crate::source::stored_content;

/// An entry as Nacos has returned it.
pub(super) struct SourceEntry {
    /// The entry as a record of the admin API.
    pub(super) record: VersionRecord,
    pub(super) hashes: ContentHashes,
}

/// What shows whether the content of an entry has changed.
#[derive(Clone, PartialEq)]
pub(super) struct ContentHashes {
    /// The hash that Nacos has stored. Before Nacos 3, a search leaves it empty.
    pub(super) md5: String,
    pub(super) fingerprint: u64,
}

impl ContentHashes {
    pub(super) fn of(md5: &str, content: &str) -> Self {
        Self { md5: md5.to_owned(), fingerprint: fingerprint(&[content]) }
    }
}

/// The namespace of Rollcall that holds the entries of a tenant.
pub(super) fn namespace_of(tenant: &str) -> &str {
    if tenant.is_empty() { DEFAULT_NAMESPACE } else { tenant }
}

/// The name of an entry, which Rollcall may yet refuse.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct EntryName {
    pub(super) namespace: String,
    pub(super) group: String,
    pub(super) data_id: String,
}

impl fmt::Display for EntryName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}/{}", self.namespace, self.group, self.data_id)
    }
}

impl EntryName {
    pub(super) fn new(namespace: &str, group: &str, data_id: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            group: group.to_owned(),
            data_id: data_id.to_owned(),
        }
    }

    /// The entry that `pairs` names in Nacos. The route reads the database, so no gray rule applies to it.
    pub(super) fn read(
        &self,
        job: &ImportJob<'_>,
        pairs: &[(&str, &str)],
    ) -> Fallible<Option<SourceEntry>> {
        let Some(entry) = job.source.get::<Option<EntryVersion>>(NacosRoute::Entry, pairs)? else {
            return Ok(None);
        };
        let record = VersionRecord {
            namespace: (*self.namespace).into(),
            group: (*self.group).into(),
            data_id: (*self.data_id).into(),
            app: (*entry.app_name).into(),
            description: (*entry.desc).into(),
            tags: (*entry.config_tags).into(),
            kind: known_kind(&entry.kind).unwrap_or("text").into(),
            content: stored_content(&job.source, pairs, &entry)?.as_str().into(),
            encrypted_data_key: (*entry.encrypted_data_key).into(),
            created_ms: entry.create_time.clone(),
            modified_ms: entry.modify_time.clone(),
            ..VersionRecord::default()
        };
        // A search returns the content decrypted too.
        Ok(Some(SourceEntry { record, hashes: ContentHashes::of(&entry.md5, &entry.content) }))
    }
}
