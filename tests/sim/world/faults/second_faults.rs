//! A second fault during an outage: the node that the outage has hit or spared restarts, or another
//! node fails. A last node that restarts must serve what it had saved.

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_core::limits;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use crate::model_log::ModelConsensus;
use crate::random::Random;
use crate::world::NODES_MAX;
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::{SERVICES, SimWorld};
use crate::world::scenario::OutageKind;

/// Covers the periodic work that ends a wait, and the pushes after it.
const SLACK: Duration = Duration::from_secs(2);
/// An outage that leaves a restarted node without a leader lasts up to this much longer.
const EXTENSION_MS_MAX: u64 = 40_000;

/// What else fails during an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecondFault {
    /// The victim or survivor is killed, and starts again.
    Restart,
    /// The same, but its host loses power.
    PowerLoss,
    /// Another node is killed, and starts again.
    OtherKilled,
    /// Another node freezes for a few seconds.
    OtherFrozen,
}

impl SecondFault {
    pub(in crate::world) fn of(seed: u64, outage: OutageKind) -> Option<Self> {
        let mut random = Random::new(seed.rotate_left(24) ^ 0x2fa1);
        let all = [Self::Restart, Self::PowerLoss, Self::OtherKilled, Self::OtherFrozen];
        let fault = all[random.index(all.len())];
        (random.chance(250) && outage != OutageKind::WipedMeta).then_some(fault)
    }

    pub(crate) fn hits_victim(self) -> bool {
        matches!(self, Self::Restart | Self::PowerLoss)
    }
}

#[derive(Default)]
pub(in crate::world) struct SecondFaultState {
    due_at: Option<Instant>,
    pub(in crate::world) has_struck: bool,
    /// From when the last node must accept clients again.
    serves_at: Option<Instant>,
    /// Until when each node may withhold its saved lists.
    withheld_until: [Instant; NODES_MAX],
}

impl SimWorld {
    /// Schedules the fault for an outage that begins. Returns how long that outage lasts.
    pub(in crate::world) fn plan_second_fault(
        &mut self,
        kind: OutageKind,
        duration: Duration,
    ) -> Duration {
        let Some(fault) = self.scenario.second_fault else {
            return duration;
        };
        self.outage.second.due_at = Some(self.later(duration.as_millis() as u64));
        let is_leaderless = matches!(
            kind,
            OutageKind::LostMajority | OutageKind::CutOff | OutageKind::CutOffWithClients
        );
        if is_leaderless && fault.hits_victim() {
            return duration + Duration::from_millis(self.random.below(EXTENSION_MS_MAX));
        }
        duration
    }

    pub(in crate::world) fn advance_second_fault(&mut self) {
        let (now, victim) = (self.now.monotonic, self.outage.victim);
        let due = self.outage.second.due_at.take_if(|at| *at <= now);
        let Some(fault) = due.and(self.scenario.second_fault) else {
            return;
        };
        let is_target =
            |&node: &usize| self.is_running(node) && (node == victim) == fault.hits_victim();
        let targets: Vec<_> = (0..self.processes.len()).filter(is_target).collect();
        if targets.is_empty() {
            return;
        }
        let node = targets[self.random.index(targets.len())];
        self.log(|| format!("second fault: {fault:?} at n{}", node + 1));
        self.outage.second.has_struck = true;
        self.exemptions.has_second_fault = true;
        if node != victim {
            self.mark_remaining_pair();
        }
        if fault != SecondFault::OtherFrozen {
            self.strand_clients_if_removed(node);
            let slots = self.only_copies_at(self.node_ids[node]);
            self.forget_fleet_history(&slots, &[node]);
            self.note_loss_of_only_copy(&slots);
            self.excuse_moved_clients(node, &slots);
        }
        let restarts_at = match fault {
            SecondFault::OtherFrozen => return self.freeze(node, 6_000),
            SecondFault::PowerLoss => self.crash_with(node, Some(true)).restarts_at,
            SecondFault::Restart | SecondFault::OtherKilled => self.crash(node).restarts_at,
        };
        self.forget_unwritten();
        // The last messages of a process do not cross the partition.
        let cut_off = &self.outage.cut_off;
        self.links.reordered.retain(|(to, _)| cut_off.contains(to) == cut_off.contains(&node));
        if self.outage.alone_since(node).is_some() {
            let roles = self.scenario.roles_of(node);
            let is_last = self.outage.is_at(node, OutageKind::LostMajority);
            self.outage.second.serves_at = (is_last && roles.meta && roles.data)
                .then_some(restarts_at + limits::SAVED_DATA_DELAY + SLACK);
        }
    }

    /// The grace period of a removed node's clients is running. If that node dies before it has sent
    /// them away, the rest may be too short for them to find another.
    fn strand_clients_if_removed(&mut self, node: usize) {
        if self.meta.incarnation(self.node_ids[node]).is_some() {
            return;
        }
        for client in &mut self.clients {
            if let Some(wire) = client.connection.filter(|wire| wire.node == node) {
                client.stranded_through = wire.number;
                self.exemptions.applied.get_mut().insert(Exemption::ClientOfRemovedNode);
            }
        }
    }

    /// The victim of the outage may still hold the registration of a client that it has sent to the failing node. The
    /// next owner cannot tell it from the one in the journal, so it ends with its own grace period.
    fn excuse_moved_clients(&mut self, node: usize, slots: &[Slot]) {
        let victim = self.outage.victim;
        for service in self.services_in(slots) {
            for client in &mut self.clients {
                let previous = client.last_connections[victim];
                if previous <= client.closed_through || previous >= client.last_connections[node] {
                    continue;
                }
                self.exemptions.applied.get_mut().insert(Exemption::MovedToOnlyCopy);
                client.lost_connections[service] = client.last_connections[node] + 1;
                for publisher in client.publishers.iter_mut().filter(|it| it.service == service) {
                    publisher.confirmed = None;
                }
            }
        }
    }

    /// The slots that a node owns without a replica in sync. After its loss, they are rebuilt from
    /// the clients of the other nodes.
    pub(in crate::world) fn only_copies_at(&self, node: NodeId) -> Vec<Slot> {
        self.slots_where(|row| row.owner == node && row.first_replica.is_none())
    }

    pub(in crate::world) fn note_loss_of_only_copy(&mut self, slots: &[Slot]) {
        self.renew_leases_in(slots);
        for service in self.services_in(slots) {
            self.exemptions.only_copy_removed_at[service] = self.now.monotonic;
        }
    }

    /// Starts a Raft member. After the second fault, it replays its own log.
    pub(in crate::world) fn start_raft(&self, id: NodeId) -> ModelConsensus {
        if self.outage.second.has_struck {
            self.meta.log.restart(id)
        } else {
            self.meta.log.start(id)
        }
    }

    /// Production cores do not run before their first table. That matters only if the wait is long.
    pub(in crate::world) fn are_cores_held(&self, node: usize) -> bool {
        self.outage.second.has_struck && !self.process(node).has_table()
    }

    pub(in crate::world) fn install_saved_table(&mut self, node: usize, table: &Arc<SlotTable>) {
        self.outage.second.withheld_until[node] =
            self.now.monotonic + limits::WITHHELD_AFTER_POWER_LOSS + SLACK;
        // This stands for the settings file, which production cores read when they start.
        self.replace_settings(node);
        self.send_topology(node, table);
    }

    pub(in crate::world) fn withholds_saved_lists(&self, node: usize) -> bool {
        self.now.monotonic < self.outage.second.withheld_until[node]
    }

    /// The last node accepts clients after its restart, and pushes every list that it has saved.
    pub(in crate::world) fn check_restarted_survivor(&self) -> Result<(), String> {
        let (now, node) = (self.now.monotonic, self.outage.victim);
        if !self.outage.is_active() || self.outage.second.serves_at.is_none_or(|at| now < at) {
            return Ok(());
        }
        if !self.process(node).accepts_clients() {
            return Err(format!("n{} has restarted, and serves nobody", node + 1));
        }
        if self.withholds_saved_lists(node) {
            return Ok(());
        }
        for service in
            (0..SERVICES).filter(|&it| self.datums(it).any(|datum| !datum.publishers().is_empty()))
        {
            let mut subscribers = self.subscribers_since(now - SLACK);
            if subscribers.any(|(it, _)| !it.pushed.contains_key(&service)) {
                return Err(format!("n{} does not push its saved service {service}", node + 1));
            }
        }
        Ok(())
    }
}
