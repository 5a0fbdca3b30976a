//! Limits for authentication: the delays after wrong secrets, and what nodes remember about them.

use std::time::Duration;

/// Number of different wrong secrets from one address that cause no delay, to allow for typing
/// errors.
pub const AUTH_FREE_ATTEMPTS: u32 = 5;
/// Number of different wrong admin tokens from one IPv6 /64 network that cause no delay for the
/// network. Only the free attempts of each address count.
pub const AUTH_FREE_ATTEMPTS_PER_NETWORK: u32 = 20 * AUTH_FREE_ATTEMPTS;
/// The longest delay after a wrong secret. It starts at 1 s and doubles with each further one.
pub const AUTH_WAIT_MAX: Duration = Duration::from_secs(60);
/// The wrong secrets of an address are forgotten this long after the last one.
pub const AUTH_FAILURE_TTL: Duration = Duration::from_secs(600);
/// Maximum number of pairs of address and key whose wrong secrets a node tracks. The pair with the
/// fewest makes room for another.
pub const AUTH_FAILURE_ENTRIES_MAX: usize = 8_192;
/// Maximum number of names for which one address has a delay of its own.
pub const AUTH_NAMES_PER_ADDRESS_MAX: usize = 128;
/// Number of delays that its further names share.
pub const AUTH_NAME_GROUPS: u8 = 32;
/// Maximum number of wrong secrets that are remembered for each such pair, so that repeating one
/// does not count again.
pub const AUTH_WRONG_SECRETS_MAX: usize = 32;
/// A node remembers at least this many, and at most twice as many, pairs of address and key that
/// have authenticated. Guesses from the same address do not delay them.
pub const AUTH_ESTABLISHED_MAX: usize = 32_768;
/// Maximum number of keys and certificates that one connection can authenticate with.
pub const PRINCIPALS_PER_CONNECTION_MAX: usize = 16;
/// Maximum number of applications of one address whose refusals get their own log lines. The rest
/// share theirs, because a client can invent names.
pub const REFUSAL_LOG_APPS_MAX: usize = 16;
/// The length of a password that bcrypt reads.
pub const PASSWORD_BYTES_MAX: usize = 72;
/// The bcrypt cost of a chosen password, as in Nacos. Password ids depend on it, so it must not change.
pub const PASSWORD_COST: u32 = 10;
/// The bcrypt costs of imported hashes. The highest takes about a second.
pub const PASSWORD_COSTS: std::ops::RangeInclusive<u32> = 4..=14;
/// Maximum number of different passwords that wait for bcrypt on a node, half of them for one
/// address. A further one is refused as busy.
pub const PASSWORD_JOBS_MAX: usize = 512;
/// Maximum size of all gRPC calls that wait for bcrypt on a node. A further one proceeds without its password.
pub const PASSWORD_WAITING_BYTES_MAX: usize = 16 << 20;
/// How long a request waits for bcrypt. The work goes on, so a retry finds the result.
pub const PASSWORD_WAIT_MAX: Duration = Duration::from_secs(8);
/// A node has one thread for bcrypt for this many data cores, and at least one.
pub const CORES_PER_PASSWORD_THREAD: usize = 4;
/// A node remembers this many right passwords, and at most twice as many wrong ones.
pub const PASSWORD_RESULTS_MAX: usize = 20_000;
/// Maximum number of replaced secrets of one key that are valid at a time.
pub const PREVIOUS_SECRETS_MAX: usize = 3;
/// How many days ahead the overlap of a rotation, or the acceptance of Nacos tokens, may end.
pub const OVERLAP_DAYS_MAX: u64 = 30;
/// Maximum size of a token from Nacos, and of its signing key.
pub const NACOS_TOKEN_BYTES_MAX: usize = 4 << 10;
/// The lifetime that is reported for a provisional token. Most SDKs log in again only shortly before
/// that time, and only a login shows that a password matches an imported hash.
pub const PROVISIONAL_TOKEN_REFRESH: Duration = Duration::from_secs(60);
/// How long a provisional login waits for bcrypt. SDKs give up after 3 s.
pub const PROVISIONAL_WAIT_MAX: Duration = Duration::from_secs(2);
/// Maximum number of passwords whose provisional logins a node has answered before their hash, and
/// remembers until their key exists. The oldest makes room for another.
pub const LATE_LOGINS_MAX: usize = 1_024;
/// How often a node looks for the keys of those passwords while no key changes.
pub const LATE_LOGIN_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How long provisional tokens work after their login was linked to a key.
pub const LINKED_TOKEN_TTL_MS: u64 = 10 * 60_000;
/// How long a restore hashes generated secrets to link their provisional logins. The next login links the others.
pub const RESTORE_LINK_TIME_MAX: Duration = Duration::from_secs(5);
/// The shortest time between two attempts of a node to link one provisional login to its key.
pub const LOGIN_LINK_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of other generations that count as one key. The oldest makes room for another.
pub const KEY_ALIASES_MAX: usize = 32;
/// Maximum number of denied registrations that are remembered for one gRPC connection. With more,
/// the client reconnects after every change of the keys.
pub const DENIALS_PER_CONNECTION_MAX: usize = 128;
/// Maximum number of gRPC connections that a core closes in a second because a permission has returned.
pub const RECONNECTS_PER_SWEEP_MAX: usize = 200;
/// A client that lacks a registration because its token is stale reconnects after this time, since
/// it may have logged in again.
pub const STALE_TOKEN_RETRY: Duration = Duration::from_secs(300);
/// Maximum size of the token or signature that is kept for a connection.
pub const KEPT_CREDENTIAL_BYTES_MAX: usize = 4 << 10;
/// How long a core repeats a change of the keys for lost sessions. It outlasts the removal of a silent node and the
/// takeover of its slots.
pub const REVOCATION_REPEATED_FOR: Duration = Duration::from_secs(30);
/// How often it does that. While a grace period runs, each repeat visits all publishers.
pub const REVOCATION_REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of changes that it repeats separately. Beyond it, the oldest two are merged.
pub const REVOCATIONS_REPEATED_MAX: usize = 4;
