//! The drafts that a caller may know of: its own, and those that it may review.

use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::config_store::{ConfigEntry, ConfigKey, Draft, Review};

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
    /// Its base and its revision, if the caller may read the entry.
    pub fn secrets(&self) -> Option<&Draft> {
        self.entry.readable()?.draft()
    }

    /// The warnings about publishing it. Without the permission to read, they concern only the draft itself.
    pub async fn warnings(&self, configs: &ScopedConfigs) -> Vec<String> {
        let (draft, ordinary) = (self.entry.readable(), self.ordinary.clone());
        let checked = match draft {
            Some(draft) => Arc::new(draft.promoted(ordinary.as_deref(), 0)),
            None => Arc::clone(&self.entry.entry),
        };
        let mut warnings = configs.warnings(std::slice::from_ref(&checked)).await;
        if let Some(mut why) = draft.and_then(|it| outdated_warning(it, ordinary.as_deref())) {
            if self.is_own {
                let md5 = ordinary.as_deref().map_or("", ConfigEntry::md5);
                why += &format!(
                    "; merge that change, and propose again with --base-md5={md5} (baseMd5 over HTTP)"
                );
            }
            warnings.push(why);
        }
        match background::run(move || side_effects::warnings(ordinary.as_deref(), &checked)).await {
            Ok(found) => warnings.extend(found),
            Err(_) => warnings.push("the node is too busy to check the draft".to_owned()),
        }
        warnings
    }
}
