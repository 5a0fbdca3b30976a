//! The writes of config entries.

use std::sync::Arc;

use serde::{Deserialize, Serialize};

use super::draft_change::DraftChange;
use super::entry::{ConfigEntry, EntryLayout};
use super::key::ConfigKey;
use super::percent::Percent;
use super::refusal::{ConfigPart, ConfigRefusal, MD5_HEX_BYTES};
use crate::limits;
use rollcall_protocol::model::names::Name;

/// What a write expects of the entry that it replaces.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigCondition {
    /// Nothing.
    Any,
    /// There is none.
    Absent,
    /// There is one, with this MD5.
    Md5(Name),
    /// There is none, or one with this MD5.
    Md5OrAbsent(Name),
    /// There is a draft, with this [revision](super::Draft::revision).
    Revision(Name),
}

/// An atomic change of the store.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ConfigCommand {
    /// Adds or replaces an entry, the gray version of the same name, or the same author's draft.
    /// The others stay as they are.
    Put { entry: Arc<ConfigEntry>, expected: ConfigCondition },
    /// Removes the ordinary version of an entry, if there is one. Only stored logs have it.
    Remove { key: ConfigKey },
    /// The same, if it has a certain content.
    RemoveIf {
        key: ConfigKey,
        /// The MD5 of that content.
        md5: Name,
    },
    /// Adds several entries.
    PutAll {
        entries: Vec<Arc<ConfigEntry>>,
        /// Whether they replace existing entries. Otherwise those stay as they are.
        overwrite: bool,
    },
    /// Changes a gray version, if there is one.
    Gray {
        /// The key of its entry.
        key: ConfigKey,
        name: Name,
        expected: ConfigCondition,
        change: GrayChange,
    },
    /// Removes an entry and its gray versions.
    RemoveWithGray {
        key: ConfigKey,
        /// The condition for the ordinary version.
        expected: ConfigCondition,
    },
    /// Changes a draft, if there is one.
    Draft {
        /// The key of its entry.
        key: ConfigKey,
        author: Name,
        expected: ConfigCondition,
        change: Box<DraftChange>,
    },
}

/// What happens to a gray version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum GrayChange {
    /// It is removed.
    Stop,
    /// A beta gets further addresses. Its time stays that of its content.
    Widen {
        /// The addresses, separated by commas.
        addresses: Name,
    },
    /// Its content becomes the ordinary content, and it is removed.
    Promote {
        /// The condition for the ordinary version.
        replaced: ConfigCondition,
        /// The time, in Unix milliseconds.
        at_ms: u64,
    },
    /// The version for a percentage gets at least as high a percentage.
    Raise(Percent),
}

/// The commands that one process commits together. Each has its own result.
///
/// A process has one batch in flight at a time. The store remembers the results of its last one, so a
/// batch that is proposed again after a lost response is applied only once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConfigBatch {
    /// A random number that identifies the process.
    pub writer: u64,
    /// Increases with each batch of that process.
    pub sequence: u64,
    /// An earlier proposal of this batch may still be committed.
    pub is_retry: bool,
    /// The commands, in order.
    pub commands: Vec<ConfigCommand>,
}

/// Splits entries into groups that fit in one batch if each entry has a command of its own.
pub fn in_batches(
    entries: impl IntoIterator<Item = Arc<ConfigEntry>>,
) -> Vec<Vec<Arc<ConfigEntry>>> {
    groups(entries, limits::CONFIG_BATCH_COMMANDS_MAX)
}

fn groups(
    entries: impl IntoIterator<Item = Arc<ConfigEntry>>,
    count_max: usize,
) -> Vec<Vec<Arc<ConfigEntry>>> {
    let (mut groups, mut room) = (Vec::<Vec<_>>::new(), 0);
    for entry in entries {
        let bytes = entry.encoded_bytes_max();
        match groups.last_mut() {
            Some(group) if bytes <= room && group.len() < count_max => group.push(entry),
            _ => {
                groups.push(vec![entry]);
                room = limits::CONFIG_BATCH_BYTES_MAX;
            }
        }
        room = room.saturating_sub(bytes);
    }
    groups
}

impl ConfigCondition {
    /// The condition that the content is still that of `seen`, or that there is still none. A draft must be
    /// wholly unchanged.
    pub fn still(seen: Option<&ConfigEntry>) -> Self {
        match seen.map(|it| (it, it.draft())) {
            Some((_, Some(draft))) => Self::Revision(draft.revision().into()),
            Some((entry, None)) => Self::Md5(entry.md5().into()),
            None => Self::Absent,
        }
    }

    /// The meaning of Nacos's `casMd5`. A blank one is no condition, and Nacos does not compare any
    /// other if the entry is missing.
    pub fn from_cas_md5(text: &str) -> Self {
        if text.trim().is_empty() {
            Self::Any
        } else if text.len() == MD5_HEX_BYTES {
            Self::Md5OrAbsent(text.into())
        } else {
            Self::Absent
        }
    }

    fn check_size(&self) -> Result<(), ConfigRefusal> {
        match self {
            Self::Md5(md5) | Self::Md5OrAbsent(md5) => ConfigPart::Md5.check(md5.len()),
            Self::Revision(revision) => ConfigPart::Revision.check(revision.len()),
            Self::Any | Self::Absent => Ok(()),
        }
    }

    pub(super) fn is_met_by(&self, stored: Option<&ConfigEntry>) -> bool {
        match (self, stored) {
            (Self::Any, _) | (Self::Absent | Self::Md5OrAbsent(_), None) => true,
            (Self::Absent, Some(_)) | (Self::Md5(_), None) => false,
            (Self::Md5(md5) | Self::Md5OrAbsent(md5), Some(stored)) => stored.md5() == md5.as_str(),
            (Self::Revision(revision), _) => {
                stored.and_then(ConfigEntry::draft).is_some_and(|it| revision == it.revision())
            }
        }
    }
}

impl ConfigCommand {
    /// Splits entries into commands of an allowed size. Drafts come last and in commands of their own, so
    /// that their limits keep no entry out.
    pub fn put_all(
        entries: impl IntoIterator<Item = Arc<ConfigEntry>>,
        overwrite: bool,
    ) -> Vec<Self> {
        let command = |entries| Self::PutAll { entries, overwrite };
        let (drafts, others): (Vec<_>, _) =
            entries.into_iter().partition(|it| it.draft().is_some());
        [others, drafts].into_iter().flat_map(|it| groups(it, usize::MAX)).map(command).collect()
    }

    /// The keys of the entries that the command may change.
    pub fn keys(&self) -> impl Iterator<Item = &ConfigKey> {
        let removed = match self {
            Self::Remove { key }
            | Self::RemoveIf { key, .. }
            | Self::Gray { key, .. }
            | Self::Draft { key, .. }
            | Self::RemoveWithGray { key, .. } => Some(key),
            Self::Put { .. } | Self::PutAll { .. } => None,
        };
        self.entries().iter().map(|it| it.key()).chain(removed)
    }

    /// The entries that the command writes.
    pub fn entries(&self) -> &[Arc<ConfigEntry>] {
        match self {
            Self::Put { entry, .. } => std::slice::from_ref(entry),
            Self::PutAll { entries, .. } => entries,
            Self::Remove { .. }
            | Self::RemoveIf { .. }
            | Self::Gray { .. }
            | Self::Draft { .. }
            | Self::RemoveWithGray { .. } => &[],
        }
    }

    pub(super) fn entries_mut(&mut self) -> &mut [Arc<ConfigEntry>] {
        match self {
            Self::Put { entry, .. } => std::slice::from_mut(entry),
            Self::PutAll { entries, .. } => entries,
            Self::Remove { .. }
            | Self::RemoveIf { .. }
            | Self::Gray { .. }
            | Self::Draft { .. }
            | Self::RemoveWithGray { .. } => &mut [],
        }
    }

    /// Encodes the entries that the command writes in this layout. Gray versions stay records.
    pub fn set_layout(&mut self, layout: EntryLayout) {
        self.entries_mut().iter_mut().for_each(|it| it.set_layout(layout));
    }

    /// The first layout of a store that can take the command.
    pub fn layout(&self) -> EntryLayout {
        match self {
            Self::Draft { .. } | Self::Gray { change: GrayChange::Raise(_), .. } => {
                EntryLayout::Extended
            }
            Self::Gray { .. } | Self::RemoveWithGray { .. } => EntryLayout::Record,
            _ => self.entries().iter().map(|it| it.layout()).max().unwrap_or_default(),
        }
    }

    /// Whether only [upgraded](crate::MetaCommand::Upgrade) settings can take the command.
    pub fn needs_upgrade(&self) -> bool {
        self.entries().iter().any(|it| it.needs_upgrade())
    }

    /// An upper bound of the encoded size.
    pub fn encoded_bytes_max(&self) -> usize {
        match self {
            Self::Remove { key }
            | Self::RemoveIf { key, .. }
            | Self::RemoveWithGray { key, .. } => key.bytes() + limits::CONFIG_OVERHEAD_BYTES,
            Self::Gray { key, name, change, .. } => {
                let addresses = match change {
                    GrayChange::Widen { addresses } => addresses.len(),
                    GrayChange::Stop | GrayChange::Promote { .. } | GrayChange::Raise(_) => 0,
                };
                key.bytes() + name.len() + addresses + limits::CONFIG_OVERHEAD_BYTES
            }
            Self::Draft { key, author, change, .. } => {
                key.bytes() + author.len() + change.bytes() + limits::CONFIG_OVERHEAD_BYTES
            }
            Self::Put { .. } | Self::PutAll { .. } => {
                let bytes = self.entries().iter().map(|it| it.encoded_bytes_max());
                bytes.sum::<usize>().max(limits::CONFIG_OVERHEAD_BYTES)
            }
        }
    }

    /// Checks the limits that do not depend on the store.
    pub fn check_sizes(&self) -> Result<(), ConfigRefusal> {
        match self {
            Self::RemoveIf { md5, .. } => ConfigPart::Md5.check(md5.len())?,
            Self::Put { expected, .. } | Self::RemoveWithGray { expected, .. } => {
                expected.check_size()?
            }
            Self::Gray { expected, change, .. } => {
                expected.check_size()?;
                match change {
                    GrayChange::Stop | GrayChange::Raise(_) => {}
                    GrayChange::Widen { addresses } => {
                        ConfigPart::BetaAddresses.check(addresses.len())?;
                    }
                    GrayChange::Promote { replaced, .. } => replaced.check_size()?,
                }
            }
            Self::Draft { author, expected, change, .. } => {
                ConfigPart::UserName.check(author.len())?;
                expected.check_size()?;
                change.check_sizes()?;
            }
            Self::Remove { .. } | Self::PutAll { .. } => {}
        }
        self.entries().iter().try_for_each(|it| it.check_sizes())?;
        ConfigPart::Command.check(self.encoded_bytes_max())
    }
}
