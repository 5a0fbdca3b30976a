//! Limits for the clients of configuration entries: requests, listeners and notifications.

use std::time::Duration;

use super::config_store::{
    CONFIG_CONTENT_BYTES_MAX, CONFIG_ENTRIES_MAX, CONFIG_OLDER_CONTENT_BYTES_MAX,
};
use super::frontends::{GRPC_MESSAGE_BYTES_MAX, HTTP_PARTIAL_BYTES_PER_CORE_MIN};

/// Maximum size of an HTTP request body that publishes or imports configuration entries. A form
/// takes up to three bytes for each byte of content.
pub const CONFIG_FORM_BYTES_MAX: usize = 3 * CONFIG_CONTENT_BYTES_MAX + (64 << 10);
/// Maximum size of the body of a long poll.
pub const CONFIG_POLL_BYTES_MAX: usize = (3 << 20) + (64 << 10);
/// Maximum length of a URL that publishes an entry, as in Nacos's start script.
pub const CONFIG_URL_BYTES_MAX: usize = 512 << 10;
/// A longer form is parsed, and longer content is hashed or encoded, on a thread of its own.
pub const CONFIG_INLINE_BYTES_MAX: usize = 1 << 20;
/// Maximum number of exports and imports that one core has in progress. Further ones wait.
pub const CONFIG_ARCHIVES_PER_CORE_MAX: usize = 2;
/// The memory that a zip file takes for each of its files, apart from their content and metadata.
pub const CONFIG_ARCHIVED_FILE_BYTES: usize = 1 << 10;
/// Maximum number of pieces by which an export is ahead of its reader.
pub const CONFIG_EXPORT_PIECES_MAX: usize = 8;
/// The least memory that a node has for each kind of large transfer. It holds three of the largest entries.
pub const TRANSFER_MEMORY_BYTES_MIN: usize = 28 << 20;
/// A smaller transfer counts only toward the buffers of its core.
pub const TRANSFER_COUNTED_BYTES_MIN: usize = 64 << 10;
/// A transfer up to this size can use a reserve that larger ones cannot take.
pub const TRANSFER_SMALL_BYTES_MAX: usize = 2 << 20;
/// How many times a request body or a written entry is in memory while it is handled.
pub const TRANSFER_COPIES: usize = 3;
/// How long a transfer waits for memory. It is below the time allowed for a request body.
pub const TRANSFER_MEMORY_WAIT: Duration = Duration::from_secs(8);
/// How often it tries meanwhile.
pub const TRANSFER_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// Maximum length of a namespace in Nacos before 2.3. The limit of a whole key still applies.
pub const CONFIG_OLDER_NAMESPACE_BYTES_MAX: usize = 128;
/// Maximum number of entries that one gRPC connection or long poll listens to. Nacos's SDKs open
/// another connection for every 3,000.
pub const CONFIG_LISTENS_PER_CLIENT_MAX: usize = 10_000;
/// Maximum number of pairs of client and listened entry on one core. Each takes about 200 bytes.
pub const CONFIG_LISTENS_PER_CORE_MAX: usize = 500_000;
/// Maximum number of different entries that the clients of one core listen to, including entries
/// that do not exist.
pub const CONFIG_LISTENED_KEYS_PER_CORE_MAX: usize = CONFIG_ENTRIES_MAX;
/// An unacknowledged notification is sent again after this time, which doubles with each attempt.
pub const CONFIG_NOTIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time between such attempts. The Go SDK never acknowledges a notification for a
/// listener that it has canceled.
pub const CONFIG_NOTIFY_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// An acknowledged notification is repeated at most this often while its client lacks the content. That
/// spans the 5 minutes after which SDKs compare all their entries.
pub const CONFIG_NOTIFY_REPEATS_MAX: u32 = 9;
/// A long poll ends this long before the timeout that its client states, as in Nacos.
pub const CONFIG_POLL_MARGIN: Duration = Duration::from_millis(500);
/// The shortest wait of a long poll, as in Nacos.
pub const CONFIG_POLL_WAIT_MIN: Duration = Duration::from_secs(10);
/// The longest wait of a long poll.
pub const CONFIG_POLL_WAIT_MAX: Duration = Duration::from_secs(300);
/// How long the refusal of a long poll is held back. The Java 1.x and Node SDKs poll again at once.
pub const CONFIG_POLL_REFUSAL_DELAY: Duration = Duration::from_secs(2);
/// Maximum size of the content in one core's waiting and running writes.
pub const CONFIG_WRITE_BYTES_PER_CORE_MAX: usize = 32 << 20;
/// Maximum size of the encoded entries that a core keeps, for up to a second, so that all clients
/// that fetch a changed entry share one copy.
pub const CONFIG_RESPONSE_CACHE_BYTES_MAX: usize = 16 << 20;
/// How long a gRPC query waits until its client has read earlier responses. The client itself gives
/// up after 3 s.
pub const CONFIG_QUERY_WAIT: Duration = Duration::from_millis(2_500);
/// A search yields to other work after it has examined about this many bytes.
pub const CONFIG_SEARCH_SLICE_BYTES: usize = 256 << 10;

const _: () = {
    assert!(CONFIG_URL_BYTES_MAX < HTTP_PARTIAL_BYTES_PER_CORE_MIN);
    assert!(CONFIG_CONTENT_BYTES_MAX < GRPC_MESSAGE_BYTES_MAX);
    // JSON takes up to six bytes for each byte of content.
    assert!(7 * CONFIG_OLDER_CONTENT_BYTES_MAX < GRPC_MESSAGE_BYTES_MAX);
};
/// A core without listeners is woken after config writes of this size, so that it releases the entries that they replace.
pub const CONFIG_UNSEEN_BYTES_MAX: u64 = 4 << 20;
/// The largest gRPC message that the Java and Go SDKs of Nacos accept by default.
pub const CONFIG_SDK_MESSAGE_BYTES: usize = 10 << 20;
