//! Limits for the DNS front end. Unless stated otherwise, they apply to each core.

use std::time::Duration;

/// Maximum size of a DNS query, and the EDNS payload size that we advertise. Leaves room for
/// unknown options.
pub const DNS_QUESTION_BYTES_MAX: u16 = 1_232;
/// Maximum size of a DNS response over UDP, whatever the client advertises. Larger datagrams are
/// fragmented, and networks lose fragments.
pub const DNS_DATAGRAM_BYTES_MAX: usize = 1_232;
/// Maximum number of DNS queries per turn, of one socket or connection. Registrations and pushes
/// wait meanwhile.
pub const DNS_QUESTIONS_PER_TURN: usize = 64;
/// Maximum number of existing services that are subscribed to because of DNS queries; the least
/// recently queried is evicted. Also the maximum number of cached search results of each outcome.
pub const DNS_NAMES_MAX: usize = 4_096;
/// Maximum number of further subscriptions to names that no service has. The oldest is evicted.
pub const DNS_UNKNOWN_NAMES_MAX: usize = 2_048;
/// Maximum number of subscriptions per second to names that may not exist. Each costs a message to
/// the service's home core. Further names are only searched for.
pub const DNS_NEW_NAMES_PER_SECOND: u32 = 1_000;
/// The share of [`DNS_NEW_NAMES_PER_SECOND`] that one address may use.
pub const DNS_NEW_NAMES_PER_ADDRESS: u32 = 250;
/// Maximum number of such subscriptions per [`DNS_SEARCH_RETRY`] to other spellings of a name that
/// a search has found.
pub const DNS_NEW_SPELLINGS_MAX: u32 = 4;
/// Maximum number of services in a search result that differ only in case. Further ones are found
/// by their exact spelling or their hash.
pub const DNS_SPELLINGS_MAX: usize = 16;
/// How long a DNS name stays subscribed after its last query.
pub const DNS_NAME_TTL: Duration = Duration::from_secs(300);
/// Maximum total size of the JSON lists that are subscribed to because of DNS queries. Beyond it,
/// large and idle lists are fetched again every [`DNS_DETACHED_TTL`] instead.
pub const DNS_LISTS_BYTES_MAX: usize = 32 << 20;
/// How long the providers of such a list are served.
pub const DNS_DETACHED_TTL: Duration = Duration::from_secs(5);
/// Maximum total size of the decoded providers and encoded answers. Large and idle services are
/// evicted.
pub const DNS_DECODED_BYTES_MAX: usize = 32 << 20;
/// Maximum size of the hosts and ports that are kept of one service: 16,384 addresses, which is
/// four times as many as fit in a response.
pub const DNS_ENDPOINTS_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the published values that are kept of one service for TXT records.
pub const DNS_TEXTS_BYTES_MAX: usize = 512 << 10;
/// Maximum size of a published value in a TXT record. Leaves room for the question and the record's
/// overhead in a 65,535-byte message.
pub const DNS_TEXT_BYTES_MAX: usize = 64_900;
/// Maximum number of DNS queries that wait for a list or a search. Further ones get SERVFAIL.
pub const DNS_WAITING_MAX: usize = 8_192;
/// Maximum number of waiting DNS queries of one address.
pub const DNS_WAITING_PER_ADDRESS_MAX: usize = 2_048;
/// Maximum number of waiting DNS queries of one address and port.
pub const DNS_WAITING_PER_SOCKET_MAX: usize = 1_024;
/// Maximum number of waiting DNS queries of one address once half of [`DNS_WAITING_MAX`] is used.
pub const DNS_WAITING_RESERVED: usize = 16;
/// How long a DNS query waits. Resolvers retry after 5 s.
pub const DNS_WAIT_TIMEOUT: Duration = Duration::from_secs(2);
/// A subscription without a list after this long is dropped, so that the next query repeats it.
pub const DNS_FIRST_LIST_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of DNS names without an exact service match that are searched for together. A
/// search scans every service.
pub const DNS_SEARCH_NAMES_MAX: usize = 256;
/// How long the result of a search that found no providers is used.
pub const DNS_SEARCH_RETRY: Duration = Duration::from_secs(5);
/// The age from which a query renews such a result in the background, so that a name in steady use
/// never waits.
pub const DNS_MISS_REFRESH: Duration = Duration::from_secs(4);
/// The age from which a query renews a search that found providers. Their changes come through a
/// subscription, so this only finds services that differ in case.
pub const DNS_MATCH_REFRESH: Duration = Duration::from_secs(60);
/// Number of hash buckets for the per-address rate limits of DNS. Addresses rarely share a bucket.
pub const DNS_RATE_LIMIT_BUCKETS: usize = 4_096;
/// Maximum number of DNS TCP connections. A further one evicts one of the address that has the
/// most.
pub const DNS_STREAMS_MAX: usize = 256;
/// Time allowed for a DNS client to send its next query over TCP, and again to read the response.
pub const DNS_STREAM_IDLE: Duration = Duration::from_secs(10);
