//! `rollcall import-nacos`: copies the data of a running Nacos, once or continuously.

mod catalog;
mod comparison;
mod config_store;
mod fields;
mod follow;
mod job;
mod lock;
mod obstacles;
mod offline;
mod placeholders;
mod progress;
mod readiness;
mod routes;
mod source;
mod tally;
mod target;
mod tokens;
mod users;
mod values;
mod verify;

use std::sync::Arc;
use std::time::Duration;

use serde_json::json;

use crate::cli::args::{Flags, ImportNacosArgs};
use crate::cli::connect::{self, Listener};
use crate::cli::error::Error;
use crate::cli::output::{Output, report, warn};
use crate::cli::status::StatusError;

use catalog::{CatalogReader, NacosCatalog};
use config_store::ConfigCopier;
use job::ImportJob;
use offline::OfflineCopier;
use source::NacosSource;
use target::ImportTarget;
use users::UserCopier;
use values::ValueCopier;

type Fallible<T = ()> = Result<T, StatusError>;

/// Runs the command. The error lists what was not copied.
pub fn run(flags: Flags, args: &ImportNacosArgs) -> Result<(), Error> {
    // A verification finds the differences in the stored data by a dry run.
    let args = &ImportNacosArgs { dry_run: args.dry_run || args.verify, ..args.clone() };
    let source = NacosSource::new(args).map_err(Error::input)?;
    let target = ImportTarget::new(connect::open_all(flags, &args.node.http, Listener::Session)?);
    let job = ImportJob::new(args, source, target)?;
    if args.verify {
        return verify::run(&job);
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
