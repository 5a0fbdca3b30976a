//! `rollcall backup` and `rollcall restore`.

mod decryption;
mod entries;
mod file;
mod preview;
mod selection;

use std::collections::BTreeMap;
use std::path::Path;

use rollcall_admin::api::backup::hides_hash;
use rollcall_base::admin_api::backup::{BackupSummary, SkippedCredential};
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::encrypted_file::EncryptedFile;
use rollcall_base::output::{Output, warn};
use rollcall_core::limits;
use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AccessRole};
use rollcall_meta_core::overrides::is_override_id;
use rollcall_protocol::encoding::saved_text;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::PersistentInstance;
use serde::de::IgnoredAny;
use serde_json::{Value, json};

use crate::cli::args::{BackupArgs, RestoreArgs};
use crate::cli::client::CommandClient;
use crate::cli::error::Error;
use crate::cli::output_file::{self, Readers};
use entries::RestoredEntries;
use file::{BackupFile, CONFIGS, OMITTED, Sections, VALUES};

/// The path for backing up and restoring the operator settings.
const BACKUP: &str = "/api/operators";
/// How a backup spells a password hash that its author may not read.
const HIDDEN_HASH: &str = r#"\"password_hash\":\"***\""#;
/// The size of the access keys in one request of a restore. The node commits them one by one
/// before it responds.
const KEY_BATCH_BYTES_MAX: usize = 64 << 10;
/// The number of persistent instances in one request. Each has about 8 KiB at most, or twice that as JSON.
const INSTANCE_BATCH_MAX: usize = 32;

const LOSES_ACCESS: &str = "nothing was restored: the keys in the backup would end the trust in loopback before the rest is stored; \
run the command on the node's host with sudo, or set ROLLCALL__ADMIN__TOKEN to the content of local.token in its data directory";

/// The sections of a backup, without their items.
type SectionNames = BTreeMap<String, Vec<IgnoredAny>>;

/// `rollcall backup`. The backup is received whole first, so that a failure prints nothing.
pub fn run_backup(client: &CommandClient, args: &BackupArgs) -> Result<Output, Error> {
    let file = args.file.as_deref().or(args.output.as_deref());
    save(file, || Ok(fetch(client, args, file)?))
}

/// Writes the result of `take` to `file`, and returns the confirmation. Without a file, or with `-`,
/// it returns the result itself.
pub fn save(
    file: Option<&Path>,
    take: impl FnOnce() -> Result<Output, Error>,
) -> Result<Output, Error> {
    let Some(file) = file.filter(|it| *it != Path::new("-")) else {
        return take();
    };
    let unwritable = |error| Error::File(file.to_owned(), error);
    output_file::check(file).map_err(unwritable)?;
    output_file::replace(file, Readers::Owner, take()?.as_str()).map_err(unwritable)?;
    Ok(Output::line(format!("Wrote {}", file.display())))
}

fn fetch(
    client: &CommandClient,
    args: &BackupArgs,
    file: Option<&Path>,
) -> Result<Output, StatusError> {
    let flags = [
        ("stale=true", args.allow_stale),
        ("configs=false", args.without_configs),
        ("plain=true", args.plain),
    ];
    let json = client.request("GET", &with_flags(BACKUP, &flags), "")?;
    let summary = summary(&json).ok_or_else(|| client.unexpected("not a backup"))?;
    let is_empty = !args.without_configs && !summary.has_configs;
    let mut gaps = Vec::new();
    if summary.lacks_configs {
        gaps.push("this backup lacks the config entries; they need the admin token, the role administer, or a key with --read-config '*'; to omit them, use --without-configs");
    } else if is_empty && file.is_some_and(has_configs) {
        gaps.push("the node has no config entries, but the file has some; if the node has lost its data, restore the file");
    }
    if summary.lacks_passwords {
        gaps.push("this backup lacks the passwords of access keys; they need the admin token or the role administer");
    }
    if gaps.is_empty() || args.allow_partial {
        gaps.into_iter().for_each(warn);
        return Ok(Output::json(&json));
    }
    gaps.push("nothing was saved; to accept such a backup, use --allow-partial");
    Err(StatusError::Explained(gaps.into_iter().map(str::to_owned).collect()))
}

/// What a backup holds. `None` for any other text.
fn summary(json: &str) -> Option<BackupSummary> {
    if let Some(encrypted) = EncryptedFile::parse(json.as_bytes()) {
        return Some(encrypted.summary);
    }
    let sections: SectionNames = serde_json::from_str(json).ok()?;
    sections.contains_key(VALUES).then(|| BackupSummary {
        has_configs: sections.contains_key(CONFIGS),
        lacks_configs: sections.contains_key(OMITTED),
        lacks_passwords: json.contains(HIDDEN_HASH),
    })
}

/// Whether a file is a backup with config entries.
fn has_configs(file: &Path) -> bool {
    let text = file.is_file().then(|| std::fs::read_to_string(file).ok()).flatten();
    text.and_then(|it| summary(&it)).is_some_and(|it| it.has_configs)
}

/// Appends the parameters that are set.
fn with_flags(path: &str, flags: &[(&str, bool)]) -> String {
    let set = Vec::from_iter(flags.iter().filter(|(_, is_set)| *is_set).map(|(it, _)| *it));
    if set.is_empty() { path.to_owned() } else { format!("{path}?{}", set.join("&")) }
}

/// `rollcall restore`: restores or previews a file, or the entries that `args` select from it.
pub fn run_restore(client: &CommandClient, args: &RestoreArgs) -> Result<Output, Error> {
    let selected = selection::keys(args).map_err(Error::input)?;
    let file = read(client, args)?;
    if selected.is_empty() && !args.dry_run {
        return Ok(restore_file(client, file, args)?);
    } else if selected.is_empty() {
        let entries = RestoredEntries::check(client, file.configs)?;
        return Ok(preview::dry_run(client, Some(&file.settings), &entries, args)?);
    }
    let records = selection::records(file.configs, &selected).map_err(StatusError::Explained)?;
    let entries = RestoredEntries::check(client, records)?;
    if args.dry_run {
        return Ok(preview::dry_run(client, None, &entries, args)?);
    }
    Ok(Output::line(format!("Restored {}", entries.store(client)?)))
}

/// The config entries come last, after the keys that protect them.
fn restore_file(
    client: &CommandClient,
    file: BackupFile,
    args: &RestoreArgs,
) -> Result<Output, StatusError> {
    let entries = RestoredEntries::check(client, file.configs)?;
    let query = RestoreQuery::new(&file.settings, args);
    let preview = preview::warn_about_secrets(client, &file.settings, &query)?;
    let has_more = !entries.records.is_empty() || !file.settings.values().flatten().all(is_key);
    if preview.ends_local_trust && has_more {
        return Err(StatusError::Refused(LOSES_ACCESS.to_owned()));
    }
    let mut report = match restore_settings(client, &file.settings, &query, &preview.skipped)? {
        1 => "Restored 1 setting".to_owned(),
        count => format!("Restored {count} settings"),
    };
    if !entries.records.is_empty() {
        let count = entries.store(client).map_err(|error| {
            error.with_consequence("the settings were restored, but not all config entries")
        })?;
        report += &format!(" and {count}");
    }
    Ok(Output::line(report))
}

/// Reads a file and prints its warnings.
fn read(client: &CommandClient, args: &RestoreArgs) -> Result<BackupFile, StatusError> {
    let not_a_backup = |why: String| {
        let advice = "use a file written by `rollcall backup`";
        StatusError::Refused(format!("the file is not a backup ({why}); {advice}"))
    };
    let mut text = saved_text::decode(read_bytes(&args.file)?);
    if let Some(encrypted) = text.as_ref().ok().and_then(|it| EncryptedFile::parse(it.as_bytes())) {
        text = saved_text::decode(decryption::open(client, encrypted, args.key_file.as_deref())?);
    }
    let text = text.map_err(|why| not_a_backup(format!("it {why}")))?;
    let mut file = BackupFile::parse(&text).map_err(not_a_backup)?;
    file.warnings.iter().for_each(|warning| warn(warning));
    if args.without_configs {
        file.configs.clear();
    }
    Ok(file)
}

fn read_bytes(path: &Path) -> Result<Vec<u8>, StatusError> {
    let unreadable =
        |error| StatusError::Refused(format!("cannot read {}: {error}", path.display()));
    std::fs::read(path).map_err(unreadable)
}

/// Returns the number of settings that were restored. They may be too large for one request, so they are sent in batches.
fn restore_settings(
    client: &CommandClient,
    sections: &Sections,
    query: &RestoreQuery,
    skipped: &[SkippedCredential],
) -> Result<usize, StatusError> {
    let total: usize = sections.values().map(Vec::len).sum();
    if total == 0 {
        // An empty backup is sent too: the result must not claim success for a node that would refuse it.
        // Without `values`, the node does not repeat the warning about its other credentials.
        let others = BTreeMap::from_iter(sections.iter().filter(|(kind, _)| *kind != VALUES));
        client.post_for_data(BACKUP, &json!(others).to_string())?;
        return Ok(0);
    }
    let batches = sections.iter().flat_map(|(kind, settings)| {
        let batches = restore_batches(kind, settings).into_iter();
        batches.map(move |batch| (kind, batch))
    });
    let skipped_keys = Vec::from_iter(skipped.iter().filter_map(|it| match it {
        SkippedCredential::Key(name) => Some(name),
        SkippedCredential::Secret(_) | SkippedCredential::Role(_) => None,
    }));
    let mut done = 0;
    let mut keys_left = sections.values().flatten().filter(|it| is_key(it)).count();
    for (kind, batch) in batches {
        keys_left -= batch.iter().filter(|it| is_key(it)).count();
        let mut body = json!({ kind: batch });
        // A role can be in another request than its members.
        if !skipped_keys.is_empty() && batch.iter().any(|it| is_key(it)) {
            body["skippedKeys"] = json!(skipped_keys);
        }
        let outcome =
            client.post_for_data(&query.append_to(BACKUP, keys_left > 0), &body.to_string());
        outcome.map_err(|error| match done {
            0 => error,
            _ => error.with_consequence(&format!(
                "restored only {done} of {total} settings; it is safe to run the command again"
            )),
        })?;
        done += batch.len();
    }
    let whole = skipped.iter().filter(|it| !matches!(it, SkippedCredential::Secret(_)));
    Ok(total.saturating_sub(whole.count()))
}

/// What a request of a restore tells the node about the whole restore.
struct RestoreQuery {
    hides_hashes: bool,
    revive: bool,
    anyway: bool,
}

impl RestoreQuery {
    fn new(sections: &Sections, args: &RestoreArgs) -> Self {
        Self { hides_hashes: hides_hashes(sections), revive: args.revive, anyway: args.anyway }
    }

    fn append_to(&self, path: &str, has_more_keys: bool) -> String {
        let flags = [
            ("moreKeys=true", has_more_keys),
            ("hidesHashes=true", self.hides_hashes),
            ("revive=true", self.revive),
            ("anyway=true", self.anyway),
        ];
        with_flags(path, &flags)
    }
}

/// Whether the backup's author could not read the password hashes.
fn hides_hashes(sections: &Sections) -> bool {
    sections.values().flatten().any(|value| {
        let [group, data] = ["group", "data"].map(|it| value[it].as_str().unwrap_or_default());
        hides_hash(group, data)
    })
}

/// Divides settings into requests of at most `bytes_max`, unless a single setting is larger.
fn batches_by_size(settings: Vec<&Value>, bytes_max: usize) -> Vec<Vec<&Value>> {
    let (mut batches, mut batch, mut bytes) = (Vec::new(), Vec::new(), 0);
    for setting in settings {
        let setting_bytes = setting.to_string().len();
        if !batch.is_empty() && bytes + setting_bytes > bytes_max {
            batches.push(std::mem::take(&mut batch));
            bytes = 0;
        }
        batch.push(setting);
        bytes += setting_bytes;
    }
    batches.extend((!batch.is_empty()).then_some(batch));
    batches
}

fn is_key(value: &Value) -> bool {
    value["group"] == AccessKey::id("").group()
}

/// Divides one section of a backup into requests. Access keys go together as far as they fit, so
/// that the node judges their combined effect on who has access.
fn restore_batches<'a>(kind: &str, settings: &'a [Value]) -> Vec<Vec<&'a Value>> {
    if kind == "clientsOff" {
        let batches = settings.chunks(limits::CLIENTS_OFF_BATCH_MAX);
        return batches.map(Vec::from_iter).collect();
    }
    let (mut keys, others): (Vec<_>, Vec<_>) = settings.iter().partition(|it| is_key(it));
    // The key anonymous goes last, because the existing one may admit the clients of the other keys.
    // Roles go first, so that no key is without them.
    let role_instance = AccessRole::id("").instance_id().to_owned();
    keys.sort_by_key(|key| (key["instanceId"] != role_instance, key["dataId"] == ANONYMOUS));
    let mut batches = batches_by_size(keys, KEY_BATCH_BYTES_MAX);
    let is_instance = |value: &&Value| value["group"] == PersistentInstance::STORAGE_GROUP;
    let (instances, others): (Vec<_>, Vec<_>) = others.into_iter().partition(is_instance);
    // A node may lack the memory for all instances, so only what needs them comes after them.
    let is_override = |value: &&Value| {
        is_override_id(&DataInfoId::new("", "", value["group"].as_str().unwrap_or_default()))
    };
    let (overrides, others): (Vec<_>, Vec<_>) = others.into_iter().partition(is_override);
    batches.extend(others.into_iter().map(|value| vec![value]));
    batches.extend(instances.chunks(INSTANCE_BATCH_MAX).map(<[_]>::to_vec));
    batches.extend(overrides.into_iter().map(|value| vec![value]));
    batches
}
