//! Repairs an owner's datums from what other nodes know: the resyncs of sessions, and the lists
//! that sessions have pushed or previous replicas have stored.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::replication::{ReplicatedClaim, ReplicatedRegistration, ReplicationEntry};
use crate::cluster::resync::{Resync, VisibleList};
use crate::cluster::slots::Slot;
use crate::machine::Now;
use crate::model::names::{DataInfoId, Incarnation, NodeId, RegisterId};
use crate::model::publisher::{Holder, Precedence, Publisher};
use crate::model::version::DatumVersion;

use super::apply::ReplicaWriter;
use super::cluster::ShardCluster;
use crate::data::datum::Datum;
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
            self.apply_tombstone(now, &data_info_id, &register_id, tombstone);
        }
        let writer = &mut self.writer;
        let mut resent = BTreeSet::new();
        for (data_info_id, publisher) in resync.claims {
            resent.insert((data_info_id.clone(), publisher.register_id.clone()));
            let datum = writer.state.datums.get(&data_info_id);
            if !datum.is_some_and(|datum| datum.has_claim(&publisher)) {
                writer.put(now, data_info_id, publisher, false);
            }
        }
        let is_sender = |holder: Holder| (holder.node, holder.incarnation) == (node, incarnation.0);
        let removals = writer.state.datums.removals_in(slot, is_sender, true);
        for (data_info_id, register_id, removal) in removals {
            if !resent.contains(&(data_info_id.clone(), register_id.clone())) {
                writer.remove(now, data_info_id, register_id, &removal);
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
            writer.commit(now, data_info_id, change);
        }
    }

    /// Fills in what this node lacks from a list that subscribers hold. Its publishers may belong
    /// to dead sessions, or their clients may be reconnecting. `inherited` is the version that
    /// this node had at the takeover.
    pub(super) fn adopt(&mut self, now: Now, list: VisibleList, inherited: DatumVersion) {
        let VisibleList {
            data_info_id,
            version,
            publishers,
        } = list;
        if inherited > version {
            return;
        }
        let table = Arc::clone(&self.writer.topology.table);
        let is_alive =
            |holder: Holder| table.session(holder.node) == Some(Incarnation(holder.incarnation));
        // The service must exist even if it ends up empty, so that its subscribers are notified.
        let step = ReplicationEntry {
            data_info_id: data_info_id.clone(),
            version,
            registration: None,
        };
        ReplicaWriter::new(self.writer.state).apply(now.monotonic, step);
        let datum = self.writer.state.datums.get(&data_info_id);
        let listed: BTreeSet<_> = publishers.iter().map(|it| &it.register_id).collect();
        let outdated = datum.into_iter().flat_map(Datum::claims);
        let outdated = outdated.filter(|it| !is_alive(it.holder));
        let outdated = outdated.filter(|it| !listed.contains(&it.register_id));
        let outdated: Vec<_> = outdated.map(|it| it.register_id.clone()).collect();
        for register_id in outdated.into_iter().filter(|_| inherited < version) {
            self.edit_claims(now, &data_info_id, register_id, |claims| {
                claims.retain(|claim| is_alive(claim.publisher.holder));
            });
        }
        for mut publisher in publishers {
            let register_id = publisher.register_id.clone();
            let tombstone = self
                .writer
                .state
                .tombstones
                .find(&data_info_id, &register_id);
            if tombstone.is_some_and(|it| it.supersedes_version_of(publisher.precedence)) {
                continue;
            }
            if is_alive(publisher.holder) {
                publisher = Arc::new(Publisher {
                    holder: Holder::UNKNOWN,
                    ..Publisher::clone(&publisher)
                });
            }
            self.edit_claims(now, &data_info_id, register_id, |claims| {
                add_unless_superseded(claims, publisher);
            });
        }
    }

    /// Changes the claims to a registration id without a notice. The service is renewed when the
    /// takeover completes.
    fn edit_claims(
        &mut self,
        now: Now,
        data_info_id: &DataInfoId,
        register_id: RegisterId,
        edit: impl FnOnce(&mut Vec<ReplicatedClaim>),
    ) {
        let datum = self.writer.state.datums.get_or_insert(data_info_id);
        let mut claims = datum.export_claims(&register_id);
        edit(&mut claims);
        let registration = ReplicatedRegistration {
            register_id,
            tombstone: None,
            claims,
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

/// Adds a claim for an adopted publisher, unless a claim that is at least as new covers it.
fn add_unless_superseded(claims: &mut Vec<ReplicatedClaim>, publisher: Arc<Publisher>) {
    let is_same_session =
        |it: &ReplicatedClaim| it.publisher.holder.is_same_session(publisher.holder);
    let supersedes = |it: &ReplicatedClaim| {
        it.publisher.precedence >= publisher.precedence
            && (is_same_session(it) || publisher.awaits_client())
    };
    if !claims.iter().any(supersedes) {
        claims.retain(|it| !it.publisher.awaits_client() && !is_same_session(it));
        claims.push(ReplicatedClaim {
            publisher,
            is_superseded: false,
            is_held: false,
        });
    }
}
