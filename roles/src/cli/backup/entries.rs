//! Restores the config entries of a backup, with their gray versions, drafts and approvals.

use rollcall_admin::config_store::record::ConfigRecord;
use rollcall_base::admin_api::import_report::ImportAction;
use rollcall_base::admin_client::Error as StatusError;
use rollcall_base::output::warn;
use rollcall_core::config_store::size_warning;

use crate::cli::args::OnConflict;
use crate::cli::client::CommandClient;
use crate::cli::config_store::gray;
use crate::cli::config_store::upload::{self, UploadMode};

/// The records that the caller may restore, with the drafts last.
pub(super) struct RestoredEntries {
    pub(super) records: Vec<ConfigRecord>,
    pub(super) mode: UploadMode,
}

impl RestoredEntries {
    /// Fails if the cluster would refuse a record midway because of too many gray versions.
    pub(super) fn check(
        client: &CommandClient,
        mut records: Vec<ConfigRecord>,
    ) -> Result<Self, StatusError> {
        gray::check_room(client, &records)?;
        records.sort_by_key(|it| it.draft.is_some());
        let has_reviews = records.iter().any(|it| it.draft.is_some() || it.approval.is_some());
        // An import refuses these, but an earlier release may have stored one.
        let has_oversized = records.iter().any(|it| size_warning(&it.content).is_some());
        if (has_reviews || has_oversized) && may_restore_reviews(client)? {
            return Ok(Self { records, mode: UploadMode::Restore });
        }
        if has_reviews {
            warn(
                "drafts and approvals are left out; they need the admin token or the role administer",
            );
            records.retain(|it| it.draft.is_none());
        }
        Ok(Self { records, mode: OnConflict::Overwrite.into() })
    }

    /// Returns their number, as a part of the confirmation.
    pub(super) fn store(&self, client: &CommandClient) -> Result<String, StatusError> {
        let stored = upload::store(client, &self.records, self.mode)?;
        let actions = self.records.iter().zip(stored.actions);
        let replaced =
            actions.filter(|(it, action)| it.draft.is_none() && *action == ImportAction::Overwrite);
        if let count @ 1.. = replaced.count() {
            warn(&format!(
                "existing config entries were replaced, and their listeners notified: {count}"
            ));
        }
        Ok(count_of(&Vec::from_iter(&self.records)))
    }
}

fn may_restore_reviews(client: &CommandClient) -> Result<bool, StatusError> {
    let path = upload::path(UploadMode::Restore) + "&dryRun=true";
    match client.send("POST", &path, r#"{"configs":[]}"#)? {
        response if response.status == 403 => Ok(false),
        response => response.accept(client, &path).map(|_| true),
    }
}

/// Such as `3 config entries plus 1 draft`.
pub(super) fn count_of(records: &[&ConfigRecord]) -> String {
    let drafts = records.iter().filter(|it| it.draft.is_some()).count();
    let entries = match records.len() - drafts {
        1 => "1 config entry".to_owned(),
        count => format!("{count} config entries"),
    };
    match drafts {
        0 => entries,
        1 => entries + " plus 1 draft",
        count => format!("{entries} plus {count} drafts"),
    }
}
