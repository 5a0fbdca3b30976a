//! Drafts for operators: their proposal, approval, rejection and withdrawal.

mod listed;
pub mod side_effects;

use std::sync::Arc;

use rollcall_base::http::reply::ApiError;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::ANONYMOUS;
use rollcall_meta_core::cluster_settings::draft_ends::DraftEnd;
use rollcall_meta_core::config_store::{
    ConfigCommand, ConfigCondition, ConfigEntry, ConfigKey, ConfigPart, Draft, DraftChange,
    GrayRule, Review,
};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};

use super::{ConfigEdit, ConfigEditor, find, invalid, record};
use crate::operations::settings;

pub use listed::ListedDraft;

const UNNAMED: ApiError = ApiError::Forbidden {
    why: message!(
        "draft_needs_identity",
        "drafts record their author and their reviewer, so they need a user, an access key or the admin token"
    ),
};
const AMBIGUOUS: ApiError = ApiError::Forbidden {
    why: message!(
        "draft_author_ambiguous",
        "a user named `admin token` cannot use drafts, because those of the admin token have that author"
    ),
};
const REVIEW_DENIED: ApiError = ApiError::Forbidden {
    why: message!(
        "draft_needs_reviewer",
        "reviewing a draft needs the admin token, the role administer, or a key whose --read-config and --write-config match the entry"
    ),
};

/// A reviewer's decision about one revision of a draft.
pub struct Verdict<'a> {
    pub key: &'a ConfigKey,
    pub author: &'a str,
    pub revision: &'a str,
    pub comment: &'a str,
}

/// A warning if an approval would undo a change of the ordinary content.
pub fn outdated_warning(draft: &ConfigEntry, ordinary: Option<&ConfigEntry>) -> Option<Message> {
    let change = super::gray::change_of(ordinary);
    draft.is_outdated(ordinary)?.then(|| {
        message!(
            "draft_outdated",
            "the entry has {change} since its author began the draft, and an approval undoes that",
            change
        )
    })
}

impl ConfigEdit {
    /// What the edit proposes in place of the author's `previous` draft, whose data key stays with its content.
    pub fn prepare_proposal(
        &mut self,
        key: &ConfigKey,
        [ordinary, previous]: [Option<&ConfigEntry>; 2],
        now_ms: u64,
    ) -> Result<ConfigEntry, ApiError> {
        self.seal(key, &Vec::from_iter(ordinary.into_iter().chain(previous)))?;
        if let Some(previous) = previous.filter(|it| *it.content() == self.content) {
            self.data_key.get_or_insert_with(|| previous.data_key().to_owned());
        }
        self.to_entry(key, ordinary.or(previous), now_ms)
    }
}

impl ConfigEditor<'_> {
    /// Creates or replaces the caller's draft for an entry, and returns it. The condition of `edit` applies
    /// to that draft, and its origin is the base. Without one, the base stays, because the author need not
    /// have merged anything.
    pub async fn propose(
        &self,
        key: &ConfigKey,
        mut edit: ConfigEdit,
        note: &str,
    ) -> Result<ListedDraft, ApiError> {
        self.configs.check_propose(key)?;
        self.check_condition(key, &edit.expected)?;
        let author = self.user()?;
        if edit.gray.is_some() {
            return Err(invalid(message!(
                "draft_selects_no_clients",
                "a draft selects no clients; its reviewer can start a gray release"
            )));
        }
        record::check_base(edit.origin.as_deref().unwrap_or_default()).map_err(invalid)?;
        settings::require_current(self.node).await?;
        let (ordinary, previous) =
            (find(self.node, key).ok(), self.configs.stored_draft(key, author).ok());
        let mut entry = edit.prepare_proposal(
            key,
            [ordinary.as_deref(), previous.as_deref()],
            self.node.wall_ms(),
        )?;
        if edit.data_key.is_none() && self.configs.may_read(key) {
            entry = self.node.configs().with_known_data_key(entry);
        }
        if let Some(ordinary) = &ordinary {
            self.check_proposed_change(ordinary, &edit, &entry)?;
        }
        let current = ordinary.as_deref().map_or("", ConfigEntry::md5);
        let kept =
            previous.as_deref().filter(|it| it.md5() != current).and_then(ConfigEntry::draft);
        let base = edit.origin.as_deref().or(kept.map(Draft::base)).unwrap_or(current);
        let draft = entry.into_draft(author, note.trim(), base);
        let draft = Arc::new(draft.map_err(|it| invalid(it.to_message()))?);
        let expected = match edit.expected {
            ConfigCondition::Any => ConfigCondition::still(previous.as_deref()),
            given => given,
        };
        let conflict = message!(
            "draft_own_changed",
            "your draft for {key} was created, edited or reviewed meanwhile",
            key
        );
        let put = ConfigCommand::Put { entry: Arc::clone(&draft), expected };
        self.commit(self.write(put), &conflict).await?;
        self.configs.listed_draft(&draft).ok_or(REVIEW_DENIED)
    }

    fn check_proposed_change(
        &self,
        ordinary: &ConfigEntry,
        edit: &ConfigEdit,
        proposed: &ConfigEntry,
    ) -> Result<(), ApiError> {
        let key = ordinary.key();
        // Without the permission to read, the answer must not confirm a guess.
        let may_read = self.configs.may_read(key);
        let is_changed = match may_read {
            true => {
                (ordinary.attributes(), ordinary.tags()) != (proposed.attributes(), proposed.tags())
            }
            false => {
                [&edit.kind, &edit.app, &edit.description, &edit.tags].iter().any(|it| it.is_some())
            }
        };
        if is_changed {
            return Err(invalid(message!(
                "draft_content_only",
                "{key} exists, so a draft can change only its content, and not its type, application, description or search tags",
                key
            )));
        }
        if may_read && ordinary.content() == proposed.content() {
            return Err(invalid(message!(
                "draft_without_change",
                "{key} already has this content",
                key
            )));
        }
        Ok(())
    }

    /// Publishes a draft to all clients, or to those that `rule` selects, and returns the warnings.
    ///
    /// `replaced` is the MD5 of the ordinary content that the reviewer has seen, which is empty for none.
    /// Without it, the entry must still have the draft's base.
    pub async fn approve_draft(
        &self,
        verdict: &Verdict<'_>,
        replaced: Option<&str>,
        rule: Option<GrayRule>,
    ) -> Result<Vec<Message>, ApiError> {
        let (draft, review) = self.begin_review(verdict).await?;
        let (key, ordinary) = (verdict.key, find(self.node, verdict.key).ok());
        let current = ordinary.as_deref().map_or("", ConfigEntry::md5);
        let why = match replaced {
            Some(seen) => (!seen.eq_ignore_ascii_case(current))
                .then(|| message!("draft_entry_changed", "{key} has changed since the review; review the draft again", key)),
            None => outdated_warning(&draft, ordinary.as_deref()).map(|why| {
                message!("draft_needs_comparison", "{why}; compare them with `rollcall config draft show`, and pass --replaces-md5 (replacesMd5 over HTTP)", why)
            }),
        };
        why.map_or(Ok(()), |why| Err(ApiError::Conflict { why }))?;
        let published = draft.promoted(None, 0).with_gray(rule.clone());
        let at_ms = self.node.wall_ms();
        let change = DraftChange::Approve { review, replaced: current.into(), rule, at_ms };
        self.change_draft(key, verdict.author, ConfigCondition::still(Some(&draft)), change)
            .await?;
        Ok(Vec::from_iter(self.configs.missed_clients(&published)))
    }

    /// Returns a draft to its author.
    pub async fn reject_draft(&self, verdict: &Verdict<'_>) -> Result<(), ApiError> {
        let (draft, review) = self.begin_review(verdict).await?;
        let expected = ConfigCondition::still(Some(&draft));
        self.change_draft(verdict.key, verdict.author, expected, DraftChange::Reject(review)).await
    }

    /// Removes a draft, which must have the revision if one is given. Its author and its reviewers may do that.
    pub async fn withdraw_draft(
        &self,
        key: &ConfigKey,
        author: &str,
        revision: Option<&str>,
    ) -> Result<(), ApiError> {
        if self.configs.is_author(author) {
            self.configs.check_propose(key)?;
        } else if !self.configs.may_review(key) {
            return Err(REVIEW_DENIED);
        }
        let expected = revision.map_or(ConfigCondition::Any, |it| {
            ConfigCondition::Revision(it.to_ascii_lowercase().into())
        });
        self.check_condition(key, &expected)?;
        settings::require_current(self.node).await?;
        self.configs.stored_draft(key, author)?;
        self.change_draft(key, author, expected, DraftChange::Withdraw).await
    }

    /// Checks the reviewer, and returns the draft if it is still as reviewed.
    async fn begin_review(
        &self,
        verdict: &Verdict<'_>,
    ) -> Result<(Arc<ConfigEntry>, Review), ApiError> {
        let Verdict { key, author, revision, comment } = *verdict;
        if !self.configs.may_review(key) {
            return Err(REVIEW_DENIED);
        } else if self.user()? == author {
            let why = message!(
                "draft_own_review",
                "authors cannot review their own drafts; ask another user who may write the entry"
            );
            return Err(ApiError::Forbidden { why });
        }
        let comment = comment.trim();
        ConfigPart::Comment.check(comment.len()).map_err(|it| invalid(it.to_message()))?;
        settings::require_current(self.node).await?;
        let entry = self.configs.stored_draft(key, author)?;
        let why = match entry.draft().map(|it| (it.rejection(), it.revision())) {
            Some((None, current)) if current.eq_ignore_ascii_case(revision) => {
                return Ok((
                    entry,
                    Review { reviewer: self.author.name.clone(), comment: comment.into() },
                ));
            }
            Some((Some(review), _)) => {
                message!(
                    "draft_was_rejected",
                    "{reviewer} has rejected the draft of {author} for {key}",
                    reviewer = review.reviewer,
                    author,
                    key
                )
            }
            _ => message!(
                "draft_changed",
                "the draft of {author} for {key} has changed since the review; review it again",
                author,
                key
            ),
        };
        Err(ApiError::Conflict { why })
    }

    async fn change_draft(
        &self,
        key: &ConfigKey,
        author: &str,
        expected: ConfigCondition,
        change: DraftChange,
    ) -> Result<(), ApiError> {
        let conflict = message!(
            "draft_race",
            "someone else was first: the draft of {author} was edited, reviewed or withdrawn, or {key} has changed",
            author,
            key
        );
        let is_approved = matches!(change, DraftChange::Approve { .. });
        let is_end = is_approved || change == DraftChange::Withdraw;
        let change = Box::new(change);
        let command =
            ConfigCommand::Draft { key: key.clone(), author: author.into(), expected, change };
        if self.commit(self.write(command), &conflict).await? == 0 {
            return Err(no_such_draft(key, author));
        }
        if is_end {
            self.record_draft_end(key, author, is_approved).await;
        }
        Ok(())
    }

    /// The draft has ended, whether or not its author learns of it.
    pub(super) async fn record_draft_end(&self, key: &ConfigKey, author: &str, is_approved: bool) {
        let (by, at_ms) = (self.author.name.clone(), self.node.wall_ms());
        let end = DraftEnd { key: key.clone(), author: author.into(), is_approved, by, at_ms };
        let _ =
            settings::change(self.node, |state: &MetaState| Ok(Ok(Some(end.command(state))))).await;
    }

    fn user(&self) -> Result<&str, ApiError> {
        if self.configs.shares_token_name {
            return Err(AMBIGUOUS);
        }
        Some(self.author.name.as_str()).filter(|it| !["", ANONYMOUS].contains(it)).ok_or(UNNAMED)
    }
}

fn no_such_draft(key: &ConfigKey, author: &str) -> ApiError {
    let why = message!(
        "no_draft",
        "no draft of {author} for {key}; it may have been approved or withdrawn",
        author,
        key
    );
    ApiError::NoSuchItem { why }
}
