//! `rollcall config import`: checks a whole export, first here and then on the node, and only then
//! stores it.

use std::fs::File;
use std::io::BufReader;

use rollcall_admin::config_store::import::{ImportAction, ImportReport};
use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::config_store::archive::{self, Export};

use super::upload;
use crate::cli::args::ImportArgs;
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::output::{Output, warn};
use crate::cli::status::StatusError;
use crate::cli::table::table;

pub(super) fn run(client: &CommandClient, args: &ImportArgs) -> Result<Output, Error> {
    let any_key = record::key(&args.namespace, "", "any").map_err(Error::input)?;
    let namespace = any_key.namespace();
    let (records, invalid) = read(args, namespace)?;
    let plan = upload::check(client, &records, args.on_conflict)?;
    let obstacles = obstacles(&records, &plan);
    if !obstacles.is_empty() {
        return Err(StatusError::Explained(obstacles).into());
    }
    if !args.dry_run {
        let report = upload::store(client, &records, args.on_conflict)?;
        let counts = counts(&report, invalid);
        return Ok(Output::line(format!("Imported into namespace {namespace}: {counts}")));
    }
    let counts = counts(&plan, invalid);
    let rows = records
        .into_iter()
        .zip(plan.actions)
        .map(|(it, action)| [outcome(action).to_owned(), it.group, it.data_id]);
    let summary = format!("Dry run for namespace {namespace}: {counts}; nothing was changed");
    Ok(table(["WOULD BE", "GROUP", "DATA_ID"], rows).then(Output::line(summary)))
}

/// The entries to import, and the number of those that are left out.
fn read(args: &ImportArgs, namespace: &str) -> Result<(Vec<ConfigRecord>, usize), Error> {
    let unusable = |why: &str| format!("cannot import {}: {why}", args.file.display());
    if args.file.is_dir() {
        return Err(Error::input(unusable("it is a directory; zip it first")));
    }
    let file = File::open(&args.file).map_err(|error| error.to_string());
    let export = file.and_then(|file| archive::read(BufReader::new(file), namespace));
    let Export { entries, mut invalid, warnings } =
        export.map_err(|why| Error::input(unusable(&why)))?;
    warnings.iter().for_each(|warning| warn(warning));
    if entries.is_empty() {
        let why = "it has no entry to import; an export has one file GROUP/DATA_ID for each";
        invalid.push(unusable(why));
        return Err(Error::Input(invalid));
    }
    if !invalid.is_empty() && !args.skip_invalid {
        let advice = "nothing was imported; use --skip-invalid to import the other entries";
        invalid.push(advice.to_owned());
        return Err(Error::Input(invalid));
    }
    for why in &invalid {
        warn(&format!("skipped {why}"));
    }
    let records = entries.iter().map(|entry| ConfigRecord {
        created_ms: None,
        modified_ms: None,
        ..ConfigRecord::of(entry)
    });
    Ok((records.collect(), invalid.len()))
}

/// Why the plan cannot be carried out, one line each.
fn obstacles(records: &[ConfigRecord], plan: &ImportReport) -> Vec<String> {
    let conflicts = records
        .iter()
        .zip(&plan.actions)
        .filter(|(_, action)| **action == ImportAction::Abort)
        .map(|(it, _)| format!("{}/{}: exists and differs", it.group, it.data_id));
    let mut lines: Vec<_> = conflicts.collect();
    if !lines.is_empty() {
        let advice = "nothing was imported; use --on-conflict skip or --on-conflict overwrite";
        lines.push(advice.to_owned());
    } else if let Some(why) = plan.lack_of_room() {
        lines.push(format!("nothing was imported: {why}"));
    }
    lines
}

fn counts(report: &ImportReport, invalid: usize) -> String {
    use ImportAction::{Create, Overwrite, Skip, Unchanged};
    let counts = [Create, Overwrite, Unchanged, Skip].map(|it| (count(report, it), outcome(it)));
    let counts: Vec<_> = counts
        .into_iter()
        .chain([(invalid, "invalid")])
        .filter(|(count, _)| *count > 0)
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    counts.join(", ")
}

fn count(report: &ImportReport, action: ImportAction) -> usize {
    report.actions.iter().filter(|it| **it == action).count()
}

fn outcome(action: ImportAction) -> &'static str {
    match action {
        ImportAction::Create => "created",
        ImportAction::Overwrite => "overwritten",
        ImportAction::Unchanged => "unchanged",
        ImportAction::Skip | ImportAction::Abort => "skipped",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_import_must_fit_in_the_store_as_a_whole() {
        let fits = |free_entries, free_bytes, free_memory_bytes| {
            let plan = ImportReport {
                actions: vec![ImportAction::Create, ImportAction::Overwrite],
                added_bytes: 10,
                free_entries,
                free_bytes,
                added_memory_bytes: 20,
                free_memory_bytes,
            };
            obstacles(&[], &plan).is_empty()
        };

        assert!(fits(1, 10, 20) && !fits(0, 10, 20) && !fits(1, 9, 20) && !fits(1, 10, 19));
    }
}
