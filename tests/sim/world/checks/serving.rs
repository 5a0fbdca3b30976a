//! The invariants of health: a node that is ready serves, so does the last node standing, and a
//! healthy node stays a member.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::RegisterId;

use super::exemption_tally::Exemption;
use super::invariants::{PublisherId, VersionedList};
use crate::world::clients::{ClusterConnection, ClusterPublisher, ClusterSubscriber};
use crate::world::nodes::{SimWorld, node_index};
use crate::world::{NEVER, NODES_MAX};

/// The time within which a ready node confirms and delivers a change: a fault is detected, the
/// leader removes a node, and the new owner waits for the resyncs.
pub(in crate::world) const SERVES_WITHIN: Duration = limits::LINK_FAULT_TIMEOUT
    .saturating_add(limits::CORE_STALL_TIMEOUT)
    .saturating_add(limits::LEASE_TTL)
    .saturating_add(limits::RESYNC_TIMEOUT);
/// The time within which a node in degraded mode pushes what it has confirmed.
const SHOWS_WITHIN: Duration = Duration::from_millis(300);
/// A longer time without a leader is not an election but the loss of the majority.
const ELECTION_MAX: Duration = Duration::from_secs(2);
/// How long after its fault has ended a node may be removed: its links may still be in backoff.
const AFTERMATH: Duration = limits::LINK_RETRY_MAX.saturating_add(limits::LINK_SUSPECT_AFTER);
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A registration that a client had sent, or was about to send.
#[derive(Clone, Copy, Debug)]
struct Expectation {
    since: Instant,
    wire: ClusterConnection,
    id: PublisherId,
    version: i64,
}

#[derive(Default)]
pub(in crate::world) struct ServingChecks {
    due_at: Instant,
    expected: VecDeque<Expectation>,
    /// When the cluster last lacked a majority. Nothing can be repaired without one.
    leaderless_at: Instant,
    /// Until when the leader may remove each node.
    faulty_until: [Instant; NODES_MAX],
}

impl SimWorld {
    /// Notes that a node has a fault until this time.
    pub(in crate::world) fn mark_faulty(&mut self, node: usize, until: Instant) {
        let faulty_until = &mut self.serving.faulty_until[node];
        *faulty_until = (*faulty_until).max(until + AFTERMATH);
    }

    /// Checks that a node that the leader removes has had a fault.
    pub(in crate::world) fn check_removal(&mut self, record: &NodeRecord) {
        let node = node_index(record.id);
        let process = self.processes[node].as_ref();
        let is_alive = process.is_some_and(|it| it.me().incarnation == record.incarnation);
        if is_alive && self.serving.faulty_until[node] < self.now.monotonic {
            self.report(format!("{} is removed although it is healthy", record.name));
        }
    }

    /// Checks that a registration that an owner has confirmed is in some shard.
    pub(in crate::world) fn check_stored(
        &mut self,
        service: usize,
        register_id: &RegisterId,
        version: i64,
    ) {
        let has_it = self.datums(service).any(|datum| {
            let stored = datum.find(register_id);
            stored.is_some_and(|stored| stored.precedence.version >= version)
        });
        if !has_it
            && !self.exempts(Exemption::ConfirmedByLostCopy, self.has_just_lost_a_copy(service))
        {
            self.report(format!(
                "version {version} of {register_id} is confirmed, but no node has it"
            ));
        }
    }

    pub(in crate::world) fn check_serving(&mut self) {
        let now = self.now.monotonic;
        if now.since(self.meta.led_at) > ELECTION_MAX {
            self.serving.leaderless_at = now;
        }
        if now < self.serving.due_at {
            return;
        }
        self.serving.due_at = now + CHECK_INTERVAL;
        self.review_exemptions();
        let is_due = |it: &mut Expectation| now.since(it.since) >= SERVES_WITHIN;
        while let Some(expected) = self.serving.expected.pop_front_if(is_due) {
            if let Err(what) = self.check_served(expected) {
                self.report(what);
            }
        }
        let checked = self.check_local_lists().and(self.check_restarted_survivor());
        if let Err(what) = checked.and(self.check_group_outage()) {
            self.report(what);
        }
        for client in &self.clients {
            let registered = client.publishers.iter().filter(|one| one.is_registered);
            self.serving.expected.extend(registered.filter_map(|one| {
                Some(Expectation {
                    since: now,
                    wire: client.connection?,
                    id: one.id,
                    version: one.version,
                })
            }));
        }
    }

    /// A node that has been ready, or beyond repair, ever since a registration has confirmed it. All nodes
    /// that have been ready as long have delivered it.
    fn check_served(&self, expected: Expectation) -> Result<(), String> {
        let Expectation { since, wire, id, version } = expected;
        let client = &self.clients[id.client];
        let mut publishers = client.publishers.iter();
        let one = publishers.find(|one| one.id == id && one.is_registered);
        let Some(one) = one.filter(|_| client.connection == Some(wire)) else {
            return Ok(());
        };
        if since < self.exemptions.only_copy_removed_at[one.service] {
            self.count(Exemption::OnlyCopyAwaited);
            return Ok(());
        }
        let is_ready = |node| {
            let ready_since = self.process(node).ready_since;
            ready_since.is_some_and(|at| at <= since) && self.serving.leaderless_at < since
        };
        let is_in_outage = self.outage.cut_off_since(wire.node).is_some_and(|at| at <= since)
            || self.must_all_confirm_since(since);
        let is_answered = one.answered_version >= version
            || client.lost_response_at >= since - limits::CLIENT_RESPONSE_TIMEOUT;
        if (is_ready(wire.node) || is_in_outage) && !is_answered {
            let state = if is_ready(wire.node) { "ready" } else { "running" };
            let node = wire.node + 1;
            return Err(format!(
                "n{node} is {state}, but does not confirm version {version} of {id}"
            ));
        }
        for (subscriber, node) in self.subscribers_since(since).filter(|_| is_ready(wire.node)) {
            let held = subscriber.held.get(&one.service);
            // After a restart, versions run ahead of the clock. A healthy node cannot know how far an
            // isolated one has counted from there.
            let is_reachable = |it: &&VersionedList| {
                let is_overtaken =
                    it.issued_ms() + SERVES_WITHIN.as_millis() as u64 <= self.now_at(node).wall_ms;
                !self.is_lost_version(it.datum_version())
                    && !self
                        .exempts(Exemption::DegradedVersionAhead, it.is_degraded() && !is_overtaken)
            };
            let held = held.filter(is_reachable).or(subscriber.pushed.get(&one.service));
            let shown = held.and_then(|held| held.list.get(&id));
            if is_ready(node) && shown.is_none_or(|(shown, _)| *shown < version) {
                let node = node + 1;
                return Err(format!(
                    "n{node} is ready, but does not deliver version {version} of {id}: {held:?}"
                ));
            }
        }
        Ok(())
    }

    /// A node that is alone shows its subscribers what it has confirmed in degraded mode.
    fn check_local_lists(&self) -> Result<(), String> {
        let until = self.now.monotonic - SHOWS_WITHIN;
        for (subscriber, node) in self.subscribers_since(until) {
            let degraded = self.process(node).degraded.clone();
            let Some(degraded) =
                degraded.filter(|it| it.end == NEVER && self.outage.alone_since(node).is_some())
            else {
                continue;
            };
            if self.withholds_saved_lists(node) {
                continue;
            }
            let clients = self.clients.iter();
            let clients = clients.filter(|it| it.connection.is_some_and(|wire| wire.node == node));
            let is_due = |one: &&ClusterPublisher| {
                one.answered_at.is_some_and(|at| degraded.start < at && at <= until)
            };
            for one in clients.flat_map(|client| &client.publishers).filter(is_due) {
                let pushed = subscriber.pushed.get(&one.service);
                let shown = pushed.and_then(|it| it.list.get(&one.id)).map(|(shown, _)| *shown);
                if shown != one.is_registered.then_some(one.version) {
                    let (node, id, version) = (node + 1, one.id, one.version);
                    return Err(format!(
                        "n{node} has confirmed version {version} of {id} locally, but shows {pushed:?}"
                    ));
                }
            }
        }
        Ok(())
    }

    /// The subscribers that have been connected since this time, with their nodes.
    pub(in crate::world) fn subscribers_since(
        &self,
        since: Instant,
    ) -> impl Iterator<Item = (&ClusterSubscriber, usize)> {
        let subscribers = self.subscribers.iter().filter(move |it| it.reconnects_at <= since);
        subscribers.filter_map(|it| Some((it, it.connection?.node)))
    }
}
