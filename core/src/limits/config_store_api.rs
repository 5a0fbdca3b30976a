//! Limits for the clients of config entries: requests, listeners and notifications.

use std::time::Duration;

use super::{
    CONFIG_CONTENT_BYTES_MAX, CONFIG_ENTRIES_MAX, CONFIG_OLDER_CONTENT_BYTES_MAX,
    GRPC_MESSAGE_BYTES_MAX, HTTP_PARTIAL_BYTES_PER_CORE_MIN,
};

/// Maximum size of an HTTP request body that publishes or imports config entries. A form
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
/// Maximum number of pairs of client and listened entry on one core. Each takes about 200 bytes.
pub const CONFIG_LISTENS_PER_CORE_MAX: usize = 500_000;
/// Maximum number of different entries that the clients of one core listen to, including entries
/// that do not exist.
pub const CONFIG_LISTENED_KEYS_PER_CORE_MAX: usize = CONFIG_ENTRIES_MAX;
/// Maximum number of addresses or entries in a list of listeners. A longer one is refused.
pub const CONFIG_LISTED_LISTENS_MAX: usize = 20_000;
/// An unacknowledged notification is sent again after this time, which doubles with each attempt.
pub const CONFIG_NOTIFY_TIMEOUT: Duration = Duration::from_secs(3);
/// The longest time between such attempts. The Go SDK never acknowledges a notification for a
/// listener that it has canceled.
pub const CONFIG_NOTIFY_TIMEOUT_MAX: Duration = Duration::from_secs(60);
/// An acknowledged notification is repeated at most this often while its client lacks the content. That
/// spans the 5 minutes after which SDKs compare all their entries.
pub const CONFIG_NOTIFY_REPEATS_MAX: u32 = 9;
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
