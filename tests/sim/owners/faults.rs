//! Fault injection for cluster worlds: broken links, crashes, frozen processes that are declared
//! dead, and clients that come and go.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_core::machine::Instant;

use super::clients::ClusterSubscriber;
use super::invariants::ListsByVersion;
use super::nodes::{ClusterWorld, SERVICES, publisher};
use super::processes::{CORES, SimProcess};
use crate::world::{node_id, node_index};

impl ClusterWorld {
    pub(super) fn run_scheduled_faults(&mut self) {
        let now = self.now.monotonic;
        let due = |fates: &BTreeMap<usize, Instant>| -> Vec<usize> {
            let due = fates.iter().filter(|(_, at)| **at <= now);
            due.map(|(node, _)| *node).collect()
        };
        self.note_silence();
        if self.storm_at.take_if(|at| *at <= now).is_some() {
            self.crash_all();
        }
        for node in due(&self.detected_at) {
            self.detected_at.remove(&node);
            self.log(|| format!("n{} is missed", node + 1));
            for process in self.processes.iter_mut().flatten() {
                process.member.suspect(node_id(node));
            }
        }
        for node in due(&self.restarts_at) {
            // A node may return before its absence is detected.
            self.restarts_at.remove(&node);
            self.detected_at.remove(&node);
            self.start(node);
        }
    }

    fn note_silence(&mut self) {
        let now = self.now.monotonic;
        for node in 0..self.processes.len() {
            let is_held = self.partitions.iter().any(|hold| hold.from == node);
            let is_listed = self.meta.incarnation(node_id(node)).is_some();
            if !is_listed || self.is_running(node) && !is_held {
                self.seen_at[node] = now;
            }
            self.has_been_silent |= now.since(self.seen_at[node]) > Duration::from_millis(1_500);
        }
    }

    /// Crashes all processes at once; they return one by one. A node that was already down has
    /// older data than the others.
    fn crash_all(&mut self) {
        for node in 0..self.processes.len() {
            if self.is_running(node) {
                self.crash(node);
            }
        }
    }

    /// Whether a node is down with its disk intact while others take over its slots.
    fn is_taking_over(&self) -> bool {
        let mut away = self.restarts_at.keys();
        let has_disks = away.all(|node| self.journals[*node].is_some());
        let table = self.meta.table();
        let is_changing = table.is_some_and(|it| it.rows().any(|(_, row)| !row.is_complete));
        !self.restarts_at.is_empty() && has_disks && is_changing
    }

    /// Whether an owner report sent at this time is lost, because all nodes crash before meta
    /// receives it.
    pub(super) fn is_lost_in_storm(&mut self) -> bool {
        let may_come = self.has_late_storms && self.storm_at.is_none() && !self.calm;
        if may_come && self.is_taking_over() && self.random.chance(300) {
            self.storm_at = Some(self.later(1_000));
        }
        self.storm_at.is_some()
    }

    /// Whether every subscriber has been connected long enough for its session to hold every list
    /// that it has seen.
    pub(super) fn are_lists_cached(&self) -> bool {
        let now = self.now.monotonic;
        let is_shown = |one: &ClusterSubscriber| {
            one.connection.is_some() && now.since(one.reconnects_at) > Duration::from_secs(2)
        };
        self.subscribers.iter().all(is_shown)
    }

    /// Finds an unregistered publisher that a half-open connection on a third node still claims,
    /// and the only two nodes that know of the removal. A subscriber on the third node has seen the
    /// publisher go.
    fn only_witnesses(&self) -> Option<([usize; 2], String)> {
        let table = self.meta.table()?;
        let mut clients = self.clients.iter();
        clients.find_map(|client| {
            let here = client.connection?.node;
            let mut closing = self.closing.iter();
            let (_, half_open) = closing.find(|(_, wire)| wire.number == client.closed_through)?;
            let gone = client.publishers.iter();
            let mut gone = gone.filter(|one| !one.is_registered && one.is_answered);
            gone.find_map(|one| {
                let row = table.row(table.slot_of(&self.ids[one.service]));
                let holders: Vec<_> = row.holders().map(node_index).collect();
                let know_it_alone = holders.contains(&here) && !holders.contains(&half_open.node);
                let has_seen = |it: &ClusterSubscriber| {
                    let is_there = it
                        .connection
                        .is_some_and(|wire| wire.node == half_open.node);
                    let seen = it.seen.get(&one.service);
                    is_there && seen.is_some_and(|seen| !seen.list.contains_key(&one.id))
                };
                let is_seen = self.subscribers.iter().any(has_seen);
                let witnesses = <[usize; 2]>::try_from(holders).ok();
                let witnesses = witnesses.filter(|_| know_it_alone && is_seen);
                witnesses.map(|witnesses| (witnesses, one.id.clone()))
            })
        })
    }

    /// Crashes two nodes and erases their disks. Their subscribers may have seen lists and versions
    /// that no node remembers.
    fn lose_two(&mut self, one: usize, other: usize) {
        self.log(|| format!("n{} and n{} end and lose their disks", one + 1, other + 1));
        self.versions = ListsByVersion::default();
        let clients = self.clients.iter_mut();
        for publisher in clients.flat_map(|client| &mut client.publishers) {
            publisher.confirmed = None;
        }
        for node in [one, other] {
            for subscriber in &mut self.subscribers {
                if subscriber.connection.is_some_and(|wire| wire.node == node) {
                    subscriber.seen.clear();
                }
            }
            self.crash(node);
            self.journals[node] = None;
        }
    }

    /// Crashes a process and closes its connections. Only its journal survives.
    pub(super) fn crash(&mut self, node: usize) {
        let now = self.now.monotonic;
        self.log(|| format!("n{} ends", node + 1));
        self.crashes += 1;
        self.witnessed_removal = None;
        self.journals[node] = self.kill(node);
        let noticed = self.later(1_500);
        let back = now + Duration::from_millis(100 + self.random.below(6_000));
        self.detected_at.insert(node, noticed);
        self.restarts_at.insert(node, back);
        self.closing.retain(|(_, wire)| wire.node != node);
        self.end_links(node);
        self.disconnect_remote(node);
        // Some clients take long to find another server.
        let away_ms = if self.random.chance(300) {
            10_000
        } else {
            1_000
        };
        let away = now + Duration::from_millis(self.random.below(away_ms));
        for client in &mut self.clients {
            if client
                .connection
                .take_if(|wire| wire.node == node)
                .is_some()
            {
                client.reconnects_at = away;
            }
        }
        for subscriber in &mut self.subscribers {
            if subscriber
                .connection
                .take_if(|wire| wire.node == node)
                .is_some()
            {
                subscriber.reconnects_at = away;
            }
        }
    }

    /// Injects the faults and client actions of one tick of the busy phase.
    pub(super) fn act(&mut self) {
        let nodes = self.processes.len();
        let node = self.random.index(nodes);
        let next = (node + 1) % nodes;
        match self.random.below(1_000) {
            0..10 => self.cut(node, next),
            10..15 => {
                let core = CORES[self.random.index(CORES.len())];
                self.cut_link(node, core, next);
            }
            // Too short for the node to be declared dead.
            15..20 if self.is_safe_to_lose() => self.partition(node, next, 800),
            20..22 => self.set_clock(node),
            _ => {}
        }
        if self.random.chance(4) && nodes > 1 && self.is_safe_to_lose() {
            match self.random.below(8) {
                6 | 7 => self.partition(node, next, 6_000),
                4 | 5 if nodes > 2 && self.are_lists_cached() => self.lose_two(node, next),
                3..=5 => self.crash_all(),
                // Possibly long enough for the node to be declared dead.
                0 | 1 => self.freeze(node, 6_000),
                _ => {
                    self.crash(node);
                    if self.random.chance(300) {
                        self.log(|| format!("n{} loses its disk", node + 1));
                        self.journals[node] = None;
                    }
                }
            }
        }
        if self.has_storms && self.is_taking_over() && self.random.chance(200) {
            self.crash_all();
        }
        if let Some(([one, other], id)) = self.only_witnesses()
            && self.random.chance(50)
            && self.is_safe_to_lose()
            && self.are_lists_cached()
        {
            self.lose_two(one, other);
            self.witnessed_removal = Some(id);
        }
        if self.has_operators {
            self.operate();
        }
        for client in 0..self.clients.len() {
            if self.random.chance(15) {
                self.act_as(client);
            }
        }
    }

    /// Whether another failure is allowed: every slot is replicated, and no node is about to be
    /// declared dead.
    pub(super) fn is_safe_to_lose(&self) -> bool {
        let is_well = |process: &SimProcess| {
            let incarnation = process.incarnation();
            let follows = process
                .installed
                .as_ref()
                .map(|(_, incarnation)| *incarnation);
            self.meta.incarnation(process.member.me.id) == Some(incarnation)
                && follows == Some(incarnation)
        };
        let mut processes = self.processes.iter();
        let all = processes.all(|process| process.as_ref().is_some_and(is_well));
        all && self.now.monotonic >= self.unstable_until && self.meta.is_settled()
    }

    fn freeze(&mut self, node: usize, up_to_ms: u64) {
        let until = self.later(up_to_ms);
        self.log(|| format!("n{} is frozen until {} ms", node + 1, until.0 / 1_000_000));
        self.mark_unstable(until);
        if let Some(process) = &mut self.processes[node] {
            process.frozen_until = until;
        }
    }

    /// Notes that a node is silent until this time. It may be declared dead up to a second later.
    pub(super) fn mark_unstable(&mut self, until: Instant) {
        self.unstable_until = self.unstable_until.max(until + Duration::from_secs(1));
    }

    pub(super) fn act_as(&mut self, number: usize) {
        let index = self.random.index(2);
        let service = self.random.index(SERVICES);
        let fresh = self.next_number();
        let leaves = self.random.below(100);
        let client = &mut self.clients[number];
        match leaves {
            0..40 => {
                let one = &mut client.publishers[index];
                if one.is_registered {
                    one.version += 1;
                    one.resend();
                }
            }
            40..55 => {
                let one = &mut client.publishers[index];
                if one.is_registered {
                    one.version += 1;
                    one.is_registered = false;
                    one.resend();
                } else if one.is_answered {
                    *one = publisher(service, format!("p{number}-{fresh}"));
                }
            }
            55..75 => self.leave(number, 3_000),
            75..90 => self.leave(number, 0),
            _ => {}
        }
    }

    /// Moves a client to another connection. The server notices the close within `up_to_ms`.
    pub(super) fn leave(&mut self, number: usize, up_to_ms: u64) {
        let noticed = self.later(up_to_ms.max(1));
        let away = self.later(300);
        let client = &mut self.clients[number];
        if let Some(wire) = client.connection.take() {
            client.closed_through = wire.number;
            client.reconnects_at = away;
            self.closing.push((noticed, wire));
        }
    }

    /// Stops all faults.
    pub(super) fn calm_down(&mut self) {
        self.calm = true;
        if self.has_operators {
            self.stop_operating();
        }
        let now = self.now.monotonic;
        for process in self.processes.iter_mut().flatten() {
            process.frozen_until = now;
        }
    }
}
