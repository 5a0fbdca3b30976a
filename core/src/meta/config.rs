//! Configuration entries: texts that applications read and listen to, by namespace, group and dataId.
//!
//! They are part of the admin settings, so every core has a replica. Replicas share the entries.
//! Content often holds passwords, so no `Debug` output and no error contains it.

mod command;
mod entry;
mod entry_map;
mod key;
mod queue;
mod refusal;
mod store;

pub use command::{ConfigBatch, ConfigCommand, ConfigCondition};
pub use entry::{ConfigAttributes, ConfigEntry};
pub use entry_map::ConfigChange;
pub use key::{ConfigKey, DEFAULT_NAMESPACE, InvalidConfigKey};
pub use queue::ConfigWriteQueue;
pub use refusal::{CONFIG_PROTOCOL, ConfigPart, ConfigRefusal, ConfigResult, NodeSupport};
pub use store::ConfigStore;

#[cfg(test)]
pub(crate) mod tests;
