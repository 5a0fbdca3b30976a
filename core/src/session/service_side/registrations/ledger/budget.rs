//! The limits that a claim must meet: its connection's count, and the node's memory budget.

use rollcall_protocol::instance_text::bytes_without_health;
use rollcall_protocol::model::names::{ConnectId, DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{OVERHEAD_BYTES, Publisher};
use rollcall_protocol::support::budget::BudgetShare;
use rollcall_protocol::support::tables::SeededMap;

use super::{ClaimLedger, ClaimSet};
use crate::limits;
use crate::session::core_message::BatchCall;
use crate::session::refusal::RefusalReason;

/// The memory of a service besides its name and publishers: its table entries in the session and
/// the owner.
const SERVICE_BYTES: usize = 400;

/// The room that a claim may take over from its connection's other claims.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Allowance {
    pub(super) claims: usize,
    pub(super) bytes: usize,
}

impl Allowance {
    pub(super) const UNLIMITED: Self = Self { claims: usize::MAX, bytes: usize::MAX };
}

impl ClaimLedger {
    /// Checks the limits for the claims that a connection has after a batch. Takes the memory for their
    /// growth from the budget, and returns its size.
    pub(in super::super) fn reserve_for(
        &mut self,
        call: &BatchCall,
    ) -> Result<usize, RefusalReason> {
        let (service, connection) = (&call.data_info_id, call.origin.connect_id);
        let own_claim = |id: &RegisterId| {
            self.find(service, id)?.claims().find(|claim| claim.holder.connect_id == connection)
        };
        // A change of health needs no room.
        let size = |claim: &Publisher| OVERHEAD_BYTES + bytes_without_health(claim);
        let (mut added_bytes, mut freed_bytes) = (0, 0);
        let mut count = self.claim_count(connection);
        for instance in &call.instances {
            added_bytes += size(instance);
            if let Some(own) = own_claim(&instance.register_id) {
                freed_bytes += size(own);
                continue;
            }
            count += 1;
            if let Some(claims) = self.find(service, &instance.register_id) {
                claims.check_claims()?;
            }
        }
        for own in call.dropped.iter().filter_map(|(id, _)| own_claim(id)) {
            (count, freed_bytes) = (count.saturating_sub(1), freed_bytes + size(own));
        }
        if count > self.claim_count(connection).max(limits::REGISTRATIONS_PER_CONNECTION_MAX) {
            return Err(RefusalReason::TooManyRegistrations);
        }
        if !call.instances.is_empty() && !self.services.contains_key(service) {
            if self.services.len() >= limits::SERVICES_PER_CORE_MAX {
                return Err(RefusalReason::TooManyServices);
            }
            added_bytes += service_bytes(service);
        }
        check_room(&mut self.share, freed_bytes, added_bytes)?;
        let growth = added_bytes.saturating_sub(freed_bytes);
        self.share.replace(0, growth);
        Ok(growth)
    }

    /// Returns the memory that [`Self::reserve_for`] has taken.
    pub(in super::super) fn release(&mut self, bytes: usize) {
        self.share.replace(bytes, 0);
    }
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
