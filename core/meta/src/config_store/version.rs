//! The versions of config entries.
//!
//! The replicated state only counts them. Each node derives the same versions from the commands, and
//! keeps them on its disk.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::draft::Approval;
use super::entry::ConfigEntry;
use super::key::ConfigKey;
use super::write::ConfigAuthor;
use rollcall_protocol::model::names::Name;

/// The end of a store's history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HistoryCursor {
    /// A random number that tells this history from that of another registry.
    pub history: u64,
    /// The id of the latest version, or 0.
    pub last_id: u64,
}

/// One change of one entry. It has both sides, so it can be undone after all earlier ones have expired.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigVersion {
    /// Counts the changes of all entries, from 1. It is the same on every node.
    pub id: u64,
    /// The entry's key.
    pub key: ConfigKey,
    /// The time of the change, in Unix milliseconds.
    pub at_ms: u64,
    /// Who has made it.
    pub author: ConfigAuthor,
    /// `None` if it created the entry.
    pub before: Option<Arc<ConfigEntry>>,
    /// `None` if it deleted the entry.
    pub after: Option<Arc<ConfigEntry>>,
}

/// A [`ConfigVersion`] without content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionSummary {
    pub id: u64,
    /// The entry's key.
    pub key: ConfigKey,
    /// The time of the change, in Unix milliseconds.
    pub at_ms: u64,
    /// Who has made it.
    pub author: ConfigAuthor,
    /// `None` if it created the entry.
    pub before: Option<EntrySummary>,
    /// `None` if it deleted the entry.
    pub after: Option<EntrySummary>,
    /// The name of the gray version that it changed, or an empty text. Release 0.5.0 lacks the
    /// field, so it is stored beside the encoding of the others.
    #[serde(skip)]
    pub gray_name: Name,
    /// See [`ConfigVersion::approval`]. It is stored after the gray name.
    #[serde(skip)]
    pub approval: Option<Approval>,
}

/// An entry without its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntrySummary {
    /// The MD5 of the content.
    pub md5: Name,
    /// The size of the content.
    pub bytes: usize,
    /// The application.
    pub app: Name,
}

/// Selects a page of versions, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionQuery {
    /// `None` selects the versions of all entries.
    pub key: Option<ConfigKey>,
    /// Selects only lower ids.
    pub below: Option<u64>,
    /// The number of versions before the page.
    pub skip: usize,
    /// The size of the page, up to [`crate::limits::CONFIG_VERSIONS_PAGE_MAX`].
    pub limit: usize,
    /// Whether to set [`VersionPage::may_lack_later`], which reads all later versions.
    pub checks_gaps: bool,
    /// Whether to include the versions from before the deletion of a namespace, for a reader of all entries.
    pub includes_former: bool,
}

/// The result of a [`VersionQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct VersionPage {
    /// The number of versions of the entry, or of all entries, whatever their ids.
    pub total: usize,
    /// The page.
    pub versions: Vec<VersionSummary>,
    /// The node has missed a version between the first of the page and `below`.
    pub may_lack_later: bool,
}

impl VersionSummary {
    /// Leaves out what could give a content away: its MD5, its size, and the comment of an approval.
    pub fn purged(self) -> Self {
        let blank = |it: EntrySummary| EntrySummary { md5: Name::default(), bytes: 0, ..it };
        let (before, after) = (self.before.map(blank), self.after.map(blank));
        let mut approval = self.approval;
        approval.iter_mut().for_each(|it| it.review.comment = Name::default());
        Self { before, after, approval, ..self }
    }

    /// Whether an administrator has deleted the contents.
    pub fn is_purged(&self) -> bool {
        self.before.iter().chain(&self.after).any(|it| it.md5.is_empty())
    }
}

impl ConfigVersion {
    /// The name of the gray version that it changed, or an empty text.
    pub fn gray_name(&self) -> &str {
        self.before.as_ref().or(self.after.as_ref()).map_or("", |it| it.gray_name())
    }

    /// Who has proposed and approved the content, if the change has published that of a draft.
    pub fn approval(&self) -> Option<&Approval> {
        let after = self.after.as_ref()?;
        after.approval().filter(|_| self.before.as_ref().is_none_or(|it| it.md5() != after.md5()))
    }

    /// Leaves out the content.
    pub fn summary(&self) -> VersionSummary {
        let of = |entry: &ConfigEntry| EntrySummary {
            md5: entry.md5().into(),
            bytes: entry.content().len(),
            app: entry.attributes().app.clone(),
        };
        VersionSummary {
            id: self.id,
            key: self.key.clone(),
            at_ms: self.at_ms,
            author: self.author.clone(),
            before: self.before.as_deref().map(of),
            after: self.after.as_deref().map(of),
            gray_name: self.gray_name().into(),
            approval: self.approval().cloned(),
        }
    }
}
