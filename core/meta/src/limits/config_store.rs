//! Limits for the store of config entries. They are separate from those of the stored values.
//!
//! Every node enforces the limits on sizes and counts when it applies a command, so nodes with
//! different values would diverge. Changing one needs a new link protocol.

use std::time::Duration;

use super::NODES_MAX;

/// Maximum number of config entries, gray versions and drafts.
pub const CONFIG_ENTRIES_MAX: usize = 128 << 10;
/// Maximum size of the content of one entry.
pub const CONFIG_CONTENT_BYTES_MAX: usize = 8 << 20;
/// The same in a stored log, before its settings are upgraded.
pub const CONFIG_OLDER_CONTENT_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the content of all entries.
pub const CONFIG_TOTAL_BYTES_MAX: usize = 256 << 20;
/// Maximum size of a value in a SQL dump. Hexadecimal takes two bytes for each byte of content.
pub const DUMP_VALUE_BYTES_MAX: usize = 4 * CONFIG_CONTENT_BYTES_MAX;
/// Maximum memory for the rows of a SQL dump. Nacos 3 stores the default namespace twice.
pub const DUMP_MEMORY_BYTES_MAX: usize = 3 * CONFIG_TOTAL_BYTES_MAX;
/// Maximum number of operations on values in the SQL dumps of one import. Each `UPDATE` examines every row.
pub const DUMP_STEPS_MAX: usize = 200_000_000;
/// The operations that any upload may take. A small one must not keep a node busy for long.
pub const DUMP_UPLOAD_STEPS_MIN: usize = 10_000_000;
/// The further operations for each byte of an upload.
pub const DUMP_UPLOAD_STEPS_PER_BYTE: usize = 50;
/// Maximum depth of an expression in a SQL dump.
pub const DUMP_NESTING_MAX: usize = 32;
/// Maximum number of columns of an imported table. Nacos has up to 17.
pub const DUMP_COLUMNS_MAX: usize = 128;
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
/// Maximum length of an entry's search labels. It holds Nacos's five labels of 64 characters.
pub const CONFIG_TAGS_BYTES_MAX: usize = 1 << 10;
/// Maximum length of the encrypted data key of a `cipher-*` entry, as in Nacos's column.
pub const CONFIG_DATA_KEY_BYTES_MAX: usize = 1 << 10;
/// Maximum number of gray versions of one entry, as in Nacos.
pub const CONFIG_GRAY_VERSIONS_MAX: usize = 10;
/// Maximum length of the tag of a gray version, as in Nacos.
pub const CONFIG_GRAY_TAG_CHARS_MAX: usize = 16;
/// Maximum length of the addresses of a beta. It holds a thousand IPv4 addresses.
pub const CONFIG_BETA_ADDRESSES_BYTES_MAX: usize = 16 << 10;
/// Maximum number of drafts. Rejected ones count until they are withdrawn.
pub const CONFIG_DRAFTS_MAX: usize = 1_000;
/// Maximum number of drafts of one author.
pub const CONFIG_AUTHOR_DRAFTS_MAX: usize = 100;
/// Maximum number of drafts for one entry.
pub const CONFIG_ENTRY_DRAFTS_MAX: usize = 10;
/// Maximum memory for all drafts.
pub const CONFIG_DRAFTS_BYTES_MAX: usize = 64 << 20;
/// Drafts may take one part in this many of the store's memory, and those of one author the same part of that.
pub const CONFIG_DRAFTS_SHARE: usize = 4;
/// Maximum length of the note of a draft, and of the comment of a review.
pub const CONFIG_COMMENT_BYTES_MAX: usize = 1 << 10;
/// The memory that an entry takes in the maps of a node, beyond its encoded size.
pub const CONFIG_MEMORY_OVERHEAD_BYTES: usize = 320;
/// How long the memory limit of a node that has left the cluster still applies, so that it can return.
pub const CONFIG_DEPARTED_LIMIT_TTL: Duration = Duration::from_secs(600);
/// Maximum encoded size of an entry or of a command, apart from its key, attributes and content.
pub const CONFIG_OVERHEAD_BYTES: usize = 176;
/// The same for an entry that is stored as a record.
pub const CONFIG_RECORD_OVERHEAD_BYTES: usize = 208;
/// Maximum encoded size of an entry, apart from its content.
pub const CONFIG_HEADER_BYTES_MAX: usize = CONFIG_NAMESPACE_BYTES_MAX
    + CONFIG_GROUP_BYTES_MAX
    + CONFIG_DATA_ID_BYTES_MAX
    + CONFIG_KIND_BYTES_MAX
    + CONFIG_APP_BYTES_MAX
    + CONFIG_DESCRIPTION_BYTES_MAX
    + CONFIG_TAGS_BYTES_MAX
    + CONFIG_DATA_KEY_BYTES_MAX
    + CONFIG_RECORD_OVERHEAD_BYTES;
/// Maximum size of one command. It holds the largest entry.
pub const CONFIG_COMMAND_BYTES_MAX: usize = CONFIG_CONTENT_BYTES_MAX + CONFIG_HEADER_BYTES_MAX;
/// Maximum size of the entries or commands that a node commits together. A larger one goes alone.
pub const CONFIG_BATCH_BYTES_MAX: usize = CONFIG_OLDER_CONTENT_BYTES_MAX;
/// Maximum number of commands that a node commits together.
pub const CONFIG_BATCH_COMMANDS_MAX: usize = 256;
/// After a batch of at least this many commands, the next one waits for their clients to write again.
pub const CONFIG_GATHER_COMMANDS_MIN: usize = 4;
/// The limit of that wait. It is also at most half as long as the commit took.
pub const CONFIG_GATHER_TIMEOUT: Duration = Duration::from_millis(20);
/// Maximum number of processes whose last batch is remembered, so that a retry is not applied twice.
pub const CONFIG_WRITERS_MAX: usize = NODES_MAX;
/// Maximum size of the writes that wait for their batch on one node. A further write is refused.
pub const CONFIG_QUEUE_BYTES_MAX: usize = 64 << 20;
/// A write that has waited this long for its batch is refused. Admission control keeps the queue short,
/// so only a slow link or a stalled commit causes such a wait.
pub const CONFIG_QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum encoded size of the store. The result of a command takes less than 32 bytes.
pub const CONFIG_STORE_BYTES_MAX: usize = CONFIG_TOTAL_BYTES_MAX
    + CONFIG_ENTRIES_MAX * CONFIG_HEADER_BYTES_MAX
    + CONFIG_WRITERS_MAX * (CONFIG_BATCH_COMMANDS_MAX + 1) * 32;
/// Default number of days for which earlier versions are kept, as in Nacos.
pub const CONFIG_HISTORY_DAYS_DEFAULT: u64 = 30;
/// Default disk space for earlier versions.
pub const CONFIG_HISTORY_BYTES_DEFAULT: u64 = 256 << 20;
/// A full history deletes surplus versions until its size limit divided by this number is free.
pub const CONFIG_PRUNE_SHARE: u64 = 64;
/// Maximum size that it frees in advance, which bounds the delay of a write.
pub const CONFIG_PRUNE_BYTES_MAX: u64 = 4 << 20;
/// The disk space of a version's index rows, apart from their texts.
pub const CONFIG_VERSION_OVERHEAD_BYTES: usize = 512;
/// Maximum size of a stored version, which has an entry before and after a change.
pub const CONFIG_VERSION_BYTES_MAX: usize = 2 * CONFIG_COMMAND_BYTES_MAX + (1 << 20);
/// Maximum size of the replaced entries that wait to be saved. Beyond it, a node fetches their versions from its peers.
pub const CONFIG_UNSAVED_VERSIONS_BYTES_MAX: usize = 32 << 20;
/// While only config entries change, a cluster node writes its settings file at most this often. The Raft log has them.
pub const CONFIG_SAVE_INTERVAL: Duration = Duration::from_secs(1);
/// It writes sooner when the unsaved changes or the entries that they replace reach this size.
pub const CONFIG_SAVE_BYTES: usize = 4 << 20;
/// From a write with this many versions on, a standalone node defers the rows of the entries.
pub const CONFIG_BURST_VERSIONS_MIN: usize = 16;
/// Maximum number of versions whose rows are deferred. A start applies them.
pub const CONFIG_DEFERRED_VERSIONS_MAX: u64 = 4_096;
/// How often a snapshot or a write that waits for the history checks whether that is saved.
pub const CONFIG_SAVE_POLL_INTERVAL: Duration = Duration::from_millis(50);
/// Maximum number of versions on one page.
pub const CONFIG_VERSIONS_PAGE_MAX: usize = 500;
/// Maximum number of reads of the history that are in progress on one node. A further one is refused.
pub const CONFIG_HISTORY_READS_MAX: usize = 64;
/// How often a node deletes expired versions, and asks again for those that no peer had.
pub const CONFIG_HISTORY_SWEEP_INTERVAL: Duration = Duration::from_secs(60);
/// How many of an entry's latest versions are deleted only after the earlier versions of all entries.
pub const CONFIG_LATEST_VERSIONS: usize = 10;
/// Those versions may take one part in this many of the history. The very last one may take half of it.
pub const CONFIG_LATEST_VERSIONS_SHARE: u64 = 16;
/// Maximum number of entries of whose latest versions a node remembers the sizes. Each takes about 500 bytes.
pub const CONFIG_REMEMBERED_ENTRIES_MAX: usize = 2_048;
/// Maximum number of gaps in its history for which a node asks one peer in vain, in one round.
pub const CONFIG_HISTORY_MISSES_MAX: usize = 64;
/// Maximum number of recoveries that a node can miss and still keep its history.
pub const CONFIG_HISTORY_FORKS_MAX: usize = 8;
