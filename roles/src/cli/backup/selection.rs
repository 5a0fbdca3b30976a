//! Selects the config entries that `rollcall restore --entry` names.

use std::collections::BTreeSet;

use rollcall_admin::config_store::record::{self, ConfigRecord};
use rollcall_base::text::near_matches::{self, Likeness};
use rollcall_meta_core::config_store::ConfigKey;

use crate::cli::args::RestoreArgs;

/// The entries that the command line names.
pub(super) fn keys(args: &RestoreArgs) -> Result<BTreeSet<ConfigKey>, String> {
    args.entries.iter().map(|entry| parse(entry, &args.namespace, &args.group)).collect()
}

/// No part of a name can contain a slash.
fn parse(entry: &str, namespace: &str, group: &str) -> Result<ConfigKey, String> {
    let key = match entry.split('/').collect::<Vec<_>>()[..] {
        [data_id] => record::key(namespace, group, data_id),
        [namespace, group, data_id] => record::key(namespace, group, data_id),
        _ => {
            return Err(format!(
                "invalid --entry {entry:?}: expected DATA_ID or NAMESPACE/GROUP/DATA_ID"
            ));
        }
    };
    key.map_err(|why| format!("invalid --entry {entry:?}: {why}"))
}

/// The key of a record. Every record of a parsed file has one.
pub(super) fn key_of(record: &ConfigRecord) -> Option<ConfigKey> {
    record::key(&record.namespace, &record.group, &record.data_id).ok()
}

/// The records with these keys. The error has one line for each key that the backup lacks.
pub(super) fn records(
    mut records: Vec<ConfigRecord>,
    selected: &BTreeSet<ConfigKey>,
) -> Result<Vec<ConfigRecord>, Vec<String>> {
    let available: BTreeSet<_> = records.iter().filter_map(key_of).collect();
    let mut lines: Vec<_> =
        selected.difference(&available).map(|key| missing(key, &available)).collect();
    if !lines.is_empty() {
        lines.push("nothing was restored".to_owned());
        return Err(lines);
    }
    records.retain(|record| key_of(record).is_some_and(|key| selected.contains(&key)));
    Ok(records)
}

fn missing(key: &ConfigKey, available: &BTreeSet<ConfigKey>) -> String {
    let near = available.iter().filter_map(|other| {
        let likeness = Likeness::of(key.data_id(), other.data_id());
        (likeness != Likeness::Unrelated).then(|| (likeness, other.to_string()))
    });
    format!("the backup has no config entry {key}{}", near_matches::hint(near))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(entry: &str) -> ConfigKey {
        parse(entry, "dev", "G").expect("a valid name")
    }

    fn select(entries: &[&str]) -> Result<Vec<String>, Vec<String>> {
        let backup = ["orders.yml", "pay.yml", "prod/G/stock.yml"];
        let backup = backup.map(|it| ConfigRecord::new(&key(it), "1".into()));
        let selected = records(backup.into(), &entries.iter().map(|it| key(it)).collect())?;
        Ok(selected.iter().filter_map(key_of).map(|it| it.to_string()).collect())
    }

    #[test]
    fn an_entry_is_named_by_its_data_id_or_in_full() {
        let selected = select(&["prod/G/stock.yml", "pay.yml", "dev/G/pay.yml"]);

        assert_eq!(selected.expect("all exist"), ["dev/G/pay.yml", "prod/G/stock.yml"]);
        for invalid in ["", "G/a", "a/b/c/d", "a b"] {
            assert!(parse(invalid, "dev", "G").is_err(), "{invalid}");
        }
    }

    #[test]
    fn each_entry_that_the_backup_lacks_is_named_with_similar_ones() {
        let lines = select(&["pay.yml", "order.yml", "stock.yml"]).expect_err("two are missing");

        assert_eq!(lines.len(), 3, "{lines:?}");
        assert!(lines[0].contains("dev/G/order.yml") && lines[0].contains("dev/G/orders.yml"));
        assert!(lines[1].contains("dev/G/stock.yml") && lines[1].contains("prod/G/stock.yml"));
    }
}
