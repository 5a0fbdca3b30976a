//! Copies one config entry, unless it was changed in Rollcall. Every write is conditional.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Mutex;

use rollcall_admin::config_store::record::known_kind;
use rollcall_core::meta::config_store::DEFAULT_NAMESPACE;
use rollcall_core::migration::ledger::{CopyMark, CopyStep, fingerprint};
use rollcall_core::migration::{self, mapping};
use serde_json::{Value, json};

use crate::cli::import_nacos::fields::text;
use crate::cli::import_nacos::job::ImportJob;
use crate::cli::import_nacos::lock::locked;
use crate::cli::import_nacos::routes::NacosRoute;
use crate::cli::import_nacos::tally::{CopyOutcome, ItemKind::Config};
use crate::cli::import_nacos::target::query;
use crate::cli::import_nacos::{Fallible, StatusError};

/// The fields of an entry in the admin API that are copied and compared.
const FIELDS: [&str; 6] = ["content", "type", "app", "description", "tags", "encryptedDataKey"];

/// An entry as Nacos has returned it.
pub(super) struct SourceEntry {
    /// The entry as a record of the admin API.
    pub(super) record: Value,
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
    pub(super) fn of(row: &Value) -> Self {
        Self {
            md5: text(&row["md5"]).to_owned(),
            fingerprint: fingerprint(&[text(&row["content"])]),
        }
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
    pub(super) fn new(namespace: &str, row: &Value) -> Self {
        Self {
            namespace: namespace.to_owned(),
            group: text(&row["group"]).to_owned(),
            data_id: text(&row["dataId"]).to_owned(),
        }
    }

    /// The entry in Nacos. Without a tenant, it looks wherever the entry could be.
    pub(super) fn read(
        &self,
        job: &ImportJob<'_>,
        tenant: Option<&str>,
    ) -> Fallible<Option<SourceEntry>> {
        let tenant = match tenant {
            None if self.namespace == DEFAULT_NAMESPACE => match self.read(job, Some(""))? {
                None => DEFAULT_NAMESPACE,
                found => return Ok(found),
            },
            tenant => tenant.unwrap_or(&self.namespace),
        };
        let pairs = [("tenant", tenant), ("group", &self.group), ("dataId", &self.data_id)];
        let beta_label = format!("{self}, beta release");
        let entry = job.source.get(NacosRoute::Entry, &pairs)?;
        if entry.is_null() {
            job.tally.forget(Config, &beta_label);
            return Ok(None);
        }
        let (content, data_key) = (text(&entry["content"]), text(&entry["encryptedDataKey"]));
        if !data_key.is_empty() && migration::is_decrypted(content, text(&entry["md5"])) {
            let why = "an encryption plugin of Nacos returns it only decrypted; publish it in Rollcall with a client that has the plugin";
            return Err(StatusError::Refused(why.to_owned()));
        }
        match job.source.find(NacosRoute::Beta, &pairs) {
            Ok(beta) => {
                let why = beta.filter(Value::is_object).map(|_| "beta releases are not supported");
                job.tally.set_problem(Config, &beta_label, why);
            }
            // The next review asks again.
            Err(_) if job.args.follow => {}
            Err(error) => job.tally.record(Config, &beta_label, CopyOutcome::of(Err(error))?),
        }
        let record = json!({
            "namespace": self.namespace, "group": self.group, "dataId": self.data_id, "content": content,
            "type": known_kind(text(&entry["type"])).unwrap_or("text"), "app": text(&entry["appName"]),
            "description": text(&entry["desc"]), "tags": text(&entry["configTags"]), "encryptedDataKey": data_key,
            "createdMs": entry["createTime"].as_u64(), "modifiedMs": entry["modifyTime"].as_u64(),
        });
        Ok(Some(SourceEntry { record, hashes: ContentHashes::of(&entry) }))
    }

    fn path(&self, action: &str) -> String {
        let names = query(&[
            ("namespace", &self.namespace),
            ("group", &self.group),
            ("dataId", &self.data_id),
        ]);
        let author = if action.is_empty() { "" } else { "&via=import-nacos" };
        format!("/api/config{action}?{names}{author}")
    }
}

/// The version of an entry in Rollcall. It does not depend on the content, because the role `read` can see the ledger.
pub(super) fn version(job: &ImportJob<'_>, entry: &Value) -> u64 {
    job.version(&entry["modifiedMs"].to_string())
}

fn digest(entry: &Value) -> u64 {
    fingerprint(&FIELDS.map(|it| text(&entry[it])))
}

#[derive(Default)]
pub(super) struct EntryCopier {
    /// The digests of writes whose response was lost. Such a write is not a change made in Rollcall.
    unconfirmed: Mutex<BTreeMap<EntryName, u64>>,
}

impl EntryCopier {
    /// `record` is `None` if Nacos has confirmed that it has no such entry.
    pub(super) fn copy(
        &self,
        job: &ImportJob<'_>,
        name: &EntryName,
        record: Option<&Value>,
    ) -> Fallible<CopyOutcome> {
        let (label, current) = (name.to_string(), job.target.find(&name.path(""))?);
        let nacos = record.map(|it| it["modifiedMs"].as_u64().unwrap_or_default());
        let (rollcall, stored) =
            (current.as_ref().map(|it| version(job, it)), current.as_ref().map(digest));
        let mark = |nacos: Option<u64>, rollcall: Option<u64>| {
            job.set_mark(
                Config,
                &label,
                nacos.zip(rollcall).map(|(nacos, rollcall)| CopyMark { nacos, rollcall }),
            );
        };
        let attempted = locked(&self.unconfirmed).remove(name);
        if record.map(digest) == stored {
            mark(nacos, rollcall);
            return Ok(CopyOutcome::Unchanged);
        }
        if attempted.is_some() && attempted == stored {
            mark(Some(0), rollcall);
        }
        match (CopyStep::decide(job.mark(Config, &label), nacos, rollcall), record, &current) {
            (CopyStep::Follow, Some(record), _) => {
                locked(&self.unconfirmed).insert(name.clone(), digest(record));
                write(job, name, record, current.as_ref())?;
                let written = job
                    .target
                    .find(&name.path(""))?
                    .filter(|it| it["content"] == record["content"]);
                // Other content is a later change, or comes from a node that lags.
                if written.is_some() {
                    locked(&self.unconfirmed).remove(name);
                }
                mark(nacos, Some(written.map_or(0, |it| version(job, &it))));
                Ok(CopyOutcome::Copied)
            }
            (CopyStep::Follow, None, Some(current)) => {
                job.change(
                    &format!("{}&ifMd5={}", name.path("/delete"), text(&current["md5"])),
                    &Value::Null,
                )?;
                mark(None, None);
                Ok(CopyOutcome::Deleted)
            }
            (CopyStep::Conflict, Some(record), Some(current)) if name.group == mapping::GROUP => {
                merge(job, name, record, current)
            }
            (CopyStep::Conflict, ..) => Ok(CopyOutcome::conflict()),
            _ => Ok(CopyOutcome::Kept),
        }
    }
}

fn write(
    job: &ImportJob<'_>,
    name: &EntryName,
    record: &Value,
    current: Option<&Value>,
) -> Fallible {
    if let Some(current) = current.filter(|_| !job.args.dry_run) {
        let mut body = Value::from_iter(FIELDS.map(|it| (it, record[it].clone())));
        body["ifMd5"] = current["md5"].clone();
        return job.change(&name.path("/set"), &body);
    }
    let path =
        format!("/api/configs/import?via=import-nacos&onConflict=skip&dryRun={}", job.args.dry_run);
    let report = job.target.post(&path, &json!({"configs": [record]}))?;
    if job.args.dry_run {
        job.tally.plan_config(&report);
    }
    if current.is_none() && report["actions"][0] == "skip" {
        return Err(StatusError::Refused("it was created in Rollcall meanwhile".to_owned()));
    }
    Ok(())
}

fn merge(
    job: &ImportJob<'_>,
    name: &EntryName,
    record: &Value,
    current: &Value,
) -> Fallible<CopyOutcome> {
    let Some(merged) = mapping::merge(text(&current["content"]), text(&record["content"])) else {
        return Ok(CopyOutcome::conflict());
    };
    if current["content"] == merged {
        return Ok(CopyOutcome::Unchanged);
    }
    job.change(&name.path("/set"), &json!({"content": merged, "ifMd5": current["md5"]}))?;
    Ok(CopyOutcome::Copied)
}
