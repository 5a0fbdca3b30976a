//! Why a write of config entries is refused.

use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use serde::{Deserialize, Serialize};

use super::percent::Percent;
use crate::limits;

/// The number of entries that a command added, changed or removed, or why it was refused.
pub type ConfigResult = Result<usize, ConfigRefusal>;

/// Why a command was refused. The store is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{}", self.to_message())]
pub enum ConfigRefusal {
    /// The entry is not as the command expects it.
    Conflict,
    /// A part of the command is too large.
    TooLarge {
        part: ConfigPart,
        /// Its size.
        bytes: usize,
        /// The maximum size.
        limit: usize,
    },
    /// The maximum number of entries is reached.
    TooManyEntries {
        /// The maximum number of entries.
        limit: usize,
    },
    /// The content of all entries would be too large.
    TooManyBytes {
        /// The limit in bytes.
        limit: usize,
    },
    /// Only in the stored results of batches.
    NotSupportedByAllNodes { nodes: String },
    /// The node's configuration does not allow writes.
    Disabled,
    /// The entries would take more memory than a node has for them.
    OutOfMemory {
        /// The limit in bytes.
        limit: usize,
    },
    /// Only in the stored results of batches.
    NotUpgraded { nodes: String },
    /// The write has arrived before [`crate::MetaCommand::UseRecords`].
    GrayNotSupported { nodes: String },
    /// The entry has the maximum number of gray versions.
    TooManyGrayVersions {
        /// The maximum number of gray versions.
        limit: usize,
    },
    /// The write has arrived before [`crate::MetaCommand::UseExtendedRecords`].
    NotExtended,
    /// A percentage can only be raised.
    LowerPercentage {
        /// The percentage that it has.
        current: Percent,
    },
    /// The reviewer is the author.
    OwnDraft,
    /// An approval would replace a gray version.
    GrayReleaseRunning,
    /// The maximum number of drafts is reached.
    TooManyDrafts {
        scope: DraftScope,
        /// The maximum number of drafts.
        limit: usize,
    },
    /// The drafts would take too much memory.
    DraftsTooLarge {
        scope: DraftScope,
        /// Their size with the further draft.
        bytes: usize,
        /// The maximum size.
        limit: usize,
    },
    /// Only read: the results in a snapshot of an earlier release can have it.
    #[serde(rename = "OlderNodes")]
    Retired { why: String },
}

const CONFLICT: Message = message!(
    "entry_changed_since_read",
    "compare-and-set failed: the config entry has changed since it was read"
);
const OWN_DRAFT: Message = message!(
    "draft_own_approval",
    "authors cannot approve their own drafts; ask another user who may write the entry"
);

impl ToMessage for ConfigRefusal {
    fn to_message(&self) -> Message {
        match self {
            Self::Conflict => CONFLICT,
            Self::TooLarge { part, bytes, limit } => message!(
                "part_too_large",
                "{part} of {bytes} bytes: limit is {limit}",
                part,
                bytes,
                limit
            ),
            Self::TooManyEntries { limit } => message!(
                "store_full_of_entries",
                "the config store is full: the limit of {limit} entries is reached",
                limit
            ),
            Self::TooManyBytes { limit } => message!(
                "store_full_of_bytes",
                "the config store is full: its content would exceed the limit of {limit} bytes",
                limit
            ),
            Self::NotSupportedByAllNodes { .. }
            | Self::NotUpgraded { .. }
            | Self::GrayNotSupported { .. }
            | Self::NotExtended => message!(
                "store_unprepared",
                "the config store is not prepared for this change yet; retry"
            ),
            Self::Disabled => message!(
                "store_disabled",
                "config entries cannot be changed on this node: [nacos] config_api is false"
            ),
            Self::OutOfMemory { limit } => message!(
                "store_full_of_memory",
                "the config store is full: it would take more than the {limit} bytes that the memory budget of the smallest node leaves for it; delete entries or add memory",
                limit
            ),
            Self::TooManyGrayVersions { limit } => message!(
                "gray_limit",
                "the config entry has reached the limit of {limit} gray versions; stop one first",
                limit
            ),
            Self::LowerPercentage { current } => message!(
                "gray_narrowed",
                "the gray release already selects {current} of the clients; to select fewer, publish its content again with a lower percentage",
                current
            ),
            Self::OwnDraft => OWN_DRAFT,
            Self::GrayReleaseRunning => message!(
                "gray_exists",
                "the config entry already has this gray release; promote or stop it first"
            ),
            Self::TooManyDrafts { scope, limit } => message!(
                "draft_limit",
                "{scope} has reached the limit of {limit} drafts; approve or withdraw one first",
                scope,
                limit
            ),
            Self::DraftsTooLarge { scope, bytes, limit } => message!(
                "draft_bytes_limit",
                "the drafts of {scope} would take {bytes} bytes: limit is {limit}",
                scope,
                bytes,
                limit
            ),
            Self::Retired { why } => why.to_message(),
        }
    }
}

/// The drafts that share a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DraftScope {
    Author,
    Entry,
    Store,
}

impl ToMessage for DraftScope {
    fn to_message(&self) -> Message {
        match self {
            Self::Author => message!("scope_author", "this author"),
            Self::Entry => message!("scope_entry", "this config entry"),
            Self::Store => message!("scope_store", "the config store"),
        }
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

impl ToMessage for ConfigPart {
    fn to_message(&self) -> Message {
        match self {
            Self::Content => message!("part_content", "config content"),
            Self::Key => message!("part_key", "config key"),
            Self::Kind => message!("part_type", "config type"),
            Self::App => message!("part_app", "application name"),
            Self::Description => message!("part_description", "description"),
            Self::Md5 => Message::verbatim("MD5"),
            Self::Tags => message!("part_tags", "config tags"),
            Self::DataKey => message!("part_data_key", "encrypted data key"),
            Self::BetaAddresses => message!("part_beta_addresses", "list of beta addresses"),
            Self::UserName => message!("part_user", "user name"),
            Self::Comment => message!("part_comment", "comment"),
            Self::Revision => message!("part_revision", "draft revision"),
            Self::Command => message!("part_batch", "batch of config entries"),
        }
    }
}

/// Why a node can neither serve an entry nor report it absent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.to_message())]
pub struct UnconfirmedEntry;

impl ConfigRefusal {
    /// The refusal of a write that arrives before the store uses records.
    pub fn without_records() -> Self {
        let nodes = "the cluster has not been prepared for them yet; retry".to_owned();
        Self::GrayNotSupported { nodes }
    }
}

impl ToMessage for UnconfirmedEntry {
    fn to_message(&self) -> Message {
        message!(
            "entry_unconfirmed",
            "this node does not know yet whether the write of this config entry was committed; retry, or use another node"
        )
    }
}
