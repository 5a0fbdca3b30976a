//! Drafts: content that a user has proposed for an entry, and that no client receives.
//!
//! A draft is stored like a gray version whose rule matches nobody. Each author has at most one for an
//! entry. Drafts are not in the history; the content that an approval publishes carries an [`Approval`].

use data_encoding::HEXLOWER;
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

use super::refusal::{ConfigPart, ConfigRefusal, REVISION_HEX_BYTES};
use crate::limits;
use rollcall_protocol::model::names::Name;

/// The encoded size of a draft or an approval, apart from its texts.
pub(super) const OVERHEAD_BYTES: usize = 64;

/// What is known about a draft besides its content.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Draft {
    author: Name,
    note: Name,
    base: Name,
    revision: Name,
    rejection: Option<Review>,
}

/// Who has approved or rejected a draft, and why.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Review {
    pub reviewer: Name,
    /// It may be empty.
    pub comment: Name,
}

/// The origin of content that was published from a draft.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Approval {
    /// The author of the draft.
    pub author: Name,
    pub review: Review,
}

impl Draft {
    /// A draft that proposes these texts: the content and the attributes.
    pub(super) fn new(author: &str, note: &str, base: &str, proposed: &[&str]) -> Self {
        let revision =
            revision_of([author, note, base].into_iter().chain(proposed.iter().copied()));
        Self {
            author: author.into(),
            note: note.into(),
            base: base.into(),
            revision,
            rejection: None,
        }
    }

    pub(super) fn rejected(&self, review: Review) -> Self {
        let revision = revision_of([self.revision(), &review.reviewer, &review.comment]);
        Self { revision, rejection: Some(review), ..self.clone() }
    }

    pub fn author(&self) -> &str {
        &self.author
    }

    /// The author's explanation, or an empty text.
    pub fn note(&self) -> &str {
        &self.note
    }

    /// The MD5 of the ordinary content that the author started from. Empty if there was none.
    pub fn base(&self) -> &str {
        &self.base
    }

    /// A SHA-256 hash of all that a reviewer sees of the draft. An MD5 would let an author exchange
    /// the content after the review. It is as secret as the content and its base.
    pub fn revision(&self) -> &str {
        &self.revision
    }

    pub fn rejection(&self) -> Option<&Review> {
        self.rejection.as_ref()
    }

    /// Whether it waits for a review.
    pub fn is_waiting(&self) -> bool {
        self.rejection.is_none()
    }

    /// Includes room for a review, so that none fails for lack of memory.
    pub(super) fn bytes(&self) -> usize {
        let review = limits::NAME_BYTES_MAX + limits::CONFIG_COMMENT_BYTES_MAX;
        let texts = self.author.len() + self.note.len() + self.base.len() + self.revision.len();
        texts + review + OVERHEAD_BYTES
    }

    pub(super) fn check_sizes(&self) -> Result<(), ConfigRefusal> {
        ConfigPart::UserName.check(self.author.len())?;
        ConfigPart::Comment.check(self.note.len())?;
        ConfigPart::Md5.check(self.base.len())?;
        ConfigPart::Revision.check(self.revision.len())?;
        self.rejection.iter().try_for_each(Review::check_sizes)
    }
}

impl std::fmt::Debug for Draft {
    /// Omits the hashes, because a short secret can be guessed from them.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Draft").field("author", &self.author).finish_non_exhaustive()
    }
}

impl Review {
    pub(super) fn bytes(&self) -> usize {
        self.reviewer.len() + self.comment.len()
    }

    pub(super) fn check_sizes(&self) -> Result<(), ConfigRefusal> {
        ConfigPart::UserName.check(self.reviewer.len())?;
        ConfigPart::Comment.check(self.comment.len())
    }
}

impl Approval {
    pub(super) fn bytes(&self) -> usize {
        self.author.len() + self.review.bytes() + OVERHEAD_BYTES
    }

    pub(super) fn check_sizes(&self) -> Result<(), ConfigRefusal> {
        ConfigPart::UserName.check(self.author.len())?;
        self.review.check_sizes()
    }
}

fn revision_of<'a>(parts: impl IntoIterator<Item = &'a str>) -> Name {
    let mut hash = Sha256::new();
    for part in parts {
        hash.update(part);
        // UTF-8 never contains this byte.
        hash.update([0xff]);
    }
    HEXLOWER.encode(&hash.finalize()[..REVISION_HEX_BYTES / 2]).into()
}
