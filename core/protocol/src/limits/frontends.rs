//! Limits for the gRPC, Nacos and HTTP front ends.

use std::time::Duration;

/// Maximum size of a gRPC message from a client: the largest config entry with room for its
/// JSON escapes. Nacos allows 10 MiB.
pub const GRPC_MESSAGE_BYTES_MAX: usize = 12 << 20;
/// Maximum size of a message on a client's stream, which carries only its responses.
pub const GRPC_RESPONSE_BYTES_MAX: usize = 64 << 10;
/// Maximum number of messages that wait for one gRPC connection. Pushes stop far earlier, so only a
/// client that provokes replies on its stream without reading them gets here. It is closed.
pub const GRPC_QUEUED_MESSAGES_MAX: usize = 4_096;
/// Maximum sustained rate of HTTP/2 frames that carry no request, and of failed calls, per
/// connection. A connection that exceeds it is closed.
pub const GRPC_CONTROL_FRAMES_PER_SECOND: u32 = 500;
/// How many such frames a connection may send at once.
pub const GRPC_CONTROL_FRAMES_BURST: u32 = 5_000;
/// How many more it may send for each DATA frame that it receives: two window updates, a ping that
/// measures the bandwidth, and the settings that follow from it.
pub const GRPC_CONTROL_FRAMES_PER_DATA_FRAME: u32 = 4;
/// Maximum number of concurrent gRPC calls per connection.
pub const GRPC_CALLS_MAX: u32 = 128;
/// Maximum size of the headers of a gRPC call.
pub const GRPC_HEAD_BYTES_MAX: u32 = 16 << 10;
/// The HTTP/2 flow control window of a gRPC connection. It is replenished as bytes are read, so it
/// does not limit the message size.
pub const GRPC_WINDOW_BYTES: u32 = 64 << 10;
/// A Nacos client that has been silent for this long is probed. Clients normally send something
/// every 5 s.
pub const NACOS_IDLE_TIMEOUT: Duration = Duration::from_secs(20);
/// After an outage, the Java and Python SDKs can reconnect twice, and close the first connection with its registrations. One that
/// its client closes within this time therefore gets a grace period, while clients are awaited.
pub const NACOS_RECONNECT_TIME: Duration = Duration::from_secs(2);
/// A probed Nacos client is considered gone if it does not respond within this time.
pub const NACOS_PROBE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a connection stays open after its last notifications, so that the client handles all of
/// them before it reconnects.
pub const NACOS_CLOSE_DELAY: Duration = Duration::from_millis(300);
/// For this long after a connect, a client's calls may be repeating its earlier registrations.
pub const NACOS_REDO_PERIOD: Duration = Duration::from_secs(15);
/// How long after such a call has failed a client is disconnected, if only that makes it try again.
pub const NACOS_REDO_RETRY: Duration = Duration::from_secs(5);
/// Maximum number of unanswered pushes that are remembered for a client whose responses have no id.
pub const NACOS_ORDERED_PUSHES_MAX: usize = 1_024;
/// Interval between checks for silent Nacos connections.
pub const NACOS_IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of clients' queries, such as scans of every service, that one core has in progress
/// at the control executor. Further ones wait.
pub const NACOS_SERVICE_SCANS_MAX: usize = 16;
/// Maximum number of one core's requests other than queries and writes that are in progress there.
pub const NACOS_CONTROL_REQUESTS_MAX: usize = 1_024;
/// How long a gRPC call waits for its connection's setup, which some clients send concurrently.
pub const NACOS_STREAM_WAIT: Duration = Duration::from_millis(200);
/// Maximum size of a gRPC call that waits for that setup.
pub const NACOS_EARLY_CALL_BYTES_MAX: usize = 4 << 10;
/// Maximum number of instances per core in batch registrations that await the session's response: the
/// largest batch.
pub const NACOS_BATCHED_INSTANCES_MAX: usize = super::REGISTRATIONS_PER_CONNECTION_MAX;
/// Maximum number of old and new instances in a batch that is published in steps, and uses the room of the old ones.
/// Each new one measures all others. A larger registration needs room for both.
pub const NACOS_REPLACEMENT_INSTANCES_MAX: usize = 2_000;
/// Maximum number of metadata entries of an instance or a service, as for a Bolt publisher's strings.
pub const NACOS_METADATA_ENTRIES_MAX: usize = super::BOXES_PER_PUBLISHER_MAX;
/// Maximum size of one persistent instance, including its metadata.
pub const NACOS_PERSISTENT_INSTANCE_BYTES_MAX: usize = 8 << 10;
/// Maximum number of concurrent persistent writes per core, so that operators' commands do not
/// queue long behind them.
pub const NACOS_PERSISTENT_WRITES_MAX: usize = 16;
/// Maximum number of a Nacos client's labels that are stored for operators to see.
pub const NACOS_LABELS_MAX: usize = 16;
/// Maximum size of one stored label of a Nacos client.
pub const NACOS_LABEL_BYTES_MAX: usize = 256;
/// Interval between health checks of one persistent instance.
pub const NACOS_HEALTH_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of one health check.
pub const NACOS_HEALTH_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// Number of consecutive health checks that must agree before an instance's health changes.
pub const NACOS_HEALTH_CHECK_THRESHOLD: u32 = 3;
/// Maximum number of concurrent health checks per node. Each uses a file descriptor.
pub const NACOS_HEALTH_CHECKS_MAX: usize = 256;
/// Maximum number of health checks per host and second, so that the registry cannot be made to
/// flood a host.
pub const NACOS_HEALTH_CHECKS_PER_HOST_MAX: usize = 20;
/// An instance kept alive by HTTP heartbeats becomes unhealthy after this long without one.
pub const NACOS_HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(15);
/// Such an instance is removed after this long without a heartbeat. Its metadata can override this.
pub const NACOS_HEARTBEAT_EXPIRY: Duration = Duration::from_secs(30);
/// Upper bound for the heartbeat expiry that an instance's metadata may set.
pub const NACOS_HEARTBEAT_EXPIRY_MAX: Duration = Duration::from_secs(3_600);
/// Timeout for a request forwarded to the node responsible for an HTTP client. After it, the
/// forwarding node handles the request itself, unless its links show that the other node is alive.
pub const NACOS_FORWARD_TIMEOUT: Duration = Duration::from_millis(1_000);
/// How long a node that asks its clients to move answers their repeated HTTP requests with 503.
/// Covers two Nacos heartbeats.
pub const HTTP_MOVE_PERIOD: Duration = Duration::from_secs(10);
/// How much longer a polled subscription lasts on a node that is cut off. A client that picks a random node for each
/// poll is all but certain to pick this one in that time.
pub const CUT_OFF_POLL_DELAY: Duration = Duration::from_secs(120);
/// Maximum number of HTTP client connections. Clients open one per request, keep one alive, or
/// long-poll on one. One address may use half of them.
pub const NACOS_HTTP_CONNECTIONS_MAX: usize = 40_000;
/// Maximum number of connectionless clients per address that one core's session tracks.
pub const NACOS_CONNECTIONLESS_PER_ADDRESS_MAX: usize = 10_000;
/// Maximum number of `X-Forwarded-For` entries that are examined, from the right.
pub const FORWARDED_HOPS_MAX: usize = 32;
/// Maximum number of clients per address that receive changes by UDP push, which uses file
/// descriptors. Other clients only poll.
pub const NACOS_UDP_CLIENTS_PER_ADDRESS_MAX: usize = 64;
/// Maximum total number of clients that receive changes by UDP push.
pub const NACOS_UDP_CLIENTS_MAX: usize = 4_096;
/// How long an HTTP client stays subscribed to a service after its last request for it. Clients
/// poll every 10 s.
pub const NACOS_HTTP_SUBSCRIPTION_TTL: Duration = Duration::from_secs(30);
/// A poll that follows a refused one within this time is a retry, so its client has found no other node.
pub const NACOS_POLL_RETRY_WITHIN: Duration = Duration::from_secs(9);
/// How long a Nacos client may take to store the response to a subscription: its request timeout.
pub const NACOS_RESPONSE_STORE_TIME: Duration = Duration::from_secs(3);
/// A change within that time is pushed again at the first sweep after this delay, which is the one
/// that Nacos gives every push, and again when that time has passed.
pub const NACOS_PUSH_REPEAT_DELAY: Duration = Duration::from_millis(500);
/// How long a Nacos subscription or query waits for the instance list or the service names. The
/// client itself gives up after 3 s.
pub const NACOS_LIST_TIMEOUT: Duration = Duration::from_millis(2_500);

/// How long a lookup waits for a list that includes what its node has acknowledged. It then gets the last known list.
pub const READ_BARRIER_TIMEOUT: Duration = Duration::from_secs(2);

/// The most Nacos HTTP lookups of one client address that wait on a core.
pub const POLLS_PER_ADDRESS_MAX: usize = 10_000;

/// How often a waiting lookup asks for its list again.
pub const LIST_CALL_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// Maximum size of an HTTP request body: an operator's value or a list of addresses.
pub const HTTP_BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum size of an HTTP request head, and the size of hyper's read buffer. Java clients put all
/// their parameters in the query string.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum number of headers in an HTTP request.
pub const HTTP_HEADERS_MAX: usize = 100;
/// Maximum number of parameters in a query, and again in a form.
pub const HTTP_PARAMETERS_MAX: usize = 1_000;
/// Maximum number of HTTP connections per port. A further connection evicts the one that has waited
/// longest.
pub const HTTP_CONNECTIONS_MAX: usize = 256;
/// Maximum number of HTTP connections per port and address. A further connection evicts that
/// address's longest-waiting one.
pub const HTTP_CONNECTIONS_PER_ADDRESS_MAX: usize = 128;
/// Maximum number of concurrent ordinary requests per HTTP port. The remaining connections are
/// reserved for health, metrics and discovery.
pub const HTTP_ORDINARY_MAX: usize = 192;
/// Maximum number of concurrent ordinary requests per HTTP port and address.
pub const HTTP_ORDINARY_PER_ADDRESS_MAX: usize = 96;
/// Number of ready HTTP connections that run before the event loop and the links do.
pub const HTTP_BATCH_MIN: usize = 48;
/// That number grows up to this while those tasks take longer than the connections.
pub const HTTP_BATCH_MAX: usize = 4_096;
/// A connection's wait for a busy executor does not count toward its timeouts if it is this long.
pub const HTTP_EXCUSED_WAIT_MIN: Duration = Duration::from_millis(10);
/// Maximum number of HTTP connections being handed to one server of a node. A further one is offered
/// to the next server, or refused.
pub const HTTP_HANDOFFS_MAX: usize = 1_024;
/// How long a core may take to accept a handed-over connection before the next core is asked too.
pub const HTTP_HANDOFF_INTERVAL: Duration = Duration::from_millis(100);
/// After this many intervals, a connection that no core has accepted is refused.
pub const HTTP_HANDOFF_ATTEMPTS: usize = 100;
/// Request bodies up to this size count as part of their connection while they are handled.
pub const HTTP_SHORT_BODY_BYTES: usize = 16 << 10;
/// The least memory that a core has for unfinished HTTP requests. The cores divide one core's limit
/// for incomplete Bolt frames among them.
pub const HTTP_PARTIAL_BYTES_PER_CORE_MIN: usize = 4 * HTTP_BODY_BYTES_MAX;
/// Maximum memory for the unfinished requests of an admin port. The three ports together stay within
/// one core's limit for incomplete Bolt frames.
pub const HTTP_ADMIN_PARTIAL_BYTES_MAX: usize = super::PARTIAL_BYTES_PER_CORE_MAX / 4;
/// Maximum memory for the unread responses of an admin port, chosen likewise.
pub const HTTP_ADMIN_UNSENT_BYTES_MAX: usize = super::SEND_QUEUE_BYTES_PER_CORE_MAX / 4;
/// Time allowed to receive an HTTP request's head, and again its body, from the first byte.
pub const HTTP_RECEIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// An HTTP connection is closed after this long without a request.
pub const HTTP_IDLE_CLOSE: Duration = Duration::from_secs(60);
/// Time allowed for a peer to read another [`HTTP_PROGRESS_BYTES_MIN`] of an HTTP response.
pub const HTTP_WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Minimum bytes of an HTTP response that count as progress, so that reading a byte now and then
/// does not hold a connection open.
pub const HTTP_PROGRESS_BYTES_MIN: usize = 64 << 10;
/// The kernel send buffer of an HTTP connection. Bounds the memory used for a peer that does not
/// read.
pub const HTTP_SEND_BUFFER_BYTES: usize = 128 << 10;
/// Approximate chunk size of a streamed HTTP response, which is never held in memory as a whole.
pub const HTTP_CHUNK_BYTES: usize = 32 << 10;
/// Maximum size of a digest that one node sends to another. The node that received the HTTP request
/// holds the digests of all nodes.
pub const HTTP_DIGEST_BYTES_MAX: usize = 8 << 20;
/// A row of an HTTP response that is larger than this is sent in pieces, and for only one response
/// at a time.
pub const HTTP_ROW_BYTES: usize = 1 << 20;
/// Time allowed for a streamed HTTP response, including the client's reading time. A million
/// publishers are 700 MB of JSON.
pub const HTTP_RESPONSE_TIMEOUT: Duration = Duration::from_secs(300);
/// Maximum bytes of publishers buffered to order them by requested connection. The excess needs
/// another scan.
pub const HTTP_GROUPED_BYTES_MAX: usize = 8 << 20;
/// Maximum number of ids sorted for one HTTP response. A node builds one such response at a time.
pub const HTTP_SORTED_IDS_MAX: usize = 1 << 20;
/// Maximum number of addresses in one HTTP request.
pub const HTTP_ADDRESSES_MAX: usize = 1_000;
/// Maximum number of queries of one core that wait for a cached list. Further ones subscribe, which needs credit.
pub const LOOKUPS_MAX: usize = 4_096;
/// A shorter list is pushed over gRPC without compression.
pub const GRPC_COMPRESS_BYTES_MIN: usize = 16 << 10;
/// Maximum total size of the lists that one core compresses for gRPC, or remembers having compressed. A list that
/// does not fit beside the unfinished ones is pushed as it is.
pub const GRPC_COMPRESS_BYTES_MAX: usize = 16 << 20;
/// So is a list that would wait for more than this, because the responses to its clients wait with it.
pub const GRPC_COMPRESS_AHEAD_BYTES_MAX: usize = 2 << 20;
/// How much a core compresses in one turn.
pub const GRPC_COMPRESS_SLICE_BYTES: usize = 128 << 10;
/// A longer list is not pushed by UDP. Lists shrink by a factor of about 30, so it would not fit in a datagram.
pub const NACOS_UDP_LIST_BYTES_MAX: usize = 3 << 20;
/// The number of lists whose UDP push a core keeps for their other subscribers.
pub const NACOS_UDP_LISTS_MAX: usize = 4;
