//! The checks on every push in a world.
//!
//! The lists of owners form one history, which each subscriber follows across its connections. A
//! list that an isolated node makes up is compared with the pushes before and after it on its
//! connection.

use std::rc::Rc;

use rollcall_cluster::slots::Epoch;
use rollcall_core::session::{self, Session};
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::sofa::ReceivedData;

use super::exemption_tally::Exemption;
use super::invariants::{PublisherId, PushedList, VersionedList};
use crate::world::clients::{ClusterConnection, parse_entry};
use crate::world::nodes::SimWorld;
use crate::world::scenario::OutageKind;

impl SimWorld {
    /// Writes a push and checks it. Returns the events that the session gets in response.
    pub(in crate::world) fn push(
        &mut self,
        node: usize,
        connect_id: ConnectId,
        request_id: u32,
    ) -> Option<[session::Event; 2]> {
        if self.external.inbox(node, connect_id).is_some() {
            return self.push_external(node, connect_id, request_id);
        }
        let session = self.process_mut(node).worker(connect_id.core).engine.session();
        let (bytes, events) = write_push(session, connect_id, request_id)?;
        let is_here = |wire: ClusterConnection| (wire.node, wire.connect_id) == (node, connect_id);
        if let Some(remote) = &mut self.remote_center
            && remote.connection.is_some_and(is_here)
        {
            remote.arrived.push(bytes);
            return Some(events);
        }
        let mut subscribers = self.subscribers.iter();
        if let Some(index) = subscribers.position(|one| one.connection.is_some_and(is_here))
            && let Err(what) = self.check_push(index, &bytes)
        {
            self.report(what);
        }
        Some(events)
    }

    pub(in crate::world) fn check_push(
        &mut self,
        subscriber: usize,
        bytes: &[u8],
    ) -> Result<(), String> {
        let (service, pushed) = self.decode_push(bytes);
        let version = pushed.version;
        self.trace = (self.trace ^ version.cast_unsigned() ^ pushed.list.len() as u64)
            .wrapping_mul(0x0100_0000_01b3);
        self.log(|| format!("s{subscriber} service {service} version {version} {:?}", pushed.list));
        let checked = self.check_list(subscriber, service, &pushed);
        let held = self.subscribers[subscriber].held.entry(service).or_default();
        if held.version < version {
            *held = pushed;
        }
        checked.map_err(|what| format!("s{subscriber} service {service} version {version}: {what}"))
    }

    fn decode_push(&self, bytes: &[u8]) -> (usize, VersionedList) {
        let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
            panic!("seed={}: a push is not a frame", self.seed);
        };
        let push = ReceivedData::decode(frame.content).expect("a push");
        let service = self.ids.iter().position(|id| id.data_id() == push.data_id);
        let texts = push.data.iter().flat_map(|(_, boxes)| boxes.texts().flatten());
        let mut list = PushedList::new();
        list.extend(texts.map(|text| parse_entry(&text.to_str().expect("plain"))));
        let pushed =
            VersionedList { version: push.version.expect("never null"), list: Rc::new(list) };
        (service.expect("a known service"), pushed)
    }

    fn check_list(
        &mut self,
        subscriber: usize,
        service: usize,
        pushed: &VersionedList,
    ) -> Result<(), String> {
        let one = &mut self.subscribers[subscriber];
        one.pushes[service] += 1;
        let former = one.pushed.insert(service, pushed.clone());
        if let Some(former) = former.as_ref().filter(|it| it.version > pushed.version) {
            return Err(format!("it follows version {}", former.version));
        }
        // A node of a lost cluster has no part in the history of the new one.
        if one.cluster != self.meta.cluster {
            return Ok(());
        }
        let wire = one.connection;
        if pushed.version > 1 {
            self.versions.check(service, pushed)?;
        }
        if let Some(wire) = wire {
            self.note_sent_version(pushed.datum_version(), self.process(wire.node).number);
            if pushed.is_degraded() && self.process(wire.node).degraded.is_none() {
                return Err(format!("n{} is not isolated", wire.node + 1));
            }
            if let Some(former) = former.filter(|it| it.is_degraded() || pushed.is_degraded()) {
                self.check_degraded_step(wire.node, service, &former, pushed)?;
            }
        }
        if pushed.is_degraded() {
            return Ok(());
        }
        if self.is_lost_list(&self.ids[service], pushed.datum_version()) {
            self.exemptions.lost_versions.insert(pushed.datum_version());
            return Ok(());
        }
        let is_survivor = self.outage.is_at(self.outage.victim, OutageKind::LostMajority);
        self.check_durable(service, pushed, is_survivor && !self.outage.second.has_struck)?;
        self.check_owners_list(subscriber, service, pushed)
    }

    fn check_owners_list(
        &mut self,
        subscriber: usize,
        service: usize,
        pushed: &VersionedList,
    ) -> Result<(), String> {
        let revived = pushed
            .list
            .iter()
            .filter(|&(&id, &(_, connection))| self.may_be_revived(service, id, connection));
        let revived = Vec::from_iter(revived.map(|(&id, _)| id));
        let is_forgotten = |id| revived.contains(&id);
        let epoch = self
            .meta
            .table()
            .map_or(Epoch::FIRST, |it| it.row(it.slot_of(&self.ids[service])).epoch);
        let clients = &self.clients;
        for (id, confirmed) in clients.iter().flat_map(|client| client.confirmed(service)) {
            if confirmed.entry.is_some() || !is_forgotten(id) {
                confirmed.check(id, pushed.version, epoch, &pushed.list)?;
            }
        }
        let of = |id: PublisherId| clients[id.client].registration(service, id, is_forgotten(id));
        let seen = self.subscribers[subscriber].seen.entry(service).or_default();
        if pushed.version > seen.version {
            seen.update(pushed, of)?;
        }
        Ok(())
    }

    /// Checks a step into, within or out of degraded mode. It drops no live publisher, and a node
    /// that is alone removes only the publishers of its own clients.
    fn check_degraded_step(
        &self,
        node: usize,
        service: usize,
        former: &VersionedList,
        pushed: &VersionedList,
    ) -> Result<(), String> {
        let is_alone =
            former.is_degraded() && pushed.is_degraded() && self.outage.alone_since(node).is_some();
        for (&id, &(version, connection)) in former.list.iter() {
            let client = &self.clients[id.client];
            let status = client.registration(service, id, false);
            let is_live = status.is_registered && connection > status.closed_through;
            let shown = pushed.list.get(&id);
            if shown.is_some_and(|(shown, _)| *shown >= version) {
                continue;
            }
            let must_stay = match client.connection.filter(|wire| wire.node == node) {
                Some(wire) => is_live && (wire.number == connection || pushed.is_degraded()),
                None if client.last_connections[node].max(client.orphaned_through)
                    >= connection =>
                {
                    self.exempts(Exemption::MovedBeforeIsolation, is_live);
                    false
                }
                None => is_alone || is_live && connection > status.stranded_through,
            };
            if must_stay {
                let node = node + 1;
                return Err(format!("degraded n{node} shows {id} as {shown:?} after {former:?}"));
            }
        }
        Ok(())
    }
}

/// Returns the bytes of a push, and the events of a client that acknowledges it at once.
pub(in crate::world) fn write_push(
    session: &mut Session,
    connect_id: ConnectId,
    request_id: u32,
) -> Option<(Vec<u8>, [session::Event; 2])> {
    let mut bytes = Vec::with_capacity(1_000);
    let written = session.write_push(connect_id, request_id, &mut bytes)?;
    bytes.extend_from_slice(&written.body);
    bytes.extend(written.checksum.into_iter().flatten());
    let sent = session::Event::Sent { connect_id, request_id };
    let acknowledged = session::Event::Acknowledged { connect_id, request_id, is_delivered: true };
    Some((bytes, [sent, acknowledged]))
}
