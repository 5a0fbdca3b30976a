//! The network between the sites. It carries the bytes of each core's follower, and can fall silent.

use std::collections::BTreeMap;

use rollcall_core::follower::{DialId, FollowerEffect};
use rollcall_core::query::centers::CenterReport;
use rollcall_core::query::{PageCursor, Query, QueryResult};
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::{Event, ListFinding, SoughtList};
use rollcall_protocol::bolt::{self, Decoded, Kind};
use rollcall_protocol::model::names::{CoreId, DataInfoId, Interner, Name};

use super::NAMES;
use super::external::Received;
use crate::world::clients::ClusterConnection;
use crate::world::faults::omissions::OmittedRule;
use crate::world::nodes::SimWorld;

/// One core of one process.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct FollowerId {
    site: usize,
    node: usize,
    process: u64,
    core: CoreId,
}

struct Dial {
    target: usize,
    turn: usize,
    /// `None` until it is connected.
    wire: Option<ClusterConnection>,
    unsent: Vec<u8>,
}

#[derive(Default)]
pub(super) struct SiteLinks {
    dials: BTreeMap<(FollowerId, DialId), Dial>,
    /// No byte crosses, and no end of a connection.
    pub(super) is_cut: bool,
}

/// The reports of all followers of a site.
pub(super) fn reports(world: &SimWorld) -> Vec<CenterReport> {
    let cores = world.processes.iter().flatten().flat_map(|it| &it.workers);
    cores.flat_map(|it| it.follower.reports(world.now.monotonic)).collect()
}

impl SiteLinks {
    pub(super) fn run(&mut self, worlds: &mut [SimWorld]) -> Result<(), String> {
        for key in Vec::from_iter(self.dials.keys().copied()) {
            let FollowerId { site, node, process, .. } = key.0;
            if worlds[site].processes[node].as_ref().is_none_or(|it| it.number != process) {
                self.close(worlds, key);
            } else if !self.is_cut && worlds[site].is_running(node) {
                self.transfer(worlds, key);
            }
        }
        for site in 0..worlds.len() {
            for node in 0..worlds[site].processes.len() {
                for core in worlds[site].cores_of(node) {
                    let process = worlds[site].process(node).number;
                    self.run_follower(worlds, FollowerId { site, node, process, core })?;
                }
            }
        }
        Ok(())
    }

    /// Forgets the connections of a site that is replaced. The other ends are reset.
    pub(super) fn on_lost(&mut self, worlds: &mut [SimWorld], site: usize) {
        for key in Vec::from_iter(self.dials.keys().copied().filter(|it| it.0.site == site)) {
            self.close(worlds, key);
        }
        worlds[site].external.end(|_| true);
        for key in Vec::from_iter(
            self.dials
                .iter()
                .filter(|it| it.1.target == site && it.1.wire.is_some())
                .map(|it| *it.0),
        ) {
            self.transfer(worlds, key);
        }
    }

    fn run_follower(&mut self, worlds: &mut [SimWorld], id: FollowerId) -> Result<(), String> {
        let now = worlds[id.site].now_at(id.node);
        let core = worlds[id.site].core_mut(id.node, id.core);
        if core.follower.next_timeout().is_some_and(|at| at <= now.monotonic) {
            core.follower.handle_timeout(now);
        }
        core.follower.check_invariants()?;
        if core.follower.has_lists() {
            core.wake();
        }
        for effect in core.follower.take_effects() {
            match effect {
                FollowerEffect::Connect { dial, address, turn, .. } => {
                    let Some(target) = NAMES.iter().position(|it| **it == *address) else {
                        let follower = &mut worlds[id.site].core_mut(id.node, id.core).follower;
                        follower.on_closed(now, dial, "connection refused");
                        continue;
                    };
                    self.dials
                        .insert((id, dial), Dial { target, turn, wire: None, unsent: Vec::new() });
                }
                FollowerEffect::Send(dial, bytes) => {
                    self.dials.entry((id, dial)).and_modify(|it| it.unsent.extend(bytes));
                }
                FollowerEffect::Close(dial) => self.close(worlds, (id, dial)),
                FollowerEffect::Changed(report) => {
                    worlds[id.site]
                        .log(|| format!("{} n{}: {report:?}", NAMES[id.site], id.node + 1));
                }
            }
        }
        Ok(())
    }

    fn close(&mut self, worlds: &mut [SimWorld], key: (FollowerId, DialId)) {
        if let Some(Dial { target, wire: Some(wire), .. }) = self.dials.remove(&key) {
            worlds[target].close_external(wire);
        }
    }

    /// Connects a dial, or exchanges its bytes.
    fn transfer(&mut self, worlds: &mut [SimWorld], key: (FollowerId, DialId)) {
        let (id, dial_id) = key;
        let dial = self.dials.get_mut(&key).expect("a dial");
        let (target, was_connected) = (&mut worlds[dial.target], dial.wire.is_some());
        dial.wire = dial.wire.or_else(|| target.open_external(dial.turn));
        let received = dial.wire.and_then(|wire| {
            let received = target.external.read(wire)?.into_iter();
            let mut bytes = target.serve_follower(wire, &std::mem::take(&mut dial.unsent));
            bytes.extend(received.flat_map(|it| match it {
                Received::Frame(bytes) => bytes,
                Received::List(_) => panic!("a follower gets only Bolt frames"),
            }));
            Some(bytes)
        });
        let now = worlds[id.site].now_at(id.node);
        let follower = &mut worlds[id.site].core_mut(id.node, id.core).follower;
        match received {
            None => {
                self.dials.remove(&key);
                follower.on_closed(now, dial_id, "connection reset");
            }
            Some(_) if !was_connected => follower.on_connected(now, dial_id),
            Some(bytes) if bytes.is_empty() => {}
            Some(bytes) => follower.on_received(now, dial_id, &bytes),
        }
    }
}

impl SimWorld {
    /// Answers a core's search for a remote list, as the control executor does. The names of the other site are unknown.
    pub(in crate::world) fn seek_remote_list(
        &mut self,
        node: usize,
        core: CoreId,
        center: Name,
        service: DataInfoId,
    ) {
        if self.omitted == Some(OmittedRule::RemoteListsSought) {
            return;
        }
        let query = Query::Failovers(Some(service.clone()), PageCursor::Start);
        let peers = (0..self.processes.len()).filter(|&it| it != node && self.is_running(it));
        let cores = peers.flat_map(|peer| self.cores_of(peer).map(move |core| (peer, core)));
        let served = Vec::from_iter(cores).into_iter().find_map(|(peer, core)| {
            let session = self.core_mut(peer, core).engine.session();
            match session.query(&query, |_| unreachable!("it lists no connection")) {
                Some(QueryResult::Failovers(mut page)) => page.rows.pop(),
                other => panic!("{other:?}"),
            }
        });
        let served = served.filter(|it| it.center == center);
        let finding = served.map_or(ListFinding::Nothing, |it| ListFinding::Served(it.publishers));
        let sought = Box::new(SoughtList { center, service, finding });
        self.core_mut(node, core).wake().engine.enqueue(Event::Sought(sought));
    }

    /// Passes the requests of a follower to its server. Returns the responses to its heartbeats.
    pub(in crate::world) fn serve_follower(
        &mut self,
        wire: ClusterConnection,
        mut sent: &[u8],
    ) -> Vec<u8> {
        let mut responses = Vec::new();
        while let Ok(Decoded::Frame { frame, len }) = bolt::decode(sent) {
            sent = &sent[len..];
            match frame.kind {
                Kind::Heartbeat { .. } => bolt::write_heartbeat_ack(&mut responses, &frame),
                Kind::Response { .. } => {}
                _ => {
                    let request =
                        ClientRequest::decode(&frame, &mut Interner::new(self.hash_seed), "zone");
                    let request = request.expect("a valid request");
                    if !self.omits_resubscription(&request) {
                        self.send_request(wire, frame.request_id, request);
                    }
                }
            }
        }
        responses
    }
}
