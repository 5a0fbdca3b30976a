//! Config entries: texts that applications read and listen to, by namespace, group and dataId.
//!
//! They are part of the admin settings, so every core has a replica. Replicas share the entries.
//! Content often holds passwords, so no `Debug` output and no error contains it.

mod client_refusal;
mod command;
mod draft;
mod draft_change;
pub mod dump;
mod edit;
mod entry;
mod entry_map;
mod entry_set;
mod gray;
mod key;
mod percent;
mod queue;
mod refusal;
mod sharing;
mod store;
mod version;
mod write;

pub use command::{ConfigBatch, ConfigCommand, ConfigCondition, GrayChange, in_batches};
pub use draft::{Approval, Draft, Review};
pub use draft_change::DraftChange;
pub use edit::memory_for_new_entries;
pub use entry::{ConfigAttributes, ConfigEntry, EntryLayout, EntryRecord, KeptAttributes};
pub use entry_map::ConfigChange;
pub use gray::{
    BETA, ClientAddress, GrayClient, GrayRule, InvalidTag, PERCENTAGE, address_list,
    declared_address_list,
};
pub use key::{ConfigKey, DEFAULT_NAMESPACE, InvalidConfigKey};
pub use percent::{InvalidPercent, Percent};
pub use queue::ConfigWriteQueue;
pub use refusal::{ConfigPart, ConfigRefusal, ConfigResult, DraftScope, UnconfirmedEntry};
pub(super) use sharing::shared;
pub use store::ConfigStore;
pub use version::{
    ConfigVersion, EntrySummary, HistoryCursor, VersionPage, VersionQuery, VersionSummary,
};
pub use write::{BatchContext, ConfigAuthor, ConfigWrite, WriteContext};

#[cfg(test)]
pub(crate) mod tests;
