//! Every bound of the product with its reason. Relations between them are checked when this compiles.

use std::time::Duration;

/// Longest Bolt frame taken from a peer, all parts together. The Java client sends values of 1 MiB and more.
pub const FRAME_BYTES_MAX: usize = 8 << 20;
/// Longest class name in a Bolt frame.
pub const CLASS_NAME_BYTES_MAX: usize = 1 << 10;
/// Deepest nesting of Hessian values; a registration needs four.
pub const HESSIAN_DEPTH_MAX: usize = 64;
/// Most values (of all kinds) in one Hessian body: bounds the work of a body that repeats tiny values.
pub const HESSIAN_VALUES_MAX: usize = 1 << 20;
/// Most class definitions in one Hessian body.
pub const HESSIAN_CLASSES_MAX: usize = 256;
/// Most fields of one Hessian class definition.
pub const HESSIAN_FIELDS_MAX: usize = 256;
/// Longest field name in a Hessian class definition, in UTF-16 units.
pub const HESSIAN_FIELD_NAME_MAX: usize = 256;
/// Most bytes of one Hessian body that are read again through references: a text of 8 MiB listed by 10,000 references is refused.
pub const HESSIAN_REPEATED_BYTES_MAX: usize = FRAME_BYTES_MAX;
/// Longest name: data id, group, instance id, zone, application, registration id; in bytes.
pub const NAME_BYTES_MAX: usize = 1 << 10;
/// Most strings of one publisher.
pub const BOXES_PER_PUBLISHER_MAX: usize = 10_000;

/// How long a connection may stay without a received byte.
pub const IDLE_CLOSE: Duration = Duration::from_secs(90);
/// A core that took no turn for so long stood still: asleep, it takes one a second. It judges nobody by that time.
pub const STOOD_STILL_MIN: Duration = Duration::from_secs(2);
/// After a standstill ends of connections wait until nobody has connected for so long ...
pub const CATCH_UP_QUIET: Duration = Duration::from_millis(500);
/// ... and for no longer than this.
pub const CATCH_UP_MAX: Duration = Duration::from_secs(5);
/// How long a begun frame may take, before its size is counted; and how long it may get no byte, whatever its size.
pub const FRAME_DEADLINE: Duration = Duration::from_secs(10);
/// Slowest acceptable sender of a large frame: adds a second to the deadline for so many bytes.
pub const FRAME_BYTES_PER_SECOND_MIN: usize = 64 << 10;
/// How long a connection that owes us room in its window may make no progress.
pub const WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Bytes handled per connection and turn before others have their turn.
pub const RECEIVE_BYTES_PER_TURN_MAX: usize = 64 << 10;
/// All partial frames of one core together; above it those nearest to their deadline are cut, of a few such the largest.
pub const PARTIAL_BYTES_PER_CORE_MAX: usize = 64 << 20;
/// What a slow reader may owe beyond the frame in flight.
pub const OWED_BYTES_MAX: usize = 256 << 10;
/// From here a connection is cut. The longest list queued for it does not count: it was appended when there was still room, and a list of any
/// allowed size reaches whoever keeps reading.
pub const OWED_BYTES_CUT: usize = OWED_BYTES_MAX + 2 * FRAME_BYTES_MAX;
/// What all connections of a core may owe together, a list that many of them owe counted once: above it those that took nothing for longest are
/// cut, of a few such the one that owes most.
pub const OWED_BYTES_PER_CORE_MAX: usize = 512 << 20;
/// So many of those that get on least are compared when memory is short; the largest goes.
pub const LEAST_COMPARED: usize = 16;
/// How long a closing connection may take to get rid of what was queued for it.
pub const CLOSE_FLUSH_MAX: Duration = Duration::from_secs(5);
/// How long a connection that we shut waits for the peer's end, so that a reset does not destroy the last answer.
pub const LINGER_MAX: Duration = Duration::from_secs(2);
/// Bytes of a connection that we shut which are read to be thrown away; one that sends more is reset.
pub const LINGER_BYTES_MAX: usize = 1 << 20;
/// How long a socket that is being closed may wait for the kernel to end what is under way; then its slot is freed all the same.
pub const RELEASE_MAX: Duration = Duration::from_secs(5);
/// How long not to accept after the process ran out of descriptors.
pub const ACCEPT_RETRY: Duration = Duration::from_secs(1);
/// Connections of one core; a completion carries the slot in 24 bits.
pub const CONNECTIONS_PER_CORE_MAX: usize = 1 << 20;
/// Receive buffers shared by all connections of a core; a power of two. Each short message of a turn takes one: with 256, a turn of a fan-out's
/// acknowledgements ran out of them, and requests waited three times as long.
pub const RECEIVE_BUFFERS: u16 = 512;
/// Bytes of one receive buffer: a dozen requests fit, and all of them together are 4 MiB.
pub const RECEIVE_BUFFER_BYTES: u32 = 8192;
/// Submission slots of a core's ring; what does not fit goes in a further call.
pub const RING_SUBMISSIONS: u32 = 1024;
/// Completion slots of a core's ring.
pub const RING_COMPLETIONS: u32 = 16 * 1024;
/// Completions taken up in one turn.
pub const COMPLETIONS_PER_TURN_MAX: usize = 1024;
/// Parts of one vectored send; the rest goes with the next.
pub const SEND_PARTS_MAX: usize = 32;
/// Bytes of one send; the rest goes with the next. The kernel would copy megabytes of a long list at a time.
pub const SEND_BYTES_MAX: usize = 256 << 10;
/// Bytes that longer sends may come to in a turn; what is beyond waits for the next, behind whoever has something short to hear.
pub const LONG_SENDS_PER_TURN: usize = 2 << 20;
/// Up to here a send is short and waits for nothing.
pub const SHORT_SEND_BYTES: usize = 64 << 10;
/// Bytes of one send that TLS makes records of: each slow reader holds a copy of so much, as nobody else can read its records.
pub const TLS_SEND_BYTES: usize = 64 << 10;
/// Newcomers that agree on keys in one turn of a core. Each takes about a fifth of a millisecond, for which others wait.
pub const TLS_GREETINGS_PER_TURN: usize = 8;
/// How long a client's signature counts from the time that it names: clients sign for a window of five minutes and are not at its end, nor are all
/// clocks the same.
pub const SIGNATURE_LASTS_MS: u64 = 10 * 60_000;
/// How far that time may be ahead of ours.
pub const SIGNATURE_AHEAD_MS: u64 = 5 * 60_000;
/// How long a token counts that a password has given.
pub const TOKEN_LASTS_MS: u64 = 5 * 60 * 60_000;
/// Most keys that operators may make.
pub const ACCESS_KEYS_MAX: usize = 10_000;
/// Log lines of one core about connections on which TLS failed ...
pub const TLS_FAULTS_TOLD: u32 = 10;
/// ... in so much time.
pub const TLS_FAULTS_TOLD_IN: Duration = Duration::from_secs(60);
/// A shared body below this size is copied behind its prefix. Measured on loopback: up to 4 KiB both cost the same, at 8 KiB a part of its
/// own saves 8 % of a send, at 64 KiB 40 %; and a copy needs no place among the parts.
pub const SHARED_COPY_BELOW: usize = 4 << 10;
/// Buffers of one kind that a core keeps for reuse.
pub const POOLED_BUFFERS_MAX: usize = 16 << 10;
/// Bytes of one kind of buffer that a core keeps for reuse.
pub const POOLED_BYTES_MAX: usize = 16 << 20;
/// Parts or marks of one batch for which it keeps room.
pub const POOLED_PARTS_MAX: usize = 1024;
/// A buffer that grew beyond this is given back to the allocator.
pub const POOLED_BUFFER_BYTES_MAX: usize = 64 << 10;
/// Connections the kernel holds for one listener until we accept them.
pub const LISTEN_BACKLOG: i32 = 4096;
/// Slots of a lane between two cores; each carries a batch.
pub const LANE_SLOTS: usize = 4;
/// Bad frames of one address are told of this far apart, with how many there were.
pub const COMPLAINTS_TOLD_APART: Duration = Duration::from_secs(600);
/// Addresses and reasons of which a core remembers that it told of them.
pub const COMPLAINTS_MAX: usize = 1024;
/// Lines a second that a core writes of services that are followed; further ones are counted.
pub const TRAIL_LINES_MAX: u32 = 1_000;
/// Log lines that wait for a slow reader of standard error; further ones are dropped and counted.
pub const LOG_LINES_WAITING_MAX: usize = 8_192;

/// Longest gRPC message taken from a client: a batch of 10,000 instances with their metadata.
pub const GRPC_MESSAGE_BYTES_MAX: usize = 8 << 20;
/// Longest one on a client's stream, where it only answers.
pub const GRPC_ANSWER_BYTES_MAX: usize = 64 << 10;
/// gRPC messages that are begun, of all connections of a core together; one more byte is refused to whoever sends it. The first of each connection,
/// as many as [`GRPC_ANSWER_BYTES_MAX`], are not counted: nobody can keep these from others.
pub const GRPC_PARTIAL_BYTES_MAX: usize = 64 << 20;
/// How long a client may take to send a call, and again to take the answer.
pub const GRPC_CALL_MAX: Duration = Duration::from_secs(30);
/// Most gRPC calls of one connection at a time.
pub const GRPC_CALLS_MAX: u32 = 128;
/// Longest head of a gRPC call.
pub const GRPC_HEAD_BYTES_MAX: u32 = 16 << 10;
/// Bytes that a gRPC connection may send before we took what came: a message of any size goes through.
pub const GRPC_WINDOW_BYTES: u32 = 64 << 10;
/// A Nacos client that said nothing for so long is asked whether it lives; it says something every 5 s.
pub const NACOS_SILENCE_MAX: Duration = Duration::from_secs(20);
/// ... and is gone if it does not answer within this time.
pub const NACOS_PROBE_MAX: Duration = Duration::from_secs(3);
/// How often those connections are looked at.
pub const NACOS_LOOK_EVERY: Duration = Duration::from_secs(1);
/// Lists of all services that the Nacos clients of a core may wait for at a time: each is a walk over everything.
pub const NACOS_LISTS_MAX: usize = 16;
/// What the control executor may be asked at a time for the Nacos clients of a core, in all.
pub const NACOS_ASKS_MAX: usize = 1_024;
/// How long its instances await a Nacos client whose connection we ended, at least: some register anew only 30 s after they are back.
pub const NACOS_GRACE_MIN: Duration = Duration::from_secs(35);
/// Persistent instances of a cluster: values of operators have room beside them.
pub const NACOS_PERSISTENT_MAX: usize = 9_000;
/// The same in bytes.
pub const NACOS_PERSISTENT_BYTES_MAX: usize = PROVIDED_BYTES_MAX / 2;
/// One of them, with its metadata.
pub const NACOS_PERSISTENT_ONE_BYTES_MAX: usize = 8 << 10;
/// So many are stored at a time for the clients of a core: operators do not wait long behind them.
pub const NACOS_STORES_MAX: usize = 16;
/// Labels of a Nacos client that are kept to be shown to operators, and what each may take.
pub const NACOS_LABELS_MAX: usize = 16;
/// See [`NACOS_LABELS_MAX`].
pub const NACOS_LABEL_BYTES_MAX: usize = 256;
/// When what was set of a service is told to its clients: by then all nodes know of it.
pub const NACOS_SETTINGS_KNOWN_AFTER: Duration = Duration::from_secs(1);
/// How often a persistent instance is looked at.
pub const NACOS_LOOK_AT_EACH: Duration = Duration::from_secs(5);
/// How long it may take to answer.
pub const NACOS_LOOK_MAX: Duration = Duration::from_secs(3);
/// So many looks in a row must say the same before others are told.
pub const NACOS_LOOKS_AGREE: u32 = 3;
/// Looks of a node at a time: each takes a descriptor.
pub const NACOS_LOOKS_MAX: usize = 256;
/// Looks at ports of one host in a second: nobody can have a registry flood it.
pub const NACOS_LOOKS_PER_HOST_MAX: usize = 20;
/// An instance that its client keeps alive by beats over HTTP is unhealthy after so long without one ...
pub const NACOS_BEAT_MAX: Duration = Duration::from_secs(15);
/// ... and is taken out after so long. Its metadata may say otherwise.
pub const NACOS_BEAT_GONE: Duration = Duration::from_secs(30);
/// Nobody may have its instance awaited for longer.
pub const NACOS_BEAT_GONE_MAX: Duration = Duration::from_secs(3_600);
/// How long the node that keeps such a client may take for a request that another passes on; then that one does it itself.
pub const NACOS_VISIT_MAX: Duration = Duration::from_millis(1_000);
/// Connections of clients that speak HTTP: they open one for each question, keep one, or listen on one. Half of them may be of one address.
pub const NACOS_HTTP_CONNECTIONS_MAX: usize = 40_000;
/// Clients of one address that hold no connection, and that the sessions of a core know all the same.
pub const NACOS_VISITORS_PER_ADDRESS_MAX: usize = 10_000;
/// Those of them that are told of changes by datagram, which takes descriptors: of one address, and in all. Others only ask.
pub const NACOS_TOLD_PER_ADDRESS_MAX: usize = 64;
/// See [`NACOS_TOLD_PER_ADDRESS_MAX`].
pub const NACOS_TOLD_MAX: usize = 4_096;
/// For so long a client that speaks HTTP is told of what it asked for last; it asks again every 10 s.
pub const NACOS_ASKED_MAX: Duration = Duration::from_secs(30);
/// How long a Nacos client that subscribes or asks may wait for the list; it gives up after 3 s itself.
pub const NACOS_LIST_MAX: Duration = Duration::from_millis(2_500);

/// Longest question by datagram, and what others are told of that: options that nobody here knows have room in it.
pub const DNS_QUESTION_BYTES_MAX: u16 = 1_232;
/// Longest answer by datagram, whatever whoever asks has room for: longer ones come in pieces, which networks lose.
pub const DNS_DATAGRAM_BYTES_MAX: usize = 1_232;
/// Records of one answer. Its question and extensions have room beside them in the longest message, of 65,535 bytes.
pub const DNS_RECORDS_BYTES_MAX: usize = 65_000;
/// Questions that a core takes up in a turn: in that time registrations and pushes wait.
pub const DNS_QUESTIONS_PER_TURN: usize = 64;
/// Names that a core follows because they were asked for; one more takes the place of the one nobody asked for longest.
pub const DNS_NAMES_MAX: usize = 4_096;
/// Names nobody asked for lately that a core begins to follow in a second: each is a word to its home.
pub const DNS_NEW_NAMES_PER_SECOND: u32 = 1_000;
/// How long a name is followed after it was asked for last.
pub const DNS_ASKED_MAX: Duration = Duration::from_secs(300);
/// Questions of a core that wait for the first list of their name.
pub const DNS_WAITING_MAX: usize = 1_024;
/// How long they wait for it; whoever asks does so again after 5 s.
pub const DNS_WAIT_MAX: Duration = Duration::from_secs(2);
/// Names that no service is called exactly, and that are looked for together: that is a walk over all services.
pub const DNS_SOUGHT_MAX: usize = 64;
/// After so long is looked again for a name that meant nothing.
pub const DNS_SOUGHT_AGAIN: Duration = Duration::from_secs(5);
/// Addresses whose answers of a second are counted apart, as a rule.
pub const DNS_RATES: usize = 4_096;
/// Connections by which a core is asked at a time.
pub const DNS_STREAMS_MAX: usize = 256;
/// How long such a connection may stay silent.
pub const DNS_STREAM_IDLE: Duration = Duration::from_secs(10);

/// Longest body of an HTTP request: an operator's value or a list of addresses.
pub const HTTP_BODY_BYTES_MAX: usize = 1 << 20;
/// Longest head of an HTTP request; the same is hyper's read buffer. Java clients send all they know in the query.
pub const HTTP_HEAD_BYTES_MAX: usize = 16 << 10;
/// Most header lines of an HTTP request.
pub const HTTP_HEADERS_MAX: usize = 100;
/// Most HTTP connections of one port; for a further one the longest waiting is closed.
pub const HTTP_CONNECTIONS_MAX: usize = 256;
/// Most HTTP connections that one address has of a port; for a further one its own longest waiting is closed.
pub const HTTP_CONNECTIONS_PER_ADDRESS_MAX: usize = 128;
/// Most ordinary requests that one HTTP port answers at a time. The other places are for health, metrics and discovery.
pub const HTTP_ORDINARY_MAX: usize = 192;
/// Most of them that one address has answered at a time.
pub const HTTP_ORDINARY_PER_ADDRESS_MAX: usize = 96;
/// HTTP connections on their way from one server of a node to the other; one more is closed.
pub const HTTP_MOVING_MAX: usize = 1_024;
/// How long the head, and again the body, of an HTTP request may take from its first byte.
pub const HTTP_RECEIVE_MAX: Duration = Duration::from_secs(10);
/// How long an HTTP connection is kept open without a request.
pub const HTTP_IDLE_CLOSE: Duration = Duration::from_secs(60);
/// How long a peer may make an HTTP answer wait until it has taken [`HTTP_PROGRESS_BYTES_MIN`] of it.
pub const HTTP_WRITE_STALL_MAX: Duration = Duration::from_secs(30);
/// Fewer bytes of an HTTP answer are no progress: a byte now and then keeps no place.
pub const HTTP_PROGRESS_BYTES_MIN: usize = 64 << 10;
/// What the kernel holds of an HTTP answer for a peer that does not read.
pub const HTTP_SEND_BUFFER_BYTES: usize = 128 << 10;
/// An HTTP answer over many items goes out in pieces of about this size, so that it is never in memory as a whole.
pub const HTTP_CHUNK_BYTES: usize = 32 << 10;

/// Longest digest that one node tells another; the one that was asked holds them all.
pub const HTTP_DIGEST_BYTES_MAX: usize = 8 << 20;
/// Something in an HTTP answer that is longer than this goes out in pieces, and of one answer at a time.
pub const HTTP_ROW_BYTES: usize = 1 << 20;

/// How long an answer over many items may take, with the time its reader takes for it: a million publishers are 700 MB of JSON.
pub const HTTP_ANSWER_MAX: Duration = Duration::from_secs(300);
/// Bytes of publishers held to put them in the order in which connections were asked for; what is beyond takes another walk.
pub const HTTP_GROUPED_BYTES_MAX: usize = 8 << 20;
/// Most ids that are sorted for one answer, of which a node makes one at a time.
pub const HTTP_SORTED_IDS_MAX: usize = 1 << 20;

/// Most addresses that one HTTP request may name.
pub const HTTP_ADDRESSES_MAX: usize = 1_000;

/// How often the console's numbers are taken, of which it shows the last ten minutes.
pub const CONSOLE_SAMPLE_EVERY: Duration = Duration::from_secs(5);
/// As many as that makes, and one before them.
pub const CONSOLE_SAMPLES_MAX: usize = 121;
/// Events of the cluster, and changes of operators, that the console remembers of each.
pub const CONSOLE_EVENTS_MAX: usize = 100;
/// Rows on a page of the console.
pub const CONSOLE_ROWS_MAX: usize = 50;
/// Publishers, and subscribers, that the console shows of one service.
pub const CONSOLE_PARTIES_MAX: usize = 200;

/// The latest changes that a core remembers, to tell which services change most: 64 KiB.
pub const CHANGES_REMEMBERED: usize = 4_096;
/// How often a service changes is told by so much time, or by less where more changed in it than is remembered.
pub const CHANGES_COUNTED_IN: Duration = Duration::from_secs(10);
/// Services that are told of those that change most.
pub const BUSIEST_MAX: usize = 100;

/// Most rows a core gathers for one question before others have their turn.
pub const QUERY_ROWS_MAX: usize = 256;
/// A core ends a slice of rows early, after at least one, when their text reaches this size: so much may who asks hold of what is gone.
pub const QUERY_SLICE_BYTES_MAX: usize = 256 << 10;
/// Most entries of its tables that a core looks at for one slice, whether or not they are asked for.
pub const QUERY_LOOKS_MAX: usize = 2_048;
/// Questions that HTTP may have under way at the cores; one more is answered 503.
pub const QUESTIONS_UNDER_WAY_MAX: usize = 1_024;
/// Questions that wait at one core, which answers one in a turn. Beyond it the oldest go: whoever asked has given up on them.
pub const QUESTIONS_WAITING_MAX: usize = 2 * QUESTIONS_UNDER_WAY_MAX;

/// Most values that operators may store for configurators.
pub const PROVIDED_VALUES_MAX: usize = 10_000;
/// All stored values together.
pub const PROVIDED_BYTES_MAX: usize = 64 << 20;
/// Most addresses in one list of the blacklist.
pub const BLACKLIST_ADDRESSES_MAX: usize = 10_000;
/// Most clients that are off at a time, by address alone or by application and address.
pub const CLIENTS_OFF_MAX: usize = 100_000;

/// Nodes of one cluster.
pub const NODES_MAX: usize = 1_024;
/// Processes of nodes that are remembered as gone; the oldest is forgotten first, long after its last word has arrived or was lost.
pub const ENDED_INCARNATIONS_MAX: usize = 4_096;

/// How often a node says at the leader that it is there.
pub const LEASE_RENEW_EVERY: Duration = Duration::from_millis(500);
/// How often clients are counted, to have as many on each session node.
pub const CLIENTS_COUNTED_EVERY: Duration = Duration::from_secs(2);
/// Clients that are to move are asked to one after the other within this time.
pub const CLIENTS_MOVE_WITHIN: Duration = Duration::from_secs(10);
/// A node that has not said so for this long is gone.
pub const LEASE: Duration = Duration::from_millis(1_500);
/// A leader that looks so much later than it should gives everybody as much time.
pub const LEASE_LATE: Duration = Duration::from_millis(200);
/// Commands that are kept for nodes which follow the meta nodes; who is further behind gets the state as a whole.
pub const FOLLOWED_COMMANDS_MAX: usize = 1_024;
/// Bytes of them; so they go in one frame.
pub const FOLLOWED_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;
/// Nodes that wait at one meta node for what comes next.
pub const FOLLOWERS_MAX: usize = NODES_MAX;
/// How long they wait at most; then they ask again.
pub const FOLLOW_WAIT: Duration = Duration::from_secs(1);
/// How long a starting node waits, before it serves, until it knows what operators have set in its cluster.
pub const IN_STEP_MAX: Duration = Duration::from_secs(2);
/// Longest state of a node alone that its cluster adopts: it goes in one piece.
pub const ADOPTED_BYTES_MAX: usize = LINK_FRAME_BYTES_MAX / 2;

/// Work that waits for the disk of Raft, which asks for one write at a time and one read for each other meta node.
pub const RAFT_DISK_WORK_MAX: usize = 1_024;
/// Entries of about so many bytes go to another meta node at once; one that is longer goes alone. They must be there and written within a heartbeat,
/// or Raft sends them again.
pub const RAFT_APPEND_BYTES_MAX: usize = 64 << 10;
/// Bytes of a snapshot that go to another meta node at once.
pub const RAFT_SNAPSHOT_PIECE_BYTES: usize = 1 << 20;
/// Longest snapshot taken from another meta node: what operators may set, twice over, and the tables.
pub const RAFT_SNAPSHOT_BYTES_MAX: usize = 256 << 20;
/// Proposals of one node that have no answer yet.
pub const PROPOSALS_UNDER_WAY_MAX: usize = 1_024;
/// What a machine that does not listen may be told one by one; beyond it it is told of the state as a whole.
pub const CONSENSUS_TOLD_MAX: usize = 4_096;

/// How long the version of a datum without publishers is remembered.
pub const EMPTY_DATUM_KEPT: Duration = Duration::from_secs(24 * 3600);
/// What those of one core may take together; the oldest goes first.
pub const EMPTY_DATUMS_BYTES_MAX: usize = 64 << 20;
/// How long a removal is remembered: longer than the longest half-open connection and the grace.
pub const TOMBSTONE_KEPT: Duration = Duration::from_secs(300);
/// How many removals at most; the oldest goes first.
pub const TOMBSTONES_MAX: usize = 100_000;
/// What the names in them may take together.
pub const TOMBSTONES_NAME_BYTES_MAX: usize = 32 << 20;
/// How long the publishers of a connection that we ended await their client.
pub const GRACE: Duration = Duration::from_secs(15);
/// Longest record of a journal. A frame, its text repeated through references, and a head for each string are less than three frames.
pub const JOURNAL_RECORD_BYTES_MAX: usize = 4 * FRAME_BYTES_MAX;
/// Largest data of one publisher, over any protocol: a journal record, less room for its names. A larger publisher is refused.
pub const PUBLISHER_BYTES_MAX: usize = JOURNAL_RECORD_BYTES_MAX - (64 << 10);

/// Versions of so much time are reserved ahead, so that a change never waits for the medium to know of it.
pub const VERSIONS_RESERVED: Duration = Duration::from_secs(60);
/// How long publishers known from before a restart await their client: clients need up to 10 s to come back, and some of Nacos register anew only
/// 30 s after that.
pub const RETURN_GRACE: Duration = Duration::from_secs(40);
/// How long the grace may become if most of the publishers stay away.
pub const RETURN_GRACE_MAX: Duration = Duration::from_secs(600);
/// From so many awaited publishers on it is looked at how many of them are back.
pub const RETURNING_FEW: usize = 20;
/// How long after a loss of power a list may be withheld because what was changed last may be lost.
pub const WITHHELD_AFTER_POWER_LOSS: Duration = Duration::from_secs(10);
/// Services whose awaited publishers are removed, or whose lists are released, in one turn.
pub const SERVICES_SETTLED_PER_TURN: usize = 256;

/// How long pushes wait for a write of the journal.
pub const JOURNAL_WRITE_MAX: Duration = Duration::from_millis(20);
/// Changes that no push tells of wait so long for others to be written with: a write costs 6 us of CPU however small it is.
pub const JOURNAL_GATHER_MAX: Duration = Duration::from_millis(4);
/// Records of so many bytes are a batch: they have one checksum, tell once what they have in common, and are lost together.
pub const JOURNAL_BATCH_BYTES: usize = 4 << 10;
/// So many bytes wait for no others.
pub const JOURNAL_GATHER_BYTES: usize = 256 << 10;
/// Where the log got so many times what is live since it was synced, a snapshot is made in place of the next sync. It costs CPU what the
/// disk saves: at four times, a quarter of what the records of the log had cost.
pub const JOURNAL_REWRITE_RATIO: u64 = 4;
/// Below so many bytes a sync costs less than the manifests of a snapshot.
pub const JOURNAL_REWRITE_BYTES: u64 = 4 << 20;
/// How long a disk must have been fast enough before pushes wait for it again.
pub const JOURNAL_CALM: Duration = Duration::from_secs(1);
/// Records that wait for a write of a second and more; beyond it they are dropped, and a snapshot makes up for them.
pub const JOURNAL_PENDING_BYTES_MAX: usize = 32 << 20;
/// A write that takes so long does not keep up with what is published.
pub const JOURNAL_STALL_MAX: Duration = Duration::from_secs(1);
/// Records that wait for a write which is merely late: a turn may bring several of the longest, and so may the next, while a sound disk
/// writes them.
pub const JOURNAL_STALLED_BYTES_MAX: usize = 8 * JOURNAL_RECORD_BYTES_MAX;
/// A buffer of records that grew beyond this is given back to the allocator. A busy core fills a megabyte and more until the kernel's
/// worker, on the same CPU, has its turn; memory that is new each time costs more than the copy into it.
pub const JOURNAL_BUFFER_KEPT_MAX: usize = 8 << 20;
/// How long after a failure of the disk a snapshot is tried; doubles up to the maximum.
pub const JOURNAL_RETRY_MIN: Duration = Duration::from_secs(1);
/// Longest pause between two tries.
pub const JOURNAL_RETRY_MAX: Duration = Duration::from_secs(30);
/// Bytes of a snapshot that are encoded and written in one turn.
pub const JOURNAL_SLICE_BYTES: usize = 128 << 10;
/// What the logs of all shards of a node may have beyond twice their live size. With the snapshot that replaces one, and what is
/// written meanwhile, the disk holds at most three times the live size and 64 MiB.
pub const JOURNAL_SLACK_BYTES: u64 = 40 << 20;
/// How many records the logs of all shards of a node may have beyond two for each publisher: a start reads more than 1.5
/// million in a second.
pub const JOURNAL_SLACK_RECORDS: u64 = 512 << 10;
/// For what the logs of all shards of a node grow by next, room is set aside; it counts among those 64 MiB.
pub const JOURNAL_AHEAD_BYTES: u64 = 8 << 20;
/// Segments of one shard; each start adds one.
pub const JOURNAL_SEGMENTS_MAX: usize = 64;

/// Slots of a cluster: so many that those of one core of hundreds still even out, so few that a table of them travels in one message. A power
/// of two.
pub const SLOTS: u16 = 1 << 14;
/// Slots that are under way to one node at a time: what they hold is in its queues, and a failure meanwhile has to be waited for with them.
pub const SLOTS_UNDER_WAY_MAX: usize = 512;
/// Slots that are handed over to one node at a time: all sessions tell the new owner at once what their clients publish there.
pub const SLOTS_MOVING_MAX: usize = 128;
/// Slots that a core clears in a turn of what it need not keep any more: whoever waits for the core hardly notices.
pub const SLOTS_CLEARED_PER_TURN: usize = 4;
/// A plan or a report that no table shows after this time was lost, and is proposed again.
pub const PLANNED_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// The same for what owners report.
pub const REPORTED_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// What comes up so soon after a plan or a report goes into the next: each table is looked at by every node, whole.
pub const TABLES_APART: Duration = Duration::from_millis(100);
/// Reports that are proposed as one change.
pub const REPORTS_PER_CHANGE_MAX: usize = 1_024;
/// How long a node may be gone before others get copies in its place, of slots that two nodes have.
pub const REFILL_AFTER: Duration = Duration::from_secs(600);
/// What sessions say of one slot whose owner is not complete; they say again what is beyond it.
pub const HELD_PER_SLOT_MAX: usize = 4096;
/// Messages that wait at one core for a table that is not known yet; what is beyond it is said again.
pub const HELD_PARCELS_MAX: usize = 16 << 10;
/// Nodes that are remembered for what they had of a slot before they went down: more than there are copies.
pub const KEEPERS_MAX: usize = 4;
/// How long an owner that had less than one of them waits for that one to come back; by then living clients have registered anew.
pub const KEEPERS_AWAITED: Duration = Duration::from_secs(10);
/// Nodes that have been the same for so long are really there: whoever was killed with them was missed long ago.
pub const NODES_CALM: Duration = Duration::from_secs(60);
/// How often an owner asks a session for its word that has not given it.
pub const DECLARE_ASKED_EVERY: Duration = Duration::from_secs(1);
/// How long an owner that was first replica waits for the word of a session that is up and silent.
pub const DECLARE_TIMEOUT: Duration = Duration::from_secs(3);
/// Copies of slots that are under way from one core to one node at a time, in bytes: some 250 publishers, for whatever
/// changes meanwhile waits behind them.
pub const COPIES_UNDER_WAY_BYTES: usize = 64 << 10;
/// Copies that nobody waits for leave a core for each node at this pace, in bytes a second: whoever publishes and subscribes meanwhile hardly
/// notices, and a node that joins has its share of 300,000 publishers within 40 s.
pub const COPIES_BYTES_PER_SECOND: u64 = 1 << 20;
/// A copy that has not arrived so long after it was sent keeps others waiting no more.
pub const COPY_ARRIVES_WITHIN: Duration = Duration::from_secs(5);
/// What a copy of nothing costs, in bytes.
pub const COPY_BYTES_MIN: usize = 512;
/// What each step in a copy costs beside the published strings.
pub const COPY_STEP_BYTES: usize = 256;
/// Steps in one part of a copy.
pub const COPY_PART_STEPS: usize = 256;
/// A part of a copy ends when its published strings come to so much.
pub const COPY_PART_BYTES: usize = 256 << 10;
/// Data-plane cores of one node.
pub const CORES_MAX: usize = 256;
/// Registrations of one connection, of all kinds.
pub const REGISTRATIONS_PER_CONNECTION_MAX: usize = 100_000;
/// Connections that declare one registration id at a time. A client that reconnects every second leaves some that are half open.
pub const CLAIMS_PER_REGISTRATION_MAX: usize = 128;
/// What the list of one service may take in a push, unless the configuration says otherwise.
pub const LIST_BYTES: usize = 64 << 20;
/// The most that it may say.
pub const LIST_BYTES_MOST: usize = 1 << 30;
/// Lists of other data centers that wait until a core has taken up those before.
pub const CENTER_LISTS_WAITING_MAX: usize = 1 << 10;
/// The same in bytes.
pub const CENTER_BYTES_WAITING_MAX: usize = 64 << 20;
/// How long another data center may say nothing before it is asked for a sign of life.
pub const CENTER_SILENCE_MAX: Duration = Duration::from_secs(5);
/// How long a server may say nothing to an application that is its client ...
pub const CLIENT_SILENCE_MAX: Duration = Duration::from_secs(15);
/// ... and how often a client asks for a sign of life before it tries another server.
pub const CLIENT_BEATS_MISSED_MAX: u32 = 3;
/// How often a connected client asks which servers there are, for the day when its own is gone.
pub const CLIENT_LOOKS_EVERY: Duration = Duration::from_secs(30);
/// How long a client that ends goes on to take back what it had registered.
pub const CLIENT_GOODBYE_MAX: Duration = Duration::from_secs(1);
/// How long a client waits for the answer to a registration before it says that again.
pub const CLIENT_ANSWER_MAX: Duration = Duration::from_secs(10);
/// How long a client lets other tasks of its runtime go first before it acknowledges a push; until then its server sends it no newer one.
pub const CLIENT_COURTESY_MAX: Duration = Duration::from_millis(10);
/// Most other data centers.
pub const CENTERS_MAX: usize = 64;
/// How long publishers are held whose connections ended, where a list would lose most of its own: clients that were cut are back within it.
pub const PROTECT: Duration = Duration::from_millis(1500);
/// Applications of one connection by which operators find it; clients have one.
pub const APPS_PER_CONNECTION_MAX: usize = 64;
/// Subscribers that one connection has for one service: one is found among them by looking at each.
pub const SUBSCRIBERS_PER_SERVICE_MAX: usize = 10_000;
/// Scopes and zones in which they are, each of which is pushed to by itself.
pub const GROUPS_PER_SERVICE_MAX: usize = 256;
/// Services that one core knows: as a home, or because a connection of it subscribes.
pub const SERVICES_PER_CORE_MAX: usize = 4_000_000;
/// What a core draws at a time of the memory that its node has for what clients register.
pub const BUDGET_PIECE_BYTES: usize = 256 << 10;
/// Zones in which one service has publishers.
pub const ZONES_PER_DATUM_MAX: usize = 256;
/// Groups looked at in one slice of pushes, before requests have their turn again.
pub const FANOUT_SLICE: usize = 256;
/// Groups of one service looked at before the next service has its turn: so many that its list and its numbers stay in the nearest cache.
pub const TOPIC_TURN: usize = 64;
/// A push counts as a look at one more group for so many bytes: one of a long list takes its service's whole turn.
pub const PUSH_LOOK_BYTES: usize = 16 << 10;
/// Pushes of one core that wait for their acknowledgement: request ids tell so many places apart.
pub const PUSHES_IN_FLIGHT_MAX: usize = (1 << 22) - 1;
/// How long a client may take to acknowledge a push once it is in the kernel; also its time-out field.
pub const PUSH_TIMEOUT: Duration = Duration::from_secs(4);
/// Slowest acceptable reader of a long list: adds a second to the time-out for so many bytes, most of which it takes from the kernel only then.
pub const PUSH_BYTES_PER_SECOND_MIN: u64 = 256 << 10;
/// Pause before a failed push is sent again; doubles up to the maximum.
pub const PUSH_RETRY_MIN: Duration = Duration::from_millis(500);
/// Longest pause between two tries.
pub const PUSH_RETRY_MAX: Duration = Duration::from_secs(30);
/// A registration is answered after this time even if its owner is silent: clients give up after 1,000 ms.
pub const ANSWER_WITHIN: Duration = Duration::from_millis(500);
/// Pause before a change that its owner did not confirm, or an interest it did not answer, is sent again.
pub const RESEND_AFTER: Duration = Duration::from_millis(500);
/// After so many of these pauses a change is sent again also while owners confirm others.
pub const OVERDUE_MAX: u32 = 16;
/// How long a service without subscribers is still watched: a reconnect finds it warm.
pub const INTEREST_KEPT: Duration = Duration::from_secs(60);
/// Such services of one core; beyond it the longest without subscribers is let go.
pub const IDLE_INTERESTS_MAX: usize = 16 << 10;
/// How often a session compares the versions it watches with their remote owners.
pub const COMPARE_EVERY: Duration = Duration::from_secs(2);
/// How often a session tells owners what they should hold of it.
pub const DIGESTS_EVERY: Duration = Duration::from_secs(10);
/// Claims that a session sums up in one turn; what is beyond them is compared the next time.
pub const COMPARED_CLAIMS_MAX: usize = 20_000;
/// Shorter lists are not packed, whoever takes them so.
pub const LIST_PACKED_BYTES_MIN: usize = 4 << 10;
/// Nor are longer ones: to pack so much takes a core 11 ms, and to unpack it as long.
pub const LIST_PACKED_BYTES_MAX: usize = 8 << 20;
/// Changes of a long list are merged for a millisecond for so many bytes that were encoded: so long one core and its neighbours need to pass them
/// on. A list that did not change lately goes out at once whatever its length.
pub const LIST_BYTES_PER_MS: usize = 128 << 10;
/// Encoded bodies that one home core keeps for late subscribers, where there is memory enough; the oldest goes first, the newest stays.
pub const BODY_CACHE_BYTES_MAX: usize = 64 << 20;
/// The same by number.
pub const BODY_CACHE_ENTRIES_MAX: usize = 100_000;
/// Connections that ended while their request waited for a core, before they are looked for among those that still wait.
pub const PARKED_GONE_MAX: usize = 4096;
/// Requests that one core may have unanswered at another.
pub const CREDITS_PER_CORE: u32 = 4096;
/// A registration takes one credit more for so many bytes of strings: all that are unanswered come to 64 MiB, and the last one.
pub const CREDIT_BYTES: usize = 16 << 10;
/// A batch that grew beyond this many messages is not used again.
pub const LANE_BATCH_KEPT_MAX: usize = 4096;
/// Messages that may wait for one lane. Beyond it a question is not asked, and a core leaves what its clients say, and their ends, in the kernel.
pub const OUTBOX_MESSAGES_MAX: usize = 64 << 10;

/// Longest body of a frame between nodes: a change of a service travels whole, as it stands in the journal. Its memory grows as its bytes come.
pub const LINK_FRAME_BYTES_MAX: usize = JOURNAL_RECORD_BYTES_MAX;
/// Longest body of a frame before both sides know each other: a few names of [`NAME_BYTES_MAX`], and numbers.
pub const LINK_HELLO_BYTES_MAX: usize = 8 << 10;
/// How long a stranger may take to become a peer.
pub const LINK_HANDSHAKE_MAX: Duration = Duration::from_secs(5);
/// How long it may take to connect to a node before another one is asked to relay: the kernel's first packet may be lost once.
pub const LINK_CONNECT_MAX: Duration = Duration::from_secs(2);
/// So many nodes are asked to relay to one that is not reached, before it is dialled again.
pub const LINK_RELAYS_ASKED_MAX: usize = 2;
/// How often a node that is reached through another one is dialled itself.
pub const LINK_RELAYED_RETRY: Duration = Duration::from_secs(5);
/// Strangers that are heard at a time; one more is not.
pub const LINK_HANDSHAKES_MAX: usize = 64;
/// Links of a node, of all its executors: some for each core of each other node.
pub const LINKS_MAX: usize = 16 << 10;
/// How often links are looked after: signs of life, silent peers, full queues. A peer that is not heard for three times as long is gone.
pub const LINK_LOOK_EVERY: Duration = Duration::from_secs(1);
/// A peer whose kernel takes nothing for so long is gone, and so is a data core that is not heard for so long: one that has a list of the
/// longest kind in hand says nothing for seconds.
pub const LINK_STUCK_MAX: Duration = Duration::from_secs(10);
/// What may wait for one peer; beyond it the sender is told that there is no room.
pub const LINK_QUEUE_BYTES_MAX: usize = 2 * LINK_FRAME_BYTES_MAX;
/// A peer whose queue stays full for so long is cut; whoever spoke to it pulls it level afterwards.
pub const LINK_FULL_MAX: Duration = Duration::from_secs(5);
/// Requests of one link that wait for their reply.
pub const LINK_REQUESTS_MAX: usize = 16 << 10;
/// Requests of one peer that are being answered; beyond it no more are read.
pub const LINK_ANSWERING_MAX: usize = 1 << 10;
/// Links that arrived for an executor which has not taken them over yet.
pub const LINKS_ARRIVED_MAX: usize = 1 << 10;
/// Bytes of parcels that go in one frame, unless one alone is longer: few for a buffer that is kept, many for a head and a write.
pub const LINK_BATCH_BYTES: usize = POOLED_BUFFER_BYTES_MAX / 2;
/// Longest frame between data cores. What an owner has of one service travels whole, whatever its sessions may list, and so does what a session
/// declares of a slot. Its memory grows as its bytes come.
pub const LINK_STREAM_FRAME_BYTES_MAX: usize = u32::MAX as usize;
/// Parcels that wait for one node; beyond it the link is cut, and all begins anew. A core that begins anew says a few things of each service it
/// knows, and must have room for that.
pub const OUTBOX_PARCELS_MAX: usize = 4 * SERVICES_PER_CORE_MAX;
/// What arrived at a core over its links and was not taken up in a turn yet, in bytes; beyond it no link is read on.
pub const PARCELS_ARRIVED_BYTES_MAX: usize = 16 << 20;
/// The same by number.
pub const PARCELS_ARRIVED_MAX: usize = 64 << 10;
/// First pause before a node is dialled again; doubles up to the maximum.
pub const LINK_RETRY_MIN: Duration = Duration::from_millis(50);
/// Longest pause before a node is dialled again.
pub const LINK_RETRY_MAX: Duration = Duration::from_secs(5);
/// A link that lived for so long was sound: the next pause is short again.
pub const LINK_SOUND_AFTER: Duration = Duration::from_secs(1);
/// Nodes whose clocks are further apart do not speak to each other: what one stamps would outlive what the others do for too long.
pub const LINK_CLOCKS_APART_MAX: Duration = Duration::from_secs(600);
/// Nodes whose clocks are further apart are told of.
pub const LINK_CLOCKS_APART_TOLD: Duration = Duration::from_secs(1);
/// Fewest bytes of a cluster's secret: 16 random characters are beyond guessing.
pub const LINK_SECRET_BYTES_MIN: usize = 16;
/// Most bytes of a cluster's secret.
pub const LINK_SECRET_BYTES_MAX: usize = 4 << 10;
/// Nodes in the list of those that run meta.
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
