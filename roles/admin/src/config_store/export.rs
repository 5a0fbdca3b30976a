//! Which entries an export holds, and what it warns of. The command and the console share these rules.

use std::sync::Arc;

use rollcall_base::audit::Event;
use rollcall_base::config_store::archive;
use rollcall_base::http::params::Params;
use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::ScopedConfigs;
use super::search::{ConfigSearch, pause};
use crate::operations::settings::may_be_stale;

/// The readable entries of one namespace at one moment.
pub struct ExportSelection {
    pub namespace: String,
    /// Empty for all groups.
    pub group: String,
    pub entries: Vec<Arc<ConfigEntry>>,
    pub omitted: ExportOmissions,
    /// Whether this node may lack the latest changes.
    pub is_stale: bool,
}

/// Records that the response has the entries of a namespace, or of one group in it.
pub fn disclose(configs: &ScopedConfigs, namespace: &str, group: &str) {
    let group = if group.is_empty() { "*" } else { group };
    configs.disclose(Event::Export, format_args!("{namespace}/{group}/*"));
}

/// Selects by the parameters `namespace` and `group`.
pub async fn select(configs: &ScopedConfigs, params: &Params) -> Result<ExportSelection, ApiError> {
    let ConfigSearch { namespace, group, .. } = ConfigSearch::from_params(configs, params)?;
    let (namespace, is_stale) = (configs.resolve(namespace), may_be_stale(&*configs.node).await);
    let store = configs.node.configs().clone();
    let (mut entries, mut omitted) = (Vec::new(), ExportOmissions::default());
    for (entry, number) in store.iter_with_gray().zip(1_usize..) {
        if number.is_multiple_of(limits::QUERY_SCAN_ENTRIES_MAX) {
            pause(&*configs.node).await;
        }
        let key = entry.key();
        if !group.is_empty() && key.group() != group || !configs.may_list(key) {
            continue;
        }
        match (key.namespace() == namespace, entry.gray()) {
            (is_here, Some(_)) => omitted.gray += usize::from(is_here),
            (false, None) => omitted.elsewhere += 1,
            (true, None) if configs.may_read(key) => entries.push(Arc::clone(entry)),
            (true, None) => omitted.unreadable += 1,
        }
    }
    let (namespace, group) = (namespace.to_owned(), group.to_owned());
    Ok(ExportSelection { namespace, group, entries, omitted, is_stale })
}

/// The numbers of entries that an export leaves out.
#[derive(Default)]
pub struct ExportOmissions {
    /// Those that the caller may list but not read.
    pub unreadable: usize,
    /// Those in other namespaces, unless the caller has chosen one.
    pub elsewhere: usize,
    /// Gray versions.
    pub gray: usize,
}

/// What an export of these entries lacks, and what Nacos would not import of it.
pub fn warnings(entries: &[&ConfigEntry], omitted: &ExportOmissions) -> Vec<Message> {
    let encrypted = entries.iter().filter(|it| !it.data_key().is_empty()).count();
    let renamed = archive::renamed_count(entries.iter().map(|it| it.key()));
    let counts = [
        (
            omitted.unreadable,
            message!("export_denied", "entries that are left out because you may not read them"),
        ),
        (
            omitted.elsewhere,
            message!(
                "export_other_namespaces",
                "entries in other namespaces, which need their own export with --namespace"
            ),
        ),
        (omitted.gray, message!("export_grays", "gray versions, which only a backup holds")),
        (
            encrypted,
            message!(
                "export_encrypted",
                "encrypted entries, whose data keys Nacos does not import"
            ),
        ),
        (
            renamed,
            message!(
                "export_unsafe_names",
                "entries whose names are unsafe as file names, which only Rollcall imports"
            ),
        ),
    ];
    let found = counts.into_iter().filter(|(count, _)| *count > 0);
    found.map(|(count, what)| message!("counted", "{what}: {count}", what, count)).collect()
}
