//! Limits for the store of configuration entries. They are separate from those of the stored values.
//!
//! Every node enforces the limits on sizes and counts when it applies a command, so nodes with
//! different values would diverge. Changing one needs a new link protocol.

use std::time::Duration;

use super::membership::NODES_MAX;

/// Maximum number of configuration entries.
pub const CONFIG_ENTRIES_MAX: usize = 128 << 10;
/// Maximum size of the content of one entry.
pub const CONFIG_CONTENT_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the content of all entries.
pub const CONFIG_TOTAL_BYTES_MAX: usize = 256 << 20;
/// Maximum length of a namespace, as in Nacos.
pub const CONFIG_NAMESPACE_BYTES_MAX: usize = 64;
/// Maximum length of a group, as in Nacos.
pub const CONFIG_GROUP_BYTES_MAX: usize = 128;
/// Maximum length of a dataId, as in Nacos.
pub const CONFIG_DATA_ID_BYTES_MAX: usize = 256;
/// Maximum length of an entry's type, such as `yaml`.
pub const CONFIG_KIND_BYTES_MAX: usize = 64;
/// Maximum length of an entry's application name. It holds the 128 characters of Nacos's column.
pub const CONFIG_APP_BYTES_MAX: usize = 512;
/// Maximum length of an entry's description. It holds the 256 characters of Nacos's column.
pub const CONFIG_DESCRIPTION_BYTES_MAX: usize = 1 << 10;
/// Maximum encoded size of an entry or of a command, apart from its key, attributes and content.
pub const CONFIG_OVERHEAD_BYTES: usize = 176;
/// Maximum encoded size of an entry, apart from its content.
pub const CONFIG_HEADER_BYTES_MAX: usize = CONFIG_NAMESPACE_BYTES_MAX
    + CONFIG_GROUP_BYTES_MAX
    + CONFIG_DATA_ID_BYTES_MAX
    + CONFIG_KIND_BYTES_MAX
    + CONFIG_APP_BYTES_MAX
    + CONFIG_DESCRIPTION_BYTES_MAX
    + CONFIG_OVERHEAD_BYTES;
/// Maximum size of one command, and of the commands that a node commits together. It holds the
/// largest entry. Heartbeats wait behind a command on its link, so it must stay small.
pub const CONFIG_BATCH_BYTES_MAX: usize = CONFIG_CONTENT_BYTES_MAX + CONFIG_HEADER_BYTES_MAX;
/// Maximum number of commands that a node commits together.
pub const CONFIG_BATCH_COMMANDS_MAX: usize = 256;
/// Maximum number of processes whose last batch is remembered, so that a retry is not applied twice.
pub const CONFIG_WRITERS_MAX: usize = NODES_MAX;
/// Maximum number of writes that wait for their batch on one node. A further write is refused.
pub const CONFIG_QUEUE_WRITES_MAX: usize = 8_192;
/// Maximum size of those writes.
pub const CONFIG_QUEUE_BYTES_MAX: usize = 64 << 20;
/// A write that has waited this long for its batch is refused, because its client has given up.
pub const CONFIG_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of nodes that a refusal names.
pub const CONFIG_REFUSAL_NODES_MAX: usize = 10;
/// Maximum encoded size of the store. The result of a command takes less than 32 bytes.
pub const CONFIG_STORE_BYTES_MAX: usize = CONFIG_TOTAL_BYTES_MAX
    + CONFIG_ENTRIES_MAX * CONFIG_HEADER_BYTES_MAX
    + CONFIG_WRITERS_MAX * (CONFIG_BATCH_COMMANDS_MAX + 1) * 32;
