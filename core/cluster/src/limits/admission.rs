//! Limits for admitting requests. They follow from the 3 s after which SDKs give up, not from a node's speed.

use std::time::Duration;

/// A request that has waited this long is unlikely to be answered in time.
pub const ADMISSION_WAIT_MAX: Duration = Duration::from_secs(2);
/// A request that has not started after this long is refused. That leaves time for the first refusals of an
/// overload, which come all at once.
pub const ADMISSION_DEADLINE: Duration = Duration::from_millis(1_750);
/// A core with long turns refuses earlier, to have the refusal sent this long after the request. Reading a
/// request, noticing its deadline and sending the refusal take one turn each.
pub const ADMISSION_REFUSAL_TIME: Duration = Duration::from_millis(2_750);
/// A saturated core refuses a read after about one turn. Refusing reads can take most of its time, so the
/// refusals of two long turns must not fall into one.
pub const ADMISSION_READ_DEADLINE_IN_LONG_TURNS: Duration = Duration::from_millis(550);
/// While a core refuses requests, it starts none that has waited longer than this. A newer one has the
/// better chance to be answered in time.
pub const ADMISSION_WAIT_MAX_WHEN_SHEDDING: Duration = Duration::from_millis(750);
/// Those shorter waits apply for this long after a refusal.
pub const ADMISSION_SHEDDING_PERIOD: Duration = Duration::from_secs(1);
/// A new connection that has waited this long goes behind newer ones. Its client needs the rest of its
/// timeout for several round trips.
pub const ADMISSION_HANDSHAKE_STALE_AFTER: Duration = Duration::from_millis(250);
/// It is refused only after this long. Its refusal is a close, which tells a client no more than its own timeout.
pub const ADMISSION_HANDSHAKE_WAIT_MAX: Duration = Duration::from_secs(30);
/// Interval at which waiting requests are checked for their deadline.
pub const ADMISSION_CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// The length of a turn that a saturated core aims for. Links and health checks wait this long. A CPU
/// quota alone can stop a core for over 100 ms.
pub const ADMISSION_TURN: Duration = Duration::from_millis(250);
/// The same once requests have been waiting for that long. In longer turns, more requests share each receive and send.
pub const ADMISSION_TURN_WHEN_BEHIND: Duration = Duration::from_millis(500);
/// The same if receiving and refusing would leave little of a shorter turn, as with cheap reads on many connections.
pub const ADMISSION_TURN_MAX: Duration = Duration::from_millis(900);
/// Shorter turns with few requests count as one.
pub const ADMISSION_TURN_MIN: Duration = Duration::from_millis(20);
/// A core whose sockets have had unread input, or deferred sends, for this long is behind with them.
pub const ADMISSION_SOCKET_LAG_MAX: Duration = Duration::from_millis(500);
/// Number of requests that may start in a turn, however long turns are.
pub const ADMISSION_STARTS_MIN: u64 = 16;
/// Number of requests that may start in the first turn after a sleep.
pub const ADMISSION_STARTS_AFTER_SLEEP: u64 = 256;
/// Number of one client's waiting requests that start before the next client's.
pub const ADMISSION_STARTS_PER_CLIENT: usize = 8;
/// A client that has just sent at most this many requests is served ahead of those with a standing backlog.
pub const ADMISSION_SHORT_BURST_MAX: usize = 4;
/// A core has as many registrations in progress as their owners confirm in this time.
pub const ADMISSION_REGISTRATION_TIME: Duration = Duration::from_millis(600);
/// It may have this many more, so that a burst on an idle core can begin.
pub const ADMISSION_REGISTRATIONS_MIN: u64 = 128;
/// The same time for writes through Raft, which wait for the previous batch and for disks.
pub const ADMISSION_STORED_WRITE_TIME: Duration = Duration::from_millis(700);
/// The same number for those writes.
pub const ADMISSION_STORED_WRITES_MIN: u64 = 16;
/// Work that is unfinished after this long waits for something other than its turn, and holds up no other work.
pub const ADMISSION_STUCK_AFTER: Duration = Duration::from_secs(2);
/// While a node is starved of CPU, registrations get this much longer. Replacing them every few seconds would
/// send that node more than it finishes.
pub const ADMISSION_STUCK_EXTENSION: Duration = Duration::from_secs(6);
/// A peer that has been silent for this long has missed a heartbeat, and is not just busy.
pub const ADMISSION_PEER_SILENCE: Duration = Duration::from_millis(1_300);
/// A peer lags if it alone delays confirmations, and by this long. Registrations that would not wait for it
/// then overtake the others.
pub const ADMISSION_PEER_LAG_MIN: Duration = Duration::from_millis(1_500);
/// Once it lags by this long, only those overtake of which it stores no copy.
pub const ADMISSION_PEER_LAG_MAX: Duration = Duration::from_secs(8);
/// Until then, it gets the copies of this many for each registration that has waited for its turn. So a
/// slower peer gets fewer.
pub const ADMISSION_COPIES_PER_START: u64 = 4;
/// Maximum number of those copies in one burst.
pub const ADMISSION_COPIES_MAX: u64 = ADMISSION_COPIES_PER_START * ADMISSION_REGISTRATIONS_MIN;
/// To find those registrations, a turn decodes at most this many for each one that it may start.
pub const ADMISSION_DECODES_PER_START: u64 = 4;
/// Maximum number of registrations that overtake in one turn. The search then decodes no more requests than
/// any other turn after a sleep.
pub const ADMISSION_OVERTAKES_MAX: u64 = ADMISSION_STARTS_AFTER_SLEEP / ADMISSION_DECODES_PER_START;
/// A Bolt connection with this many waiting requests is not read, as a gRPC client cannot open more calls.
pub const ADMISSION_WAITING_PER_CONNECTION_MAX: usize = 128;
/// For this long afterwards, its requests count as the rest of that burst, and are not refused for their wait.
pub const ADMISSION_PAUSED_BURST_TTL: Duration = Duration::from_secs(20);
/// The memory of a waiting request, apart from its content.
pub const ADMISSION_REQUEST_OVERHEAD_BYTES: usize = 256;
/// Larger requests do not get the memory that is reserved for clients that would not retry. One connection
/// could otherwise take all of it.
pub const ADMISSION_RESERVED_REQUEST_BYTES_MAX: usize = 4 << 10;
/// A client floods if its registrations are still late after this many have started. It then extends no grace period.
pub const ADMISSION_FLOOD_REGISTRATIONS: u64 = 4_096;
/// Maximum number of clients per core for which that is counted. Any further one extends grace periods.
pub const ADMISSION_LATE_CLIENTS_MAX: usize = 256;
/// The count ends this long after a client's last late registration.
pub const ADMISSION_LATE_CLIENT_TTL: Duration = Duration::from_secs(60);

/// Number of new connections that a port admits in a turn with little other work.
pub const HANDSHAKES_PER_TURN: u64 = 2;
/// A busy turn admits one for this much CPU time. A TLS key exchange takes a tenth of that.
pub const CPU_TIME_PER_HANDSHAKE: Duration = Duration::from_millis(2);
/// Maximum number of new connections that a port admits in such a turn.
pub const HANDSHAKES_PER_TURN_MAX: u64 = 32;
/// A client is a newcomer for this long. SDKs register again on timers of up to 30 s.
pub const NEWCOMER_TIME: Duration = Duration::from_secs(40);
/// Maximum number of newcomers that a core remembers.
pub const NEWCOMERS_MAX: usize = 1024;
/// While this many newcomers are unserved, short turns admit no more connections than long ones.
pub const UNSERVED_NEWCOMERS_MAX: u64 = HANDSHAKES_PER_TURN_MAX;
/// Interval at which a core with new connections measures the CPU time of its turns.
pub const HANDSHAKE_PACE_INTERVAL: Duration = Duration::from_millis(50);
/// A connection that waits for admission is not read once it has sent this much.
pub const HANDSHAKE_WAITING_BYTES_MAX: usize = 16 << 10;
/// The time after which most SDKs give up a connection attempt.
pub const HANDSHAKE_CLIENT_TIMEOUT: Duration = Duration::from_secs(3);
