//! Limits that this crate applies, although their subject belongs to another crate.

use super::NAME_BYTES_MAX;

/// How long a client's signature is valid after its timestamp. Clients sign for a five-minute
/// window, may use the signature late in that window, and have clock skew.
pub const SIGNATURE_TTL_MS: u64 = 10 * 60_000;
/// How far a signature's timestamp may be ahead of this node's clock.
pub const SIGNATURE_SKEW_MS: u64 = 5 * 60_000;
/// Lifetime of a token issued for a password login.
pub const TOKEN_TTL_MS: u64 = 5 * 60 * 60_000;
/// Maximum number of access keys and roles together.
pub const ACCESS_KEYS_MAX: usize = 10_000;
/// Maximum number of patterns in all roles, each counted once per member. Each core keeps them with the keys.
pub const BOUND_PATTERNS_MAX: usize = 500_000;
/// Maximum number of stored values until the settings are upgraded. The ids of removed values count
/// too, and the oldest of them makes room for a new value.
pub const PROVIDED_VALUES_MAX: usize = 10_000;
/// Maximum total size of the stored values until then.
pub const PROVIDED_BYTES_MAX: usize = 64 << 20;
/// Maximum length of the id of a stored value, with all three parts. It holds the id of the largest
/// persistent instance.
pub const PROVIDED_ID_BYTES_MAX: usize = 10 << 10;
/// Maximum number of addresses in one list of the blacklist.
pub const BLACKLIST_ADDRESSES_MAX: usize = 10_000;
/// Maximum number of disabled clients, by address alone or by application and address.
pub const CLIENTS_OFF_MAX: usize = 100_000;
/// Maximum number of disabled clients in one command of an import or a restore.
pub const CLIENTS_OFF_BATCH_MAX: usize = 128;
/// Maximum encoded size of one stored value, address or disabled client, apart from its texts.
pub const SETTING_OVERHEAD_BYTES: usize = 80;
/// Maximum encoded size of the admin settings, which follows from the limits of their parts. The
/// last term covers the switches, which are stored beyond those limits.
pub const SETTINGS_BYTES_MAX: usize = PROVIDED_BYTES_MAX
    + PROVIDED_VALUES_MAX * (PROVIDED_ID_BYTES_MAX + SETTING_OVERHEAD_BYTES)
    + super::QUOTAS_BYTES_MAX
    + CLIENTS_OFF_MAX * (NAME_BYTES_MAX + SETTING_OVERHEAD_BYTES)
    + 2 * BLACKLIST_ADDRESSES_MAX * SETTING_OVERHEAD_BYTES
    + (4 << 10);
/// Maximum number of addresses in the list of `grayOpen`, and in that of `reduce`.
pub const ADDRESS_LIST_MAX: usize = 10_000;

/// Maximum length of a namespace in Nacos before 2.3. The limit of a whole key still applies.
pub const CONFIG_OLDER_NAMESPACE_BYTES_MAX: usize = 128;

/// Maximum number of values that clients store until the settings are upgraded. It leaves room for
/// operators' values.
pub const NACOS_PERSISTENT_MAX: usize = 9_000;
/// Maximum total size of those values.
pub const NACOS_PERSISTENT_BYTES_MAX: usize = PROVIDED_BYTES_MAX / 2;
