//! Limits for access keys, admin queries, admin settings and the console.

use std::time::Duration;

/// Maximum number of config entries in one page of a list, and in one request of an import.
pub const CONFIG_REQUEST_ENTRIES_MAX: usize = 1_000;
/// How often an import tries to write an entry that others keep changing.
pub const CONFIG_IMPORT_ATTEMPTS_MAX: usize = 4;
/// Maximum number of entries whose attributes an import changes in turn with the console's editor.
/// Each takes a commit of its own.
pub const CONFIG_IMPORT_EDITS_MAX: usize = 64;
/// Maximum size of an admin request that carries config entries. It holds the largest entry
/// in Base64, and fits in the memory that a port has for requests.
pub const CONFIG_REQUEST_BYTES_MAX: usize = super::CONFIG_CONTENT_BYTES_MAX / 4 * 7;
const _: () = assert!(CONFIG_REQUEST_BYTES_MAX < super::HTTP_ADMIN_PARTIAL_BYTES_MAX);
/// Maximum number of pages of the config history that one search reads.
pub const CONFIG_HISTORY_SCAN_PAGES_MAX: usize = 20;
/// How long a read of the config history waits for a majority to confirm that the node is current.
pub const CONFIG_HISTORY_CATCH_UP_WAIT: Duration = Duration::from_secs(2);
/// The admin ports hold only one version with more content than this at a time.
pub const CONFIG_LARGE_VERSION_BYTES: usize = 256 << 10;
/// How long a request waits for its turn to load such a version, or to compare two texts.
pub const CONFIG_TURN_WAIT: Duration = Duration::from_secs(5);
/// After this time a diff settles for a longer result, and a syntax check gives up.
pub const CONFIG_ANALYSIS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the content that the console shows, edits and checks. In a form, a byte may take six.
pub const CONSOLE_CONFIG_BYTES_MAX: usize = 2 << 20;
/// Maximum size of the content that it shows with line numbers and highlighting. A token is an element of the page.
pub const CONSOLE_HIGHLIGHTED_BYTES_MAX: usize = 128 << 10;
/// Maximum number of lines of that content.
pub const CONSOLE_HIGHLIGHTED_LINES_MAX: usize = 5_000;
/// Maximum number of fields of a form that the console returns to a user who is not signed in.
pub const CONSOLE_RETURNED_FIELDS_MAX: usize = 1_000;
/// Maximum number of entries that the console imports at once. The control executor checks them without a pause.
pub const CONSOLE_IMPORT_ENTRIES_MAX: usize = 10_000;
/// Maximum number of rows in each list of the preview of an import or a copy.
pub const CONSOLE_PREVIEW_ROWS_MAX: usize = 500;
/// Maximum number of entries whose diff such a preview shows.
pub const CONSOLE_PREVIEW_DIFFS_MAX: usize = 10;
/// Maximum number of lines that the console matches between two texts. Each takes about 100 bytes.
pub const CONSOLE_COMPARED_LINES_MAX: usize = 100_000;
/// Maximum number of lines of a diff that the console shows.
pub const CONSOLE_DIFF_LINES_MAX: usize = 2_000;
/// Maximum size of those lines.
pub const CONSOLE_DIFF_BYTES_MAX: usize = 512 << 10;
/// Maximum length of text that a syntax check holds as tokens, which take up to 100 times as much.
pub const SYNTAX_BUFFERED_BYTES_MAX: usize = 128 << 10;
/// Maximum number of tables of a TOML text, anchors of a YAML text, or attributes of an XML text, whose syntax is checked.
pub const SYNTAX_ITEMS_MAX: usize = 10_000;
/// Maximum number of nodes of such an XML text.
pub const SYNTAX_XML_NODES_MAX: u32 = 100_000;
/// Maximum number of its namespace declarations, which take cubic time.
pub const SYNTAX_XML_NAMESPACES_MAX: usize = 200;
/// The stack of a syntax check. The TOML parser allows 6,400 levels of tables.
pub const SYNTAX_STACK_BYTES: usize = 32 << 20;
/// Interval between the console's metric samples. The console shows the last ten minutes.
pub const CONSOLE_SAMPLE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of console samples retained: ten minutes, plus one earlier sample.
pub const CONSOLE_SAMPLES_MAX: usize = 121;
/// Maximum number of cluster events, and separately of operator changes, in the console's history.
pub const CONSOLE_EVENTS_MAX: usize = 100;
/// Maximum number of rows on a console page.
pub const CONSOLE_ROWS_MAX: usize = 50;
/// How many services an open page of the console may scan per second on average. Its refreshes are spaced accordingly.
pub const CONSOLE_SCANNED_SERVICES_PER_SECOND: u64 = 600;
/// How many scanned services cost as much as counting the healthy instances of one.
pub const CONSOLE_HEALTH_COST: u64 = 5;
/// Number of recent changes that a core records to find the most frequently changing services: 64
/// KiB.
pub const RECENT_CHANGES_MAX: usize = 4_096;
/// The window for a service's change rate. It is shorter if more changes occurred than are
/// recorded.
pub const CHANGE_RATE_WINDOW: Duration = Duration::from_secs(10);
/// Maximum number of services in the list of the most frequently changing ones.
pub const BUSIEST_MAX: usize = 100;
/// A node ends a page of a cluster-wide listing when its rows reach this size.
pub const LISTING_PAGE_BYTES: usize = 512 << 10;
/// It also ends the page after this time, which is well within the timeout of the requester.
pub const LISTING_PAGE_TIME: Duration = Duration::from_millis(200);
/// The size of a row of a listing, apart from its texts.
pub const LISTING_ROW_BYTES: usize = 256;
/// A node collects only one listing of more than this size at a time.
pub const LISTING_LARGE_BYTES: usize = 32 << 20;
/// Maximum size of a listing that a node collects before it responds: about 700,000 services.
pub const LISTING_BYTES_MAX: usize = 256 << 20;
/// Maximum number of rows that a core collects for one admin query before it yields.
pub const QUERY_ROWS_MAX: usize = 256;
/// A core ends a slice of query rows, after at least one row, when their text reaches this size.
/// Bounds the removed data that a query can keep in memory.
pub const QUERY_SLICE_BYTES_MAX: usize = 256 << 10;
/// Maximum number of table entries that a core scans for one query slice, whether or not they
/// match.
pub const QUERY_SCAN_ENTRIES_MAX: usize = 2_048;
/// Maximum number of admin queries in flight from HTTP to the cores. A further request gets a 503.
pub const QUERIES_IN_FLIGHT_MAX: usize = 1_024;
/// Maximum number of admin queries queued at one core, which answers one per turn. Beyond it the
/// oldest are dropped, since their callers have given up.
pub const QUERIES_QUEUED_MAX: usize = 2 * QUERIES_IN_FLIGHT_MAX;
/// Maximum size of the committed commands that wait to be appended to a cluster node's settings
/// file. Beyond it, the whole state is written instead.
pub const UNSAVED_SETTINGS_BYTES_MAX: u64 = 16 << 20;
/// How long `checkVersion` waits for the session nodes, as in SOFARegistry 6.x.
pub const CHECK_VERSION_WAIT: Duration = Duration::from_secs(3);
/// How often it asks them.
pub const CHECK_VERSION_INTERVAL: Duration = Duration::from_millis(100);
/// How long a change of the voters waits for a Raft leader, and for its result to reach this node.
pub const VOTER_CHANGE_WAIT: Duration = Duration::from_secs(5);
/// How often it checks for those.
pub const VOTER_CHANGE_INTERVAL: Duration = Duration::from_millis(200);
/// Maximum number of failover patterns of one data center. Each new subscription is matched against them.
pub const CENTER_PATTERNS_MAX: usize = 256;
/// How long a session node may take to report on the other data centers. `rollcall status` waits for it.
pub const CENTER_REPORT_TIMEOUT: Duration = Duration::from_secs(2);
/// How long `rollcall center add` waits for the identities of all addresses.
pub const CENTER_CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// How many addresses of each of the other data centers it compares them with.
pub const CENTER_COMPARED_SERVERS_MAX: usize = 3;
/// How long another data center may take to list its nodes.
pub const CENTER_LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of such requests in progress. Beyond it, a data center counts as unreachable.
pub const CENTER_LOOKUPS_MAX: usize = 128;
/// Maximum number of nodes that are listed for one role of another data center.
pub const CENTER_NODES_MAX: usize = 1_024;
/// The service names of another data center are used this many times as long as their request took,
/// which limits the share of time that the center spends on scans.
pub const CENTER_NAMES_TTL_FACTOR: u32 = 20;
/// The least time for which they are used.
pub const CENTER_NAMES_TTL_MIN: Duration = Duration::from_millis(500);
/// The longest such time.
pub const CENTER_NAMES_TTL_MAX: Duration = Duration::from_secs(10);
/// Without lookups, they are requested at this interval, so that they are known when a link fails.
pub const CENTER_NAMES_IDLE_INTERVAL: Duration = Duration::from_secs(5);
/// That interval is at least this many times as long as the last request took.
pub const CENTER_NAMES_IDLE_FACTOR: u32 = 200;
/// How long a lookup waits for those names. A DNS query waits twice as long.
pub const CENTER_NAMES_WAIT: Duration = Duration::from_secs(1);
/// Maximum total size of the names that are kept of one data center.
pub const CENTER_NAMES_BYTES_MAX: usize = 16 << 20;
/// How long a node may take to report them to another. `rollcall status` waits slightly longer.
pub const PRESSURE_QUERY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a change of the keys waits to learn whom it cuts off. A frozen node must not hold up the removal of a leaked key.
pub const CUT_OFFS_TIMEOUT: Duration = Duration::from_secs(2);

/// The clients that a change of the keys names. It counts the others.
pub const CUT_OFFS_NAMED_MAX: usize = 20;
