//! Why a write of config entries is refused.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::percent::Percent;
use crate::limits;

const UNPREPARED: &str = "the config store is not prepared for this change yet; retry";

/// The number of entries that a command added, changed or removed, or why it was refused.
pub type ConfigResult = Result<usize, ConfigRefusal>;

/// Why a command was refused. The store is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ConfigRefusal {
    /// The entry is not as the command expects it.
    #[error("compare-and-set failed: the config entry has changed since it was read")]
    Conflict,
    /// A part of the command is too large.
    #[error("{part} of {bytes} bytes: limit is {limit}")]
    TooLarge {
        part: ConfigPart,
        /// Its size.
        bytes: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The maximum number of entries is reached.
    #[error("the config store is full: the limit of {limit} entries is reached")]
    TooManyEntries {
        /// The maximum number of entries.
        limit: usize,
    },
    /// The content of all entries would be too large.
    #[error("the config store is full: its content would exceed the limit of {limit} bytes")]
    TooManyBytes {
        /// The limit in bytes.
        limit: usize,
    },
    /// Only in the stored results of batches.
    #[error("{UNPREPARED}")]
    NotSupportedByAllNodes { nodes: String },
    /// The node's configuration does not allow writes.
    #[error("config entries cannot be changed on this node: [nacos] config_api is false")]
    Disabled,
    /// The entries would take more memory than a node has for them.
    #[error(
        "the config store is full: it would take more than the {limit} bytes that the memory budget of the smallest node leaves for it; delete entries or add memory"
    )]
    OutOfMemory {
        /// The limit in bytes.
        limit: usize,
    },
    /// Only in the stored results of batches.
    #[error("{UNPREPARED}")]
    NotUpgraded { nodes: String },
    /// The write has arrived before [`crate::MetaCommand::UseRecords`].
    #[error("{UNPREPARED}")]
    GrayNotSupported { nodes: String },
    /// The entry has the maximum number of gray versions.
    #[error("the config entry has reached the limit of {limit} gray versions; stop one first")]
    TooManyGrayVersions {
        /// The maximum number of gray versions.
        limit: usize,
    },
    /// The write has arrived before [`crate::MetaCommand::UseExtendedRecords`].
    #[error("{UNPREPARED}")]
    NotExtended,
    /// A percentage can only be raised.
    #[error(
        "the gray release already selects {current} of the clients; to select fewer, publish its content again with a lower percentage"
    )]
    LowerPercentage {
        /// The percentage that it has.
        current: Percent,
    },
    /// The reviewer is the author.
    #[error("authors cannot approve their own drafts; ask another user who may write the entry")]
    OwnDraft,
    /// An approval would replace a gray version.
    #[error("the config entry already has this gray release; promote or stop it first")]
    GrayReleaseRunning,
    /// The maximum number of drafts is reached.
    #[error("{scope} has reached the limit of {limit} drafts; approve or withdraw one first")]
    TooManyDrafts {
        scope: DraftScope,
        /// The maximum number of drafts.
        limit: usize,
    },
    /// The drafts would take too much memory.
    #[error("the drafts of {scope} would take {bytes} bytes: limit is {limit}")]
    DraftsTooLarge {
        scope: DraftScope,
        /// Their size with the further draft.
        bytes: usize,
        /// The maximum size.
        limit: usize,
    },
    /// Unused. It holds an index of link protocol 16.
    #[error("{why}")]
    #[serde(rename = "OlderNodes")]
    Retired { why: String },
}

/// The drafts that share a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DraftScope {
    Author,
    Entry,
    Store,
}

impl fmt::Display for DraftScope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Author => "this author",
            Self::Entry => "this config entry",
            Self::Store => "the config store",
        })
    }
}

/// A part of a command that has a size limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigPart {
    /// The content of an entry.
    Content,
    Key,
    /// Its type.
    Kind,
    /// Its application name.
    App,
    Description,
    /// An MD5.
    Md5,
    /// The whole command.
    Command,
    /// The search labels of an entry.
    Tags,
    /// Its encrypted data key.
    DataKey,
    BetaAddresses,
    /// The name of an author or a reviewer.
    UserName,
    /// The note of a draft, or the comment of a review.
    Comment,
    /// The revision of a draft.
    Revision,
}

impl ConfigPart {
    /// Checks the size of this part.
    pub fn check(self, bytes: usize) -> Result<(), ConfigRefusal> {
        let limit = match self {
            Self::Content => limits::CONFIG_CONTENT_BYTES_MAX,
            Self::Key => {
                limits::CONFIG_NAMESPACE_BYTES_MAX
                    + limits::CONFIG_GROUP_BYTES_MAX
                    + limits::CONFIG_DATA_ID_BYTES_MAX
            }
            Self::Kind => limits::CONFIG_KIND_BYTES_MAX,
            Self::App => limits::CONFIG_APP_BYTES_MAX,
            Self::Description => limits::CONFIG_DESCRIPTION_BYTES_MAX,
            Self::Md5 => MD5_HEX_BYTES,
            Self::Command => limits::CONFIG_COMMAND_BYTES_MAX,
            Self::Tags => limits::CONFIG_TAGS_BYTES_MAX,
            Self::DataKey => limits::CONFIG_DATA_KEY_BYTES_MAX,
            Self::BetaAddresses => limits::CONFIG_BETA_ADDRESSES_BYTES_MAX,
            Self::UserName => limits::NAME_BYTES_MAX,
            Self::Comment => limits::CONFIG_COMMENT_BYTES_MAX,
            Self::Revision => REVISION_HEX_BYTES,
        };
        if bytes > limit {
            let part = self;
            return Err(ConfigRefusal::TooLarge { part, bytes, limit });
        }
        Ok(())
    }
}

/// The length of an MD5 in hexadecimal.
pub(super) const MD5_HEX_BYTES: usize = 32;
/// The length of a revision in hexadecimal.
pub(super) const REVISION_HEX_BYTES: usize = 40;

impl fmt::Display for ConfigPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Content => "config content",
            Self::Key => "config key",
            Self::Kind => "config type",
            Self::App => "application name",
            Self::Description => "description",
            Self::Md5 => "MD5",
            Self::Tags => "config tags",
            Self::DataKey => "encrypted data key",
            Self::BetaAddresses => "list of beta addresses",
            Self::UserName => "user name",
            Self::Comment => "comment",
            Self::Revision => "draft revision",
            Self::Command => "batch of config entries",
        })
    }
}

/// Why a node can neither serve an entry nor report it absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "this node does not know yet whether the write of this config entry was committed; retry, or use another node"
)]
pub struct UnconfirmedEntry;

impl ConfigRefusal {
    /// The refusal of a write that arrives before the store uses records.
    pub fn without_records() -> Self {
        let nodes = "the cluster has not been prepared for them yet; retry".to_owned();
        Self::GrayNotSupported { nodes }
    }
}
