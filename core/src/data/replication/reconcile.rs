//! Repairs an owner's datums from what other nodes know: the resyncs of sessions, and the lists
//! that sessions have pushed or previous replicas have stored.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::exchange::Denial;
use rollcall_cluster::history::Cause;
use rollcall_cluster::lease::LeaseDate;
use rollcall_cluster::replication::{
    ReplicatedClaim, ReplicatedRegistration, ReplicationEntry, ShortList,
};
use rollcall_cluster::resync::{self, Resync, VisibleList};
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::names::{DataInfoId, Incarnation, NodeId, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::apply::ReplicaWriter;
use super::cluster::ShardCluster;
use super::previous_replicas::OwnCopy;
use super::survivors::{Departure, SurvivorReports};
use crate::data::topology::Topology;
use crate::data::{ShardState, ShardWriter};

/// Merges the state of other nodes into the slots that this node owns.
pub(super) struct Reconciler<'a> {
    writer: ShardWriter<'a, ShardCluster>,
}

impl<'a> Reconciler<'a> {
    pub(super) fn new(state: &'a mut ShardState, cluster: &'a mut ShardCluster) -> Self {
        let writer = ShardWriter::new(state, cluster);
        Self { writer }
    }

    /// Makes a session's claims in a slot equal to those in its resync. Returns the pushed lists
    /// that the resync reports.
    pub(super) fn apply_resync(
        &mut self,
        now: Now,
        slot: Slot,
        node: NodeId,
        incarnation: Incarnation,
        resync: Resync,
    ) -> Vec<VisibleList> {
        for (data_info_id, register_id, tombstone) in resync.removed {
            // Most departures have no lower version to supersede, and would only evict others.
            if tombstone.version > 1 || !resync::is_departure(tombstone) {
                self.apply_tombstone(now, &data_info_id, &register_id, tombstone);
            }
        }
        let writer = &mut self.writer;
        let mut resent = BTreeSet::new();
        for (data_info_id, publisher) in resync.claims {
            resent.insert((data_info_id.clone(), publisher.register_id.clone()));
            let datum = writer.state.datums.get(&data_info_id);
            if datum.is_some_and(|datum| datum.has_claim(&publisher)) {
                continue;
            }
            let refused = writer.put(now, data_info_id.clone(), Arc::clone(&publisher), None);
            if let Some(Denial::Removed(tombstone)) = refused
                && !tombstone.supersedes_version_of(publisher.precedence)
                && let Some(reports) = writer.topology.reports_mut(slot)
            {
                reports.add_late(data_info_id, publisher);
            }
        }
        let is_sender = |holder: Holder| (holder.node, holder.incarnation) == (node, incarnation.0);
        let removals = writer.state.datums.removals_in(slot, is_sender, true);
        for (data_info_id, register_id, removal) in removals {
            if !resent.contains(&(data_info_id.clone(), register_id.clone())) {
                writer.remove(now, data_info_id, register_id, &removal, Cause::Resync);
            }
        }
        resync.visible
    }

    /// Applies a removal that another owner has handled.
    fn apply_tombstone(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        register_id: &RegisterId,
        tombstone: Precedence,
    ) {
        let writer = &mut self.writer;
        let tombstones = &mut writer.state.tombstones;
        if tombstones.find(data_info_id, register_id) >= Some(tombstone) {
            return;
        }
        let highest = tombstones.insert(now.monotonic, data_info_id, register_id, tombstone);
        writer.topology.mark_dirty(data_info_id, Some(register_id));
        if let Some(datum) = writer.state.datums.get_mut(data_info_id) {
            let change = datum.apply_tombstone(register_id, highest);
            writer.commit(now, data_info_id, change, Cause::Resync);
        }
    }

    /// Completes the data of an owner that may lack updates. `inherited` has the versions that
    /// this node had at the takeover. Returns the versions of the lists that it takes from other nodes.
    pub(super) fn apply_reports(
        &mut self,
        now: Now,
        reports: SurvivorReports,
        inherited: &BTreeMap<DataInfoId, DatumVersion>,
        own_copy: OwnCopy,
    ) -> BTreeMap<DataInfoId, DatumVersion> {
        let (conclusions, mut adopted) = (reports.conclude(), BTreeMap::new());
        for (data_info_id, publisher) in &conclusions.admitted {
            self.admit(now, data_info_id, publisher);
        }
        for departure in &conclusions.departed {
            self.hide_departed(now, departure);
        }
        for mut list in conclusions.lists {
            for (register_id, floor) in list.take_floors() {
                self.apply_tombstone(now, &list.newest.data_info_id, &register_id, floor);
            }
            let own = inherited.get(&list.newest.data_info_id).copied();
            let mut own = own.unwrap_or(DatumVersion::UNKNOWN);
            if own_copy == OwnCopy::Damaged {
                // Lists of equal version are merged.
                own = own.min(list.newest.version);
            }
            if own < list.newest.version {
                adopted.insert(list.newest.data_info_id.clone(), list.newest.version);
            }
            self.adopt(now, list.newest, own);
        }
        adopted
    }

    /// Lets a hidden claim be listed, unless a higher version was removed.
    fn admit(&mut self, now: Now, data_info_id: &DataInfoId, publisher: &Arc<Publisher>) {
        if self.is_outdated(data_info_id, publisher) {
            return;
        }
        self.edit_claims(now, data_info_id, publisher.register_id.clone(), |claims| {
            for claim in claims {
                claim.is_superseded &= claim.publisher != *publisher;
            }
        });
    }

    /// Whether a higher version of the publisher was removed.
    fn is_outdated(&self, data_info_id: &DataInfoId, publisher: &Publisher) -> bool {
        let tombstones = &self.writer.state.tombstones;
        let tombstone = tombstones.find(data_info_id, &publisher.register_id);
        tombstone.is_some_and(|it| it.supersedes_version_of(publisher.precedence))
    }

    /// Hides a claim that a session saw leave the list. Its own session still has it, because its
    /// connection is half-open.
    fn hide_departed(&mut self, now: Now, (data_info_id, register_id, departure): &Departure) {
        let is_departed = |claim: &ReplicatedClaim| {
            resync::departure_of(claim.publisher.precedence) == *departure
                && !claim.is_held
                && !claim.publisher.awaits_client()
        };
        let state = &mut *self.writer.state;
        let datum = state.datums.get(data_info_id);
        let claims = datum.map_or_else(ShortList::new, |it| it.export_claims(register_id));
        let Some(claim) = claims.into_iter().find(is_departed) else {
            return;
        };
        // A session that sends the claim again is rejected with this tombstone.
        let (tombstones, removal) = (&mut state.tombstones, claim.publisher.precedence);
        tombstones.insert(now.monotonic, data_info_id, register_id, removal);
        self.edit_claims(now, data_info_id, register_id.clone(), |claims| {
            for claim in claims {
                claim.is_superseded |= is_departed(claim);
            }
        });
    }

    /// Fills in what this node lacks from a list that subscribers hold. Its publishers may belong
    /// to dead sessions, or their clients may be reconnecting. `inherited` is the version that
    /// this node had at the takeover.
    fn adopt(&mut self, now: Now, mut list: VisibleList, inherited: DatumVersion) {
        if inherited > list.version {
            // This node lacked nothing, but a half-open connection may have replaced a recovered
            // publisher with an older version.
            let datum = self.writer.state.datums.get(&list.data_info_id);
            list.publishers.retain(|publisher| {
                let listed = datum.and_then(|datum| datum.find(&publisher.register_id));
                let listed = listed.filter(|it| !it.awaits_client());
                let both = resync::version_floor(publisher).zip(listed);
                both.is_some_and(|(floor, listed)| floor.supersedes_version_of(listed.precedence))
            });
        } else {
            // The service must exist even if it ends up empty, so that its subscribers are
            // notified.
            let step = ReplicationEntry {
                data_info_id: list.data_info_id.clone(),
                version: list.version,
                registration: None,
            };
            ReplicaWriter::new(self.writer.state).apply(now.monotonic, step);
        }
        if inherited < list.version {
            self.drop_unlisted(now, &list);
        }
        for publisher in list.publishers {
            self.adopt_publisher(now, &list.data_info_id, publisher);
        }
    }

    /// Drops the claims that a newer list lacks, unless a live session still has them.
    fn drop_unlisted(&mut self, now: Now, list: &VisibleList) {
        let table = Arc::clone(&self.writer.topology.table);
        let is_live = |it: &ReplicatedClaim| !it.is_held && is_alive(&table, it.publisher.holder);
        let Some(datum) = self.writer.state.datums.get(&list.data_info_id) else {
            return;
        };
        let listed: BTreeSet<_> = list.publishers.iter().map(|it| &it.register_id).collect();
        let mut outdated = datum.register_ids();
        outdated.retain(|id| !listed.contains(id) && !datum.export_claims(id).iter().all(is_live));
        for register_id in outdated {
            self.edit_claims(now, &list.data_info_id, register_id, |claims| {
                claims.retain(is_live);
            });
        }
    }

    /// Keeps a publisher listed for a grace period, unless a later removal supersedes it.
    fn adopt_publisher(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        mut publisher: Arc<Publisher>,
    ) {
        if self.is_outdated(data_info_id, &publisher) {
            return;
        }
        let datum = self.writer.state.datums.get(data_info_id);
        let listed = datum.and_then(|it| it.find(&publisher.register_id));
        // Most publishers of another journal are in this node's too, and need no further record.
        if publisher.awaits_client()
            && listed.is_some_and(|it| it.precedence >= publisher.precedence)
        {
            return;
        }
        // Sessions are not sent a changed lifetime, so that of the journal is the later one.
        if listed.is_some_and(|it| {
            it.awaits_client()
                && it.registered.lifetime().lease_left().is_some()
                && it.precedence.timestamp >= publisher.precedence.timestamp
                && it.looks_the_same_as(&publisher)
        }) {
            return;
        }
        if is_alive(&self.writer.topology.table, publisher.holder) {
            Arc::make_mut(&mut publisher).holder = Holder::UNKNOWN;
        }
        let register_id = publisher.register_id.clone();
        self.edit_claims(now, data_info_id, register_id, |claims| {
            add_unless_superseded(claims, publisher);
        });
    }

    /// Changes the claims to a registration id without a notice. Only an owner that may lack
    /// updates does this, and it renews every list when the takeover completes.
    fn edit_claims(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
        edit: impl FnOnce(&mut Vec<ReplicatedClaim>),
    ) {
        let datum = self.writer.state.datums.get_or_insert(data_info_id);
        let mut claims = datum.export_claims(&register_id).into_vec();
        edit(&mut claims);
        let registration = ReplicatedRegistration {
            register_id,
            tombstone: None,
            claims: claims.into(),
            lease: None,
        };
        let step = ReplicationEntry {
            data_info_id: data_info_id.clone(),
            // In the journal, this must rank above what sessions have resynced meanwhile.
            version: self.writer.next_version(now, data_info_id),
            registration: Some(registration),
        };
        ReplicaWriter::new(self.writer.state).apply(now.monotonic, step);
    }
}

/// Whether the table lists the holder's session in the same incarnation.
fn is_alive(table: &SlotTable, holder: Holder) -> bool {
    table.session(holder.node) == Some(Incarnation(holder.incarnation))
}

/// Adds a claim for an adopted publisher, unless a claim that is at least as new covers it.
fn add_unless_superseded(claims: &mut Vec<ReplicatedClaim>, publisher: Arc<Publisher>) {
    let is_same_session =
        |it: &ReplicatedClaim| it.publisher.holder.is_same_session(publisher.holder);
    let supersedes = |it: &ReplicatedClaim| {
        let is_as_new = match LeaseDate::of(&it.publisher).zip(LeaseDate::of(&publisher)) {
            Some((own, adopted)) => {
                own > adopted || own == adopted && it.publisher.boxes == publisher.boxes
            }
            None => it.publisher.precedence >= publisher.precedence,
        };
        is_as_new && (is_same_session(it) || publisher.awaits_client())
    };
    if !claims.iter().any(supersedes) {
        claims.retain(|it| !it.publisher.awaits_client() && !is_same_session(it));
        claims.push(ReplicatedClaim { publisher, is_superseded: false, is_held: false });
    }
}
