//! Limits and timeouts of instance overrides.

use std::time::Duration;

/// An override that is not pinned ends when its instance has been gone for this long.
pub const OVERRIDE_TTL: Duration = Duration::from_secs(60);
/// An override that reaches the owner of a service this soon after a deregistration is meant for the instance that has left.
pub const RECENT_DEREGISTRATION_TIME: Duration = Duration::from_secs(10);
/// Maximum memory of the deregistrations that a core remembers for that time. The oldest is forgotten.
pub const RECENT_DEREGISTRATION_BYTES_MAX: usize = 2 << 20;
/// Maximum size that the metadata of an override adds to an instance, in any encoding of a list.
pub const OVERRIDE_METADATA_BYTES_MAX: usize = 8 << 10;
/// Maximum number of keys that have an override at one address of a service.
pub const OVERRIDE_OWNERS_MAX: usize = 16;
/// How often the owner of a service looks for overrides whose instances are gone.
pub const OVERRIDE_REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of overrides whose removal one core has requested and not yet seen.
pub const OVERRIDE_ENDS_IN_FLIGHT_MAX: usize = 8;
/// Delay before the removal of an override is requested again.
pub const OVERRIDE_END_RETRY: Duration = Duration::from_secs(5);
/// Changes of the overrides or settings of one service that follow each other within this time are
/// pushed together.
pub const LIST_REFRESH_INTERVAL_MIN: Duration = Duration::from_millis(10);
/// That time grows by 1 ms for this many publishers, so that refreshing a list takes a bounded
/// share of its core.
pub const LIST_REFRESH_PUBLISHERS_PER_MS: usize = 5;
/// The limit of that time.
pub const LIST_REFRESH_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// A list whose overrides changed less than this before a planned move gets a new version from its
/// next owner, because the previous one may have been merging changes.
pub const HANDOVER_RENEWAL_WINDOW: Duration = Duration::from_millis(1_500);
/// Maximum size of the instances in one listing that includes the disabled ones, such as that of
/// `rollcall instance`.
pub const INSTANCE_LISTING_BYTES_MAX: usize = 16 << 20;
