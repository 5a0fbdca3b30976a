//! What must hold for the retained registrations of a shard between two events. Only tests and the simulator check it.
//!
//! Above all, each claim without a client has the timer of its [state](super), so none stays listed for ever.

use std::sync::Arc;

use rollcall_protocol::model::names::{DataInfoId, NodeCore};
use rollcall_protocol::model::publisher::Publisher;

use super::comeback::ComebackPhase;
use crate::data::datum::Datum;
use crate::data::topology::{Standalone, Topology};
use crate::data::{Data, ShardState};

impl Data {
    /// Returns the first violated invariant of the shard's retention. It reads every claim that the shard owns.
    pub fn check_invariants(&self) -> Result<(), String> {
        check_counts(&self.state)?;
        let leases = self.served_leases().map(|(service, claim)| (service, &claim.register_id));
        self.state.leases.check_served(leases)?;
        match self.cluster.as_deref() {
            Some(cluster) => {
                check_cluster_phases(&self.state)?;
                check_timers(&self.state, cluster)
            }
            // Nothing expires before the shard has joined.
            None if self.is_frozen() => check_cluster_phases(&self.state),
            None => check_timers(&self.state, &Standalone),
        }
    }
}

/// The shard, each datum and the memory budget count exactly the listed publishers that await their client.
fn check_counts(state: &ShardState) -> Result<(), String> {
    let (mut count, mut bytes) = (0, 0);
    for (service, datum) in state.datums.iter() {
        // Reading all lists of a replica would be slow. `check_timers` covers those of an owner.
        if datum.awaited_count == 0 {
            continue;
        }
        let mut listed = 0;
        for claim in datum.awaited() {
            listed += 1;
            bytes += claim.weight();
        }
        let counted = datum.awaited_count as usize;
        if counted != listed {
            return Err(format!(
                "{service} counts {counted} awaited publishers, but lists {listed}"
            ));
        }
        count += listed;
    }
    let (counted, reserved) = (state.retention.awaited_count, state.capacity.awaited_bytes());
    if (counted, reserved) != (count, bytes) {
        return Err(format!(
            "the shard counts {counted} awaited publishers of {reserved} bytes, but lists {count} of {bytes}"
        ));
    }
    Ok(())
}

/// Takeovers start the comeback and renew the lists of a cluster node.
fn check_cluster_phases(state: &ShardState) -> Result<(), String> {
    if matches!(state.retention.comeback, ComebackPhase::Pending) {
        return Err("a cluster node has the pending comeback of a single node".to_owned());
    }
    if state.retention.recovery.cursor().is_some() {
        return Err("a cluster node renews its lists like a single node".to_owned());
    }
    Ok(())
}

/// A replica runs no timers. It starts them when it takes over.
fn check_timers(state: &ShardState, topology: &impl Topology) -> Result<(), String> {
    for (service, datum) in state.datums.iter() {
        if !topology.may_remove(service) {
            continue;
        }
        if datum.has_held() && !state.protection.is_timing(service, datum) {
            return Err(format!("the held claims of {service} have no timer"));
        }
        for claim in datum.claims() {
            if datum.awaited_count == 0 && claim.awaits_client() && is_listed(datum, claim) {
                return Err(format!("{claim:?} of {service} is awaited, but not counted"));
            }
            if let Some(untimed) = untimed_state(state, topology, service, datum, claim) {
                return Err(format!("{claim:?} of {service} is {untimed}, but has no timer"));
            }
        }
    }
    Ok(())
}

/// The name of the claim's state, if the timer of that state is missing.
fn untimed_state(
    state: &ShardState,
    topology: &impl Topology,
    service: &DataInfoId,
    datum: &Datum,
    claim: &Arc<Publisher>,
) -> Option<&'static str> {
    let retention = &state.retention;
    let (name, is_timed) = if !claim.awaits_client() {
        if claim.holder.is_owner()
            || topology.session_of(claim.holder, NodeCore::default()).is_some()
        {
            return None;
        }
        let (lost, slot) = (&retention.lost_sessions, topology.slot_of(service)?);
        ("retained", lost.contains(slot, claim.holder) && lost.has_grace_periods())
    } else if matches!(retention.comeback, ComebackPhase::Pending) || !is_listed(datum, claim) {
        // Its timer starts when clients can reach the shard, or when it is listed.
        return None;
    } else if claim.registered.lifetime().time_left().is_none() {
        let is_running = retention.comeback.running().is_some();
        ("awaited", is_running || retention.expired_services.contains(service))
    } else {
        ("counting down", retention.countdowns.contains(claim))
    };
    if is_timed { None } else { Some(name) }
}

fn is_listed(datum: &Datum, claim: &Publisher) -> bool {
    datum.find(&claim.register_id) == Some(claim)
}
