//! `rollcall config export`: writes one namespace as a zip file in the format of Nacos.

use rollcall_admin::config_store::export::{ExportOmissions, warnings};
use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::admin_api::config_store::EntryExport;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::config_store::archive::{self, ExportFormat};
use rollcall_base::output::{Output, warn};
use rollcall_import::LEDGER_GROUP;

use super::warn_if_stale;
use crate::cli::admin_commands::escaped;
use crate::cli::args::ConfigExportArgs;
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::no_match::ScopedName;
use crate::cli::output_file::{self, Readers};

pub(super) fn run(client: &CommandClient, args: &ConfigExportArgs) -> Result<Output, Error> {
    let [namespace, group] =
        [&args.namespace, &args.group].map(|it| it.as_deref().unwrap_or_default());
    let any_key = record::key(namespace, group, "any").map_err(Error::input)?;
    let namespace = any_key.namespace();
    let unwritable = |error| Error::File(args.file.clone(), error);
    output_file::check(&args.file).map_err(unwritable)?;
    let path =
        format!("/api/configs/export?namespace={}&group={}", escaped(namespace), escaped(group));
    let export: EntryExport<ConfigRecord> = client.request_json("GET", &path, "")?;
    // A ledger describes the entries of its own cluster.
    let records =
        export.configs.iter().filter(|it| it.group != LEDGER_GROUP || group == LEDGER_GROUP);
    let entries: Result<Vec<_>, _> = records.map(|it| it.to_entry(0)).collect();
    let entries = entries.map_err(|why| client.unexpected(&why))?;
    warn_if_stale(export.stale);
    let elsewhere = if args.namespace.is_none() { export.elsewhere } else { 0 };
    let omitted = ExportOmissions { unreadable: export.unreadable, elsewhere, gray: export.gray };
    for warning in warnings(&Vec::from_iter(&entries), &omitted) {
        warn(&warning);
    }
    if entries.is_empty() {
        let wanted = ScopedName::entry("", namespace, group);
        let (scope, near) = (wanted.scope(), client.near_entries(&wanted));
        let why = format!("there is no entry to export{scope}{near}");
        return Err(StatusError::Refused(why).into());
    }
    if (export.unreadable > 0 || export.stale) && !args.allow_partial {
        let why = "nothing was exported, because the file could lack entries; to accept that, use --allow-partial";
        return Err(StatusError::Refused(why.to_owned()).into());
    }
    output_file::replace_with(&args.file, Readers::Owner, |sink| {
        archive::write(sink, &entries, ExportFormat::V2)
    })
    .map_err(unwritable)?;
    let noun = if entries.len() == 1 { "entry" } else { "entries" };
    Ok(Output::line(format!(
        "Exported {} {noun} of namespace {namespace} to {}",
        entries.len(),
        args.file.display()
    )))
}
