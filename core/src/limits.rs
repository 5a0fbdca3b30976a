//! Every limit and timeout in Rollcall, each with its reason. Relations between them are checked at
//! compile time.
//!
//! A "turn" is one iteration of a core's event loop.

use std::time::Duration;

/// Maximum size of a received Bolt frame, including its header. The Java client sends values of 1
/// MiB and more.
pub const FRAME_BYTES_MAX: usize = 8 << 20;
/// Maximum length of the class name in a Bolt frame.
pub const CLASS_NAME_BYTES_MAX: usize = 1 << 10;
/// Maximum nesting depth of Hessian values. A registration needs four levels.
pub const HESSIAN_DEPTH_MAX: usize = 64;
/// Maximum number of values in one Hessian body. Bounds the work for a body that repeats tiny
/// values.
pub const HESSIAN_VALUES_MAX: usize = 1 << 20;
/// Maximum number of class definitions in one Hessian body.
pub const HESSIAN_CLASSES_MAX: usize = 256;
/// Maximum number of fields in one Hessian class definition.
pub const HESSIAN_FIELDS_MAX: usize = 256;
/// Maximum length of a field name in a Hessian class definition, in UTF-16 units.
pub const HESSIAN_FIELD_NAME_MAX: usize = 256;
/// Maximum bytes of one Hessian body that are reread through references. Rejects, for example, an 8
/// MiB string that is referenced 10,000 times.
pub const HESSIAN_REPEATED_BYTES_MAX: usize = FRAME_BYTES_MAX;
/// Maximum length of a name: data id, group, instance id, zone, application or registration id.
pub const NAME_BYTES_MAX: usize = 1 << 10;
/// Maximum number of strings in one publisher.
pub const BOXES_PER_PUBLISHER_MAX: usize = 10_000;

/// A client connection is closed when it has received nothing for this long.
pub const IDLE_CLOSE: Duration = Duration::from_secs(90);
/// A gap this long between two turns is a stall, since even an idle core runs one turn per second.
/// Time spent in a stall does not count toward any peer's timeout.
pub const STOOD_STILL_MIN: Duration = Duration::from_secs(2);
/// After a stall, closed connections are not processed until no client has connected for this long.
pub const CATCH_UP_QUIET: Duration = Duration::from_millis(500);
/// Maximum time that closed connections stay unprocessed after a stall.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// Base time allowed to receive a partial frame; large frames get more. Also the longest that a
/// partial frame of any size may go without a new byte.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(10);
/// Minimum rate for receiving a large frame: its deadline grows by one second per this many bytes.
pub const FRAME_BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// A connection with queued output is closed when the peer accepts none of it for this long.
pub const WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Maximum bytes processed per connection and turn, so that one connection cannot starve the
/// others.
pub const RECEIVE_BYTES_PER_TURN_MAX: usize = 64 << 10;
/// Maximum total size of the partial frames on one core. Above it, the connections nearest to their
/// deadline are closed, the largest of a few candidates first.
pub const PARTIAL_BYTES_PER_CORE_MAX: usize = 64 << 20;
/// Maximum bytes queued for a slow reader, in addition to the frame being sent.
pub const OWED_BYTES_MAX: usize = 256 << 10;
/// A connection is closed when its send queue reaches this size. The largest queued list is not
/// counted: it was queued while there was room, and a list of any allowed size must reach a client
/// that keeps reading.
pub const OWED_BYTES_CUT: usize = OWED_BYTES_MAX + 2 * FRAME_BYTES_MAX;
/// Maximum total size of the send queues on one core; a list shared by many connections counts
/// once. Above it, the connections that have gone longest without reading are closed, the largest
/// of a few candidates first.
pub const OWED_BYTES_PER_CORE_MAX: usize = 512 << 20;
/// When memory is short, this many of the slowest connections are compared and the largest is
/// closed.
pub const LEAST_COMPARED: usize = 16;
/// Maximum time for a closing connection to flush its send queue.
pub const CLOSE_FLUSH_MAX: Duration = Duration::from_secs(5);
/// How long to wait for the peer to close after we shut down a connection, so that a reset does not
/// destroy the last response.
pub const LINGER_MAX: Duration = Duration::from_secs(2);
/// Maximum bytes read and discarded from a connection that we shut down. A peer that sends more is
/// reset.
pub const LINGER_BYTES_MAX: usize = 1 << 20;
/// Maximum time for the kernel to finish the pending operations of a closing socket. After that,
/// its slot is freed anyway.
pub const RELEASE_MAX: Duration = Duration::from_secs(5);
/// Delay before accepting again after the process ran out of file descriptors.
pub const ACCEPT_RETRY: Duration = Duration::from_secs(1);
/// Maximum number of connections per core. A completion carries the connection's slot in 24 bits.
pub const CONNECTIONS_PER_CORE_MAX: usize = 1 << 20;
/// Number of receive buffers shared by all connections of a core; a power of two. Each short
/// message in a turn takes one. With 256, the acknowledgements of a fan-out exhaust them and
/// requests wait three times as long.
pub const RECEIVE_BUFFERS: u16 = 512;
/// Size of one receive buffer. It holds a dozen requests, and all buffers of a core total 4 MiB.
pub const RECEIVE_BUFFER_BYTES: u32 = 8192;
/// Size of a core's io_uring submission queue. Entries that do not fit are submitted by another
/// call.
pub const RING_SUBMISSIONS: u32 = 1024;
/// Size of a core's io_uring completion queue.
pub const RING_COMPLETIONS: u32 = 16 * 1024;
/// Maximum number of completions processed in one turn.
pub const COMPLETIONS_PER_TURN_MAX: usize = 1024;
/// Maximum number of buffers in one vectored send. The rest go with the next send.
pub const SEND_PARTS_MAX: usize = 32;
/// Maximum size of one send; the rest goes with the next. Without it, the kernel would copy
/// megabytes of a long list in one call.
pub const SEND_BYTES_MAX: usize = 256 << 10;
/// Byte budget per turn for long sends. The excess waits for the next turn, behind any short sends.
pub const LONG_SENDS_PER_TURN: usize = 2 << 20;
/// A send of up to this size is short, and is never deferred.
pub const SHORT_SEND_BYTES: usize = 64 << 10;
/// Maximum plaintext encrypted for one send. Each slow reader holds its own copy of this much,
/// because TLS records cannot be shared.
pub const TLS_SEND_BYTES: usize = 64 << 10;
/// Maximum number of TLS key exchanges per core and turn. Each blocks the core for about 0.2 ms.
pub const TLS_GREETINGS_PER_TURN: usize = 8;
/// How long a client's signature is valid after its timestamp. Clients sign for a five-minute
/// window, may use the signature late in that window, and have clock skew.
pub const SIGNATURE_LASTS_MS: u64 = 10 * 60_000;
/// How far a signature's timestamp may be ahead of this node's clock.
pub const SIGNATURE_AHEAD_MS: u64 = 5 * 60_000;
/// Lifetime of a token issued for a password login.
pub const TOKEN_LASTS_MS: u64 = 5 * 60 * 60_000;
/// Maximum number of access keys.
pub const ACCESS_KEYS_MAX: usize = 10_000;
/// Maximum number of TLS failures that one core logs per [`TLS_ERROR_LOG_WINDOW`].
pub const TLS_FAULTS_TOLD: u32 = 10;
/// The window for [`TLS_ERROR_LOG_BURST`].
pub const TLS_FAULTS_TOLD_IN: Duration = Duration::from_secs(60);
/// A shared body below this size is copied after its prefix instead of being sent as a separate
/// buffer. On loopback both cost the same up to 4 KiB; a separate buffer saves 8 % of a send at 8
/// KiB and 40 % at 64 KiB. A copy also needs no entry in the vectored send.
pub const SHARED_COPY_BELOW: usize = 4 << 10;
/// Maximum number of buffers of one kind in a core's pool.
pub const POOLED_BUFFERS_MAX: usize = 16 << 10;
/// Maximum total size of the buffers of one kind in a core's pool.
pub const POOLED_BYTES_MAX: usize = 16 << 20;
/// Maximum capacity for shared parts or marks that a pooled send batch retains.
pub const POOLED_PARTS_MAX: usize = 1024;
/// A buffer that grew beyond this size is freed instead of pooled.
pub const POOLED_BUFFER_BYTES_MAX: usize = 64 << 10;
/// The accept backlog of a listener.
pub const LISTEN_BACKLOG: i32 = 4096;
/// Capacity of the channel between two cores, in batches.
pub const LANE_SLOTS: usize = 4;
/// Minimum interval between log lines about bad frames from one address. Each line includes the
/// count.
pub const COMPLAINTS_TOLD_APART: Duration = Duration::from_secs(600);
/// Maximum number of (address, reason) pairs that a core tracks for log rate limiting.
pub const COMPLAINTS_MAX: usize = 1024;
/// Maximum number of change trace lines per core and second. Further lines are only counted.
pub const TRAIL_LINES_MAX: u32 = 1_000;
/// Maximum number of log lines queued for a slow reader of standard error. Further lines are
/// dropped and counted.
pub const LOG_LINES_WAITING_MAX: usize = 8_192;

/// Maximum size of a gRPC message from a client: a batch of 10,000 instances with their metadata.
pub const GRPC_MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Maximum size of a message on a client's stream, which carries only its responses.
pub const GRPC_ANSWER_BYTES_MAX: usize = 64 << 10;
/// Maximum total size of the partial gRPC messages on one core. The connection that would exceed it
/// is refused. The first [`GRPC_RESPONSE_BYTES_MAX`] bytes of each connection are not counted, so
/// large messages cannot block other clients' small ones.
pub const GRPC_PARTIAL_BYTES_MAX: usize = 64 << 20;
/// Time allowed for a client to send a gRPC call, and again to read the response.
pub const GRPC_CALL_MAX: Duration = Duration::from_secs(30);
/// Maximum number of concurrent gRPC calls per connection.
pub const GRPC_CALLS_MAX: u32 = 128;
/// Maximum size of the headers of a gRPC call.
pub const GRPC_HEAD_BYTES_MAX: u32 = 16 << 10;
/// The HTTP/2 flow control window of a gRPC connection. It is replenished as bytes are read, so it
/// does not limit the message size.
pub const GRPC_WINDOW_BYTES: u32 = 64 << 10;
/// A Nacos client that has been silent for this long is probed. Clients normally send something
/// every 5 s.
pub const NACOS_SILENCE_MAX: Duration = Duration::from_secs(20);
/// A probed Nacos client is considered gone if it does not respond within this time.
pub const NACOS_PROBE_MAX: Duration = Duration::from_secs(3);
/// Interval between checks for silent Nacos connections.
pub const NACOS_LOOK_EVERY: Duration = Duration::from_secs(1);
/// Maximum number of concurrent requests per core for the list of all services. Each scans every
/// service.
pub const NACOS_LISTS_MAX: usize = 16;
/// Maximum number of pending requests from one core's Nacos clients to the control executor.
pub const NACOS_ASKS_MAX: usize = 1_024;
/// Minimum grace period for the instances of a Nacos client whose connection we closed. Some
/// clients register again only 30 s after reconnecting.
pub const NACOS_GRACE_MIN: Duration = Duration::from_secs(35);
/// Maximum number of persistent instances in a cluster. Leaves room for operators' values in the
/// same store.
pub const NACOS_PERSISTENT_MAX: usize = 9_000;
/// Maximum total size of the persistent instances in a cluster.
pub const NACOS_PERSISTENT_BYTES_MAX: usize = PROVIDED_BYTES_MAX / 2;
/// Maximum size of one persistent instance, including its metadata.
pub const NACOS_PERSISTENT_ONE_BYTES_MAX: usize = 8 << 10;
/// Maximum number of concurrent persistent writes per core, so that operators' commands do not
/// queue long behind them.
pub const NACOS_STORES_MAX: usize = 16;
/// Maximum number of a Nacos client's labels that are stored for operators to see.
pub const NACOS_LABELS_MAX: usize = 16;
/// Maximum size of one stored label of a Nacos client.
pub const NACOS_LABEL_BYTES_MAX: usize = 256;
/// Delay before clients are notified of changed service settings. By then all nodes have the
/// change.
pub const NACOS_SETTINGS_KNOWN_AFTER: Duration = Duration::from_secs(1);
/// Interval between health checks of one persistent instance.
pub const NACOS_LOOK_AT_EACH: Duration = Duration::from_secs(5);
/// Timeout of one health check.
pub const NACOS_LOOK_MAX: Duration = Duration::from_secs(3);
/// Number of consecutive health checks that must agree before an instance's health changes.
pub const NACOS_LOOKS_AGREE: u32 = 3;
/// Maximum number of concurrent health checks per node. Each uses a file descriptor.
pub const NACOS_LOOKS_MAX: usize = 256;
/// Maximum number of health checks per host and second, so that the registry cannot be made to
/// flood a host.
pub const NACOS_LOOKS_PER_HOST_MAX: usize = 20;
/// An instance kept alive by HTTP heartbeats becomes unhealthy after this long without one.
pub const NACOS_BEAT_MAX: Duration = Duration::from_secs(15);
/// Such an instance is removed after this long without a heartbeat. Its metadata can override this.
pub const NACOS_BEAT_GONE: Duration = Duration::from_secs(30);
/// Upper bound for the heartbeat expiry that an instance's metadata may set.
pub const NACOS_BEAT_GONE_MAX: Duration = Duration::from_secs(3_600);
/// Timeout for a request forwarded to the node responsible for an HTTP client. After it, the
/// forwarding node handles the request itself.
pub const NACOS_VISIT_MAX: Duration = Duration::from_millis(1_000);
/// Maximum number of HTTP client connections. Clients open one per request, keep one alive, or
/// long-poll on one. One address may use half of them.
pub const NACOS_HTTP_CONNECTIONS_MAX: usize = 40_000;
/// Maximum number of connectionless clients per address that one core's session tracks.
pub const NACOS_VISITORS_PER_ADDRESS_MAX: usize = 10_000;
/// Maximum number of clients per address that receive changes by UDP push, which uses file
/// descriptors. Other clients only poll.
pub const NACOS_TOLD_PER_ADDRESS_MAX: usize = 64;
/// Maximum total number of clients that receive changes by UDP push.
pub const NACOS_TOLD_MAX: usize = 4_096;
/// How long an HTTP client stays subscribed to a service after its last request for it. Clients
/// poll every 10 s.
pub const NACOS_ASKED_MAX: Duration = Duration::from_secs(30);
/// How long a Nacos subscription or query waits for the instance list. The client itself gives up
/// after 3 s.
pub const NACOS_LIST_MAX: Duration = Duration::from_millis(2_500);

/// Maximum size of a DNS query over UDP, and the EDNS payload size that we advertise. Leaves room
/// for unknown options.
pub const DNS_QUESTION_BYTES_MAX: u16 = 1_232;
/// Maximum size of a DNS response over UDP, whatever the client advertises. Larger datagrams are
/// fragmented, and networks lose fragments.
pub const DNS_DATAGRAM_BYTES_MAX: usize = 1_232;
/// Maximum size of the records in one DNS response. Leaves room for the question and extensions in
/// a 65,535-byte message.
pub const DNS_RECORDS_BYTES_MAX: usize = 65_000;
/// Maximum number of DNS queries per core and turn. Registrations and pushes wait meanwhile.
pub const DNS_QUESTIONS_PER_TURN: usize = 64;
/// Maximum number of names per core that are subscribed to because of DNS queries. The least
/// recently queried name is evicted.
pub const DNS_NAMES_MAX: usize = 4_096;
/// Maximum number of new DNS names that a core subscribes to per second. Each costs a message to
/// the service's home core.
pub const DNS_NEW_NAMES_PER_SECOND: u32 = 1_000;
/// How long a DNS name stays subscribed after its last query.
pub const DNS_ASKED_MAX: Duration = Duration::from_secs(300);
/// Maximum number of DNS queries per core that wait for the first list of their name.
pub const DNS_WAITING_MAX: usize = 1_024;
/// How long a DNS query waits for that list. Resolvers retry after 5 s.
pub const DNS_WAIT_MAX: Duration = Duration::from_secs(2);
/// Maximum number of DNS names without an exact service match that are searched for together. A
/// search scans every service.
pub const DNS_SOUGHT_MAX: usize = 64;
/// Delay before searching again for a DNS name that matched no service.
pub const DNS_SOUGHT_AGAIN: Duration = Duration::from_secs(5);
/// Number of hash buckets for per-address DNS response rate limiting. Addresses rarely share a
/// bucket.
pub const DNS_RATES: usize = 4_096;
/// Maximum number of DNS TCP connections per core.
pub const DNS_STREAMS_MAX: usize = 256;
/// Idle timeout of a DNS TCP connection.
pub const DNS_STREAM_IDLE: Duration = Duration::from_secs(10);

/// Maximum size of an HTTP request body: an operator's value or a list of addresses.
pub const HTTP_BODY_BYTES_MAX: usize = 1 << 20;
/// Maximum size of an HTTP request head, and the size of hyper's read buffer. Java clients put all
/// their parameters in the query string.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 << 10;
/// Maximum number of headers in an HTTP request.
pub const HTTP_HEADERS_MAX: usize = 100;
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
/// Maximum number of HTTP connections being handed from one server of a node to the other. A
/// further one is closed.
pub const HTTP_MOVING_MAX: usize = 1_024;
/// Time allowed to receive an HTTP request's head, and again its body, from the first byte.
pub const HTTP_RECEIVE_MAX: Duration = Duration::from_secs(10);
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
pub const HTTP_ANSWER_MAX: Duration = Duration::from_secs(300);
/// Maximum bytes of publishers buffered to order them by requested connection. The excess needs
/// another scan.
pub const HTTP_GROUPED_BYTES_MAX: usize = 8 << 20;
/// Maximum number of ids sorted for one HTTP response. A node builds one such response at a time.
pub const HTTP_SORTED_IDS_MAX: usize = 1 << 20;

/// Maximum number of addresses in one HTTP request.
pub const HTTP_ADDRESSES_MAX: usize = 1_000;

/// Interval between the console's metric samples. The console shows the last ten minutes.
pub const CONSOLE_SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// Number of console samples retained: ten minutes, plus one earlier sample.
pub const CONSOLE_SAMPLES_MAX: usize = 121;
/// Maximum number of cluster events, and separately of operator changes, in the console's history.
pub const CONSOLE_EVENTS_MAX: usize = 100;
/// Maximum number of rows on a console page.
pub const CONSOLE_ROWS_MAX: usize = 50;
/// Maximum number of publishers, and separately of subscribers, that the console shows for one
/// service.
pub const CONSOLE_PARTIES_MAX: usize = 200;

/// Number of recent changes that a core records to find the most frequently changing services: 64
/// KiB.
pub const CHANGES_REMEMBERED: usize = 4_096;
/// The window for a service's change rate. It is shorter if more changes occurred than are
/// recorded.
pub const CHANGES_COUNTED_IN: Duration = Duration::from_secs(10);
/// Maximum number of services in the list of the most frequently changing ones.
pub const BUSIEST_MAX: usize = 100;

/// Maximum number of rows that a core collects for one admin query before it yields.
pub const QUERY_ROWS_MAX: usize = 256;
/// A core ends a slice of query rows, after at least one row, when their text reaches this size.
/// Bounds the removed data that a query can keep in memory.
pub const QUERY_SLICE_BYTES_MAX: usize = 256 << 10;
/// Maximum number of table entries that a core scans for one query slice, whether or not they
/// match.
pub const QUERY_LOOKS_MAX: usize = 2_048;
/// Maximum number of admin queries in flight from HTTP to the cores. A further request gets a 503.
pub const QUESTIONS_UNDER_WAY_MAX: usize = 1_024;
/// Maximum number of admin queries queued at one core, which answers one per turn. Beyond it the
/// oldest are dropped, since their callers have given up.
pub const QUESTIONS_WAITING_MAX: usize = 2 * QUESTIONS_UNDER_WAY_MAX;

/// Maximum number of values that operators may store for configurators.
pub const PROVIDED_VALUES_MAX: usize = 10_000;
/// Maximum total size of the stored values.
pub const PROVIDED_BYTES_MAX: usize = 64 << 20;
/// Maximum number of addresses in one list of the blacklist.
pub const BLACKLIST_ADDRESSES_MAX: usize = 10_000;
/// Maximum number of disabled clients, by address alone or by application and address.
pub const CLIENTS_OFF_MAX: usize = 100_000;

/// Maximum number of nodes in a cluster.
pub const NODES_MAX: usize = 1_024;
/// Maximum number of ended incarnations that the cluster remembers. The oldest is forgotten first,
/// long after its last message has arrived or been lost.
pub const ENDED_INCARNATIONS_MAX: usize = 4_096;

/// Interval at which a node renews its lease with the leader.
pub const LEASE_RENEW_EVERY: Duration = Duration::from_millis(500);
/// Interval between client counts for balancing the session nodes.
pub const CLIENTS_COUNTED_EVERY: Duration = Duration::from_secs(2);
/// Clients that must move to another node are disconnected gradually over this period.
pub const CLIENTS_MOVE_WITHIN: Duration = Duration::from_secs(10);
/// A node that has not renewed its lease for this long is considered down.
pub const LEASE: Duration = Duration::from_millis(1_500);
/// If the leader's lease check runs more than this late, all leases are extended by the delay.
pub const LEASE_LATE: Duration = Duration::from_millis(200);
/// Maximum number of commands retained for nodes that follow the meta nodes. A node that is further
/// behind receives a snapshot.
pub const FOLLOWED_COMMANDS_MAX: usize = 1_024;
/// Maximum total size of those commands, so that they fit in one frame.
pub const FOLLOWED_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;
/// Maximum number of nodes that long-poll one meta node for new commands.
pub const FOLLOWERS_MAX: usize = NODES_MAX;
/// Timeout of that long poll. The node then polls again.
pub const FOLLOW_WAIT: Duration = Duration::from_secs(1);
/// How long a starting node waits for the cluster's admin settings before it logs that it is still
/// waiting.
pub const IN_STEP_MAX: Duration = Duration::from_secs(2);
/// Maximum size of a standalone node's state that its cluster adopts. It is sent in one frame.
pub const ADOPTED_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;

/// Maximum number of queued Raft disk operations. Raft issues one write at a time, and one read for
/// each other meta node.
pub const RAFT_DISK_WORK_MAX: usize = 1_024;
/// Approximate size of a batch of Raft entries sent to another meta node; a larger entry is sent
/// alone. The batch must arrive and be written within a heartbeat, or Raft resends it.
pub const RAFT_APPEND_BYTES_MAX: usize = 64 << 10;
/// Size of one chunk of a Raft snapshot sent to another meta node.
pub const RAFT_SNAPSHOT_PIECE_BYTES: usize = 1 << 20;
/// Maximum size of a Raft snapshot received from another meta node: twice the stored values, plus
/// the tables.
pub const RAFT_SNAPSHOT_BYTES_MAX: usize = 256 << 20;
/// Maximum number of unanswered proposals per node.
pub const PROPOSALS_UNDER_WAY_MAX: usize = 1_024;
/// Maximum number of consensus events queued for a consumer that is not polling. Beyond it, the
/// consumer receives a snapshot instead.
pub const CONSENSUS_TOLD_MAX: usize = 4_096;

/// How long the version of a datum without publishers is retained.
pub const EMPTY_DATUM_KEPT: Duration = Duration::from_secs(24 * 3600);
/// Maximum memory for empty datums per core. The oldest is evicted first.
pub const EMPTY_DATUMS_BYTES_MAX: usize = 64 << 20;
/// How long a tombstone is retained: longer than the longest half-open connection plus the grace
/// period.
pub const TOMBSTONE_KEPT: Duration = Duration::from_secs(300);
/// Maximum number of tombstones. The oldest is evicted first.
pub const TOMBSTONES_MAX: usize = 100_000;
/// Maximum total size of the names in tombstones.
pub const TOMBSTONES_NAME_BYTES_MAX: usize = 32 << 20;
/// Grace period for the publishers of a connection that we closed.
pub const GRACE: Duration = Duration::from_secs(15);
/// Maximum size of a journal record. A frame, its strings repeated through references, and a header
/// per string total less than three frames.
pub const JOURNAL_RECORD_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;
/// Maximum data size of one publisher, over any protocol: a journal record minus room for its
/// names. A larger publisher is refused.
pub const PUBLISHER_BYTES_MAX: usize = JOURNAL_RECORD_BYTES_MAX - (64 << 10);

/// Versions are reserved this far ahead of the clock, so that a change never waits for the version
/// limit to be fsynced.
pub const VERSIONS_RESERVED: Duration = Duration::from_secs(60);
/// Grace period for publishers restored after a restart. Clients need up to 10 s to reconnect, and
/// some Nacos clients register again only 30 s after that.
pub const RETURN_GRACE: Duration = Duration::from_secs(40);
/// The restart grace period is extended up to this long while most restored publishers are still
/// missing.
pub const RETURN_GRACE_MAX: Duration = Duration::from_secs(600);
/// Minimum number of restored publishers for which the restart grace period may be extended.
pub const RETURNING_FEW: usize = 20;
/// How long a list may be withheld after a power loss, because its latest changes may be lost.
pub const WITHHELD_AFTER_POWER_LOSS: Duration = Duration::from_secs(10);
/// Maximum number of services per turn whose expired publishers are removed or whose withheld lists
/// are released.
pub const SERVICES_SETTLED_PER_TURN: usize = 256;

/// Maximum time that pushes wait for a journal write.
pub const JOURNAL_WRITE_MAX: Duration = Duration::from_millis(20);
/// Changes that no push waits for are batched for this long. A write costs 6 µs of CPU however
/// small it is.
pub const JOURNAL_GATHER_MAX: Duration = Duration::from_millis(4);
/// Size of a journal batch. Its records share one checksum, store their common fields once, and are
/// lost together.
pub const JOURNAL_BATCH_BYTES: usize = 4 << 10;
/// Once this many bytes are pending, they are written without waiting for more.
pub const JOURNAL_GATHER_BYTES: usize = 256 << 10;
/// If the log has grown by this multiple of the live size since the last fsync, a snapshot replaces
/// the next fsync. This trades CPU for disk writes: at a ratio of four, the snapshot costs a
/// quarter of what the log's records cost.
pub const JOURNAL_REWRITE_RATIO: u64 = 4;
/// Below this size an fsync is cheaper than writing the manifests of a snapshot.
pub const JOURNAL_REWRITE_BYTES: u64 = 4 << 20;
/// How long a disk must have been fast enough before pushes wait for it again.
pub const JOURNAL_CALM: Duration = Duration::from_secs(1);
/// Maximum bytes of records queued behind a write that has taken a second or more. Beyond it they
/// are dropped, and a snapshot replaces them.
pub const JOURNAL_PENDING_BYTES_MAX: usize = 32 << 20;
/// A disk whose write takes this long is not keeping up with publishers.
pub const JOURNAL_STALL_MAX: Duration = Duration::from_secs(1);
/// Maximum bytes of records queued behind a write that is only late. One turn may produce several
/// records of the maximum size, and so may the next, while a healthy disk writes them.
pub const JOURNAL_STALLED_BYTES_MAX: usize = 8 * JOURNAL_RECORD_BYTES_MAX;
/// A record buffer that grew beyond this size is freed. A busy core fills a megabyte or more before
/// the kernel worker on the same CPU runs, and allocating fresh memory each time costs more than
/// copying into it.
pub const JOURNAL_BUFFER_KEPT_MAX: usize = 8 << 20;
/// Initial delay before a snapshot is retried after a disk failure. It doubles up to the maximum.
pub const JOURNAL_RETRY_MIN: Duration = Duration::from_secs(1);
/// Maximum delay between snapshot retries.
pub const JOURNAL_RETRY_MAX: Duration = Duration::from_secs(30);
/// Bytes of a snapshot that are encoded and written per turn.
pub const JOURNAL_SLICE_BYTES: usize = 128 << 10;
/// How far the logs of all shards of a node may exceed twice their live size. Including a
/// replacement snapshot and the writes made meanwhile, the disk holds at most three times the live
/// size plus 64 MiB.
pub const JOURNAL_SLACK_BYTES: u64 = 40 << 20;
/// How many records the logs of all shards of a node may hold beyond two per publisher. Startup
/// replays more than 1.5 million records per second.
pub const JOURNAL_SLACK_RECORDS: u64 = 512 << 10;
/// Disk space preallocated for the logs of all shards of a node. It is part of the 64 MiB in
/// [`JOURNAL_SLACK_BYTES`].
pub const JOURNAL_AHEAD_BYTES: u64 = 8 << 20;
/// Maximum number of journal segments per shard. Each start adds one.
pub const JOURNAL_SEGMENTS_MAX: usize = 64;

/// Number of slots in a cluster; a power of two. Enough to spread evenly over hundreds of cores,
/// and few enough for the slot table to fit in one message.
pub const SLOTS: u16 = 1 << 14;
/// Maximum number of slots being transferred to one node at a time. Their data sits in its queues,
/// and a failure during the transfer has to wait for them.
pub const SLOTS_UNDER_WAY_MAX: usize = 512;
/// Maximum number of slots being handed over to one node at a time. All sessions resync these slots
/// with the new owner at once.
pub const SLOTS_MOVING_MAX: usize = 128;
/// Maximum number of slots per turn from which a core clears data that it does not need, so that
/// the pause stays short.
pub const SLOTS_CLEARED_PER_TURN: usize = 4;
/// A plan that no slot table reflects after this long is considered lost, and is proposed again.
pub const PLANNED_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// An owner's report that no slot table reflects after this long is proposed again.
pub const REPORTED_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Minimum interval between proposed plans or reports; anything sooner joins the next one. Every
/// node scans each new slot table in full.
pub const TABLES_APART: Duration = Duration::from_millis(100);
/// Maximum number of owner reports proposed as one change.
pub const REPORTS_PER_CHANGE_MAX: usize = 1_024;
/// How long a node may be down before its replicas are rebuilt on other nodes, for slots that at
/// least two nodes still have.
pub const REFILL_AFTER: Duration = Duration::from_secs(600);
/// Maximum number of session messages held per slot while its owner is taking over. Sessions resend
/// the excess.
pub const HELD_PER_SLOT_MAX: usize = 4096;
/// Maximum number of peer messages per core that wait for a newer slot table. Senders resend the
/// excess.
pub const HELD_PARCELS_MAX: usize = 16 << 10;
/// Maximum number of previous replicas recorded per slot; more than the replica count.
pub const KEEPERS_MAX: usize = 4;
/// How long an owner waits for a previous replica with more data to come back. By then, live
/// clients have registered again.
pub const KEEPERS_AWAITED: Duration = Duration::from_secs(10);
/// Membership that has not changed for this long is stable: any node that died with the others has
/// long been detected.
pub const NODES_CALM: Duration = Duration::from_secs(60);
/// Interval at which an owner repeats its resync request to a session that has not responded.
pub const DECLARE_ASKED_EVERY: Duration = Duration::from_secs(1);
/// How long an owner that was first replica waits for the resync of a session that is up but
/// silent.
pub const DECLARE_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum bytes of slot snapshots in flight from one core to one node. About 250 publishers,
/// because live changes queue behind them.
pub const COPIES_UNDER_WAY_BYTES: usize = 64 << 10;
/// Rate of background slot snapshots from one core to each node. Publishers and subscribers barely
/// notice it, and a joining node receives its share of 300,000 publishers within 40 s.
pub const COPIES_BYTES_PER_SECOND: u64 = 1 << 20;
/// A slot snapshot that has not arrived after this long stops delaying the others.
pub const COPY_ARRIVES_WITHIN: Duration = Duration::from_secs(5);
/// The size charged for an empty slot snapshot.
pub const COPY_BYTES_MIN: usize = 512;
/// The size charged for each entry of a slot snapshot, in addition to its published strings.
pub const COPY_STEP_BYTES: usize = 256;
/// Maximum number of entries in one part of a slot snapshot.
pub const COPY_PART_STEPS: usize = 256;
/// A part of a slot snapshot ends when its published strings reach this size.
pub const COPY_PART_BYTES: usize = 256 << 10;
/// Maximum number of data cores per node.
pub const CORES_MAX: usize = 256;
/// Maximum number of registrations of all kinds per connection.
pub const REGISTRATIONS_PER_CONNECTION_MAX: usize = 100_000;
/// Maximum number of connections that claim one registration id at a time. A client that reconnects
/// every second leaves half-open connections behind.
pub const CLAIMS_PER_REGISTRATION_MAX: usize = 128;
/// Default limit on the encoded size of one service's list in a push.
pub const LIST_BYTES: usize = 64 << 20;
/// The highest list size limit that the configuration may set.
pub const LIST_BYTES_MOST: usize = 1 << 30;
/// Maximum number of lists from other data centers that are queued for a core.
pub const CENTER_LISTS_WAITING_MAX: usize = 1 << 10;
/// Maximum total size of those queued lists.
pub const CENTER_BYTES_WAITING_MAX: usize = 64 << 20;
/// Another data center is sent a heartbeat after this long without a message.
pub const CENTER_SILENCE_MAX: Duration = Duration::from_secs(5);
/// The client library sends a heartbeat after this long without a message from its server.
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(15);
/// Number of unanswered heartbeats after which the client library tries another server.
pub const CLIENT_BEATS_MISSED_MAX: u32 = 3;
/// Interval at which a connected client refreshes its server list, in case its server fails.
pub const CLIENT_LOOKS_EVERY: Duration = Duration::from_secs(30);
/// Maximum time that a closing client spends unregistering.
pub const CLIENT_GOODBYE_MAX: Duration = Duration::from_secs(1);
/// How long a client waits for the response to a registration before resending it.
pub const CLIENT_ANSWER_MAX: Duration = Duration::from_secs(10);
/// Maximum time that a client yields to other tasks of its runtime before acknowledging a push. The
/// server sends no newer push until then.
pub const CLIENT_COURTESY_MAX: Duration = Duration::from_millis(10);
/// Maximum number of other data centers.
pub const CENTERS_MAX: usize = 64;
/// How long the publishers of closed connections are retained when a list would lose most of its
/// publishers. Disconnected clients reconnect within this time.
pub const PROTECT: Duration = Duration::from_millis(1500);
/// Maximum number of application names by which operators can find one connection. Clients normally
/// have one.
pub const APPS_PER_CONNECTION_MAX: usize = 64;
/// Maximum number of subscribers per connection and service. They are searched linearly.
pub const SUBSCRIBERS_PER_SERVICE_MAX: usize = 10_000;
/// Maximum number of (scope, zone) groups among those subscribers. Each group gets its own push.
pub const GROUPS_PER_SERVICE_MAX: usize = 256;
/// Maximum number of services per core, as their home core or because one of its connections
/// subscribes.
pub const SERVICES_PER_CORE_MAX: usize = 4_000_000;
/// The unit in which a core reserves memory from its node's budget for client registrations.
pub const BUDGET_PIECE_BYTES: usize = 256 << 10;
/// Maximum number of zones in which one service has publishers.
pub const ZONES_PER_DATUM_MAX: usize = 256;
/// Number of subscriber groups visited in one slice of pushes, before requests are served again.
pub const FANOUT_SLICE: usize = 256;
/// Number of one service's groups visited before the next service's. Enough to keep its list and
/// counters in the nearest CPU cache.
pub const TOPIC_TURN: usize = 64;
/// A push counts as one more visited group per this many bytes, so that a long list uses up its
/// service's share of a slice.
pub const PUSH_LOOK_BYTES: usize = 16 << 10;
/// Maximum number of unacknowledged pushes per core: as many as request ids can distinguish.
pub const PUSHES_IN_FLIGHT_MAX: usize = (1 << 22) - 1;
/// Time allowed for a client to acknowledge a push once the kernel has it. Also sent as the frame's
/// timeout.
pub const PUSH_TIMEOUT: Duration = Duration::from_secs(4);
/// Minimum rate for reading a long list: the push timeout grows by one second per this many bytes,
/// since the client reads most of them after the timer starts.
pub const PUSH_BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Initial delay before a failed push is retried. It doubles up to the maximum.
pub const PUSH_RETRY_MIN: Duration = Duration::from_millis(500);
/// Maximum delay between push retries.
pub const PUSH_RETRY_MAX: Duration = Duration::from_secs(30);
/// A registration is answered after this long even if its owner has not responded. Clients give up
/// after 1,000 ms.
pub const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Delay before an unconfirmed change or an unanswered interest is resent to the owner.
pub const RESEND_AFTER: Duration = Duration::from_millis(500);
/// After this many resend intervals, a change is resent even while owners are confirming other
/// changes.
pub const OVERDUE_MAX: u32 = 16;
/// How long a service without subscribers stays watched, so that a reconnecting client finds its
/// list cached.
pub const INTEREST_KEPT: Duration = Duration::from_secs(60);
/// Maximum number of such idle services per core. The one idle for longest is dropped first.
pub const IDLE_INTERESTS_MAX: usize = 16 << 10;
/// Interval at which a session compares the versions it watches with their remote owners.
pub const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// Interval at which a session sends digests of its publishers to their owners.
pub const DIGESTS_EVERY: Duration = Duration::from_secs(10);
/// Maximum number of claims that a session adds to digests in one turn. The rest are compared the
/// next time.
pub const COMPARED_CLAIMS_MAX: usize = 20_000;
/// Lists smaller than this are not compressed, even for clients that accept compression.
pub const LIST_PACKED_BYTES_MIN: usize = 4 << 10;
/// Lists larger than this are not compressed. At this size, compression blocks a core for 11 ms,
/// and decompression takes as long.
pub const LIST_PACKED_BYTES_MAX: usize = 8 << 20;
/// Changes to a long list are coalesced for one millisecond per this many encoded bytes, the time
/// that a core and its peers need to deliver them. A list that has not changed recently is pushed
/// at once, whatever its size.
pub const LIST_BYTES_PER_MS: usize = 128 << 10;
/// Maximum total size of the encoded push bodies that a home core caches for later subscribers, if
/// memory allows. The oldest is evicted first, and the newest always stays.
pub const BODY_CACHE_BYTES_MAX: usize = 64 << 20;
/// Maximum number of cached push bodies per home core.
pub const BODY_CACHE_ENTRIES_MAX: usize = 100_000;
/// Number of closed connections that may remain in a core's queue of parked requests before the
/// queue is swept.
pub const PARKED_GONE_MAX: usize = 4096;
/// Maximum number of unanswered requests from one core to another.
pub const CREDITS_PER_CORE: u32 = 4096;
/// A registration takes one extra credit per this many bytes of strings. Unanswered registrations
/// then total at most 64 MiB, plus the last one.
pub const CREDIT_BYTES: usize = 16 << 10;
/// An inter-core batch that grew beyond this many messages is not reused.
pub const LANE_BATCH_KEPT_MAX: usize = 4096;
/// Maximum number of messages queued for one other core. Beyond it, admin queries are not sent, and
/// the core stops reading its clients' requests and disconnects from the kernel.
pub const OUTBOX_MESSAGES_MAX: usize = 64 << 10;

/// Maximum body size of a frame between nodes. A change to a service travels whole, as in the
/// journal. Memory is allocated as the bytes arrive.
pub const LINK_FRAME_BYTES_MAX: usize = JOURNAL_RECORD_BYTES_MAX;
/// Maximum body size of a handshake frame: a few names of [`NAME_BYTES_MAX`], and some numbers.
pub const LINK_HELLO_BYTES_MAX: usize = 8 << 10;
/// Time allowed for a new link to complete its handshake.
pub const LINK_HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// Time allowed to connect to a node before another node is asked to relay. Tolerates one lost SYN.
pub const LINK_CONNECT_MAX: Duration = Duration::from_secs(2);
/// Maximum number of nodes asked to relay to an unreachable node before it is dialed again.
pub const LINK_RELAYS_ASKED_MAX: usize = 2;
/// Interval at which a node that is reached through a relay is dialed directly.
pub const LINK_RELAYED_RETRY: Duration = Duration::from_secs(5);
/// Maximum number of concurrent incoming handshakes. A further connection is refused.
pub const LINK_HANDSHAKES_MAX: usize = 64;
/// Maximum number of links per node, over all its executors: a few for each core of each other
/// node.
pub const LINKS_MAX: usize = 16 << 10;
/// Interval between link checks: heartbeats, silent peers and full queues. A peer that is silent
/// for three intervals is considered gone.
pub const LINK_LOOK_EVERY: Duration = Duration::from_secs(1);
/// A peer is considered gone when its kernel accepts nothing for this long, or when its data core
/// is silent for this long. A core that is processing a list of the maximum size sends nothing for
/// seconds.
pub const LINK_STUCK_MAX: Duration = Duration::from_secs(10);
/// Maximum size of the send queue for one peer. Beyond it, sends fail.
pub const LINK_QUEUE_BYTES_MAX: usize = 2 * LINK_FRAME_BYTES_MAX;
/// A link is closed when its send queue stays full for this long. Its users resynchronize
/// afterwards.
pub const LINK_FULL_MAX: Duration = Duration::from_secs(5);
/// Maximum number of unanswered requests per link.
pub const LINK_REQUESTS_MAX: usize = 16 << 10;
/// Maximum number of one peer's requests being handled at a time. Beyond it, the link is not read.
pub const LINK_ANSWERING_MAX: usize = 1 << 10;
/// Maximum number of accepted links that wait for their executor to take them over.
pub const LINKS_ARRIVED_MAX: usize = 1 << 10;
/// Size of a batch of peer messages in one frame; a larger message is sent alone. Small enough for
/// a pooled buffer, and large enough to amortize a header and a write.
pub const LINK_BATCH_BYTES: usize = POOLED_BUFFER_BYTES_MAX / 2;
/// Maximum size of a frame between data cores. An owner's state of one service travels whole,
/// however large its sessions' list limit is, and so does a session's resync of a slot. Memory is
/// allocated as the bytes arrive.
pub const LINK_STREAM_FRAME_BYTES_MAX: usize = u32::MAX as usize;
/// Maximum number of peer messages queued for one node. Beyond it, the link is closed and
/// everything is resynchronized. A resync sends a few messages per service on the core, and must
/// fit.
pub const OUTBOX_PARCELS_MAX: usize = 4 * SERVICES_PER_CORE_MAX;
/// Maximum bytes of received peer messages that a core has not processed yet. Beyond it, no link is
/// read.
pub const PARCELS_ARRIVED_BYTES_MAX: usize = 16 << 20;
/// Maximum number of received peer messages that a core has not processed yet.
pub const PARCELS_ARRIVED_MAX: usize = 64 << 10;
/// Initial delay before a node is dialed again. It doubles up to the maximum.
pub const LINK_RETRY_MIN: Duration = Duration::from_millis(50);
/// Maximum delay before a node is dialed again.
pub const LINK_RETRY_MAX: Duration = Duration::from_secs(5);
/// A link that stayed up for this long was healthy, and resets the retry delay.
pub const LINK_SOUND_AFTER: Duration = Duration::from_secs(1);
/// Nodes refuse to link if their clocks differ by more than this, because one node's stamps would
/// outrank the others' for too long.
pub const LINK_CLOCKS_APART_MAX: Duration = Duration::from_secs(600);
/// A clock difference between nodes above this is logged.
pub const LINK_CLOCKS_APART_TOLD: Duration = Duration::from_secs(1);
/// Minimum length of the cluster secret. Sixteen random characters cannot be guessed.
pub const LINK_SECRET_BYTES_MIN: usize = 16;
/// Maximum length of the cluster secret.
pub const LINK_SECRET_BYTES_MAX: usize = 4 << 10;
/// Maximum number of meta nodes in the configured list.
pub const META_NODES_MAX: usize = 9;

const _: () = {
    assert!(GRPC_ANSWER_BYTES_MAX < GRPC_MESSAGE_BYTES_MAX);
    assert!(GRPC_MESSAGE_BYTES_MAX < GRPC_PARTIAL_BYTES_MAX);
    assert!(HTTP_HEAD_BYTES_MAX >= 8 << 10, "hyper's least buffer");
    assert!(HTTP_BODY_BYTES_MAX < PROVIDED_BYTES_MAX);
    assert!(2 * PROVIDED_BYTES_MAX < RAFT_SNAPSHOT_BYTES_MAX);
    assert!(PROPOSALS_UNDER_WAY_MAX < CONSENSUS_TOLD_MAX);
    assert!(HTTP_ORDINARY_MAX < HTTP_CONNECTIONS_MAX);
    assert!(HTTP_ORDINARY_PER_ADDRESS_MAX < HTTP_CONNECTIONS_PER_ADDRESS_MAX);
    assert!(ANSWER_WITHIN.as_millis() < 1000);
    assert!(CATCH_UP_QUIET.as_millis() < CATCH_UP_MAX.as_millis());
    assert!(CATCH_UP_MAX.as_secs() < GRACE.as_secs());
    assert!(PUSH_TIMEOUT.as_secs() < WRITE_STALL_MAX.as_secs());
    assert!(CLIENT_COURTESY_MAX.as_millis() < PUSH_TIMEOUT.as_millis());
    assert!(TOMBSTONE_KEPT.as_secs() > IDLE_CLOSE.as_secs() + GRACE.as_secs());
    assert!(RECEIVE_BYTES_PER_TURN_MAX < FRAME_BYTES_MAX);
    assert!(FRAME_BYTES_MAX < PARTIAL_BYTES_PER_CORE_MAX);
    assert!(NAME_BYTES_MAX < FRAME_BYTES_MAX);
    assert!(OWED_BYTES_MAX + FRAME_BYTES_MAX <= OWED_BYTES_CUT);
    assert!(OWED_BYTES_CUT < OWED_BYTES_PER_CORE_MAX);
    assert!(CONNECTIONS_PER_CORE_MAX < 1 << 24);
    assert!(RECEIVE_BUFFERS.is_power_of_two());
    assert!(RING_COMPLETIONS >= 4 * RING_SUBMISSIONS);
    assert!(SEND_PARTS_MAX >= 2);
    assert!(LINK_HELLO_BYTES_MAX > 5 * NAME_BYTES_MAX);
    assert!(LINK_FRAME_BYTES_MAX < LINK_QUEUE_BYTES_MAX);
    assert!(3 * LINK_LOOK_EVERY.as_millis() < LINK_STUCK_MAX.as_millis());
    assert!(2 * LEASE_RENEW_EVERY.as_millis() < LEASE.as_millis());
    assert!(SLOTS.is_power_of_two());
    assert!(SLOTS as usize >= CORES_MAX);
};
