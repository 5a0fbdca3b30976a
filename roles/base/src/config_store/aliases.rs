//! Moves the entries of an import from other names of the default namespace, such as `Public`, into it.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_meta_core::config_store::{ConfigEntry, DEFAULT_NAMESPACE};
use rollcall_protocol::message;

use super::archive::Export;

/// Moves the entries whose namespace `is_default`. One that the default namespace has too is left out.
pub fn move_to_default(export: &mut Export, is_default: impl Fn(&str) -> bool) {
    let is_moved = |it: &ConfigEntry| {
        it.key().namespace() != DEFAULT_NAMESPACE && is_default(it.key().namespace())
    };
    let moved: Vec<_> = export.entries.extract_if(.., |it| is_moved(it)).collect();
    if moved.is_empty() {
        return;
    }
    let aliases: BTreeSet<_> = moved.iter().map(|it| it.key().namespace()).collect();
    export.warnings.extend(aliases.into_iter().map(|id| {
        message!(
            "import_alias",
            "{id}: its entries go to namespace {namespace}, which clients mean by this id",
            id,
            namespace = DEFAULT_NAMESPACE
        )
    }));
    let keys = export.entries.iter().map(|it| it.key().clone());
    let mut positions: BTreeMap<_, _> = keys.zip(0..).collect();
    for entry in moved {
        let (name, entry) = (entry.to_string(), entry.in_default_namespace());
        let position = *positions.entry(entry.key().clone()).or_insert(export.entries.len());
        match export.entries.get(position) {
            None => export.entries.push(entry),
            Some(first) if first.has_same_value(&entry) => {}
            Some(first) => export.invalid.push(message!(
                "import_alias_differs",
                "{name}: it differs from {first}, which clients take for the same entry",
                name,
                first = first.to_string()
            )),
        }
    }
}

#[cfg(test)]
mod tests {
    use rollcall_meta_core::config_store::{ConfigAttributes, ConfigKey};

    use super::*;

    #[test]
    fn an_entry_of_an_alias_never_replaces_one_of_the_default_namespace() {
        let rows = [("null", "a", "1"), ("", "a", "2"), ("null", "b", "3"), ("dev", "b", "4")];
        let entries = rows.map(|(namespace, data_id, content)| {
            let key = ConfigKey::new(namespace, "G", data_id).expect("a key");
            ConfigEntry::new(key, content.into(), ConfigAttributes::default(), 0).expect("small")
        });
        let mut export = Export { entries: entries.into(), ..Export::default() };

        move_to_default(&mut export, |id| id == "null");

        let found = export.entries.iter().map(|it| format!("{it}={}", it.content()));
        assert!(found.eq(["public/G/a=2", "dev/G/b=4", "public/G/b=3"]));
        assert!(export.invalid[0].starts_with("null/G/a: it differs"), "{:?}", export.invalid);
    }
}
