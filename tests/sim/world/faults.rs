//! Fault injection for worlds: broken links, crashes, frozen processes that are declared
//! dead, and clients that come and go.

pub(super) mod graces;
pub(super) mod group_outages;
pub(super) mod late_moves;
mod lease_omissions;
pub(super) mod lost_removals;
pub(super) mod memory;
pub(super) mod omissions;
pub(super) mod operators;
pub(super) mod outages;
pub(super) mod overload;
pub(super) mod power_losses;
pub(super) mod restarts;
pub(super) mod second_faults;
pub(super) mod slow_cores;
pub(super) mod slow_links;
pub(super) mod zones;

use std::time::Duration;

use rollcall_meta_core::membership::Event;
use rollcall_protocol::machine::Instant;

use super::NEVER;
use super::checks::invariants::PublisherId;
use super::clients::{ClusterPublisher, ClusterSubscriber};
use super::network::Traffic;
use super::nodes::{SERVICES, SimWorld, node_index, successor_id};
use super::processes::{CORES, DownNode, SimProcess};

impl SimWorld {
    pub(super) fn run_scheduled_faults(&mut self) {
        let now = self.now.monotonic;
        if self.storm_at.take_if(|at| *at <= now).is_some() {
            self.crash_all();
        }
        self.run_slow_path();
        self.review_lost_slots();
        for node in 0..self.processes.len() {
            self.note_if_silent(node);
            let Some(down) = &mut self.down[node] else {
                continue;
            };
            // A node may return before its absence is detected.
            if down.restarts_at <= now {
                self.start(node);
            } else if down.detected_at.take_if(|at| *at <= now).is_some() {
                self.detect_exit(node);
            }
        }
    }

    /// Notifies the nodes that see the exit watch close, and then the port refuse.
    fn detect_exit(&mut self, exited: usize) {
        for node in 0..self.processes.len() {
            let state = self.processes[node].as_ref().map(|it| it.control().membership.state());
            let listed = state.and_then(|state| state.node(self.node_ids[exited]));
            if let Some(listed) = listed.filter(|_| self.is_refused_by(node, exited)) {
                let event = Event::PeerExited { node: listed.id, incarnation: listed.incarnation };
                self.notify(node, self.now.monotonic, event);
            }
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
        self.forget_unwritten();
    }

    /// Whether a node is down with its disk intact while others take over its slots.
    fn is_taking_over(&self) -> bool {
        let away = || self.down.iter().flatten();
        let is_changing = || {
            let table = self.meta.table();
            table.is_some_and(|it| it.rows().any(|(_, row)| !row.is_complete))
        };
        away().next().is_some()
            && away().all(|down| down.journals.is_some())
            && !self.outage.is_underway()
            && is_changing()
    }

    /// Whether an owner report sent at this time is lost, because all nodes crash before meta
    /// receives it.
    pub(super) fn is_lost_in_storm(&mut self) -> bool {
        let may_come = self.scenario.has_late_storms && self.storm_at.is_none() && !self.calm;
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
    fn only_witnesses(&self) -> Option<([usize; 2], PublisherId)> {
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
                    let is_there = it.connection.is_some_and(|wire| wire.node == half_open.node);
                    let seen = it.seen.get(&one.service);
                    is_there && seen.is_some_and(|seen| !seen.list.contains_key(&one.id))
                };
                let is_seen = self.subscribers.iter().any(has_seen);
                let witnesses = <[usize; 2]>::try_from(holders).ok();
                let witnesses = witnesses.filter(|_| know_it_alone && is_seen);
                witnesses.map(|witnesses| (witnesses, one.id))
            })
        })
    }

    /// Crashes two nodes and erases their disks. Their subscribers may have seen lists and versions
    /// that no node remembers.
    pub(super) fn lose_two(&mut self, one: usize, other: usize) {
        self.log(|| format!("n{} and n{} end and lose their disks", one + 1, other + 1));
        let is_lost = |node| [one, other].contains(&node_index(node));
        let slots =
            self.slots_where(|row| is_lost(row.owner) && row.first_replica.is_none_or(is_lost));
        self.forget_fleet_history(&slots, &[one, other]);
        for service in self.services_in(&slots) {
            self.forget_confirmations(service);
            for (index, subscriber) in self.subscribers.iter_mut().enumerate() {
                if subscriber.connection.is_some_and(|wire| [one, other].contains(&wire.node))
                    || !subscriber.pushed.contains_key(&service)
                {
                    subscriber.pushed.remove(&service);
                    subscriber.forget(service);
                } else {
                    self.exemptions.last_witnesses.push((index, service, subscriber.connection));
                }
            }
            for client in &mut self.clients {
                let last = client.last_connections[one].max(client.last_connections[other]);
                client.lost_connections[service] = client.lost_connections[service].max(last);
            }
        }
        for node in [one, other] {
            self.crash(node).journals = None;
        }
    }

    /// Crashes a process, or now and then its host.
    pub(super) fn crash(&mut self, node: usize) -> &mut DownNode {
        let loses_power = self.scenario.has_disk_faults.then(|| self.random.chance(400));
        self.crash_with(node, loses_power)
    }

    /// Crashes a process. Its writes complete only if `loses_power` is `None`.
    pub(super) fn crash_with(&mut self, node: usize, loses_power: Option<bool>) -> &mut DownNode {
        self.log(|| format!("n{} ends", node + 1));
        self.crashes += 1;

        let journals = if let Some(loses_power) = loses_power {
            self.kill_with_torn_writes(node, loses_power)
        } else {
            self.kill(node)
        };
        let is_host_up = self.random.chance(800);
        let down = self.exit(node, journals);
        down.is_host_up = is_host_up;
        down
    }

    /// Empties the data directory of a node that is down. It returns as another node.
    pub(super) fn wipe(&mut self, node: usize) {
        self.log(|| format!("n{} is wiped", node + 1));
        self.node_ids[node] = successor_id(self.node_ids[node]);
        self.links.reordered.retain(|(to, _)| *to != node);
        let down = self.down[node].as_mut().expect("it is down");
        (down.journals, down.detected_at) = (None, None);
        if node < self.scenario.meta_nodes {
            self.meta.learner = Some(node);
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
            15..20 if self.is_safe_to_lose() => self.block(node, next, 800),
            20..22 => self.set_clock(node),
            22..25 if self.scenario.has_disk_faults => self.break_disk(node),
            25..30 if self.scenario.has_slow_links => self.slow_down(node),
            _ => {}
        }
        if self.random.chance(4) && nodes > 1 && self.is_safe_to_lose() {
            self.fail(node, next);
        }
        if self.scenario.is_standalone && self.random.chance(1) && self.is_stable() {
            self.crash_all();
        }
        self.even_out_by_command(node, next);
        if self.scenario.has_storms && self.is_taking_over() && self.random.chance(200) {
            self.crash_all();
        }
        if self.random.chance(50)
            && let Some(([one, other], id)) = self.only_witnesses()
            && self.is_safe_to_lose()
            && self.are_lists_cached()
        {
            self.lose_two(one, other);
            self.exemptions.witnessed_removal = Some(id);
        }
        if self.scenario.has_operators && !self.outage.is_underway() {
            self.operate();
        }
        let per_mille = if self.outage.is_active() { 10 } else { 15 };
        for client in 0..self.clients.len() {
            if self.random.chance(per_mille) {
                self.act_as(client);
            }
        }
    }

    fn fail(&mut self, node: usize, next: usize) {
        if self.scenario.has_stops && self.random.chance(500) {
            let drain = Duration::from_millis(self.random.below(3_000));
            return self.begin_stop(node, drain);
        }
        match self.random.below(8) {
            7 if self.scenario.has_fleet => self.cut_off_briefly(node),
            6 | 7 => self.block(node, next, 6_000),
            4 | 5 if self.processes.len() > 2 && self.are_lists_cached() => {
                self.lose_two(node, next)
            }
            3..=5 => self.crash_all(),
            // Possibly long enough for the node to be declared dead.
            0 | 1 => self.freeze(node, 6_000),
            _ => {
                // The other meta nodes need a majority to replace one that is wiped.
                let is_replaceable =
                    node >= self.scenario.meta_nodes || self.scenario.meta_nodes >= 3;
                let fate = self.random.below(10);
                let down = self.crash(node);
                down.journals.take_if(|_| fate < 2);
                if fate >= 7 && is_replaceable {
                    self.wipe(node);
                }
            }
        }
    }

    pub(super) fn block(&mut self, from: usize, to: usize, up_to_ms: u64) {
        let until = self.later(up_to_ms);
        self.break_direction(from, to, Traffic::All, until);
    }

    /// Whether another failure is allowed.
    pub(super) fn is_safe_to_lose(&self) -> bool {
        !self.outage.is_underway() && self.is_stable()
    }

    /// Whether every slot is replicated, and no node is about to leave or to be declared dead.
    pub(super) fn is_stable(&self) -> bool {
        if self.scenario.is_standalone {
            return self.is_running(0);
        }
        let is_well = |process: &SimProcess| {
            let incarnation = process.incarnation();
            let follows = process.installed.as_ref().map(|(_, incarnation)| *incarnation);
            self.meta.incarnation(process.me().id) == Some(incarnation)
                && follows == Some(incarnation)
                && !process.control().is_stopping()
                && process.degraded.as_ref().is_none_or(|it| it.end != NEVER)
        };
        let mut processes = self.processes.iter();
        self.now.monotonic >= self.unstable_until
            && self.storm_at.is_none()
            && self.meta.learner.is_none()
            && processes.all(|process| process.as_ref().is_some_and(is_well))
            && self.meta.state().nodes().count() == self.processes.len()
            && self.meta.is_settled()
    }

    pub(super) fn freeze(&mut self, node: usize, up_to_ms: u64) {
        let until = self.later(up_to_ms);
        self.log(|| format!("n{} is frozen until {} ms", node + 1, until.0 / 1_000_000));
        self.mark_unstable(until);
        self.mark_faulty(node, until);
        self.process_mut(node).frozen = self.now.monotonic..until;
    }

    /// Notes that a node is silent until this time. It may be declared dead up to a second later.
    pub(super) fn mark_unstable(&mut self, until: Instant) {
        self.unstable_until = self.unstable_until.max(until + Duration::from_secs(1));
    }

    pub(super) fn act_as(&mut self, number: usize) {
        let index = self.random.index(2);
        let service = self.random.index(SERVICES);
        let fresh = self.next_number();
        let leaves = self.random.below(if self.clients[number].is_steady { 40 } else { 100 });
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
                    *one = ClusterPublisher::new(
                        service,
                        PublisherId { client: number, number: fresh },
                    );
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
        if self.scenario.has_operators {
            self.stop_operating();
        }
        let now = self.now.monotonic;
        for process in self.processes.iter_mut().flatten() {
            process.frozen.end = now;
        }
    }
}
