//! A session among others: to whom it says what about a slot, and what it says anew when a slot changes hands.
//!
//! All that it says to the owner of a slot is one stream, read from its state when it is sent. The stream begins anew whenever the slot's counter
//! changes and after each cut: with all that clients here publish, then what the owner has not confirmed, then what subscribers here want. An
//! owner that is handed all that the last one had is told only the sum of what clients publish, and asks for the rest if it differs.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use crate::cluster::exchange::ToData;
use crate::cluster::fence::{Fence, Verdict};
use crate::cluster::peer_message::{Content, Parcel};
use crate::cluster::resync::Declare;
use crate::cluster::slots::{Slot, Table};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{Incarnation, NodeId};
use crate::model::tombstones::Tombstones;
use crate::support::tables::Seed;

use super::departed::Departed;
use super::digests::Walk;
use super::{Effect, Session};

/// What a session among others knows.
#[derive(Debug)]
pub(super) struct Cluster {
    /// What this session took back, or knows to be taken back: its word on that goes to whoever takes a slot over.
    pub(super) removed: Tombstones,
    /// Whom subscribers here have seen go.
    pub(super) departed: Departed,
    /// What waits for a table that is not known yet.
    held: VecDeque<(NodeId, Parcel)>,
    /// How far the owners were told what they should hold.
    pub(super) digests: Walk,
}

impl Session {
    /// The same session as one of a cluster with this table.
    pub fn join(&mut self, now: Now, seed: Seed, table: Arc<Table>, out: &mut Vec<Effect>) {
        let slots = table.count().slots();
        self.place.follow(table);
        self.cluster = Some(Box::new(Cluster {
            removed: Tombstones::new(seed),
            departed: Departed::new(seed),
            held: VecDeque::new(),
            digests: Walk::default(),
        }));
        let slots = self.mine(slots);
        self.begin_streams(now, &slots, out);
        self.tell_of_graces(out);
    }

    /// This session was declared gone though it lives: it keeps its clients and what it shows, and is another from here on. With the table that has
    /// it as that, all of it is declared anew.
    pub fn live_anew(&mut self, incarnation: Incarnation) {
        self.place.incarnation = incarnation.0;
        self.registrations.live_anew(incarnation.0);
    }

    /// A newer table is known.
    pub(super) fn on_table(&mut self, now: Now, table: Arc<Table>, out: &mut Vec<Effect>) {
        let (Some(cluster), Some(former)) = (&mut self.cluster, self.place.table().cloned()) else {
            return;
        };
        // The slot count is fixed when the cluster is created, and decides the home core of every service.
        if table.epoch() <= former.epoch() || table.count() != former.count() {
            return;
        }
        let me = self.place.me.node;
        self.place.follow(Arc::clone(&table));
        let held = std::mem::take(&mut cluster.held);
        if former.session(me) == table.session(me) {
            let is_new = |&slot: &Slot| {
                let (row, before) = (table.row(slot), former.row(slot));
                // It awaits them from here on if its predecessor is lost before it handed everything over.
                row.counter != before.counter || row.awaits_sessions() && !before.awaits_sessions()
            };
            let slots = self.mine(table.changed_since(&former).filter(is_new));
            self.follow_owners(now, &slots, out);
        } else {
            let slots = self.mine(table.count().slots());
            self.begin_streams(now, &slots, out);
        }
        for (node, parcel) in held {
            self.on_parcel(now, node, parcel, out);
        }
    }

    /// What was under way between this node and another may be lost.
    pub(super) fn on_linked(&mut self, now: Now, node: NodeId, out: &mut Vec<Effect>) {
        let Some(table) = self.place.table() else {
            return;
        };
        let rows = table.rows();
        let slots = rows.filter(|(_, row)| row.owner == node);
        let slots = self.mine(slots.map(|(slot, _)| slot));
        self.begin_streams(now, &slots, out);
    }

    /// Another node says something to this session.
    pub(super) fn on_parcel(
        &mut self,
        now: Now,
        node: NodeId,
        parcel: Parcel,
        out: &mut Vec<Effect>,
    ) {
        let (Some(cluster), Some(table)) = (&mut self.cluster, self.place.table()) else {
            return;
        };
        let fence = Fence {
            table,
            me: self.place.me.node,
            incarnation: Incarnation(self.place.incarnation),
        };
        match fence.judge(node, &parcel) {
            Verdict::Taken => match parcel.content {
                Content::ToSession(message) => self.on_data(now, message, out),
                Content::DeclareWanted => self.declare([parcel.slot], out),
                _ => debug_assert!(false, "{node:?}: owners hear what is said to them"),
            },
            // Meta sends every table to every node, so whichever side is behind catches up without being asked.
            Verdict::Dropped | Verdict::Refused => {}
            Verdict::Held => {
                if cluster.held.len() < limits::HELD_PARCELS_MAX {
                    cluster.held.push_back((node, parcel));
                }
            }
        }
    }

    /// Forgets what an owner would have forgotten. It sets no time of its own: that of the digests comes often enough.
    pub(super) fn forget_removals(&mut self, now: Instant) {
        if let Some(cluster) = &mut self.cluster {
            cluster.removed.expire(now);
            cluster.departed.expire(now);
        }
    }

    /// The streams of these slots begin anew.
    fn begin_streams(&mut self, now: Now, slots: &BTreeSet<Slot>, out: &mut Vec<Effect>) {
        self.declare(slots.iter().copied(), out);
        self.go_on_with_streams(now, slots, out);
    }

    /// These slots have other owners from here on, or their owners have lost whoever handed everything over to them.
    fn follow_owners(&mut self, now: Now, slots: &BTreeSet<Slot>, out: &mut Vec<Effect>) {
        let Some(table) = self.place.table().cloned() else {
            return;
        };
        let me = self.place.me.node;
        let is_handed_over = |slot: &Slot| {
            let row = table.row(*slot);
            row.owner != me && !row.awaits_sessions()
        };
        let (summed, declared): (Vec<_>, Vec<_>) = slots.iter().copied().partition(is_handed_over);
        self.declare(declared, out);
        for slot in summed {
            out.extend(self.to_owner(slot, Content::Digests(self.sum_of(&table, slot))));
        }
        self.go_on_with_streams(now, slots, out);
    }

    /// Says what comes behind all that clients here publish.
    fn go_on_with_streams(&mut self, now: Now, slots: &BTreeSet<Slot>, out: &mut Vec<Effect>) {
        let Some(table) = self.place.table().filter(|_| !slots.is_empty()).cloned() else {
            return;
        };
        let is_meant = |data_info_id: &_| slots.contains(&table.slot_of(data_info_id));
        self.registrations
            .tell_anew(is_meant, &mut self.registration_needs);
        self.perform_registration_needs(now, out);
        // Last: an owner that already speaks would answer without what it is told here.
        for &slot in slots {
            let hashes = table.count().hashes(slot);
            self.interests
                .ask_anew(now.monotonic, hashes, &mut self.interest_needs);
        }
        self.perform_interest_needs(now, None, out);
    }

    /// Those whose home is this core.
    fn mine(&self, slots: impl Iterator<Item = Slot>) -> BTreeSet<Slot> {
        let place = &self.place;
        let is_mine = |slot: &Slot| slot.core(place.cores) == place.me.core;
        slots.filter(is_mine).collect()
    }

    /// Says all that clients here publish in these slots, and what was taken back lately.
    fn declare(&self, slots: impl IntoIterator<Item = Slot>, out: &mut Vec<Effect>) {
        let (Some(cluster), Some(table)) = (&self.cluster, self.place.table()) else {
            return;
        };
        let mut declares: BTreeMap<Slot, Declare> = BTreeMap::new();
        for slot in slots {
            let hashes = || table.count().hashes(slot);
            let services = self.registrations.services_within(hashes());
            let claims = services.flat_map(|id| {
                let standing = self.registrations.standing(id);
                standing.map(|it| (id.clone(), Arc::clone(it)))
            });
            let mut claims: Vec<_> = claims.collect();
            // Tables have no order.
            claims.sort_unstable_by(|(a, one), (b, other)| {
                (a, &one.register_id).cmp(&(b, &other.register_id))
            });
            let shown = match table.row(slot).is_whole {
                true => Vec::new(),
                // It may lack what dead sessions had said.
                false => self.interests.shown(hashes()),
            };
            let removed = shown.iter().flat_map(|list| cluster.departed.of(list));
            let removed = removed.collect();
            declares.insert(
                slot,
                Declare {
                    claims,
                    removed,
                    shown,
                },
            );
        }
        if declares.is_empty() {
            return;
        }
        for (data_info_id, register_id, order) in cluster.removed.all() {
            if let Some(declare) = declares.get_mut(&table.slot_of(data_info_id)) {
                let removed = (data_info_id.clone(), register_id.clone(), order);
                declare.removed.push(removed);
            }
        }
        for (slot, declare) in declares {
            out.extend(self.to_owner(slot, Content::Declare(declare)));
        }
    }

    /// What this session says to the owner of a slot, on whichever node it is; nothing while the table does not have this life of it.
    pub(super) fn to_owner(&self, slot: Slot, content: Content) -> Option<Effect> {
        let table = self.place.table()?;
        let me = self.place.me;
        let incarnation = Incarnation(self.place.incarnation);
        if table.session(me.node) != Some(incarnation) {
            return None;
        }
        let row = table.row(slot);
        Some(match content {
            Content::ToData(message) if row.owner == me.node => Effect::ToData {
                owner: me.node,
                message,
            },
            Content::Declare(declare) if row.owner == me.node => Effect::Declare {
                slot,
                declare: Box::new(declare),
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
        })
    }

    /// Says something about a service to its owner.
    pub(super) fn tell_owner(&mut self, now: Now, mut message: ToData, out: &mut Vec<Effect>) {
        let Some(cluster) = &mut self.cluster else {
            let owner = self.place.owner(message.data_info_id());
            return out.push(Effect::ToData { owner, message });
        };
        if let ToData::Remove {
            data_info_id,
            register_id,
            removal,
            ..
        } = &mut message
        {
            let removed = &mut cluster.removed;
            // One that is told again may take out what another removal is still to take out: then nothing older may take its place.
            removal.order = removed.bury(now.monotonic, data_info_id, register_id, removal.order);
        }
        let slot = self.place.slot(message.data_info_id());
        out.extend(self.to_owner(slot, Content::ToData(message)));
    }
}
