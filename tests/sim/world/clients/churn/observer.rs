//! The observer of a simulated core. It records every version of the core's services, and plants the bugs that sit between a session and an owner.
//!
//! It runs inside the engine and cannot reach the world, so it keeps a log that the world reads before it carries out the engine's output.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{DatumChange, ToData, ToSession, Token};
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_core::data::{self, Data};
use rollcall_core::engine::Observer;
use rollcall_core::session;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeCore, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

use super::invariants::OwnerState;
use super::planted::PlantedBug;
use crate::random::Random;
use crate::world::nodes::{SERVICES, SimWorld, node_index};

/// Marks a registration that a planted bug delivers again, so that it is not tampered with twice.
const REPLAYED: Token = Token(u64::MAX);

/// An entry of the observer's log.
pub(super) enum Observation {
    /// The state of a service, by its number, after a step of its owner.
    State(usize, OwnerState),

    /// A message about this service reached a core that does not own it.
    Misrouted(DataInfoId),
    /// A planted bug confirms a registration to this session without the owner having seen it.
    ForgedDone(NodeCore, Token),
}

/// Watches the shard of one core.
pub(in crate::world) struct ShardObserver {
    me: NodeCore,
    /// The services that this core owns, with their numbers.
    owned: Vec<(usize, DataInfoId)>,
    /// The last state of each service in the log. Most steps leave it as it is.
    logged: [Option<(DatumVersion, Vec<Arc<Publisher>>)>; SERVICES],
    pub(super) log: Vec<Observation>,
    planted: Option<PlantedBug>,
    random: Random,
    /// The latest registration under each id.
    puts: BTreeMap<(DataInfoId, RegisterId), Arc<Publisher>>,
    /// Old registrations to deliver again, and when.
    pub(super) replays: Vec<(Instant, data::Event)>,
    /// The start version of the notices that were dropped, by receiver.
    dropped: BTreeMap<(NodeCore, DataInfoId), DatumVersion>,
    /// The latest snapshot sent to each session.
    snapshots: BTreeMap<(NodeCore, DataInfoId), Vec<Arc<Publisher>>>,
}

impl Observer for ShardObserver {
    fn on_data_event(&mut self, now: Now, data: &Data, event: &mut data::Event) -> bool {
        let (session, message) = match event {
            data::Event::FromSession { session, message } => (*session, message),
            data::Event::FromNode { node, message: peer_message } => {
                match &mut peer_message.content {
                    PeerPayload::ToData(message) => (NodeCore { node: *node, ..self.me }, message),
                    _ => return true,
                }
            }
            _ => return true,
        };
        let id = message.data_info_id().clone();
        if self.owned.iter().all(|(_, owned)| *owned != id) {
            self.log.push(Observation::Misrouted(id.clone()));
        }
        self.tamper_with_request(now, data, session, message)
    }

    fn after_data_step(&mut self, data: &Data) {
        for (service, id) in &self.owned {
            let Some(datum) = data.datum(id).filter(|_| data.is_complete(id)) else {
                continue;
            };
            let is_logged = self.logged[*service].as_ref().is_some_and(|(version, publishers)| {
                *version == datum.version()
                    && publishers
                        .iter()
                        .map(Arc::as_ptr)
                        .eq(datum.publishers().iter().map(Arc::as_ptr))
            });
            if !is_logged {
                self.logged[*service] =
                    Some((datum.version(), datum.publishers().iter().cloned().collect()));
                self.log.push(Observation::State(*service, OwnerState::of(datum)));
            }
        }
    }

    fn on_data_effect(&mut self, _now: Now, effect: &mut data::Effect) -> bool {
        match effect {
            data::Effect::ToSession { session, message } => {
                self.tamper_with_response(*session, message)
            }
            data::Effect::ToNode { node, message: peer_message } => match &mut peer_message.content
            {
                PeerPayload::ToSession(message) => {
                    self.tamper_with_response(NodeCore { node: *node, ..self.me }, message)
                }
                _ => true,
            },
            _ => true,
        }
    }
}

impl ShardObserver {
    pub(super) fn new(
        me: NodeCore,
        owned: Vec<(usize, DataInfoId)>,
        planted: Option<PlantedBug>,
        random: Random,
    ) -> Self {
        Self {
            me,
            owned,
            logged: Default::default(),
            log: Vec::new(),
            planted,
            random,
            puts: BTreeMap::new(),
            replays: Vec::new(),
            dropped: BTreeMap::new(),
            snapshots: BTreeMap::new(),
        }
    }

    /// Applies the planted bug to a message for the owner. Returns false to drop the message.
    fn tamper_with_request(
        &mut self,
        now: Now,
        data: &Data,
        session: NodeCore,
        message: &mut ToData,
    ) -> bool {
        match message {
            ToData::Put { data_info_id, publisher, token } if *token != REPLAYED => {
                let is_dropped = match self.planted {
                    Some(PlantedBug::AnsweredWithoutOwner) => self.random.chance(50),
                    Some(PlantedBug::EqualVersionIgnored) => {
                        has_equal_version(data, data_info_id, publisher)
                    }
                    _ => false,
                };
                if is_dropped {
                    self.log.push(Observation::ForgedDone(session, *token));
                    return false;
                }
                let key = (data_info_id.clone(), publisher.register_id.clone());
                let previous = self.puts.insert(key, Arc::clone(publisher));
                if self.planted == Some(PlantedBug::DuplicateAppliedTwice)
                    && let Some(previous) = previous
                    && previous.precedence.version < publisher.precedence.version
                {
                    self.replay_later(
                        now,
                        session,
                        data_info_id,
                        &previous,
                        publisher.precedence.version,
                    );
                }
            }
            ToData::Remove { data_info_id, register_id, removal, .. } => match self.planted {
                Some(PlantedBug::TombstoneForbidsTooMuch) => {
                    removal.precedence.timestamp = i64::MAX;
                    removal.precedence.stamp = 1 << 62;
                }
                Some(PlantedBug::SuccessorForgotten) => removal.successor = None,
                Some(PlantedBug::TombstoneMissing) => {
                    let key = (data_info_id.clone(), register_id.clone());
                    if let Some(previous) = self.puts.get(&key).cloned() {
                        let version = previous.precedence.version + 5;
                        self.replay_later(now, session, data_info_id, &previous, version);
                    }
                }
                _ => {}
            },
            _ => {}
        }
        true
    }

    /// Schedules an old registration for delivery under a version that lets it win.
    fn replay_later(
        &mut self,
        now: Now,
        session: NodeCore,
        data_info_id: &DataInfoId,
        old: &Publisher,
        version: i64,
    ) {
        let publisher = Publisher {
            register_id: old.register_id.clone(),
            holder: old.holder,
            precedence: Precedence { version, stamp: u64::MAX, ..old.precedence },
            zone: old.zone.clone(),
            app: old.app.clone(),
            address: old.address,
            registered: old.registered,
            boxes: old.boxes.clone(),
        };
        let message = ToData::Put {
            data_info_id: data_info_id.clone(),
            publisher: Arc::new(publisher),
            token: REPLAYED,
        };
        let at = now.monotonic + Duration::from_millis(200);
        self.replays.push((at, data::Event::FromSession { session, message }));
    }

    /// Applies the planted bug to a message for a session. Returns false to drop the message.
    fn tamper_with_response(&mut self, session: NodeCore, message: &mut ToSession) -> bool {
        let Some(bug) = self.planted else {
            return true;
        };
        match (bug, &mut *message) {
            (PlantedBug::TombstoneForbidsTooMuch, ToSession::Done { refused, .. }) => {
                *refused = None
            }
            (
                PlantedBug::SnapshotAnsweredLate,
                ToSession::Snapshot { data_info_id, publishers, .. },
            ) => {
                self.snapshots.insert((session, data_info_id.clone()), publishers.clone());
            }
            (PlantedBug::SnapshotAnsweredLate, ToSession::Notice { data_info_id, to, .. }) => {
                if self.random.chance(100)
                    && let Some(publishers) = self.snapshots.get(&(session, data_info_id.clone()))
                {
                    *message = ToSession::Snapshot {
                        data_info_id: data_info_id.clone(),
                        version: *to,
                        publishers: publishers.clone(),
                    };
                }
            }
            (PlantedBug::LostNoticeUnnoticed, ToSession::Notice { data_info_id, from, .. }) => {
                let key = (session, data_info_id.clone());
                if self.random.chance(200) {
                    self.dropped.entry(key).or_insert(*from);
                    return false;
                }
                *from = self.dropped.remove(&key).unwrap_or(*from);
            }
            (PlantedBug::PushWithoutOnePublisher, ToSession::Notice { changes, .. }) => {
                let is_put = |change: &DatumChange| matches!(change, DatumChange::Put(_));
                if self.random.chance(200)
                    && let Some(index) = changes.iter().position(is_put)
                {
                    let mut rest = changes.to_vec();
                    rest.remove(index);
                    *changes = rest.into();
                }
            }
            (PlantedBug::NoticeNeverSent, ToSession::Notice { .. }) => {
                return !self.random.chance(100);
            }
            _ => {}
        }
        true
    }
}

/// Whether the owner has this registration in the same version from another connection.
fn has_equal_version(data: &Data, id: &DataInfoId, publisher: &Publisher) -> bool {
    let held = data.datum(id).and_then(|datum| datum.find(&publisher.register_id));
    held.is_some_and(|held| {
        held.holder != publisher.holder && held.precedence.version == publisher.precedence.version
    })
}

impl SimWorld {
    /// Gives every core an observer of the services that it owns.
    pub(super) fn observe_shards(&mut self) {
        for node in 0..self.scenario.nodes {
            for core in self.cores_of(node) {
                let owned = self
                    .ids
                    .iter()
                    .cloned()
                    .enumerate()
                    .filter(|(_, id)| self.owner_of(id) == Some((node, core)))
                    .collect();
                let me = NodeCore { node: self.node_ids[node], core };
                let observer =
                    ShardObserver::new(me, owned, self.planted, Random::new(self.random.next()));
                self.core_mut(node, core).engine.observer.shard = Some(Box::new(observer));
            }
        }
    }

    /// Reads the log of a core's observer, up to the current state of the core's services.
    pub(in crate::world) fn read_observations(&mut self, node: usize, core: CoreId) {
        let engine = &mut self.core_mut(node, core).engine;
        let Some(mut observer) = engine.observer.shard.take() else {
            return;
        };
        observer.after_data_step(engine.data());
        let log = std::mem::take(&mut observer.log);
        engine.observer.shard = Some(observer);
        for observation in log {
            match observation {
                Observation::State(service, state) => {
                    if let Err(what) = self.churn.history.record(service, state) {
                        self.report(what);
                    }
                }
                Observation::Misrouted(id) => {
                    self.report(format!("{id:?} was sent to a core that does not own it"))
                }
                Observation::ForgedDone(to, token) => {
                    let done = ToSession::Done { token, refused: None };
                    self.enqueue(node_index(to.node), to.core, session::Event::FromData(done));
                }
            }
        }
    }
}
