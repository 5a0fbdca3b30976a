//! The quotas of the stored values. All nodes must apply the same ones, so a change needs a link protocol.

use super::{
    ACCESS_KEYS_MAX, PROVIDED_BYTES_MAX, PROVIDED_ID_BYTES_MAX, PROVIDED_VALUES_MAX,
    SETTING_OVERHEAD_BYTES,
};

/// A number of stored values, and their total size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueAmount {
    /// The number of values.
    pub count: usize,
    /// Their size.
    pub bytes: usize,
}

/// The quota of persistent instances.
pub const QUOTA_INSTANCES: ValueAmount = ValueAmount { count: 100_000, bytes: 160 << 20 };
pub const QUOTA_OVERRIDES: ValueAmount = ValueAmount { count: 20_000, bytes: 40 << 20 };
/// The quota of service settings.
pub const QUOTA_SERVICES: ValueAmount = ValueAmount { count: 20_000, bytes: 40 << 20 };
pub const QUOTA_NAMESPACES: ValueAmount = ValueAmount { count: 10_000, bytes: 20 << 20 };
/// The quota of access keys.
pub const QUOTA_KEYS: ValueAmount = ValueAmount { count: ACCESS_KEYS_MAX, bytes: 64 << 20 };
/// The quota of the cluster's own records and settings.
pub const QUOTA_RECORDS: ValueAmount = ValueAmount { count: 10_000, bytes: 16 << 20 };
/// The number of stored values over which a record with a row for each name is spread. It determines their ids.
pub const RECORD_TABLE_PARTS: u64 = 64;
/// The sign-outs that are kept for one account. One more ends all its sign-ins up to the oldest of them. Those of
/// [`ACCESS_KEYS_MAX`] keys take half of [`QUOTA_RECORDS`].
pub const SIGN_OUTS_MAX: usize = 50;
/// A sign-out is kept for this long after its sign-in has expired, for nodes whose clocks are behind.
pub const SIGN_OUT_CLOCK_MARGIN_MS: u64 = 3_600_000;
/// The purged config entries in each of those stored values.
pub const PURGES_PER_PART_MAX: usize = 96;
/// Older purges make room for a new one. By default, the versions that they cover have long expired.
pub const PURGE_KEPT_MS: u64 = 90 * 86_400_000;
/// The approved and withdrawn drafts in each of those stored values.
pub const DRAFT_ENDS_PER_PART_MAX: usize = 12;
/// How long an author sees them.
pub const DRAFT_END_KEPT_MS: u64 = 7 * 86_400_000;
/// The deleted namespaces in each of those stored values. The oldest deletion makes room.
pub const DELETED_NAMESPACES_PER_PART_MAX: usize = 256;
/// The quota of operators' persistent data. Unlike the others, it does not count the ids.
pub const QUOTA_DATA: ValueAmount =
    ValueAmount { count: PROVIDED_VALUES_MAX, bytes: PROVIDED_BYTES_MAX };
/// The ids of removed values that are kept beside each quota. The lowest version makes room.
pub const QUOTA_REMOVALS: ValueAmount = ValueAmount { count: PROVIDED_VALUES_MAX, bytes: 4 << 20 };
/// A value that grows by no more than this may use a reserve. It is enough to disable an instance.
pub const SMALL_GROWTH_BYTES_MAX: usize = 64;

/// Maximum encoded size of what the quotas allow beyond the limits before the upgrade.
pub(super) const QUOTAS_BYTES_MAX: usize = encoded(QUOTA_INSTANCES)
    + encoded(QUOTA_OVERRIDES)
    + encoded(QUOTA_SERVICES)
    + encoded(QUOTA_NAMESPACES)
    + encoded(QUOTA_KEYS)
    + encoded(QUOTA_RECORDS)
    + encoded(QUOTA_DATA)
    + QUOTA_DATA.count * PROVIDED_ID_BYTES_MAX
    + 7 * encoded(QUOTA_REMOVALS);

const fn encoded(amount: ValueAmount) -> usize {
    amount.bytes + amount.count * SETTING_OVERHEAD_BYTES
}
