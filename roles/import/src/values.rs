//! Copies namespaces, service settings and persistent instances, which Rollcall keeps as stored values.
//!
//! They are restored as from a backup, without an author. As in Nacos, any client that may publish the service can then change them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_core::migration::ledger::{CopyMark, CopyStep};
use rollcall_meta_core::namespaces;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::tools::namespace_name;
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;
use rollcall_protocol::nacos::{PersistentInstance, ServiceSettings};
use serde_json::{Value, json};

use super::Fallible;
use super::catalog::NacosCatalog;
use super::job::{ImportJob, in_parallel};
use super::tally::{CopyOutcome, ItemKind};

/// An id and its value in Nacos, if it has one.
type ValueChange<'a> = (&'a DataInfoId, Option<&'a str>);

pub(super) struct ValueCopier {
    /// How long a value must be missing before its copy is removed. A Nacos server that restarts lists only a part.
    grace: Duration,
    missing_since: BTreeMap<DataInfoId, Instant>,
    /// The values of Nacos at the last comparison.
    compared: Option<BTreeMap<DataInfoId, Arc<str>>>,
    again_at: Option<Instant>,
}

impl ValueCopier {
    pub(super) fn new(grace: Duration) -> Self {
        Self { grace, missing_since: BTreeMap::new(), compared: None, again_at: None }
    }

    pub(super) fn round(&mut self, job: &ImportJob<'_>, catalog: &NacosCatalog) -> Fallible {
        let (wanted, now) = (values_of(catalog), catalog.read_at);
        if self.compared.as_ref() == Some(&wanted) && self.again_at.is_none_or(|at| at > now) {
            return Ok(());
        }
        self.compared = None;
        let stored = job.target.values()?;
        let gone = stored.keys().filter(|id| {
            !wanted.contains_key(id)
                && is_removable(catalog, id)
                && job.mark(kind_of(id), &name_of(id)).is_some()
        });
        let all =
            wanted.iter().map(|(id, value)| (id, Some(&**value))).chain(gone.map(|id| (id, None)));
        let mut changes = Vec::from_iter(
            all.filter(|&it| needs_write(job, it, stored.get(it.0).map(String::as_str))),
        );
        self.again_at =
            (!changes.is_empty()).then(|| now + limits::IMPORT_REVIEW_INTERVAL.min(self.grace));
        let before = std::mem::take(&mut self.missing_since);
        changes.retain(|&(id, value)| {
            if value.is_some() {
                return true;
            }
            let since = before.get(id).copied().unwrap_or(now);
            self.missing_since.insert(id.clone(), since);
            is_fully_read(catalog, id, stored.get(id)) && now - since >= self.grace
        });
        // An instance is probed as soon as it is stored, so its health check comes first.
        changes.sort_by_key(|(id, _)| kind_of(id));
        let mut done = 0;
        let kinds = changes.chunk_by(|one, other| kind_of(one.0) == kind_of(other.0));
        let result = kinds
            .flat_map(|it| it.chunks(limits::IMPORT_BATCH_ITEMS * limits::IMPORT_REQUESTS_MAX))
            .try_for_each(|part| {
                let batches = Vec::from_iter(part.chunks(limits::IMPORT_BATCH_ITEMS));
                in_parallel(&batches, |it| write(job, it))
                    .into_iter()
                    .try_for_each(|(_, result)| result)?;
                done += part.len();
                job.tally.progress("settings and persistent instances", done, changes.len());
                job.check_running()
            });
        result.and(job.save_ledger())?;
        self.compared = Some(wanted);
        Ok(())
    }
}

/// Whether a value that Nacos lacks was removed there. Nacos drops a service with its settings once its providers have moved.
fn is_removable(catalog: &NacosCatalog, id: &DataInfoId) -> bool {
    match ServiceSettings::service(id) {
        Some(service) => catalog.services.get(&service).is_some_and(|it| !it.instances.is_empty()),
        None => kind_of(id) == ItemKind::Persistent || *id == namespaces::id(id.data_id()),
    }
}

/// Whether the catalog would have a stored value if Nacos had it.
fn is_fully_read(catalog: &NacosCatalog, id: &DataInfoId, stored: Option<&String>) -> bool {
    let service = ServiceSettings::service(id).or_else(|| {
        let (persistent, _) = PersistentInstance::from_stored::<Value>(id, stored?)?;
        Some(persistent.service.id())
    });
    service.map_or(catalog.is_complete, |service| {
        catalog.has_namespace_of(&service)
            && catalog.services.get(&service).is_none_or(|it| it.is_complete)
    })
}

/// Records the outcome of a value that needs no write.
fn needs_write(job: &ImportJob<'_>, (id, value): ValueChange<'_>, stored: Option<&str>) -> bool {
    let kind = kind_of(id);
    let name = name_of(id);
    let limit = limits::NACOS_PERSISTENT_INSTANCE_BYTES_MAX;
    let (nacos, rollcall) =
        (value.map(|it| job.version(it)), stored.map(|it| version(job, id, it)));
    let (mark, bytes) = (job.mark(kind, &name), value.map_or(0, str::len));
    let outcome = match CopyStep::decide(mark, nacos, rollcall) {
        _ if value == stored => {
            set_mark(job, (id, value));
            CopyOutcome::Unchanged
        }
        // The value in Nacos is unchanged since the last copy, so the difference comes from
        // Rollcall's probes.
        CopyStep::Follow if nacos == mark.map(|it| it.nacos) => CopyOutcome::Unchanged,
        CopyStep::Follow if bytes > limit => {
            CopyOutcome::Failed(format!("{bytes} bytes: limit is {limit}"))
        }
        CopyStep::Follow => return true,
        CopyStep::Keep => CopyOutcome::Kept,
        CopyStep::Conflict => CopyOutcome::conflict(),
    };
    job.tally.record(kind, &name, outcome);
    false
}

fn write(job: &ImportJob<'_>, batch: &[ValueChange<'_>]) -> Fallible {
    let result = if job.args.dry_run { Ok(()) } else { job.target.store(batch) };
    match (result, batch) {
        (Err(error), _) if error.is_transient() => return Err(error),
        (Err(error), [(id, _)]) => job.tally.set_problem(kind_of(id), &name_of(id), Some(error)),
        (Err(_), _) => return batch.chunks(1).try_for_each(|it| write(job, it)),
        (Ok(()), _) => {
            for &(id, value) in batch {
                set_mark(job, (id, value));
                job.tally.record(
                    kind_of(id),
                    &name_of(id),
                    value.map_or(CopyOutcome::Deleted, |_| CopyOutcome::Copied),
                );
            }
        }
    }
    Ok(())
}

fn set_mark(job: &ImportJob<'_>, (id, value): ValueChange<'_>) {
    let mark = value.map(|it| CopyMark { nacos: job.version(it), rollcall: version(job, id, it) });
    job.set_mark(kind_of(id), &name_of(id), mark);
}

/// The version of a value in Rollcall, regardless of the health of an instance.
fn version(job: &ImportJob<'_>, id: &DataInfoId, value: &str) -> u64 {
    let Some((mut persistent, author)) = PersistentInstance::from_stored::<Value>(id, value) else {
        return job.version(value);
    };
    persistent.instance.healthy = true;
    job.version(&persistent.value(author.as_ref()))
}

fn values_of(catalog: &NacosCatalog) -> BTreeMap<DataInfoId, Arc<str>> {
    let mut values = BTreeMap::new();
    for row in &catalog.namespaces {
        if let Err(namespaces::UnusableId::Default(_)) = namespaces::check_new_id(&row.namespace) {
            continue;
        }
        let info = NamespaceInfo {
            name: row.namespace_show_name.to_string(),
            description: row.namespace_desc.0.clone(),
        };
        values.insert(namespaces::id(&row.namespace), json!(info).to_string().into());
    }
    for (id, service) in &catalog.services {
        // A persistent instance must not be probed before its health check is known.
        let Some(settings) = &service.settings else {
            continue;
        };
        if *settings != ServiceSettings::default() {
            values.insert(ServiceSettings::id(id), settings.value());
        }
        for instance in service.instances.iter().filter(|it| !it.ephemeral) {
            let persistent =
                PersistentInstance { service: service.name.clone(), instance: instance.clone() };
            values.insert(persistent.id(0), persistent.value(None::<&Value>));
        }
    }
    values
}

fn kind_of(id: &DataInfoId) -> ItemKind {
    match id.group() {
        PersistentInstance::STORAGE_GROUP => ItemKind::Persistent,
        ServiceSettings::STORAGE_GROUP => ItemKind::Settings,
        _ => ItemKind::Namespace,
    }
}

fn name_of(id: &DataInfoId) -> String {
    match kind_of(id) {
        ItemKind::Namespace => id.data_id().to_owned(),
        _ => format!("{}/{}", namespace_name(id.instance_id()), id.data_id()),
    }
}
