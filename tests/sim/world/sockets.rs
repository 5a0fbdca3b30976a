//! The client connections of a world: where clients connect, their requests and responses,
//! and how a node sends them away.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use rollcall_cluster::slots::Epoch;
use rollcall_core::data::datum::Datum;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::{ClientResponse, ReplyTo};
use rollcall_core::session::{self, ClosedBy};
use rollcall_protocol::bolt;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DataInfoId};

use super::bolt::BoltPeer;
use super::checks::exemption_tally::Exemption;
use super::checks::invariants::ConfirmedChange;
use super::clients::{ClusterConnection, subscription};
use super::nodes::{SERVICES, SimWorld, node_index};
use super::processes::SimProcess;
use super::sites::Received;

/// The address of all clients.
pub(super) const CLIENTS_AT: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 4000);

impl SimWorld {
    pub(super) fn connect_all(&mut self) {
        let now = self.now.monotonic;
        for client in 0..self.clients.len() {
            let one = &self.clients[client];
            if one.connection.is_none()
                && one.reconnects_at <= now
                && let Some(wire) = self.open(one.only_node)
            {
                self.clients[client].on_connected(now, wire);
                if self.outage.is_active() {
                    self.note_if_stranded(client);
                }
            }
        }
        for subscriber in 0..self.subscribers.len() {
            let one = &self.subscribers[subscriber];
            if one.connection.is_none()
                && one.reconnects_at <= now
                && let Some(wire) = self.open(one.only_node)
            {
                let cluster = self.process(wire.node).cluster;
                let one = &mut self.subscribers[subscriber];
                one.pushed.clear();
                if std::mem::replace(&mut one.cluster, cluster) != cluster {
                    (0..SERVICES).for_each(|service| one.forget(service));
                }
                (one.connection, one.reconnects_at) = (Some(wire), now);
                for service in 0..SERVICES {
                    let request = subscription(service, &self.ids);
                    self.send_request(wire, 1, request);
                }
            }
        }
    }

    /// Notes whether a client neither reaches the cluster nor can be sent to a node that does.
    pub(super) fn note_if_stranded(&mut self, client: usize) {
        let Some(wire) = self.clients[client].connection else {
            return;
        };
        let process = self.process(wire.node);
        if self.clients[client].only_node.is_some()
            || process.workers[wire.connect_id.core.index()].stalled_since.is_some()
            || process.cluster != self.meta.cluster
        {
            self.clients[client].stranded_through = wire.number;
            self.count(Exemption::ClientStranded);
        }
    }

    /// Tries one node. Clients prefer ready nodes, which are named first, but one with an old list of
    /// nodes may try another.
    fn open(&mut self, only_node: Option<usize>) -> Option<ClusterConnection> {
        let node = only_node.unwrap_or_else(|| self.random.index(self.processes.len()));
        let is_ready = |it: &SimProcess| it.accepts_clients() && it.ready_since.is_some();
        let is_preferred = only_node.is_some()
            || self.processes[node].as_ref().is_some_and(is_ready)
            || !self.processes.iter().flatten().any(is_ready);
        let has_outage = self.scenario.outage.is_some() || self.outage.is_active();
        if !is_preferred && (has_outage || self.random.chance(500)) {
            return None;
        }
        let number = self.next_number();
        self.open_at(node, number)
    }

    /// Opens the connection with this number to a node, if the node accepts clients.
    pub(super) fn open_at(&mut self, node: usize, number: u64) -> Option<ClusterConnection> {
        let wall_ms = self.now_at(node).wall_ms;
        let process = self.processes[node].as_ref().filter(|it| it.accepts_clients())?;
        let core = process.accepting_core(number);
        let peer =
            BoltPeer { address: CLIENTS_AT, stamp: process.stamps.next(wall_ms), principal: None };
        Some(ClusterConnection { node, connect_id: self.accept(node, core, peer), number })
    }

    pub(super) fn send_request(
        &mut self,
        wire: ClusterConnection,
        request_id: u32,
        request: ClientRequest,
    ) {
        let event = request_event(wire.connect_id, request_id, request);
        self.enqueue(wire.node, wire.connect_id.core, event);
    }

    pub(super) fn send_requests(&mut self) {
        for client in 0..self.clients.len() {
            if !self.clients[client].is_busy() {
                continue;
            }
            self.forge_answers(client);
            let requests = self.clients[client].requests(self.now, &self.ids);
            let Some(wire) = self.clients[client].connection else {
                continue;
            };
            for (number, request) in requests {
                self.send_request(wire, number, request);
            }
        }
    }

    /// The connections that clients are using.
    pub(super) fn connections(&self) -> impl Iterator<Item = ClusterConnection> {
        let clients = self.clients.iter().map(|it| it.connection);
        let subscribers = self.subscribers.iter().map(|it| it.connection);
        let remote = self.remote_center.iter().map(|it| it.connection);
        clients.chain(subscribers).chain(remote).flatten().chain(self.external.wires())
    }

    /// Makes the client of a connection reconnect, because its server has closed it.
    pub(super) fn on_hung_up(&mut self, connect_id: ConnectId) {
        self.closing.retain(|(_, wire)| wire.connect_id != connect_id);
        self.move_load(|wire| wire.connect_id == connect_id);
        let Some(wire) = self.connections().find(|it| it.connect_id == connect_id) else {
            return;
        };
        self.note_if_sent_nowhere(wire);
        let back_at = self.later(1_000);
        self.disconnect(back_at, |it| *it == wire);
    }

    /// Lets the servers notice the connections that their clients have closed.
    pub(super) fn close_all(&mut self) {
        while let Some(index) = self.closing.iter().position(|(at, _)| *at <= self.now.monotonic) {
            let (_, ClusterConnection { node, connect_id, .. }) = self.closing.remove(index);
            self.enqueue(
                node,
                connect_id.core,
                session::Event::Closed { connect_id, closed_by: ClosedBy::Client },
            );
        }
    }

    /// Without a majority, a client that an isolated node sends away may only reach another isolated
    /// node. Its grace period then ends before an owner hears of it.
    fn note_if_sent_nowhere(&mut self, wire: ClusterConnection) {
        let is_hopeless = self.meta.leader.is_none()
            && self.process(wire.node).control().membership.is_isolated();
        let mut clients = self.clients.iter_mut();
        if let Some(client) = clients.find(|it| is_hopeless && it.connection == Some(wire)) {
            client.stranded_through = wire.number;
            self.count(Exemption::ClientSentNowhere);
        }
    }

    /// Ends the connections of a process that has exited.
    pub(super) fn disconnect_all(&mut self, node: usize) {
        self.closing.retain(|(_, wire)| wire.node != node);

        for client in self.clients.iter_mut().filter(|_| !self.outage.is_underway()) {
            if let Some(wire) = client.connection.filter(|wire| wire.node == node) {
                client.orphaned_through = wire.number;
            }
        }
        // Some clients take long to find another server.
        let away_ms = if self.random.chance(300) { 10_000 } else { 1_000 };
        let back_at = self.now.monotonic + Duration::from_millis(self.random.below(away_ms));
        self.disconnect(back_at, |wire| wire.node == node);
    }

    fn disconnect(&mut self, back_at: Instant, is_closed: impl Fn(&ClusterConnection) -> bool) {
        let clients = self.clients.iter_mut().map(|it| (&mut it.connection, &mut it.reconnects_at));
        let subscribers =
            self.subscribers.iter_mut().map(|it| (&mut it.connection, &mut it.reconnects_at));
        for (connection, reconnects_at) in clients.chain(subscribers) {
            if connection.take_if(|wire| is_closed(wire)).is_some() {
                *reconnects_at = back_at;
            }
        }
        self.external.end(&is_closed);
        self.disconnect_remote(is_closed);
    }

    pub(super) fn on_answer(
        &mut self,
        node: usize,
        connect_id: ConnectId,
        reply_to: ReplyTo,
        answer: &ClientResponse,
    ) {
        if let Some(inbox) = self.external.inbox(node, connect_id) {
            let mut bytes = Vec::new();
            answer.encode(reply_to, &mut bytes);
            return inbox.push(Received::Frame(bytes));
        }
        let is_success = matches!(answer, ClientResponse::Registered { .. });
        self.load.on_response(self.now.monotonic, (node, connect_id), reply_to, is_success);
        // Some responses are lost; the client resends, as it does after a rejection.
        let is_late = !self.calm && self.random.chance(50);
        let is_here = |wire: ClusterConnection| (wire.node, wire.connect_id) == (node, connect_id);
        if let Some(remote) = &mut self.remote_center
            && remote.connection.is_some_and(is_here)
            && !is_late
        {
            let mut bytes = Vec::new();
            answer.encode(reply_to, &mut bytes);
            remote.arrived.push(bytes);
        }
        self.check_subscriber_is_accepted(is_here, answer);
        let mut clients = self.clients.iter();
        let Some(client) = clients.position(|it| it.connection.is_some_and(is_here)) else {
            return;
        };
        let (now, one) = (self.now.monotonic, &mut self.clients[client]);
        if is_late && one.rust_client.is_some() {
            one.lost_response_at = now;
        }
        if !is_late && let Some(index) = one.on_answer(now, reply_to, answer) {
            self.on_confirmed(client, index, answer);
        }
    }

    /// A success that does not come from degraded mode means that the owner has the change.
    fn on_confirmed(&mut self, client: usize, index: usize, answer: &ClientResponse) {
        let wire = self.clients[client].connection.expect("it was answered");
        let degraded = self.process(wire.node).degraded.as_ref();
        if degraded.is_some_and(|it| self.now.monotonic.since(it.end) < Duration::from_secs(1)) {
            return;
        }
        let service = self.clients[client].publishers[index].service;
        let newest = self.newest(service, wire.node);
        // A paused owner can confirm a change just before it learns of its removal and drops its only copy.
        let installed = self.process(wire.node).installed.as_ref();
        let has_dropped_slots =
            installed.is_some_and(|(table, _)| table.session(self.node_ids[wire.node]).is_none());
        let one = &mut self.clients[client].publishers[index];
        if let Some((above, epoch)) = newest {
            let entry = one.is_registered.then_some((one.version, wire.number));
            one.confirmed = Some(ConfirmedChange { above, epoch, entry });
        }
        // The registration of a stranded client may expire while its response is on the way.
        if one.is_registered
            && !has_dropped_slots
            && wire.number > self.clients[client].stranded_through
            && let ClientResponse::Registered { register_id, version, .. } = answer
        {
            self.check_stored(service, register_id, *version);
        }
    }

    /// The highest version of a service on any node, and the epoch of its slot. `None` while the
    /// owner is down or deposed, if this node has the only copy, or if it was declared dead: then its clients
    /// count as dead too, whatever it confirms.
    fn newest(&self, service: usize, node: usize) -> Option<(i64, Epoch)> {
        let (table, id) = (self.meta.table()?, &self.ids[service]);
        table.session(self.node_ids[node])?;
        let slot = self.scenario.slots.slot_of(id.ring_hash());
        let (row, installed) = (table.row(slot), self.process(node).installed.as_ref());
        let has_deposed_owner = self.outage.cut_off.contains(&node)
            && installed.is_some_and(|(it, _)| {
                self.exemptions.deposed_owners.contains(&(slot, it.row(slot).epoch))
            });
        if has_deposed_owner || row.first_replica.is_none() && node_index(row.owner) == node {
            return None;
        }
        self.datum_of(self.processes[node_index(row.owner)].as_ref()?, id)?;
        let newest = self.datums(service).map(|datum| datum.version().wire()).max()?;
        Some((newest, row.epoch))
    }

    /// The copies of a service on all nodes.
    pub(super) fn datums(&self, service: usize) -> impl Iterator<Item = &Datum> {
        let processes = self.processes.iter().flatten();
        processes.filter_map(move |process| self.datum_of(process, &self.ids[service]))
    }

    pub(super) fn datum_of<'a>(
        &self,
        process: &'a SimProcess,
        id: &DataInfoId,
    ) -> Option<&'a Datum> {
        let core = self.scenario.slots.slot_of(id.ring_hash()).core(process.cores());
        process.workers[core.index()].engine.data().datum(id)
    }
}

/// The event for a client's request.
pub(super) fn request_event(
    connect_id: ConnectId,
    request_id: u32,
    request: ClientRequest,
) -> session::Event {
    let reply_to = ReplyTo { protocol: bolt::Protocol::V1, codec: 1, request_id, one_way: false };
    session::Event::Request { connect_id, reply_to, request }
}
