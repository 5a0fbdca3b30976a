//! `rollcall config import`: checks all files, first here and then on the node, and only then stores
//! their entries.

use std::collections::BTreeMap;

use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::admin_api::import_report::{ImportAction, ImportReport};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config_store::aliases;
use rollcall_base::config_store::archive::Export;
use rollcall_base::config_store::bundle::{BundleReader, ImportTarget, group_counts};
use rollcall_base::output::{Output, warn};
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_meta_core::namespaces::is_alias;

use super::upload::{self, NamespaceOutcome};
use crate::cli::args::{ImportArgs, OnConflict};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::table::table;

pub(super) fn run(client: &CommandClient, args: &ImportArgs) -> Result<Output, Error> {
    let (mut bundle, is_single_export) = read(client, args)?;
    let records: Vec<_> = bundle.entries.iter().map(record_of).collect();
    // With `--prune`, the ledger decides which of the entries that differ are conflicts.
    let checked = if args.prune { OnConflict::Overwrite } else { args.on_conflict };
    let plan = upload::check(client, &records, checked)?;
    // If the node refuses the command, its reason is the only line.
    bundle.warnings.iter().for_each(|warning| warn(warning));
    let obstacles = obstacles(&records, &plan);
    if !obstacles.is_empty() {
        return Err(StatusError::Explained(obstacles).into());
    }
    if args.prune {
        plan.warnings.iter().filter(|_| args.dry_run).for_each(|it| warn(it));
        super::kept::complete(client, &mut bundle.entries)?;
        return super::sync::import(client, args, bundle).map(|()| Output::default());
    }
    let created = create_namespaces(client, &bundle, args.dry_run)?;
    let groups = group_counts(&bundle.entries);
    let mut namespaces: Vec<_> = groups.keys().map(|(namespace, _)| *namespace).collect();
    namespaces.dedup();
    let target = match namespaces.as_slice() {
        [] => return Ok(created.then(Output::line("The import has namespaces, but no entries"))),
        [only] => format!("namespace {only}"),
        several => format!("namespaces {}", several.join(", ")),
    };
    if args.dry_run {
        plan.warnings.iter().for_each(|it| warn(it));
        let counts = counts(&plan, bundle.invalid.len());
        let summary = format!("Dry run for {target}: {counts}; nothing was changed");
        return Ok(created.then(plan_table(records, plan)).then(Output::line(summary)));
    }
    let report = upload::store(client, &records, args.on_conflict)?;
    let summary = format!("Imported into {target}: {}", counts(&report, bundle.invalid.len()));
    // Scripts rely on this line being the whole output for an export.
    if is_single_export {
        return Ok(Output::line(summary));
    }
    let rows = groups.into_iter().map(|((namespace, group), count)| {
        [namespace.to_owned(), group.to_owned(), count.to_string()]
    });
    Ok(created.then(table(["NAMESPACE", "GROUP", "ENTRIES"], rows)).then(Output::line(summary)))
}

fn record_of(entry: &ConfigEntry) -> ConfigRecord {
    let kind = Some(entry.kind().to_owned()).filter(|it| !it.is_empty());
    ConfigRecord { kind, created_ms: None, modified_ms: None, ..ConfigRecord::of(entry) }
}

/// Asks the node which namespaces are the default one, and moves their entries there.
fn resolve_aliases(client: &CommandClient, bundle: &mut Export) -> Result<(), StatusError> {
    let by_namespace = bundle.entries.iter().map(|it| (it.key().namespace(), it));
    let samples: BTreeMap<_, _> = by_namespace.filter(|(id, _)| is_alias(id)).collect();
    let mut defaults = Vec::new();
    for entry in samples.into_values() {
        defaults
            .extend(upload::check(client, &[record_of(entry)], OnConflict::Skip)?.default_aliases);
    }
    aliases::move_to_default(bundle, |id| defaults.iter().any(|it| it == id));
    Ok(())
}

/// Reads all files, and reports the invalid entries. Also returns whether they are a single export.
fn read(client: &CommandClient, args: &ImportArgs) -> Result<(Export, bool), Error> {
    let (namespace, group) = (args.namespace.as_deref(), args.group.as_deref());
    let any_key = record::key(namespace.unwrap_or_default(), group.unwrap_or_default(), "any");
    let any_key = any_key.map_err(Error::input)?;
    let target = ImportTarget {
        namespace: namespace.and(Some(any_key.namespace())),
        group: group.and(Some(any_key.group())),
    };
    let mut reserve = |_| true;
    let mut reader = BundleReader::new(target, &mut reserve);
    for path in &args.files {
        let unusable = |why: &str| Error::input(format!("cannot import {}: {why}", path.display()));
        if args.prune && path.is_file() {
            return Err(unusable("--prune takes only folders"));
        }
        reader.add_path(path).map_err(|why| unusable(&why))?;
        if args.prune && reader.has_empty_part() {
            return Err(unusable("it has no entry, so nothing was imported or deleted"));
        }
    }
    let is_single_export = reader.has_zip_file() && args.files.len() == 1 && group.is_none();
    let mut bundle = reader.finish();
    resolve_aliases(client, &mut bundle)?;
    let refusal = if bundle.entries.is_empty() && bundle.namespaces.is_empty() {
        "found no entry to import; an export has files GROUP/DATA_ID, a SQL dump has rows of config_info, and other files need --group"
    } else if !bundle.invalid.is_empty() && args.prune {
        "nothing was imported or deleted"
    } else if !bundle.invalid.is_empty() && !args.skip_invalid {
        "nothing was imported; use --skip-invalid to import the other entries"
    } else {
        bundle.invalid.iter().for_each(|why| warn(&format!("skipped {why}")));
        return Ok((bundle, is_single_export));
    };
    bundle.warnings.iter().for_each(|warning| warn(warning));
    Err(Error::Input(
        bundle.invalid.into_iter().map(String::from).chain([refusal.to_owned()]).collect(),
    ))
}

/// Creates the missing namespaces, and returns a line for each.
fn create_namespaces(
    client: &CommandClient,
    bundle: &Export,
    is_dry_run: bool,
) -> Result<Output, Error> {
    let verb = if is_dry_run { "Would create" } else { "Created" };
    let mut lines = Vec::new();
    for (id, info) in &bundle.namespaces {
        match upload::create_namespace(client, id, info, is_dry_run)? {
            NamespaceOutcome::Created => {
                lines.push(format!("{verb} namespace {id} ({})", info.name))
            }
            NamespaceOutcome::Exists => {}
            NamespaceOutcome::NotAllowed(error) if bundle.entries.is_empty() => {
                return Err(error.into());
            }
            // Entries need no created namespace, and the caller may only have the right to write them.
            NamespaceOutcome::NotAllowed(error) => {
                warn(&format!(
                    "the display names of namespaces from {id} on are not imported: {error}"
                ));
                break;
            }
        }
    }
    Ok(Output::lines(lines))
}

fn has_one_namespace(records: &[ConfigRecord]) -> bool {
    records.windows(2).all(|it| it[0].namespace == it[1].namespace)
}

fn plan_table(records: Vec<ConfigRecord>, plan: ImportReport) -> Output {
    let has_one_namespace = has_one_namespace(&records);
    let rows = records.into_iter().zip(plan.actions);
    let rows =
        rows.map(|(it, action)| [outcome(action).to_owned(), it.namespace, it.group, it.data_id]);
    if has_one_namespace {
        let rows = rows.map(|[outcome, _, group, data_id]| [outcome, group, data_id]);
        return table(["WOULD BE", "GROUP", "DATA_ID"], rows);
    }
    table(["WOULD BE", "NAMESPACE", "GROUP", "DATA_ID"], rows)
}

/// Why the plan cannot be carried out, one line each.
fn obstacles(records: &[ConfigRecord], plan: &ImportReport) -> Vec<String> {
    let has_one_namespace = has_one_namespace(records);
    let conflicts = records
        .iter()
        .zip(&plan.actions)
        .filter(|(_, action)| **action == ImportAction::Abort)
        .map(|(it, _)| match has_one_namespace {
            true => format!("{}/{}: exists and differs", it.group, it.data_id),
            false => format!("{}/{}/{}: exists and differs", it.namespace, it.group, it.data_id),
        });
    let mut lines: Vec<_> = conflicts.collect();
    if !lines.is_empty() {
        lines.extend(plan.uncompared_note().map(String::from));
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
    fn a_conflict_names_its_namespace_only_if_there_are_several() {
        let plan =
            ImportReport { actions: vec![ImportAction::Abort; 2], ..ImportReport::default() };
        let of = |it| ConfigRecord::new(&record::key(it, "G", "a").expect("a key"), "x".into());

        assert_eq!(obstacles(&[of("dev")], &plan)[0], "G/a: exists and differs");
        assert_eq!(obstacles(&[of("dev"), of("test")], &plan)[0], "dev/G/a: exists and differs");
    }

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
                ..ImportReport::default()
            };
            obstacles(&[], &plan).is_empty()
        };

        assert!(fits(1, 10, 20) && !fits(0, 10, 20) && !fits(1, 9, 20) && !fits(1, 10, 19));
    }
}
