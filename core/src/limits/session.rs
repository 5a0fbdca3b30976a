//! Limits for registrations, pushes and the channels between cores.

use std::time::Duration;

/// Maximum number of connections that claim one registration id at a time. A client that reconnects
/// every second leaves half-open connections behind.
pub const CLAIMS_PER_REGISTRATION_MAX: usize = 128;
/// Default limit on the size of one service's list, in any encoding.
pub const LIST_BYTES_DEFAULT: usize = 64 << 20;
/// Maximum number of lists from other data centers that a core handles in one turn.
pub const CENTER_QUEUE_LISTS_MAX: usize = 1 << 10;
/// Maximum total size of those lists.
pub const CENTER_QUEUE_BYTES_MAX: usize = 64 << 20;
/// How often a server of another data center is asked for its status.
pub const CENTER_HEARTBEAT_INTERVAL: Duration = Duration::from_secs(3);
/// A connection to another data center is closed after this long without a byte.
pub const CENTER_SILENCE_MAX: Duration = Duration::from_secs(10);
/// It is also closed if this many bytes wait to be sent.
pub const CENTER_UNSENT_BYTES_MAX: usize = 16 << 20;
/// How long an attempt to connect to another data center may take, with discovery and TLS.
pub const CENTER_DIAL_TIMEOUT: Duration = Duration::from_secs(15);
/// A list of another data center is stale if it does not arrive this long after it was asked for, or
/// after its connection was lost.
pub const CENTER_CONFIRM_TIMEOUT: Duration = Duration::from_secs(4);
/// The first delay before a list that is not current is asked for again. It doubles each time.
pub const CENTER_RETRY_MIN: Duration = Duration::from_secs(2);
/// The longest such delay.
pub const CENTER_RETRY_MAX: Duration = Duration::from_secs(15);
/// How often the lists of a server that reports no status are asked for again.
pub const CENTER_AUDIT_INTERVAL: Duration = Duration::from_secs(20);
/// Maximum number of those lists per heartbeat.
pub const CENTER_AUDIT_LISTS_MAX: usize = 256;
/// How long the providers of a rebuilt data center have to register again.
pub const CENTER_RETURN_PERIOD: Duration = Duration::from_secs(35);
/// A change from another data center is dated by the local clock if its version is further behind.
pub const CENTER_CLOCK_LAG_MAX: Duration = Duration::from_secs(1);
/// So is a version that is further ahead. Clients would ignore all lists after it.
pub const CENTER_CLOCK_LEAD_MAX: Duration = Duration::from_secs(24 * 3_600);
/// How long the first lists of an unknown service wait for another data center. A DNS query waits 2 s.
pub const FAILOVER_ANSWER_TIMEOUT: Duration = Duration::from_millis(1500);
/// The same for a known service without local instances. It allows for two addresses that do not respond.
pub const FAILOVER_KNOWN_ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// The other nodes are asked for a remote list that has not arrived after this time. It is also the
/// first interval between such searches, which doubles.
pub const FAILOVER_SEARCH_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The longest such interval.
pub const FAILOVER_SEARCH_INTERVAL_MAX: Duration = Duration::from_secs(5);
/// How long a list that cannot wait for the other data center waits for those searches.
pub const FAILOVER_SEARCH_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of lists that a core searches for at a time.
pub const FAILOVER_SEARCH_LISTS_MAX: usize = 32;
/// Maximum number of addresses that are tried before a data center counts as unreachable.
pub const CENTER_ATTEMPTS_MAX: usize = 3;
/// A list with more usable instances than this is not searched for newer registrations that replace them.
pub const FAILOVER_INSTANCES_COMPARED_MAX: usize = 8;
/// How long a server of another data center may take to report its identity.
pub const CENTER_IDENTITY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node of another data center may take to list its session servers.
pub const CENTER_DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);
/// Maximum number of other data centers.
pub const CENTERS_MAX: usize = 64;
/// How long the publishers of closed connections are retained when a list would lose most of its
/// publishers. Disconnected clients reconnect within this time.
pub const LIST_PROTECTION_PERIOD: Duration = Duration::from_millis(1500);
/// Maximum number of application names by which operators can find one connection. Clients normally
/// have one.
pub const APPS_PER_CONNECTION_MAX: usize = 64;
/// Maximum number of subscribers per connection and service. They are searched linearly.
pub const SUBSCRIBERS_PER_SERVICE_MAX: usize = 10_000;
/// Maximum number of (scope, zone) groups among those subscribers. Each group gets its own push.
pub const GROUPS_PER_SERVICE_MAX: usize = 256;
/// Maximum number of zones in which one service has publishers.
pub const ZONES_PER_DATUM_MAX: usize = 256;
/// Number of subscriber groups visited in one slice of pushes, before requests are served again.
pub const FANOUT_SLICE: usize = 256;
/// Number of one service's groups visited before the next service's. Enough to keep its list and
/// counters in the nearest CPU cache.
pub const FANOUT_GROUPS_PER_SERVICE: usize = 64;
/// A push counts as one more visited group per this many bytes, so that a long list uses up its
/// service's share of a slice.
pub const FANOUT_BYTES_PER_GROUP: usize = 16 << 10;
/// Maximum number of unacknowledged pushes per core: as many as request ids can distinguish.
pub const PUSHES_IN_FLIGHT_MAX: usize = (1 << 22) - 1;
/// Minimum rate for reading a long list: the push timeout grows by one second per this many bytes,
/// since the client reads most of them after the timer starts.
pub const PUSH_BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Replaces `PUSH_TIMEOUT` for a gRPC push once a newer list waits behind it.
pub const OUTDATED_PUSH_TIMEOUT: Duration = Duration::from_secs(1);
/// Initial delay before a failed push is retried. It doubles up to the maximum.
pub const PUSH_RETRY_MIN: Duration = Duration::from_millis(500);
/// Maximum delay between push retries.
pub const PUSH_RETRY_MAX: Duration = Duration::from_secs(30);
/// How long the response to a registration waits for the owner before it reports a failure. This
/// outlasts a failover and the detection of isolation. Clients that give up earlier retry, and an
/// early failure would make them retry without a pause or use up their attempts.
pub const REGISTRATION_RESPONSE_TIMEOUT: Duration = Duration::from_secs(8);
/// Number of unconfirmed changes per core above which responses wait for only one resend interval,
/// and removals in degraded slots are left to the next resync.
pub const UNCONFIRMED_CHANGES_MAX: usize = 256 << 10;
/// Minimum time between two rebuilds of a degraded list.
pub const DEGRADED_MERGE_INTERVAL: Duration = Duration::from_millis(20);
/// That time grows by one millisecond per this many publishers.
pub const DEGRADED_PUBLISHERS_PER_MS: usize = 128;
/// Number of publishers in the degraded lists that one round of timeouts rebuilds.
pub const DEGRADED_PUBLISHERS_PER_TURN: usize = 1024;
/// Interval at which degraded lists are compared with the shard's copies and the owners' lists.
pub const DEGRADED_SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// How long a node that has a list waits for a newer copy before it builds the first degraded list.
pub const DEGRADED_COPY_TIMEOUT: Duration = Duration::from_millis(500);
/// An owner that has answered for this long replaces a degraded list even if it lacks a local
/// change.
pub const DEGRADED_AGREEMENT_TIMEOUT: Duration = Duration::from_secs(5);
/// A session node that left the slot table may serve degraded lists after this long. The clients of
/// a killed node mostly reconnect earlier, and cause no renewal.
pub const MISSING_NODE_DELAY: Duration = Duration::from_secs(2);
/// A session node that has been missing for this long is assumed to be gone.
pub const MISSING_NODE_TTL: Duration = Duration::from_secs(24 * 3_600);
/// For this long after its return, such a node may have lists renewed for the clients that it has lost.
pub const MISSING_NODE_HEALING_TIME: Duration = Duration::from_secs(30);
/// Maximum number of missing session nodes that are remembered.
pub const MISSING_NODES_MAX: usize = 64;
/// Delay between a subscriber that may hold a degraded version and the renewal of its list. Clocks
/// must differ by less than this.
pub const RENEWAL_DELAY: Duration = Duration::from_secs(2);
/// The time between such renewals of one list grows to this during an outage.
pub const RENEWAL_INTERVAL_MAX: Duration = Duration::from_secs(60);
/// A renewal raises a version by at least this much time. Versions that are ahead of the clock
/// advance by one millisecond per degraded list.
pub const RENEWAL_STEP_MS: u64 = 64;
/// Interval at which an unconfirmed change or an unanswered interest is checked. A single node
/// resends it then; a cluster node waits for `PEER_RESEND_AFTER`.
pub const RESEND_AFTER: Duration = Duration::from_millis(500);
/// After this many resend intervals, a change is resent even while owners are confirming other
/// changes.
pub const RESEND_DEFERRALS_MAX: u32 = 16;
/// How long a service without subscribers stays watched, so that a reconnecting client finds its
/// list cached.
pub const IDLE_INTEREST_TTL: Duration = Duration::from_secs(60);
/// The same while the node's memory budget is full.
pub const IDLE_INTEREST_TTL_WHEN_FULL: Duration = Duration::from_millis(500);
/// Maximum number of such idle services per core. The one idle for longest is dropped first.
pub const IDLE_INTERESTS_MAX: usize = 64 << 10;
/// A query reads a list from its node's copy if the publishers take at most this much memory. A longer list is
/// encoded in slices and always cached.
pub const COPY_READ_BYTES_MAX: usize = 32 << 10;
/// How long such a query waits for the owner to check the copy. Its client must still have time for `NACOS_LIST_TIMEOUT`.
pub const COPY_CHECK_TIMEOUT: Duration = Duration::from_millis(200);
/// A full cache takes one in this many of those lists. Taking one costs about as much as a query.
pub const FULL_CACHE_ADMITS_ONE_IN: u32 = 31;
/// How long a lookup waits for another node's list from the time at which pushes were stopped. A
/// query may take `NACOS_LIST_TIMEOUT` after this, and its client gives up after 3 s.
pub const PINNED_COPY_TIMEOUT: Duration = Duration::from_millis(400);
/// Interval at which a session sends digests of its publishers to their owners.
pub const DIGEST_INTERVAL: Duration = Duration::from_secs(10);
/// Changes to a long list are coalesced for one millisecond per this many encoded bytes, the time
/// that a core and its peers need to deliver them. A list that has not changed recently is pushed
/// at once, whatever its size.
pub const LIST_BYTES_PER_MS: usize = 128 << 10;
/// Default minimum time between two pushes of a long list. With the time to encode and send it, a change
/// arrives within the 500 ms for which Nacos merges changes.
pub const PUSH_PACING: Duration = Duration::from_millis(400);
/// Lists smaller than this are pushed after every change.
pub const PACED_LIST_BYTES_MIN: usize = 16 << 10;
/// Between two pushes, a long list is encoded for new subscribers at most once in this time. It is well
/// below `LIST_CALL_CHECK_INTERVAL`, so that their wait does not look like a silent owner.
pub const FIRST_LIST_INTERVAL: Duration = Duration::from_millis(100);
/// A core asks for the latest version of a long list if its copy is this old when a Bolt subscriber needs a first list.
pub const PACED_BODY_AGE_MAX: Duration = Duration::from_millis(2);
/// Maximum number of reads that wait for a version of one long list. Others ask again after
/// `LIST_CALL_CHECK_INTERVAL`.
pub const PACED_LIST_READS_MAX: usize = 16 << 10;
/// The published bytes of one list that are parsed or serialized in one turn, which takes about a millisecond.
pub const LIST_SLICE_BYTES: usize = 256 << 10;
/// Maximum total size of the encoded push bodies that a home core caches for later subscribers, if
/// memory allows. The oldest is evicted first, and the newest always stays.
pub const BODY_CACHE_BYTES_MAX: usize = 128 << 20;
/// Maximum number of cached push bodies per home core.
pub const BODY_CACHE_ENTRIES_MAX: usize = 100_000;
/// Number of closed connections that may remain in a core's queue of parked requests before the
/// queue is swept.
pub const PARKED_CLOSED_MAX: usize = 4096;
/// Maximum number of unanswered requests from one core to another.
pub const CREDITS_PER_CORE: u32 = 4096;
/// A registration takes one extra credit per this many bytes of strings. Unanswered registrations
/// then total at most 64 MiB, plus the last one.
pub const CREDIT_BYTES: usize = 16 << 10;
/// Maximum number of polls per core that await the core which pushes to their address by UDP. A
/// further poll is refused.
pub const NACOS_POLLS_FORWARDED_MAX: usize = 64 << 10;
