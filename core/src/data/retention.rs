//! Keeps publishers listed for a grace period after a restart or a lost session, so that lists do not
//! shrink while their clients reconnect.

pub(super) mod awaiting;
pub(super) mod emptied;
pub(super) mod graces;
pub(super) mod protection;
pub(super) mod returning;
