//! What no living session says any more stays for a while: the clients of a session node that is down are on their way to others, and those of
//! nodes that were all down are on their way back.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::slots::{Slot, Table};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::model::names::{DataInfoId, Incarnation, NodeId, RegisterId};
use crate::model::publisher::Holder;

use crate::data::replication::ownership::Ownership;
use crate::data::{Data, Datum, Effect, Report};

/// One life of a session node, or nobody's: what was read from a journal.
type Session = (NodeId, Incarnation);

/// When what sessions that are down had said goes.
#[derive(Debug, Default)]
pub(in crate::data) struct Graces {
    until: BTreeMap<Session, Instant>,
    returning: Option<Returning>,
}

/// Publishers that were read from journals, and await their clients.
#[derive(Clone, Copy, Debug)]
struct Returning {
    /// How many there were.
    awaited: usize,
    until_max: Instant,
}

fn session_of(holder: Holder) -> Session {
    (holder.node, Incarnation(holder.incarnation))
}

impl Graces {
    /// Unless it has begun, the grace of this session begins.
    fn begin(&mut self, session: Session, until: Instant) {
        self.until.entry(session).or_insert(until);
    }

    /// Whoever is up in the life it had was never gone: a cluster that began anew from an older table did not know it yet.
    fn end_for_living(&mut self, table: &Table) {
        self.until
            .retain(|&(node, incarnation), _| table.session(node) != Some(incarnation));
    }

    /// When the next one ends.
    pub(in crate::data) fn next_timeout(&self) -> Option<Instant> {
        self.until.values().copied().min()
    }

    fn take_over(&mut self, now: Instant) -> Vec<Session> {
        let mut over = Vec::new();
        self.until.retain(|&session, until| {
            let is_over = *until <= now;
            over.extend(is_over.then_some(session));
            !is_over
        });
        over
    }

    /// So many more publishers await their clients from here on.
    fn await_clients(&mut self, now: Instant, grace: Duration, publishers: usize) {
        if publishers == 0 {
            return;
        }
        self.begin(session_of(Holder::NOBODY), now + grace);
        let until_max = now + grace.max(limits::RETURN_GRACE_MAX);
        let returning = self.returning.get_or_insert(Returning {
            awaited: 0,
            until_max,
        });
        returning.awaited += publishers;
    }

    /// The clients' grace is over: whether they are awaited for longer, as most of them are missing. That is rather the network's fault.
    fn is_prolonged(&mut self, now: Instant, grace: Duration, missing: usize) -> Option<Report> {
        let Returning { awaited, until_max } = self.returning?;
        let are_many = awaited >= limits::RETURNING_FEW && missing * 2 > awaited;
        if !are_many || now >= until_max {
            return None;
        }
        let until = (now + grace).min(until_max);
        self.begin(session_of(Holder::NOBODY), until);
        Some(Report::ReturnExtended { missing, awaited })
    }
}

impl Data {
    /// The same shard, in which nobody goes because a grace is over while this is on.
    #[must_use]
    pub fn holding_graces(self, graces_are_held: bool) -> Self {
        Self {
            graces_are_held,
            ..self
        }
    }

    /// Sessions of the last table that are not in this one: what they claim stays for a grace, and they are told nothing any more.
    pub(in crate::data) fn on_sessions_gone(&mut self, now: Instant, former: &Table) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let table = &cluster.table;
        cluster.graces.end_for_living(table);
        let sessions = former.sessions().iter();
        let gone = sessions.filter(|it| table.session(it.node) != Some(it.incarnation));
        let gone: Vec<Session> = gone.map(|it| (it.node, it.incarnation)).collect();
        for &(node, incarnation) in &gone {
            let until = now + limits::GRACE;
            cluster.graces.begin((node, incarnation), until);
            self.datums.each_mut(|datum| datum.remove_interest_of(node));
        }
    }

    /// What sessions claim that were down before this node took the slot over stays for a grace from here on.
    pub(in crate::data) fn begin_graces_in(&mut self, now: Instant, slot: Slot) {
        let Some(cluster) = &mut self.cluster else {
            return;
        };
        let (mut silent, mut awaited) = (BTreeSet::new(), 0);
        for data_info_id in self.datums.of_slot(slot) {
            let datum = self.datums.get(&data_info_id);
            awaited += datum.map_or(0, |datum| datum.awaiting as usize);
            let claims = datum.into_iter().flat_map(Datum::claims);
            silent.extend(claims.map(|claim| session_of(claim.holder)));
        }
        silent.retain(|&(node, incarnation)| cluster.table.session(node) != Some(incarnation));
        silent.remove(&session_of(Holder::NOBODY));
        for session in silent {
            cluster.graces.begin(session, now + limits::GRACE);
        }
        let grace = self.return_grace;
        cluster.graces.await_clients(now, grace, awaited);
    }

    /// What sessions that are down had claimed goes when their grace is over.
    pub(in crate::data) fn end_graces(&mut self, now: Now, out: &mut Vec<Effect>) {
        let Some(cluster) = self.cluster.as_mut().filter(|_| !self.graces_are_held) else {
            return;
        };
        let mut over = cluster.graces.take_over(now.monotonic);
        if over.is_empty() {
            return;
        }
        let nobody = session_of(Holder::NOBODY);
        let slots: Vec<_> = cluster.table.count().slots().collect();
        let slots = slots.into_iter().filter(|&slot| self.may_remove_in(slot));
        let slots: Vec<_> = slots.collect();
        if over.contains(&nobody) && self.end_return(now, &slots, out) {
            over.retain(|session| *session != nobody);
        }
        for slot in slots {
            let is_over = |holder: Holder| over.contains(&session_of(holder));
            for (data_info_id, register_id, removal) in self.claims_in(slot, is_over, false) {
                self.on_remove(now, data_info_id, register_id, &removal);
            }
        }
    }

    /// Whoever has not come back to these slots is gone, if the grace does not go on. True if nothing more is to be done about them.
    fn end_return(&mut self, now: Now, slots: &[Slot], out: &mut Vec<Effect>) -> bool {
        let mut missing: Vec<(DataInfoId, Vec<RegisterId>)> = Vec::new();
        for data_info_id in slots.iter().flat_map(|&slot| self.datums.of_slot(slot)) {
            let datum = self.datums.get(&data_info_id);
            let awaited = datum.into_iter().flat_map(Datum::awaited);
            let awaited: Vec<_> = awaited.map(|it| it.register_id.clone()).collect();
            if !awaited.is_empty() {
                missing.push((data_info_id, awaited));
            }
        }
        let Some(cluster) = &mut self.cluster else {
            return true;
        };
        let removed = missing.iter().map(|(_, awaited)| awaited.len()).sum();
        let graces = &mut cluster.graces;
        if let Some(report) = graces.is_prolonged(now.monotonic, self.return_grace, removed) {
            out.push(Effect::Report(report));
            return true;
        }
        let awaited = graces.returning.take().map_or(removed, |it| it.awaited);
        for (data_info_id, gone) in missing {
            self.take_all_out(now, &data_info_id, gone);
        }
        out.push(Effect::Report(Report::ReturnOver { removed, awaited }));
        true
    }

    /// Whether this shard says who publishes a service.
    pub(in crate::data) fn may_remove(&self, data_info_id: &DataInfoId) -> bool {
        let slot = self.slot_of(data_info_id);
        slot.is_none_or(|slot| self.may_remove_in(slot))
    }

    fn may_remove_in(&self, slot: Slot) -> bool {
        self.cluster.as_ref().is_some_and(|cluster| {
            let is_here = cluster.place.core_of(slot) == cluster.place.me.core;
            is_here && cluster.owned(slot).is_some_and(Ownership::is_complete)
        })
    }
}
