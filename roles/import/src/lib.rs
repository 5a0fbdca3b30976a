//! `rollcall import-nacos`: copies the data of a running Nacos, once or continuously. [`ConfigSync`] copies config
//! entries from another Rollcall or from a folder.
//!
//! It reaches both registries only over HTTP. It may use `rollcall-core`, `rollcall-io` and
//! `rollcall-base`, but no role of a node. Its rules without I/O are in [`rollcall_core::migration`].
//!
//! This crate is internal to the `rollcall` binary and may change in any release.
#![forbid(unsafe_code)]

mod catalog;
mod comparison;
mod config_store;
mod failure;
mod follow;
mod job;
mod lock;
mod obstacles;
mod offline;
mod options;
mod placeholders;
mod progress;
mod readiness;
mod response;
mod rollback;
mod routes;
mod source;
mod stop;
mod sync;
mod tally;
mod target;
mod tokens;
mod unsupported;
mod users;
mod values;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use rollcall_base::admin_client::{AdminClient, Error as StatusError};
use rollcall_base::output::{Output, report, warn};
use serde_json::json;

use catalog::{CatalogReader, NacosCatalog};
use config_store::ConfigCopier;
use job::ImportJob;
use offline::OfflineCopier;
use source::NacosSource;
use target::ImportTarget;
use users::UserCopier;
use values::ValueCopier;

pub use failure::ImportError;
pub use options::ImportOptions;
pub use sync::{
    BulkDeletes, ConfigSync, ConflictPolicy, LEDGER_GROUP, SOURCE_TOKEN_VARIABLE, SyncFolder,
    SyncOptions,
};
pub use target::BodyEncoder;

type Fallible<T = ()> = Result<T, StatusError>;

/// An import that has not contacted either registry yet.
pub struct NacosImport {
    options: ImportOptions,
    source: NacosSource,
}

impl NacosImport {
    /// Checks the URL, and reads the password and the certificate authorities.
    pub fn new(mut options: ImportOptions) -> Result<Self, String> {
        // A verification finds the differences in the stored data by a dry run.
        options.dry_run |= options.verify;
        Ok(Self { source: NacosSource::new(&options)?, options })
    }

    /// Copies to `nodes`, which must not be empty. The error lists what was not copied.
    pub fn run(self, nodes: Vec<AdminClient>, encode: BodyEncoder) -> Result<(), ImportError> {
        let args = &self.options;
        let job = ImportJob::new(args, self.source, ImportTarget::new(nodes, encode))?;
        if args.verify {
            return verify::run(&job);
        }
        if args.rollback {
            return rollback::run(&job);
        }
        let result = if args.follow { follow::run(&job) } else { import_once(&job) };
        let result = result.and(job.save_ledger());
        let mut problems = job.tally.problems();
        let summary = match result {
            Ok(()) => job.tally.summary(),
            Err(error) => {
                problems.extend(error.lines());
                Output::default()
            }
        };
        let event = json!({"event": "summary", "counts": job.tally.counts(), "problems": problems});
        job.print(&summary, &event)?;
        if problems.is_empty() { Ok(()) } else { Err(StatusError::Explained(problems).into()) }
    }
}

/// Copies once, and names what is left to do before and after the switch.
fn import_once(job: &ImportJob<'_>) -> Fallible {
    let mut offline = OfflineCopier::default();
    let catalog = copy_once(job, &mut CatalogReader::default(), &mut offline)?;
    let live = catalog.services.values().flat_map(|it| it.instances.iter());
    match live.filter(|it| it.ephemeral).count() {
        0 => {}
        count => report(&format!(
            "Nacos has {count} ephemeral instances; use --follow to keep them listed while clients move"
        )),
    }
    if job.args.dry_run {
        return Ok(());
    }
    if offline.has_pins() {
        warn(
            "the copied offline states are pinned, so only an operator can lift them; repeat the command after the instances have moved to Rollcall, which unpins them",
        );
    }
    if let Some(refusal) = obstacles::of_tokens(job) {
        warn(&refusal);
    }
    Ok(())
}

/// One round for each kind of stored data. Returns the catalog that it has copied from.
fn copy_once(
    job: &ImportJob<'_>,
    reader: &mut CatalogReader,
    offline: &mut OfflineCopier,
) -> Fallible<Arc<NacosCatalog>> {
    UserCopier::default().round(job)?;
    // The catalog precedes the entries, because it can reveal further namespaces. They are copied even if it fails.
    let catalog = reader.read(job);
    ConfigCopier::default().round(job)?;
    let catalog = catalog?;
    ValueCopier::new(Duration::ZERO).round(job, &catalog)?;
    offline.round(job, Some(&catalog))?;
    Ok(catalog)
}
