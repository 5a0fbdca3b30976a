//! Limits for the links between nodes.

use std::time::Duration;

use super::{
    JOURNAL_RECORD_BYTES_MAX, LINK_RETRY_MAX, LINK_RETRY_MIN, POOLED_BUFFER_BYTES_MAX,
    SERVICES_PER_CORE_MAX,
};

/// Maximum body size of a frame between nodes. A change to a service travels whole, as in the
/// journal. Memory is allocated as the bytes arrive.
pub const LINK_FRAME_BYTES_MAX: usize = JOURNAL_RECORD_BYTES_MAX;
/// Maximum body size of a handshake frame: a few names of `NAME_BYTES_MAX`, and some numbers.
pub const LINK_HELLO_BYTES_MAX: usize = 8 << 10;
/// Time allowed for a new link to complete its handshake.
pub const LINK_HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// How often a node that waits for the upgrade of its cluster checks the meta nodes.
pub const UPGRADE_POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long such a node stays after its wait, so that the other waiting nodes count it before it
/// closes its port to load its data.
pub const UPGRADE_LINGER: Duration = UPGRADE_POLL_INTERVAL.saturating_mul(3);
/// A node of an older release counts as running for this long after it has dialed.
pub const UPGRADE_DIALER_TTL: Duration = LINK_RETRY_MAX.saturating_add(Duration::from_secs(1));
/// Maximum number of nodes asked to relay to an unreachable node before it is dialed again.
pub const LINK_RELAY_ATTEMPTS_MAX: usize = 2;
/// Interval between heartbeats on a presence link. It is shorter than on other links, so that a
/// relay replaces a cut path to the leader before the node's lease expires.
pub const LINK_PRESENCE_HEARTBEAT_INTERVAL: Duration = Duration::from_millis(500);
/// The path to a node is probed when a heartbeat is this late.
pub const LINK_HEARTBEAT_DELAY_MAX: Duration = Duration::from_millis(200);
/// Number of direct connection attempts in a probe of a path. Tolerates one lost SYN.
pub const LINK_PROBE_CONNECTS: usize = 2;
/// Time that a probe waits after each direct connection attempt. The sum exceeds the longest
/// supported round trip.
pub const LINK_PROBE_CONNECT_INTERVAL: Duration = Duration::from_millis(180);
/// Maximum number of nodes asked to relay in one probe of a path.
pub const LINK_PROBE_RELAYS_MAX: usize = 4;
/// Time that a probe waits for a relay before it also asks the next.
pub const LINK_PROBE_RELAY_INTERVAL: Duration = Duration::from_millis(80);
/// Time within which a port must refuse a connection to count as closed.
pub const LINK_REFUSAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Interval at which a node that is reached through a relay is dialed directly.
pub const LINK_RELAYED_RETRY: Duration = Duration::from_secs(5);
/// Interval at which an address is dialed again while its link leads to a node that does not
/// advertise it.
pub const LINK_ADDRESS_CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Interval of the kernel's keepalive packets on an exit watch. Firewalls forget a connection that is idle for minutes.
pub const EXIT_WATCH_KEEPALIVE: Duration = Duration::from_secs(30);
/// Delay before each probe of a node that has closed its exit watch.
pub const LINK_EXIT_PROBE_DELAY: Duration = LINK_RETRY_MIN.saturating_mul(2);
/// Maximum number of those probes. After that, the node's lease decides.
pub const LINK_EXIT_PROBES_MAX: usize = 10;
/// Maximum number of concurrent incoming handshakes. A further connection waits for a place.
pub const LINK_HANDSHAKES_MAX: usize = 256;
/// A handshake that has taken this long loses its place to a waiting connection. That connection
/// then still has time for its own handshake.
pub const LINK_HANDSHAKE_GRACE: Duration = Duration::from_millis(2_500);
/// How long an accepted data link waits for the first slot table of this node. The other nodes get
/// that table at about the same time, and dial at once.
pub const LINK_FIRST_TABLE_TIMEOUT: Duration = Duration::from_secs(2);
/// Interval at which an accepted connection checks whether it has to wait any longer.
pub const LINK_ACCEPT_POLL_INTERVAL: Duration = Duration::from_millis(5);
/// A node does not join if a member would then need more data links. Two nodes have one for each core
/// of either, and the heartbeats of this many take most of a CPU.
pub const DATA_LINKS_MAX: usize = 16 << 10;
/// Maximum number of links per node, over all its executors. It leaves room for control links, relays,
/// links that are being replaced, and nodes that have joined at the same moment.
pub const LINKS_MAX: usize = 2 * DATA_LINKS_MAX;
/// Interval between link checks: heartbeats, silent peers and full queues. A peer that is silent
/// for three intervals is considered gone.
pub const LINK_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer is considered gone when its kernel accepts nothing for this long, or when its data core
/// is silent for this long. A core that is processing a list of the maximum size sends nothing for
/// seconds.
pub const LINK_STALL_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of the send queue for one peer. Beyond it, sends fail.
pub const LINK_QUEUE_BYTES_MAX: usize = 2 * LINK_FRAME_BYTES_MAX;
/// A link is closed when its send queue stays full for this long. Its users resynchronize
/// afterwards.
pub const LINK_QUEUE_FULL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of unanswered requests per link.
pub const LINK_REQUESTS_MAX: usize = 16 << 10;
/// Maximum number of one peer's requests being handled at a time. Beyond it, the link is not read.
pub const LINK_INBOUND_REQUESTS_MAX: usize = 1 << 10;
/// Maximum number of accepted links that wait for their executor to take them over. One core may
/// get the links of all cores of all other nodes at once.
pub const LINK_HANDOFFS_MAX: usize = LINKS_MAX;
/// Maximum bytes that the kernel holds for a link and has not sent yet. The rest waits in the send
/// queue, where it is merged and measured.
pub const LINK_UNSENT_BYTES_MAX: u32 = 128 << 10;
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
pub const PEER_OUTBOX_MESSAGES_MAX: usize = 4 * SERVICES_PER_CORE_MAX;
/// Maximum bytes that one core queues for a node beyond one copy of the current state, such as
/// removals. Beyond it, the link is closed.
pub const PEER_OUTBOX_OBSOLETE_BYTES_MAX: usize = 32 << 20;
/// On a cluster node, the work that no client waits for is batched in periods of this length: journal writes, and
/// changes for asynchronous followers. Their wake-ups would otherwise cost more than the work itself.
pub const CLUSTER_BATCH_PERIOD: Duration = Duration::from_millis(20);
/// Maximum number of messages that a core holds back for asynchronous followers.
pub const FOLLOWER_BATCH_MESSAGES_MAX: usize = 64;
/// How long a core holds back no message after a new slot table. The steps of a slot move follow each other sooner.
pub const FOLLOWER_BATCH_PAUSE: Duration = Duration::from_secs(3);
/// The messages for a node are merged once one of them has waited this long.
pub const PEER_OUTBOX_MERGE_AFTER: Duration = Duration::from_millis(50);
/// A link is closed when a message has waited this long without progress of the link.
pub const PEER_OUTBOX_AGE_MAX: Duration = Duration::from_secs(30);
/// The bytes that a link must send to make progress. Heartbeats alone are too few.
pub const PEER_OUTBOX_PROGRESS_BYTES_MIN: u64 = 32 << 10;
/// Delay before an unanswered request is sent again over a link that was not cut. Such a link
/// loses nothing, so this only limits the damage of a bug.
pub const PEER_RESEND_AFTER: Duration = Duration::from_secs(300);
/// The same for the resync that a takeover waits for. It is shorter, because the slot is unavailable
/// meanwhile. A resync that is still queued is not queued again.
pub const TAKEOVER_RESEND_AFTER: Duration = Duration::from_secs(30);
/// Interval at which a shard checks whether it can ask again for what it has dropped.
pub const LOSS_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Maximum bytes of received peer messages that a core has not processed yet. Beyond it, no link is
/// read.
pub const PEER_INBOX_BYTES_MAX: usize = 16 << 20;
/// Maximum bytes that a core reads from its data links in one turn, and that it sends on them; as much as it
/// reads from all clients.
pub const DATA_LINK_BYTES_PER_TURN_MAX: usize = 4 << 20;
/// Number of receive buffers shared by the data links of a core; a power of two.
pub const LINK_RECEIVE_BUFFERS: u16 = 64;
/// Maximum bytes read from another link before other tasks run, which must keep answering heartbeats.
pub const LINK_READ_BYTES_MAX: usize = 256 << 10;
/// After a turn of this length, a core serves its data links before it reads its clients again.
pub const PEER_TURN_AFTER: Duration = Duration::from_millis(20);
/// Maximum number of received peer messages that a core has not processed yet.
pub const PEER_INBOX_MESSAGES_MAX: usize = 64 << 10;
/// Slot changes shorter than this are sent uncompressed.
pub const LINK_COMPRESS_BYTES_MIN: usize = 512;
/// Slot changes longer than this are sent uncompressed, so that compression takes a few milliseconds
/// at most.
pub const LINK_COMPRESS_BYTES_MAX: usize = 2 << 20;
/// A clock difference between nodes above this is logged.
pub const LINK_CLOCK_SKEW_WARN: Duration = Duration::from_secs(1);
/// Minimum length of the cluster secret. Sixteen random characters cannot be guessed.
pub const LINK_SECRET_BYTES_MIN: usize = 16;
/// Maximum length of the cluster secret.
pub const LINK_SECRET_BYTES_MAX: usize = 4 << 10;
