//! Cluster mode: routes messages to the owner of each slot, and resyncs when the owner changes.
//!
//! All messages to the owner of a slot form one stream, built from the current state at send time.
//! The stream restarts when the slot's epoch changes and after every reconnect. It starts with all
//! local registrations (the resync), followed by the unconfirmed changes and then the interests. An
//! owner that received a complete handover gets only a digest, and requests a resync if it differs.

mod departed;
mod digests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::cluster::exchange::{Change, ToData, ToSession};
use crate::cluster::fence::{Fence, Verdict};
use crate::cluster::peer_message::{Content, Parcel};
use crate::cluster::resync::Declare;
use crate::cluster::slots::{Slot, Table};
use crate::limits;
use crate::machine::Instant;
use crate::meta::Switch;
use crate::model::names::{DataInfoId, Incarnation, NodeId};
use crate::model::publisher::Publisher;
use crate::model::tombstones::Tombstones;
use crate::model::version::DatumVersion;
use crate::session::context::SessionContext;
use crate::session::event::Effect;
use crate::stats::Stats;
use crate::support::tables::Seed;

use super::interests::Interests;
use super::registrations::Registrations;
use departed::Departed;
use digests::DigestCursor;

/// The state that a session has only in cluster mode.
#[derive(Debug)]
pub(super) struct SessionCluster {
    table: Arc<Table>,
    /// The removals that this session made or vouches for. They are sent to each new owner.
    removed: Tombstones,
    /// The publishers that disappeared from this session's views.
    departed: Departed,
    /// Messages that wait for a newer slot table.
    held: VecDeque<(NodeId, Parcel)>,
    digests: DigestCursor,
    digests_due: Instant,
}

/// The work that remains after a slot table is installed.
pub(super) struct InstalledTable {
    /// The slots whose streams were restarted.
    pub(super) restarted: BTreeSet<Slot>,
    /// The messages that waited for a newer table.
    pub(super) released: VecDeque<(NodeId, Parcel)>,
}

/// Borrows the cluster state for one event. It only reads registrations and interests.
pub(super) struct SessionClusterHandler<'a> {
    pub(super) now: Instant,
    pub(super) cluster: &'a mut SessionCluster,
    pub(super) context: &'a SessionContext,
    pub(super) registrations: &'a Registrations,
    pub(super) interests: &'a Interests,
    pub(super) out: &'a mut Vec<Effect>,
}

impl SessionCluster {
    pub(super) fn new(seed: Seed, table: Arc<Table>) -> Self {
        Self {
            table,
            removed: Tombstones::new(seed),
            departed: Departed::new(seed),
            held: VecDeque::new(),
            digests: DigestCursor::default(),
            digests_due: Instant::default(),
        }
    }

    /// Tombstones need no timer of their own, because digests are due often enough.
    pub(super) fn next_timeout(&self) -> Instant {
        self.digests_due
    }

    /// The fraction of the slots that `node` does not own, from 0 to 1.
    pub(super) fn remote_share(&self, node: NodeId) -> f64 {
        let remote = self.table.rows().filter(|(_, row)| row.owner != node);
        remote.count() as f64 / self.table.rows().count().max(1) as f64
    }

    pub(super) fn set_gauges(&self, stats: &mut Stats) {
        stats.removals_forgotten_early =
            self.removed.forgotten_early() + self.departed.forgotten_early();
        stats.memory_removals = (self.removed.bytes() + self.departed.bytes()) as u64;
    }
}

impl SessionClusterHandler<'_> {
    /// Installs a table and restarts the affected streams. Returns `None` if the table is ignored.
    pub(super) fn install(&mut self, table: Arc<Table>) -> Option<InstalledTable> {
        let current = &self.cluster.table;
        // The slot count is fixed when the cluster is created, and decides the home core of every
        // service.
        if table.epoch() <= current.epoch() || table.count() != current.count() {
            return None;
        }
        let previous = std::mem::replace(&mut self.cluster.table, Arc::clone(&table));
        let released = std::mem::take(&mut self.cluster.held);
        let me = self.context.identity.me.node;
        let restarted = if previous.session(me) == table.session(me) {
            let must_restart = |&slot: &Slot| {
                let (row, before) = (table.row(slot), previous.row(slot));
                // An owner starts to wait for the sessions if its predecessor fails mid-handover.
                row.counter != before.counter || row.awaits_sessions() && !before.awaits_sessions()
            };
            let slots = self.local_slots(table.changed_since(&previous).filter(must_restart));
            self.follow_owners(&slots);
            slots
        } else {
            self.resync_all()
        };
        Some(InstalledTable {
            restarted,
            released,
        })
    }

    /// Resyncs every slot of this core, and returns these slots.
    pub(super) fn resync_all(&mut self) -> BTreeSet<Slot> {
        let slots = self.local_slots(self.cluster.table.count().slots());
        self.resync(slots.iter().copied());
        slots
    }

    /// Resyncs the slots of this core that `node` owns, and returns these slots.
    pub(super) fn resync_with(&mut self, node: NodeId) -> BTreeSet<Slot> {
        let rows = self.cluster.table.rows();
        let owned = rows.filter(|(_, row)| row.owner == node);
        let slots = self.local_slots(owned.map(|(slot, _)| slot));
        self.resync(slots.iter().copied());
        slots
    }

    /// Checks a peer message against the table. Returns its content if it is a current message from
    /// the owner of a service.
    pub(super) fn receive(&mut self, node: NodeId, message: Parcel) -> Option<ToSession> {
        let identity = &self.context.identity;
        let fence = Fence {
            table: &self.cluster.table,
            me: identity.me.node,
            incarnation: Incarnation(identity.incarnation),
        };
        match fence.judge(node, &message) {
            Verdict::Taken => match message.content {
                Content::ToSession(message) => return Some(message),
                Content::DeclareWanted => self.resync([message.slot]),
                _ => debug_assert!(false, "{node:?}: owners hear what is said to them"),
            },
            // Meta sends every table to every node, so the side that is behind catches up by itself.
            Verdict::Dropped | Verdict::Refused => {}
            Verdict::Held => {
                if self.cluster.held.len() < limits::HELD_PARCELS_MAX {
                    self.cluster.held.push_back((node, message));
                }
            }
        }
        None
    }

    /// Sends a message to the owner of its service, and keeps a tombstone of each removal.
    pub(super) fn send_to_owner(&mut self, mut message: ToData) {
        if let ToData::Remove {
            data_info_id,
            register_id,
            removal,
            ..
        } = &mut message
        {
            let removed = &mut self.cluster.removed;
            // A resent removal may take out the target of a later one. It uses the higher precedence
            // of the two, so that no older registration can come back in between.
            removal.order = removed.bury(self.now, data_info_id, register_id, removal.order);
        }
        let slot = self.context.identity.slot(message.data_info_id());
        self.send(slot, Content::ToData(message));
    }

    /// Records the publishers that a notice removes from the view of version `from`. A standalone
    /// node needs no such record, because its owner and its sessions stop together.
    ///
    /// If a local client still publishes a removed registration, it was unregistered elsewhere and
    /// the local connection is half-open. This session may be the only one left to know that when
    /// the slot moves, so it records the removal as its own.
    pub(super) fn record_removals(
        &mut self,
        service: &DataInfoId,
        from: DatumVersion,
        changes: &[Change],
    ) {
        let mut lost = BTreeMap::new();
        for change in changes {
            match change {
                Change::Removed(register_id) => {
                    let listed = self.interests.listed(service);
                    if let Some(publisher) = listed.and_then(|it| it.find(register_id)) {
                        self.cluster.departed.note(self.now, service, publisher);
                    }
                    let precedence = self.registrations.confirmed(service, register_id);
                    lost.extend(precedence.map(|it| (register_id, it)));
                }
                Change::Put(publisher) => drop(lost.remove(&publisher.register_id)),
            }
        }
        if lost.is_empty() || self.interests.version(service) != Some(from) {
            return;
        }
        for (register_id, precedence) in lost {
            let removal = precedence.least_forbidding();
            self.cluster
                .removed
                .bury(self.now, service, register_id, removal);
        }
    }

    /// Records the publishers of the current view that a snapshot lacks.
    pub(super) fn record_missing(&mut self, service: &DataInfoId, snapshot: &[Arc<Publisher>]) {
        if let Some(listed) = self.interests.listed(service) {
            self.cluster
                .departed
                .on_list(self.now, service, listed, snapshot);
        }
    }

    /// Sends the digests that are due, and expires the tombstones that an owner would expire.
    pub(super) fn handle_timeout(&mut self) {
        if self.cluster.digests_due <= self.now {
            self.cluster.digests_due = self.now + limits::DIGESTS_EVERY;
            self.send_digests();
        }
        self.cluster.removed.expire(self.now);
        self.cluster.departed.expire(self.now);
    }

    fn send_digests(&mut self) {
        if self.context.meta.switch(Switch::SessionRenew) == Some(false) {
            return;
        }
        let SessionCluster { table, digests, .. } = &mut *self.cluster;
        for digests in digests.next_round(&self.context.identity, table, self.registrations) {
            self.send(digests.first, Content::Digests(digests));
        }
    }

    /// Restarts the streams of slots whose owner changed, or lost its predecessor mid-handover.
    fn follow_owners(&mut self, slots: &BTreeSet<Slot>) {
        let identity = &self.context.identity;
        let is_handed_over = |slot: &Slot| {
            let row = self.cluster.table.row(*slot);
            row.owner != identity.me.node && !row.awaits_sessions()
        };
        let (handed_over, others): (Vec<_>, Vec<_>) =
            slots.iter().copied().partition(is_handed_over);
        self.resync(others);
        for slot in handed_over {
            let digests = digests::of_slot(identity, &self.cluster.table, self.registrations, slot);
            self.send(slot, Content::Digests(digests));
        }
    }

    /// Selects the slots whose home is this core.
    fn local_slots(&self, slots: impl Iterator<Item = Slot>) -> BTreeSet<Slot> {
        let cores = self.context.identity.cores;
        slots
            .filter(|slot| self.context.is_local(slot.core(cores)))
            .collect()
    }

    /// Sends all registrations and recent removals of these slots to their owners.
    fn resync(&mut self, slots: impl IntoIterator<Item = Slot>) {
        let slots = slots.into_iter();
        let mut resyncs: BTreeMap<_, _> =
            slots.map(|slot| (slot, self.build_resync(slot))).collect();
        if resyncs.is_empty() {
            return;
        }
        for (data_info_id, register_id, precedence) in self.cluster.removed.all() {
            if let Some(resync) = resyncs.get_mut(&self.cluster.table.slot_of(data_info_id)) {
                let removed = (data_info_id.clone(), register_id.clone(), precedence);
                resync.removed.push(removed);
            }
        }
        for (slot, resync) in resyncs {
            self.send(slot, Content::Declare(resync));
        }
    }

    /// Builds the resync of a slot, without this session's own removals.
    fn build_resync(&self, slot: Slot) -> Declare {
        let table = &self.cluster.table;
        let hashes = || table.count().hashes(slot);
        let services = self.registrations.services_within(hashes());
        let claims = services.flat_map(|id| {
            let active = self.registrations.standing(id);
            active.map(|it| (id.clone(), Arc::clone(it)))
        });
        let mut claims: Vec<_> = claims.collect();
        // Hash tables have no stable order.
        claims.sort_unstable_by(|(a, one), (b, other)| {
            (a, &one.register_id).cmp(&(b, &other.register_id))
        });
        let shown = if table.row(slot).is_whole {
            Vec::new()
        } else {
            // The owner may lack the registrations of sessions that have died.
            self.interests.shown(hashes())
        };
        let removed = shown.iter().flat_map(|list| self.cluster.departed.of(list));
        Declare {
            claims,
            removed: removed.collect(),
            shown,
        }
    }

    /// Sends to the owner of a slot, on this node or another. Sends nothing while the table does not
    /// list this incarnation of the session.
    fn send(&mut self, slot: Slot, content: Content) {
        let (table, identity) = (&self.cluster.table, &self.context.identity);
        let (me, incarnation) = (identity.me.node, Incarnation(identity.incarnation));
        if table.session(me) != Some(incarnation) {
            return;
        }
        let row = table.row(slot);
        self.out.push(match content {
            Content::ToData(message) if row.owner == me => Effect::ToData { message },
            Content::Declare(resync) if row.owner == me => Effect::Declare {
                slot,
                declare: Box::new(resync),
            },
            content => Effect::ToNode {
                node: row.owner,
                parcel: Box::new(Parcel {
                    slot,
                    counter: row.counter,
                    incarnation,
                    epoch: table.epoch(),
                    content,
                }),
            },
        });
    }
}
