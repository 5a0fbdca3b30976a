//! The known limit of an owner that the leader removes although no remaining node is in sync with it. That happens when a
//! partition also cuts off its first replica, or when a second fault has left it without one.
//!
//! Such a *deposed* owner serves until it learns of its removal. Its last lists and confirmations are exempt from the
//! checks. All lists of the next owner are checked.

use rollcall_cluster::slots::{Epoch, Slot, SlotRow};
use rollcall_core::data::datum::Datum;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use super::exemption_tally::Exemption;
use crate::world::nodes::{SimWorld, node_index};
use crate::world::scenario::OutageKind;

/// The lowest bits of a version are those of its owner's epoch.
const EPOCHS_IN_VERSION: u64 = 8;

/// The lists of one service that only a deposed owner and its first replica have.
pub(in crate::world) struct LostLists {
    service: DataInfoId,
    epoch: Epoch,
    /// The highest version that all other copies have.
    above: DatumVersion,
    /// The owner's version at its removal. It can be from an earlier epoch, because an unchanged list keeps its version.
    current: DatumVersion,
}

impl LostLists {
    fn has_issued(&self, version: DatumVersion) -> bool {
        version == self.current
            || version.number() % EPOCHS_IN_VERSION == self.epoch.0 % EPOCHS_IN_VERSION
    }
}

impl SimWorld {
    /// Whether a list is from a deposed owner, and the next owner cannot know it.
    pub(in crate::world) fn is_lost_list(
        &self,
        service: &DataInfoId,
        version: DatumVersion,
    ) -> bool {
        self.exemptions
            .lost_lists
            .iter()
            .any(|it| it.service == *service && version > it.above && it.has_issued(version))
    }

    /// Notes the slots whose last current copy the leader gives up by removing a node for its links.
    pub(in crate::world) fn note_sacrificed_slots(&mut self, removed: NodeId) {
        // The other current copy may have failed so recently that the leader does not know.
        let is_lost = |node| node == removed || self.processes[node_index(node)].is_none();
        let is_faulty = node_index(removed) == self.outage.victim
            && matches!(
                self.scenario.outage,
                Some(OutageKind::StalledCore | OutageKind::Undialable)
            );
        let has_no_choice = is_faulty
            || self.node_ids.iter().any(|&it| it != removed && !self.only_copies_at(it).is_empty());
        let slots = self.slots_where(|row| match row.first_replica {
            Some(first) => {
                is_lost(row.owner) && is_lost(first) && [row.owner, first].contains(&removed)
            }
            None => row.owner == removed && self.exemptions.has_second_fault && has_no_choice,
        });
        self.depose_owners(slots);
    }

    /// The leader also has to remove a running node with an only copy if it does not hear that node.
    pub(in crate::world) fn note_unresponsive_owner(&mut self, removed: NodeId) {
        if self.exemptions.has_second_fault && self.is_running(node_index(removed)) {
            self.depose_owners(self.only_copies_at(removed));
        }
    }

    fn depose_owners(&mut self, slots: Vec<Slot>) {
        self.note_loss_of_only_copy(&slots);
        for slot in slots {
            let row = self.meta.table().expect("it has slots").row(slot).clone();
            self.note_deposed(slot, &row);
        }
    }

    /// An owner and its first replica go on serving if the leader has removed both, but cannot tell them.
    pub(in crate::world) fn note_split_slots(&mut self) {
        let is_cut_off = |node: usize| {
            !self.network.is_heard(node)
                && self.is_running(node)
                && self.meta.incarnation(self.node_ids[node]).is_none()
        };
        let mut split = Vec::new();
        for node in (0..self.processes.len()).filter(|&it| is_cut_off(it)) {
            let rows = self.process(node).installed.iter().flat_map(|(table, _)| table.rows());
            for (slot, row) in rows.filter(|(_, row)| row.owner == self.node_ids[node]) {
                if row.first_replica.map(node_index).is_some_and(is_cut_off) {
                    split.push((slot, row.clone()));
                }
            }
        }
        for (slot, row) in split {
            self.note_deposed(slot, &row);
        }
    }

    fn note_deposed(&mut self, slot: Slot, row: &SlotRow) {
        if !self.exemptions.deposed_owners.insert((slot, row.epoch)) {
            return;
        }
        self.count(Exemption::DeposedOwner);
        self.log(|| format!("the owner of {slot:?} in {:?} is deposed", row.epoch));
        let nodes =
            Vec::from_iter([row.owner].into_iter().chain(row.first_replica).map(node_index));
        // Any running follower on the leader's side may become the owner.
        let may_succeed = |node| self.is_running(node) && !self.outage.cut_off.contains(&node);
        let followers = row.followers.iter().map(|it| it.node);
        let successors = Vec::from_iter(followers.filter(|&it| may_succeed(node_index(it))));
        if successors.is_empty() && nodes.iter().all(|it| self.outage.cut_off.contains(it)) {
            self.note_loss_of_only_copy(&[slot]);
        }
        let services = self.ids.iter().chain(&self.fleet.services);
        for service in Vec::from_iter(services.filter(|it| self.is_in(&[slot], it)).cloned()) {
            let version_at = |node: NodeId| {
                let process = self.processes[node_index(node)].as_ref();
                process
                    .and_then(|it| self.datum_of(it, &service))
                    .map_or(DatumVersion::UNKNOWN, Datum::version)
            };
            let above =
                successors.iter().map(|&it| version_at(it)).min().unwrap_or(DatumVersion::UNKNOWN);
            let current = version_at(row.owner);
            self.exemptions.lost_lists.push(LostLists {
                service,
                epoch: row.epoch,
                above,
                current,
            });
        }
        self.forget_lost_fleet_lists(slot, row);
        for service in self.services_in(&[slot]) {
            self.forget_lost_lists(service);
            self.forget_lost_confirmations(service, &nodes);
        }
    }

    fn forget_lost_lists(&mut self, service: usize) {
        for index in 0..self.subscribers.len() {
            let Some(seen) = self.subscribers[index].seen.get(&service) else {
                continue;
            };
            let version = DatumVersion::new(seen.version.cast_unsigned());
            if self.is_lost_list(&self.ids[service], version) {
                self.exemptions.lost_versions.insert(version);
                self.subscribers[index].seen.remove(&service);
            }
        }
    }

    /// The next owner gets a change again only from a member that has answered it on the client's current connection.
    fn forget_lost_confirmations(&mut self, service: usize, lost_nodes: &[usize]) {
        let is_member = |node: usize| {
            !lost_nodes.contains(&node)
                && !self.outage.cut_off.contains(&node)
                && self.is_running(node)
                && self.meta.incarnation(self.node_ids[node]).is_some()
        };
        let absent = Vec::from_iter((0..self.processes.len()).filter(|&it| !is_member(it)));
        for client in &mut self.clients {
            let is_at_member = client.connection.is_some_and(|wire| !absent.contains(&wire.node));
            for publisher in client.publishers.iter_mut().filter(|it| it.service == service) {
                if !is_at_member || !publisher.is_answered {
                    publisher.confirmed = None;
                    publisher.stored_connection = None;
                }
            }
            let connections = absent.iter().map(|&it| client.last_connections[it]);
            client.lost_connections[service] =
                connections.fold(client.lost_connections[service], u64::max);
        }
    }
}
