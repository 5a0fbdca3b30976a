//! Drafts and approvals in an import. They name other users, so only an administrator's restore stores them.

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::AdminRole;
use rollcall_meta_core::config_store::{ConfigAuthor, ConfigCommand, ConfigRefusal, ConfigWrite};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::CheckedImport;
use crate::config_store::record::ConfigRecord;
use crate::config_store::{ScopedConfigs, invalid};

/// Refuses drafts and removes approvals, for an import that is no restore.
pub fn exclude(records: &mut [ConfigRecord]) -> Result<(), ApiError> {
    for (record, number) in records.iter_mut().zip(1_usize..) {
        if record.draft.is_some() {
            return Err(invalid(message!(
                "import_draft",
                "config entry number {number} is a draft, which only `rollcall restore` stores (restore=true over HTTP)",
                number
            )));
        }
        record.approval = None;
    }
    Ok(())
}

/// Checks that the caller may restore drafts and approvals.
pub fn check_restore(role: AdminRole) -> Result<(), ApiError> {
    let why = message!(
        "restore_needs_administer",
        "restoring drafts and approvals needs the admin token or the role administer"
    );
    (role == AdminRole::Administer).then_some(()).ok_or(ApiError::Forbidden { why })
}

/// A warning if the drafts of a batch would exceed a limit of drafts.
pub fn limit_warning(configs: &ScopedConfigs, import: &CheckedImport) -> Option<Message> {
    let node = &configs.node;
    let mut entries = import.taken();
    entries.retain(|it| it.draft().is_some());
    let put = ConfigCommand::PutAll { entries, overwrite: true };
    let write = ConfigWrite::new(put, ConfigAuthor::default(), node.wall_ms());
    match import.store.result_with_records(&write, node.facts().configs.memory_limit) {
        Err(why @ (ConfigRefusal::TooManyDrafts { .. } | ConfigRefusal::DraftsTooLarge { .. })) => {
            Some(message!("import_drafts_no_room", "not all drafts fit: {why}", why))
        }
        _ => None,
    }
}
