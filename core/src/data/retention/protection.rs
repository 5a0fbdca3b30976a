//! Delays mass removals. Many connections closing at once usually mean a network fault, and the
//! clients are about to reconnect.
//!
//! If closed connections would leave a list with fewer than half of its recent publishers, further
//! removals are held: the publishers stay listed until the interval that began with the first hold
//! ends, and are then removed in one change. A client that reconnects meanwhile, to any node, has
//! a claim of its own and stays.

use std::collections::BTreeSet;
use std::time::Duration;

use rollcall_cluster::exchange::Removal;
use rollcall_cluster::history::{Cause, HintKind};
use rollcall_cluster::stats::Stats;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};

use crate::data::ShardWriter;
use crate::data::claims::ListChange;
use crate::data::datum::Datum;
use crate::data::topology::Topology;
use crate::limits;

/// The holds of one shard.
#[derive(Debug, Default)]
pub(in crate::data) struct ListProtection {
    /// How long a hold lasts. Zero turns the protection off.
    interval: Duration,
    /// Datums with held publishers, by the end of the hold.
    holds: BTreeSet<(Instant, DataInfoId)>,
    /// The datums whose hold began in this turn. Their replicas need the deadline.
    pub(in crate::data) started: Vec<DataInfoId>,
}

impl ListProtection {
    pub(in crate::data) fn set_interval(&mut self, interval: Duration) {
        self.interval = interval;
    }

    /// Returns whether the publisher is held instead of removed. The first held publisher of a
    /// datum starts the interval.
    pub(in crate::data) fn try_hold(
        &mut self,
        now: Instant,
        data_info_id: &DataInfoId,
        datum: &mut Datum,
        register_id: &RegisterId,
        removal: &Removal,
        stats: &mut Stats,
    ) -> bool {
        if self.interval.is_zero() || !removal.may_return || removal.successor.is_some() {
            return false;
        }
        if !datum.would_lose(register_id, removal.holder) {
            return false;
        }
        let listed = datum.publishers().len();
        if now.since(datum.peak_at) > self.interval || listed > datum.peak_len as usize {
            (datum.peak_at, datum.peak_len) = (now, u32::try_from(listed).unwrap_or(u32::MAX));
        }
        if datum.held_until().is_some() {
            return true;
        }
        if (listed - 1) * 2 >= datum.peak_len as usize {
            return false;
        }
        self.hold_until(now + self.interval, data_info_id, datum);
        self.started.push(data_info_id.clone());
        stats.lists_protected += 1;
        true
    }

    /// Continues a hold of the previous owner. It gets a full interval if its deadline is unknown.
    pub(in crate::data) fn continue_hold(
        &mut self,
        now: Instant,
        inherited: Option<Instant>,
        data_info_id: &DataInfoId,
        datum: &mut Datum,
    ) {
        let not_before = now + self.interval.min(limits::GRACE_AFTER_TAKEOVER_MIN);
        let deadline = match inherited {
            Some(deadline) => deadline.max(not_before),
            None => now + self.interval,
        };
        self.hold_until(deadline, data_info_id, datum);
    }

    fn hold_until(&mut self, deadline: Instant, data_info_id: &DataInfoId, datum: &mut Datum) {
        datum.hold_until(deadline);
        self.holds.insert((deadline, data_info_id.clone()));
    }

    /// Whether the end of the datum's hold is scheduled.
    pub(super) fn is_timing(&self, data_info_id: &DataInfoId, datum: &Datum) -> bool {
        datum.held_until().is_some_and(|until| self.holds.contains(&(until, data_info_id.clone())))
    }

    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.holds.first().map(|&(deadline, _)| deadline)
    }

    fn pop_expired(&mut self, now: Instant) -> Option<(Instant, DataInfoId)> {
        if now < self.next_timeout()? {
            return None;
        }
        self.holds.pop_first()
    }
}

/// Ends the expired holds, which removes the publishers that have not come back.
pub(in crate::data) fn end_holds(writer: &mut ShardWriter<'_, impl Topology>, now: Now) {
    writer.state.protection.started.clear();
    for _ in 0..limits::SERVICES_SETTLED_PER_TURN {
        let Some((deadline, data_info_id)) = writer.state.protection.pop_expired(now.monotonic)
        else {
            return;
        };
        let datum = match writer.state.datums.get_mut(&data_info_id) {
            Some(datum) if datum.held_until() == Some(deadline) => datum,
            _ => continue,
        };
        let contested = datum.contested_ids();
        for change in datum.end_holds() {
            let history = &mut writer.state.history;
            let cause = match &change {
                ListChange::Removed { old } => {
                    history.take_cause(now, HintKind::Held, &data_info_id, &old.register_id)
                }
                _ => None,
            };
            let cause = cause.unwrap_or(Cause::ConnectionClosed);
            writer.commit(now, &data_info_id, change, cause);
        }
        for register_id in contested {
            writer.topology.mark_dirty(&data_info_id, Some(&register_id));
        }
        writer.state.release_if_unused(now.monotonic, &data_info_id);
    }
}
