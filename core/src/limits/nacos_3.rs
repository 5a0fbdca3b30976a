//! Limits for the AI registry and for fuzzy watchers.

use std::time::Duration;

/// Entries that no index lists after this time belong to a release that has failed.
pub const AI_RELEASE_ABANDONED_MS: u64 = 5_000;
/// How long a release waits for competing ones. SDKs give up after 3 s.
pub const AI_RELEASE_TIMEOUT: Duration = Duration::from_millis(2_500);
/// How often a release checks whether a competing one has ended.
pub const AI_RELEASE_INTERVAL: Duration = Duration::from_millis(10);
/// The servers on one page of a list.
pub const AI_PAGE_MAX: usize = 1_000;
/// An upper bound of the endpoints in one response, in which each frontend may repeat all instances.
pub const AI_ENDPOINT_BYTES_MAX: usize = 32 << 20;

/// The patterns of one connection.
pub const FUZZY_PATTERNS_PER_CLIENT_MAX: usize = 1_000;
/// The different patterns on one core. A changed name is compared with all those of its namespace.
pub const FUZZY_PATTERNS_MAX: usize = 5_000;
/// A longer key, with its three names, was never sent to a client.
pub const FUZZY_KEY_BYTES_MAX: usize = 3 * super::NAME_BYTES_MAX + 4;
/// The names in one message of a sync.
pub const FUZZY_BATCH_NAMES: usize = 250;
/// While a core holds more unsent names, it refuses further syncs. The SDK asks again after 5 s.
pub const FUZZY_QUEUED_NAMES_MAX: usize = 1_000_000;
/// A client with more unsent changes is disconnected, and syncs again.
pub const FUZZY_CHANGES_PER_CLIENT_MAX: usize = 50_000;
/// A repeated watch waits until its connection is this old. After the loss of a node, the Java SDK often abandons
/// its first new connection at once, and does not repeat a watch that has succeeded there.
pub const FUZZY_SETTLING_TIME: Duration = Duration::from_millis(1_500);
/// How often a core with watchers looks for changes in its own copy of the config entries.
pub const FUZZY_CONFIG_INTERVAL: Duration = Duration::from_millis(50);
/// How often a core with watchers asks the data nodes for changed service names.
pub const FUZZY_SERVICE_INTERVAL: Duration = Duration::from_millis(250);
/// The same while it must read all names each time.
pub const FUZZY_LISTING_INTERVAL: Duration = Duration::from_secs(2);
/// The changed service names that a data core remembers. A reader that has missed one reads all names.
pub const NAME_LOG_MAX: usize = 4_096;
