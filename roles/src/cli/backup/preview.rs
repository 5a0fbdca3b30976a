//! Asks the node what a restore would change: for `--dry-run`, and for the warnings that precede a restore.

use std::collections::BTreeSet;

use rollcall_admin::config_store::record::ConfigRecord;
use rollcall_base::admin_api::backup::{
    RestorePreview, RetainedCredential, SettingAction, SettingChange, SettingKind,
    SkippedCredential,
};
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::{Output, warn};
use rollcall_core::limits;
use rollcall_meta_core::auth::ANONYMOUS;
use serde_json::{Value, json};

use super::entries::{RestoredEntries, count_of};
use super::file::Sections;
use super::{RestoreQuery, batches_by_size, is_key, selection};
use crate::cli::args::RestoreArgs;
use crate::cli::client::CommandClient;
use crate::cli::config_store::upload;
use crate::cli::table::table;

const PREVIEW: &str = "/api/operators/preview";
/// The size of the settings in one request, unless a single setting is larger.
const BATCH_BYTES_MAX: usize = 256 << 10;
/// The same for access keys. It leaves room for the JSON around them.
const KEYS_BYTES_MAX: usize = limits::CONFIG_REQUEST_BYTES_MAX - (64 << 10);

/// The cells of one line of a dry run.
type Row = [String; 4];
/// A record, and whether it would be `created` or `overwritten`.
type EntryChange<'a> = (&'static str, &'a ConfigRecord);

/// Lists what restoring these settings and entries would change.
pub(super) fn dry_run(
    client: &CommandClient,
    settings: Option<&Sections>,
    entries: &RestoredEntries,
    args: &RestoreArgs,
) -> Result<Output, StatusError> {
    let mut preview = match settings {
        Some(sections) => fetch(client, sections, &RestoreQuery::new(sections, args), |_| true)?,
        None => RestorePreview::default(),
    };
    let entries = changed_entries(client, entries)?;
    preview.warnings.extend(SkippedCredential::warning(&preview.skipped));
    preview.warnings.iter().chain(&preview.cut_offs).for_each(|warning| warn(warning));
    preview.changes.sort_by_key(|it| it.kind);
    let summary = Output::line(summary(preview.changes.len(), &entries));
    if preview.changes.is_empty() && preview.skipped.is_empty() && entries.is_empty() {
        return Ok(summary);
    }
    let rows = preview
        .skipped
        .into_iter()
        .map(skipped_row)
        .chain(preview.changes.into_iter().map(setting_row))
        .chain(entries.into_iter().filter_map(entry_row));
    Ok(table(["WOULD BE", "KIND", "NAME", "DETAILS"], rows).then(summary))
}

/// Prints how restoring the access keys among these settings would change their secrets, and which
/// credentials they lack. Returns their preview.
pub(super) fn warn_about_secrets(
    client: &CommandClient,
    sections: &Sections,
    query: &RestoreQuery,
) -> Result<RestorePreview, StatusError> {
    let preview = fetch(client, sections, query, is_key)?;
    preview.warnings.iter().for_each(|warning| warn(warning));
    Ok(preview)
}

/// The preview of the settings that `is_included` selects.
fn fetch(
    client: &CommandClient,
    sections: &Sections,
    query: &RestoreQuery,
    is_included: fn(&Value) -> bool,
) -> Result<RestorePreview, StatusError> {
    // A backup without keys makes no other request, and lacks all credentials.
    let of_nothing: RestorePreview = client.request_json("POST", PREVIEW, "{}")?;
    let mut retained = BTreeSet::from_iter(of_nothing.retained);
    let batches = sections.iter().flat_map(|(kind, settings)| {
        let batches = preview_batches(settings.iter().filter(|it| is_included(it)));
        batches.into_iter().map(move |batch| (kind, batch))
    });
    let mut batches = batches.peekable();
    let mut total = RestorePreview::default();
    while let Some((kind, batch)) = batches.next() {
        let path = query.append_to(PREVIEW, batches.peek().is_some());
        let body = json!({ kind: batch }).to_string();
        let mut part: RestorePreview = client.request_json("POST", &path, &body)?;
        let of_skipped = SkippedCredential::warning(&part.skipped);
        part.warnings.retain(|it| !total.warnings.contains(it) && Some(it) != of_skipped.as_ref());
        total.ends_local_trust |= part.ends_local_trust;
        total.skipped.extend(part.skipped);
        total.changes.extend(part.changes);
        total.warnings.extend(part.warnings);
        total.cut_offs.extend(part.cut_offs);
        retained.extend(part.retained);
    }
    // Each response also names the keys that are in the other requests.
    let keys = sections.values().flatten().filter(|it| is_key(it));
    let names = BTreeSet::from_iter(keys.filter_map(|it| it["dataId"].as_str()));
    retained.retain(|it| it.missing_key().is_none_or(|name| !names.contains(name)));
    total.warnings.extend(RetainedCredential::warning(&Vec::from_iter(retained)));
    Ok(total)
}

/// Divides one section into requests. The keys go together, because any of them may admit a client.
fn preview_batches<'a>(settings: impl Iterator<Item = &'a Value>) -> Vec<Vec<&'a Value>> {
    let (mut keys, others): (Vec<_>, Vec<_>) = settings.partition(|it| is_key(it));
    // The last request decides what becomes of the key anonymous, as in a restore.
    keys.sort_by_key(|it| it["dataId"] == ANONYMOUS);
    [batches_by_size(others, BATCH_BYTES_MAX), batches_by_size(keys, KEYS_BYTES_MAX)].concat()
}

fn skipped_row(skipped: SkippedCredential) -> Row {
    let (kind, name, why) = match skipped {
        SkippedCredential::Key(name) => ("access key", name, "was removed after the backup"),
        SkippedCredential::Secret(name) => ("secret", name, "was replaced after the backup"),
        SkippedCredential::Role(name) => ("role", name, "was removed after the backup"),
    };
    ["skipped".to_owned(), kind.to_owned(), name, why.to_owned()]
}

fn setting_row(change: SettingChange) -> Row {
    let action = match change.action {
        SettingAction::Create => "created",
        SettingAction::Overwrite => "overwritten",
        SettingAction::Remove => "removed",
    };
    let kind = match change.kind {
        SettingKind::Key => "access key",
        SettingKind::Switch => "switch",
        SettingKind::Value => "value",
        SettingKind::Client => "disabled client",
    };
    [action.to_owned(), kind.to_owned(), change.name, change.details.join("; ")]
}

/// The records that would change something. Warns if the store has no room for them.
fn changed_entries<'a>(
    client: &CommandClient,
    entries: &'a RestoredEntries,
) -> Result<Vec<EntryChange<'a>>, StatusError> {
    let plan = upload::check(client, &entries.records, entries.mode)?;
    plan.warnings.iter().for_each(|it| warn(it));
    if let Some(why) = plan.lack_of_room() {
        warn(&format!("the config entries do not fit: {why}"));
    }
    let changes =
        entries.records.iter().zip(plan.actions).filter_map(|(record, action)| match action {
            ImportAction::Create => Some(("created", record)),
            ImportAction::Overwrite => Some(("overwritten", record)),
            ImportAction::Unchanged | ImportAction::Skip | ImportAction::Abort => None,
        });
    Ok(changes.collect())
}

fn entry_row((action, record): EntryChange<'_>) -> Option<Row> {
    let (kind, details) =
        match (&record.draft, &record.beta_ips, &record.gray_tag, record.gray_percent) {
            (Some(draft), ..) => ("draft", draft.describe()),
            (_, Some(addresses), ..) => ("gray version", format!("beta for {addresses}")),
            (_, _, Some(tag), _) => ("gray version", format!("for the tag {tag}")),
            (.., Some(percent)) => {
                ("gray version", format!("for {}% of the clients", u8::from(percent)))
            }
            (None, None, None, None) => ("config entry", String::new()),
        };
    Some([action.to_owned(), kind.to_owned(), selection::key_of(record)?.to_string(), details])
}

fn summary(settings: usize, entries: &[EntryChange<'_>]) -> String {
    let noun = if settings == 1 { "setting" } else { "settings" };
    let entries = count_of(&Vec::from_iter(entries.iter().map(|(_, record)| *record)));
    format!("Dry run: {settings} {noun} and {entries} would change; nothing was changed")
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::auth::AccessKey;

    use super::*;

    #[test]
    fn all_keys_of_a_large_backup_are_previewed_in_the_last_request() {
        let (id, data) = (AccessKey::id(""), "x".repeat(BATCH_BYTES_MAX));
        let settings = [(ANONYMOUS, id.group()), ("b", "other"), ("c", id.group())]
            .map(|(name, group)| json!({"dataId": name, "group": group, "data": data}));

        let batches = preview_batches(settings.iter());

        assert_eq!(batches, [vec![&settings[1]], vec![&settings[2], &settings[0]]]);
    }
}
