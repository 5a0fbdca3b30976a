//! The client connections of a cluster world: requests, responses, and the checks on every push.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use rollcall_core::cluster::slots::Epoch;
use rollcall_core::model::names::{ConnectId, DataInfoId};
use rollcall_core::protocol::bolt::{self, Decoded};
use rollcall_core::protocol::sofa::ReceivedData;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::{ClientResponse, ReplyTo};
use rollcall_core::session::{self, ClosedBy, Session};

use super::clients::{ClusterConnection, parse_entry, subscription};
use super::invariants::PushedList;
use super::meta::SLOTS;
use super::nodes::{ClusterWorld, SERVICES};
use super::processes::SimProcess;
use crate::world::{node_id, node_index};

/// The address of all clients.
pub(super) const CLIENTS_AT: SocketAddr =
    SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 4000);

impl ClusterWorld {
    pub(super) fn connect_all(&mut self) {
        let now = self.now.monotonic;
        for client in 0..self.clients.len() {
            let one = &self.clients[client];
            if one.connection.is_none()
                && one.reconnects_at <= now
                && let Some(wire) = self.open()
            {
                self.clients[client].on_connected(now, wire);
            }
        }
        for subscriber in 0..self.subscribers.len() {
            let one = &self.subscribers[subscriber];
            if one.connection.is_none()
                && one.reconnects_at <= now
                && let Some(wire) = self.open()
            {
                let one = &mut self.subscribers[subscriber];
                (one.connection, one.reconnects_at) = (Some(wire), now);
                one.pushed.clear();
                for service in 0..SERVICES {
                    let request = subscription(service, &self.ids);
                    self.send_request(wire, 1, request);
                }
            }
        }
    }

    pub(super) fn open(&mut self) -> Option<ClusterConnection> {
        let node = self.random.index(self.processes.len());
        let number = self.next_number();
        self.open_at(node, number)
    }

    /// Opens the connection with this number to a node, if the node accepts clients.
    pub(super) fn open_at(&mut self, node: usize, number: u64) -> Option<ClusterConnection> {
        let wall_ms = self.now_at(node).wall_ms;
        // A node serves clients once its cores have a slot table.
        let process = self.processes[node].as_mut();
        let process = process.filter(|it| it.installed.is_some() && it.member.me.roles.session)?;
        let core = process.accepting_core(number);
        let stamp = process.stamp(wall_ms);
        let worker = process.worker(core);
        worker.connections += 1;
        let connect_id = ConnectId {
            core,
            slot: worker.connections,
            generation: 1,
        };
        let wire = ClusterConnection {
            node,
            connect_id,
            number,
        };
        let opened = session::Event::Opened {
            connect_id,
            stamp,
            peer: CLIENTS_AT,
            local: SocketAddr::from(([127, 0, 0, 1], 9600)),
        };
        self.enqueue(node, core, opened);
        Some(wire)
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
            let requests = self.clients[client].requests(self.now, &self.ids);
            let Some(wire) = self.clients[client].connection else {
                continue;
            };
            for (number, request) in requests {
                self.send_request(wire, number, request);
            }
        }
    }

    pub(super) fn close_all(&mut self) {
        let now = self.now.monotonic;
        let closing = std::mem::take(&mut self.closing);
        let (due, later): (Vec<_>, Vec<_>) = closing.into_iter().partition(|(at, _)| *at <= now);
        self.closing = later;
        for (_, wire) in due {
            let closed = session::Event::Closed {
                connect_id: wire.connect_id,
                closed_by: ClosedBy::Client,
            };
            self.enqueue(wire.node, wire.connect_id.core, closed);
        }
    }

    pub(super) fn on_answer(
        &mut self,
        node: usize,
        connect_id: ConnectId,
        reply_to: ReplyTo,
        answer: &ClientResponse,
    ) {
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
        if is_late {
            return;
        }
        let newest: Vec<_> = self.ids.iter().map(|id| self.newest(id, node)).collect();
        for client in &mut self.clients {
            if client.connection.is_some_and(is_here) {
                let now = self.now.monotonic;
                client.on_answer(now, reply_to, answer, &newest);
            }
        }
    }

    /// The highest version of a service on any node, and the epoch of its slot. `None` while the
    /// owner is down, if this node has the only copy, or if it was declared dead: then its clients
    /// count as dead too, whatever it confirms.
    fn newest(&self, id: &DataInfoId, node: usize) -> Option<(i64, Epoch)> {
        let table = self.meta.table()?;
        table.session(node_id(node))?;
        let row = table.row(SLOTS.slot_of(id.ring_hash()));
        if row.first_replica.is_none() && node_index(row.owner) == node {
            return None;
        }
        let owner = self.processes[node_index(row.owner)].as_ref()?;
        let has_it = |process: &SimProcess| {
            let mut cores = process.workers.iter();
            cores.any(|core| core.engine.data().datum(id).is_some())
        };
        let processes = self.processes.iter().flatten();
        let cores = processes.flat_map(|process| &process.workers);
        let versions =
            cores.filter_map(|core| Some(core.engine.data().datum(id)?.version().wire()));
        let newest = versions.max().filter(|_| has_it(owner))?;
        Some((newest, row.epoch))
    }

    /// Writes a push and checks it. Returns the events that the session gets in response.
    pub(super) fn push(
        &mut self,
        node: usize,
        connect_id: ConnectId,
        request_id: u32,
    ) -> Option<[session::Event; 2]> {
        let process = self.processes[node].as_mut().expect("it pushes");
        let session = process.worker(connect_id.core).engine.session();
        let (bytes, events) = write_push(session, connect_id, request_id)?;
        let is_here = |wire: ClusterConnection| (wire.node, wire.connect_id) == (node, connect_id);
        if let Some(remote) = &mut self.remote_center
            && remote.connection.is_some_and(is_here)
        {
            remote.arrived.push(bytes);
            return Some(events);
        }
        let index = self
            .subscribers
            .iter()
            .position(|one| one.connection.is_some_and(is_here));
        if let Some(index) = index
            && let Err(what) = self.check_push(index, &bytes)
        {
            self.violation.get_or_insert(what);
        }
        Some(events)
    }

    pub(super) fn check_push(&mut self, subscriber: usize, bytes: &[u8]) -> Result<(), String> {
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
            panic!("seed={}: a push is not a frame", self.seed);
        };
        let push = ReceivedData::decode(frame.content).expect("a push");
        let service = self.ids.iter().position(|id| id.data_id() == push.data_id);
        let service = service.expect("a known service");
        let version = push.version.expect("never null");
        let texts = push
            .data
            .iter()
            .flat_map(|(_, boxes)| boxes.texts().flatten());
        let list: PushedList = texts
            .map(|text| parse_entry(&text.to_str().expect("plain")))
            .collect();
        self.trace = (self.trace ^ version.cast_unsigned() ^ list.len() as u64)
            .wrapping_mul(0x0100_0000_01b3);
        self.log(|| format!("s{subscriber} service {service} version {version} {list:?}"));
        if version > 1 {
            self.versions.check(service, version, &list)?;
        }
        let pushed = &mut self.subscribers[subscriber].pushed;
        let former = pushed.insert(service, version);
        if former.is_some_and(|former| former > version) {
            return Err(format!(
                "service {service} goes back from version {former:?} to {version}"
            ));
        }
        // Every node that knew of the removal may have crashed.
        let is_forgotten = |id: &str| {
            let is_known = self.witnessed_removal.as_deref() == Some(id);
            self.has_rejoined || self.crashes > 1 && !is_known
        };
        let table = self.meta.table().expect("somebody owns it");
        let epoch = table.row(table.slot_of(&self.ids[service])).epoch;
        drop(table);
        let clients = &self.clients;
        for (id, confirmed) in clients.iter().flat_map(|client| client.confirmed(service)) {
            if confirmed.entry.is_some() || !is_forgotten(id) {
                let checked = confirmed.check(id, version, epoch, &list);
                checked.map_err(|what| format!("service {service} version {version}: {what}"))?;
            }
        }
        let of = |id: &str| {
            let mut clients = clients.iter();
            clients.find_map(|client| client.registration(id, is_forgotten(id)))
        };
        let seen = self.subscribers[subscriber]
            .seen
            .entry(service)
            .or_default();
        if version > seen.version {
            seen.update(version, list, of)
                .map_err(|what| format!("service {service} version {version}: {what}"))
        } else {
            Ok(())
        }
    }
}

/// The event for a client's request.
pub(super) fn request_event(
    connect_id: ConnectId,
    request_id: u32,
    request: ClientRequest,
) -> session::Event {
    let reply_to = ReplyTo {
        protocol: bolt::Protocol::V1,
        codec: 1,
        request_id,
        one_way: false,
    };
    session::Event::Request {
        connect_id,
        reply_to,
        request,
    }
}

/// Returns the bytes of a push, and the events of a client that acknowledges it at once.
pub(super) fn write_push(
    session: &mut Session,
    connect_id: ConnectId,
    request_id: u32,
) -> Option<(Vec<u8>, [session::Event; 2])> {
    let mut bytes = Vec::new();
    let written = session.write_push(connect_id, request_id, &mut bytes)?;
    bytes.extend_from_slice(&written.body);
    bytes.extend(written.checksum.into_iter().flatten());
    let sent = session::Event::Sent {
        connect_id,
        request_id,
    };
    let acknowledged = session::Event::Acknowledged {
        connect_id,
        request_id,
        is_delivered: true,
    };
    Some((bytes, [sent, acknowledged]))
}
