//! The limits that a claim must meet: its connection's count, and the node's memory budget.

use crate::limits;
use crate::model::names::{ConnectId, DataInfoId};
use crate::model::publisher::Publisher;
use crate::protocol::instance_text::bytes_without_health;
use crate::session::refusal::RefusalReason;
use crate::support::budget::BudgetShare;
use crate::support::tables::SeededMap;

use super::ClaimSet;

/// The memory of a service besides its name and publishers: its table entries in the session and
/// the owner.
const SERVICE_BYTES: usize = 400;

/// The room that a claim may take over from its connection's other claims.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Allowance {
    pub(super) claims: usize,
    pub(super) bytes: usize,
}

/// Checks that the connection may have one more claim.
pub(super) fn check_count(
    claims: &SeededMap<ConnectId, ClaimSet>,
    connect_id: ConnectId,
    allowance: Allowance,
) -> Result<(), RefusalReason> {
    let claims = claims.get(&connect_id);
    let count = claims.map_or(0, ClaimSet::len);
    if count < limits::REGISTRATIONS_PER_CONNECTION_MAX || allowance.claims > 0 {
        Ok(())
    } else {
        Err(RefusalReason::TooManyRegistrations)
    }
}

/// Checks that the budget allows replacing `replaced` bytes with `bytes`.
#[inline]
pub(super) fn check_room(
    share: &mut BudgetShare,
    replaced: usize,
    bytes: usize,
) -> Result<(), RefusalReason> {
    if bytes <= replaced || share.has_room(bytes - replaced) {
        Ok(())
    } else {
        Err(RefusalReason::TooManyBytes { limit: share.limit() })
    }
}

/// Checks that the budget allows a connection to replace its claim. A change of health needs no room,
/// and the bytes that it has taken above the limit cannot be used for anything else.
#[inline(always)]
pub(super) fn check_update(
    share: &mut BudgetShare,
    old: &Publisher,
    new: &Publisher,
    allowance: Allowance,
) -> Result<(), RefusalReason> {
    if allowance.bytes > old.weight() {
        return check_room(share, allowance.bytes, new.weight());
    }
    if !share.is_overdrawn() && check_room(share, old.weight(), new.weight()).is_ok() {
        return Ok(());
    }
    check_room(share, bytes_without_health(old), bytes_without_health(new))
}

pub(super) fn service_bytes(data_info_id: &DataInfoId) -> usize {
    SERVICE_BYTES + data_info_id.len()
}
