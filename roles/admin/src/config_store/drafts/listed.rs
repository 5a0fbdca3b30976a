//! The drafts that a caller may know of: its own, and those that it may review.

use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::auth::AccessKey;
use rollcall_meta_core::cluster_settings::draft_ends::DraftEnd;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, Draft, Review};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;

use super::{REVIEW_DENIED, no_such_draft, outdated_warning, side_effects};
use crate::config_store::{ListedEntry, ScopedConfigs, read};
use crate::operations::config_checks::background;

/// A draft as a list shows it. Its content, base and revision need the permission to read the entry.
pub struct ListedDraft {
    pub entry: ListedEntry,
    pub author: String,
    pub note: String,
    pub rejection: Option<Review>,
    pub is_own: bool,
    /// Whether it waits for a review that the caller can give.
    pub is_awaited: bool,
    /// The entry's ordinary version, if the caller may read it.
    pub ordinary: Option<Arc<ConfigEntry>>,
}

impl ScopedConfigs {
    /// How the caller's drafts have ended since a time, unless it has a new one for the entry.
    pub fn own_draft_ends(&self, since_ms: u64) -> Vec<DraftEnd> {
        let mut ends = DraftEnd::of_author(&self.node.meta(), &self.author.name, since_ms);
        ends.retain(|it| {
            self.sees_end(it) && self.node.configs().draft(&it.key, &it.author).is_none()
        });
        ends
    }

    /// How the last draft of an author for an entry has ended.
    pub fn draft_end(&self, key: &ConfigKey, author: &str) -> Option<DraftEnd> {
        DraftEnd::find(&self.node.meta(), key, author).filter(|it| self.sees_end(it))
    }

    /// A new user does not inherit the drafts of an earlier one with its name.
    fn sees_end(&self, end: &DraftEnd) -> bool {
        let created_ms =
            AccessKey::find(&self.node.meta(), &end.author).map_or(0, |it| it.generation());
        self.may_review(&end.key)
            || self.is_author(&end.author) && self.may_propose(&end.key) && created_ms <= end.at_ms
    }

    /// All drafts that the caller may know of, by key and author.
    pub fn drafts(&self) -> Vec<ListedDraft> {
        self.node.configs().iter_drafts().filter_map(|it| self.listed_draft(it)).collect()
    }

    /// The draft of one author.
    pub fn draft(&self, key: &ConfigKey, author: &str) -> Result<ListedDraft, ApiError> {
        self.listed_draft(&self.stored_draft(key, author)?).ok_or(REVIEW_DENIED)
    }

    pub(super) fn stored_draft(
        &self,
        key: &ConfigKey,
        author: &str,
    ) -> Result<Arc<ConfigEntry>, ApiError> {
        if !self.is_author(author) && !self.may_review(key) {
            return Err(REVIEW_DENIED);
        }
        read(&*self.node, |it| it.draft(key, author).cloned())?
            .ok_or_else(|| no_such_draft(key, author))
    }

    pub(super) fn listed_draft(&self, entry: &Arc<ConfigEntry>) -> Option<ListedDraft> {
        let (key, draft) = (entry.key(), entry.draft()?);
        let (is_own, may_review) = (self.is_author(draft.author()), self.may_review(key));
        (is_own || may_review).then(|| ListedDraft {
            entry: ListedEntry::new(entry, self),
            author: draft.author().to_owned(),
            note: draft.note().to_owned(),
            rejection: draft.rejection().cloned(),
            is_own,
            is_awaited: draft.is_waiting() && !is_own && may_review,
            ordinary: self.node.configs().get(key).filter(|_| self.may_read(key)).cloned(),
        })
    }

    pub(super) fn is_author(&self, author: &str) -> bool {
        *self.author.name == *author && !self.shares_token_name
    }

    /// Whether the caller may approve and reject the drafts of others. A review shows the content.
    pub(super) fn may_review(&self, key: &ConfigKey) -> bool {
        self.may_write(key) && self.may_read(key) && !self.shares_token_name
    }
}

impl ListedDraft {
    /// Whether the entry has changed since the draft was begun, as far as the caller may know.
    pub fn is_outdated(&self) -> bool {
        self.entry.readable().and_then(|it| it.is_outdated(self.ordinary.as_deref())) == Some(true)
    }

    /// Its base and its revision, if the caller may read the entry.
    pub fn secrets(&self) -> Option<&Draft> {
        self.entry.readable()?.draft()
    }

    /// The warnings about publishing it. Without the permission to read, they concern only the draft itself.
    pub async fn warnings(&self, configs: &ScopedConfigs) -> Vec<Message> {
        let (draft, ordinary) = (self.entry.readable(), self.ordinary.clone());
        let checked = match draft {
            Some(draft) => Arc::new(draft.promoted(ordinary.as_deref(), 0)),
            None => Arc::clone(&self.entry.entry),
        };
        let mut warnings = configs.warnings(std::slice::from_ref(&checked)).await;
        if let Some(mut why) = draft.and_then(|it| outdated_warning(it, ordinary.as_deref())) {
            if self.is_own {
                let md5 = ordinary.as_deref().map_or("", ConfigEntry::md5);
                why = message!(
                    "draft_needs_merge",
                    "{why}; merge that change, and propose again with --base-md5={md5} (baseMd5 over HTTP)",
                    why,
                    md5
                );
            }
            warnings.push(why);
        }
        match background::run(move || side_effects::warnings(ordinary.as_deref(), &checked)).await {
            Ok(found) => warnings.extend(found),
            Err(_) => warnings
                .push(message!("draft_check_busy", "the node is too busy to check the draft")),
        }
        warnings
    }
}
