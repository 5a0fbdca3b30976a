//! Gives the entries of a folder the attributes that their files lack, so that `--prune` compares and writes
//! only what the files name.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_admin::config_store::record::{ConfigRecord, is_encrypted_name};
use rollcall_base::admin_api::config_store::EntryDescription;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config_store::kind::with_implied_kind;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey};

use super::{fetch_all, request};
use crate::cli::client::CommandClient;

/// Completes each entry from the stored one.
pub(super) fn complete(
    client: &CommandClient,
    entries: &mut [ConfigEntry],
) -> Result<(), StatusError> {
    let mut stored = BTreeMap::new();
    for namespace in BTreeSet::from_iter(entries.iter().map(|it| it.key().namespace())) {
        let rows = fetch_all(client, [namespace, "", ""])?;
        let rows: Vec<EntryDescription> = client.data(Some(rows.into()))?;
        for row in rows.into_iter().filter(|it| it.gray.is_empty()) {
            if let Ok(key) = ConfigKey::new(&row.namespace, &row.group, &row.data_id) {
                stored.insert(key, row);
            }
        }
    }
    for entry in entries {
        *entry = match stored.remove(entry.key()) {
            Some(row) => completed(client, entry, &row)?,
            None => with_implied_kind(entry.clone()),
        };
    }
    Ok(())
}

fn completed(
    client: &CommandClient,
    entry: &ConfigEntry,
    stored: &EntryDescription,
) -> Result<ConfigEntry, StatusError> {
    let pairs = [
        (entry.kind(), &stored.kind),
        (entry.app(), &stored.app),
        (entry.description(), &stored.description),
        (entry.tags(), &stored.tags),
    ];
    let is_changed = pairs.iter().any(|(own, stored)| !own.is_empty() && own != stored);
    let [kind, app, description, tags] =
        pairs.map(|(own, stored)| Some(if own.is_empty() { stored } else { own }.to_owned()));
    let mut data_key = entry.data_key().to_owned();
    // Lists have no data keys. A sync compares those of `cipher-*` entries, and writes all.
    if data_key.is_empty()
        && stored.md5.as_deref() == Some(entry.md5())
        && (is_changed || is_encrypted_name(entry.key().data_id()))
    {
        let body = request(client, "GET", "/api/config", entry.key(), "")?;
        let current: EntryDescription = client.parse(&body)?;
        if current.md5 == stored.md5 {
            data_key = current.encrypted_data_key;
        }
    }
    let encrypted_data_key = Some(data_key);
    let record = ConfigRecord {
        kind,
        app,
        description,
        tags,
        encrypted_data_key,
        ..ConfigRecord::of(entry)
    };
    record.to_entry(0).map_err(|why| client.unexpected(&why))
}
