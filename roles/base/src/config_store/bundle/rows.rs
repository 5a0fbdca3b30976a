//! Turns the rows of a SQL dump into entries and namespaces.

use std::collections::BTreeMap;

use rollcall_meta_core::config_store::dump::{ConfigInfoRow, NacosDump, SqlValue, TenantInfoRow};
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, DEFAULT_NAMESPACE};
use rollcall_meta_core::namespaces::check_new_id;
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::nacos::tools::namespaces::NamespaceInfo;

use crate::config_store::archive::Export;
use crate::config_store::imported_entry::ImportedAttributes;

/// The content of the dump `name`. If `target` is given, it replaces the namespace of the rows.
pub(super) fn to_export(
    name: &str,
    dump: NacosDump,
    target: Option<&str>,
) -> Result<Export, Message> {
    let NacosDump { configs, tenants, warnings, lacks_end } = dump;
    let mut namespaces = configs.iter().map(|it| namespace(&it.key[0]));
    if let (Some(_), Some(first)) = (target, namespaces.next())
        && let Some(other) = namespaces.find(|it| *it != first)
    {
        return Err(message!(
            "file_names_namespaces",
            "it has entries in several namespaces, such as {first} and {other}, so choose none (omit --namespace)",
            first = format_args!("{first:.128}"),
            other = format_args!("{other:.128}")
        ));
    }
    let remark = |line: usize, what: Message| {
        message!(
            "in_file_line",
            "{name}: line {line}: {what}",
            name = format_args!("{name:.128}"),
            line,
            what
        )
    };
    let mut warnings = warnings.iter().map(|it| remark(it.line, it.why.clone()));
    let invalid = warnings.by_ref().take(usize::from(lacks_end)).collect();
    let mut export = Export { invalid, warnings: warnings.collect(), ..Export::default() };
    // Nacos 3 serves the rows of `public`, and keeps copies without a tenant for Nacos 2.
    let has_tenant = |row: &&ConfigInfoRow| !text(&row.key[0]).is_empty();
    let mut taken = BTreeMap::new();
    for row in configs.iter().filter(has_tenant).chain(configs.iter().filter(|it| !has_tenant(it)))
    {
        let [tenant, group, data_id] = &row.key;
        let key = [target.unwrap_or(namespace(tenant)), text(group), text(data_id)];
        let first = *taken.entry(key).or_insert(row);
        let about =
            |what| remark(row.line, Message::about(format_args!("{:.256}", text(data_id)), what));
        if std::ptr::eq(first, row) {
            match entry(key, row) {
                Ok(entry) => export.entries.push(entry),
                Err(why) => export.invalid.push(about(why)),
            }
        } else if first.content != row.content {
            let what = message!(
                "dump_other_content",
                "ignored, because line {line} has other content for this entry",
                line = first.line
            );
            export.warnings.push(about(what));
        }
    }
    for row in &tenants {
        let id = namespace(&row.id);
        if id == DEFAULT_NAMESPACE || target.is_some_and(|it| it != id) {
            continue;
        }
        match info(id, row) {
            Ok(info) => export.namespaces.push((id.to_owned(), info)),
            Err(why) => export.warnings.push(remark(
                row.line,
                message!("dump_no_display_name", "the namespace gets no display name: {why}", why),
            )),
        }
    }
    Ok(export)
}

fn entry(
    [namespace, group, data_id]: [&str; 3],
    row: &ConfigInfoRow,
) -> Result<ConfigEntry, Message> {
    let key = ConfigKey::new(namespace, group, data_id).map_err(|error| error.to_message())?;
    let [kind, app, description, data_key] =
        row.attributes.each_ref().map(|it| it.as_deref().filter(|it| !it.is_empty()));
    let attributes = ImportedAttributes { kind, app, description, data_key, tags: None };
    attributes.entry(key, row.content.clone().unwrap_or_default())
}

fn info(id: &str, row: &TenantInfoRow) -> Result<NamespaceInfo, Message> {
    check_new_id(id).map_err(|error| error.to_message())?;
    let name = Some(text(&row.name)).filter(|it| !it.is_empty());
    NamespaceInfo::new(name.unwrap_or(id), row.description.as_deref())
}

fn namespace(tenant: &SqlValue) -> &str {
    Some(text(tenant)).filter(|it| !it.trim().is_empty()).unwrap_or(DEFAULT_NAMESPACE)
}

fn text(value: &SqlValue) -> &str {
    value.as_deref().unwrap_or_default()
}
