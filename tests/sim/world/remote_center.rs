//! A second data center: a session that federates with any node of the simulated cluster and pushes
//! what it receives to its own subscriber.
//!
//! The same invariants apply to that subscriber as to local ones. It never reconnects, so its lists
//! must never go back.

use std::collections::VecDeque;
use std::time::Duration;

use rollcall_client_core::{ClientIdentity, ClientMachine, RegistrationKey, ServerEvent};
use rollcall_core::limits;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::{self, CenterList, Event, Session};
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::centers::Center;
use rollcall_protocol::bolt::{self, Decoded, Kind};
use rollcall_protocol::machine::{Instant, Machine};
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, Interner, NodeCore, NodeId, Scope,
};
use rollcall_protocol::sofa::Boxes;

use super::NEVER;
use super::checks::pushes::write_push;
use super::clients::{ClusterConnection, ClusterSubscriber, subscription};
use super::faults::omissions::OmittedRule;
use super::nodes::{SERVICES, SimWorld};
use super::sockets::{CLIENTS_AT, request_event};
use crate::random::Random;

/// The name of the simulated cluster in the remote data center.
const LOCAL_CENTER: &str = "here";
/// The connection of the remote subscriber.
const SUBSCRIBER: ConnectId = ConnectId { core: CoreId(0), slot: 1, generation: 1 };

pub(super) struct SimRemoteCenter {
    /// A separate generator, so that the remote center does not use up the world's random numbers.
    random: Random,
    session: Session,
    client: ClientMachine,
    names: Interner,
    /// The connection to the simulated cluster.
    pub(super) connection: Option<ClusterConnection>,
    dials_at: Instant,
    /// The frames received on that connection.
    pub(super) arrived: Vec<Vec<u8>>,
    /// The index of the remote subscriber in the world's list.
    subscriber: usize,
}

fn subscriber(service: DataInfoId) -> RegistrationKey {
    RegistrationKey::Subscriber(service, Scope::DataCenter)
}

impl SimWorld {
    /// Starts the remote data center, with a subscriber of global scope.
    pub(super) fn start_remote_center(&mut self) {
        let member = NodeCore { node: NodeId(1_000), core: CoreId(0) };
        let position = session::SessionIdentity::new(member, 1, 1);
        let identity = ClientIdentity {
            id: self.seed,
            app: "elsewhere".into(),
            zone: "zone".into(),
            key: None,
        };
        self.remote_center = Some(SimRemoteCenter {
            random: Random::new(!self.seed),
            session: Session::new(position, self.hash_seed),
            client: ClientMachine::new(identity, limits::CENTER_HEARTBEAT_INTERVAL),
            names: Interner::new(self.hash_seed),
            connection: None,
            dials_at: self.now.monotonic,
            arrived: Vec::new(),
            subscriber: self.subscribers.len(),
        });
        // It never connects to the simulated cluster.
        self.subscribers.push(ClusterSubscriber::new(self.meta.cluster, NEVER));
        self.handle_at_remote(Event::Meta(MetaCommand::Put {
            data_info_id: Center::id(LOCAL_CENTER),
            version: 1,
            value: "10.0.0.1:9600".into(),
        }));
        self.handle_at_remote(Event::Opened {
            connect_id: SUBSCRIBER,
            stamp: 1,
            peer: CLIENTS_AT,
            local: CLIENTS_AT,
        });
        for service in 0..SERVICES {
            let request = subscription(service, &self.ids);
            self.handle_at_remote(request_event(SUBSCRIBER, 1, request));
        }
    }

    /// Runs one turn of the remote data center.
    pub(super) fn run_remote_center(&mut self) {
        let now = self.now;
        let Some(remote) = &mut self.remote_center else {
            return;
        };
        let is_cut = !self.calm && remote.random.chance(3);
        if is_cut && let Some(wire) = remote.connection.take() {
            let [noticed, away] = [3_000, 6_000].map(|ms| remote.random.below(ms));
            remote.dials_at = now.monotonic + Duration::from_millis(away);
            remote.arrived.clear();
            let noticed = now.monotonic + Duration::from_millis(noticed);
            self.closing.push((noticed, wire));
        }
        self.dial_from_remote();
        let remote = self.remote_center.as_mut().expect("it is there");
        if remote.connection.is_some() {
            self.send_from_remote();
        }
        self.receive_at_remote();
        let remote = self.remote_center.as_mut().expect("it is there");
        let mut effects = Vec::new();
        remote.session.handle_timeout(now, &mut effects);
        self.perform_at_remote(effects);
    }

    fn dial_from_remote(&mut self) {
        let nodes = self.processes.len();
        let remote = self.remote_center.as_mut().expect("it is there");
        if remote.connection.is_some() || self.now.monotonic < remote.dials_at {
            return;
        }
        let (node, number) = (remote.random.index(nodes), remote.random.next());
        let wire = self.open_at(node, number);
        let resubscribes = self.omitted != Some(OmittedRule::FollowedAgain);
        let remote = self.remote_center.as_mut().expect("it is there");
        remote.connection = wire;
        if wire.is_some() && resubscribes {
            remote.client.on_connected(self.now.monotonic);
        }
    }

    /// Disconnects the remote data center if its connection is one of these.
    pub(super) fn disconnect_remote(&mut self, is_closed: impl Fn(&ClusterConnection) -> bool) {
        if let Some(remote) = &mut self.remote_center
            && remote.connection.take_if(|wire| is_closed(wire)).is_some()
        {
            let away = Duration::from_millis(remote.random.below(1_000));
            remote.dials_at = self.now.monotonic + away;
            remote.arrived.clear();
        }
    }

    fn send_from_remote(&mut self) {
        let now = self.now;
        let remote = self.remote_center.as_mut().expect("it speaks");
        let Some(wire) = remote.connection else {
            return;
        };
        let mut sent = Vec::new();
        let progress = remote.client.poll_transmit(now, &mut sent);
        progress.expect("signs of life are answered at once");
        let mut sent = &sent[..];
        while let Ok(Decoded::Frame { frame, len }) = bolt::decode(sent) {
            sent = &sent[len..];
            let remote = self.remote_center.as_mut().expect("it speaks");
            if matches!(frame.kind, Kind::Heartbeat { .. }) {
                let mut answer = Vec::new();
                bolt::write_heartbeat_ack(&mut answer, &frame);
                remote.arrived.push(answer);
                continue;
            }
            let request = ClientRequest::decode(&frame, &mut remote.names, "zone");
            self.send_request(wire, frame.request_id, request.expect("a subscriber"));
        }
    }

    fn receive_at_remote(&mut self) {
        let remote = self.remote_center.as_mut().expect("it is there");
        for bytes in std::mem::take(&mut remote.arrived) {
            let Ok(Decoded::Frame { frame, .. }) = bolt::decode(&bytes) else {
                panic!("seed={}: a push is not a frame", self.seed);
            };
            let now = self.now.monotonic;
            let remote = self.remote_center.as_mut().expect("it is there");
            let received = remote.client.on_frame(now, &frame, &mut Vec::new());
            if let Some(ServerEvent::List { data_info_id, version, zones, .. }) =
                received.expect("a list")
            {
                self.handle_at_remote(Event::FromCenter(CenterList {
                    center: LOCAL_CENTER.into(),
                    data_info_id,
                    version,
                    zones,
                }));
            }
        }
    }

    fn handle_at_remote(&mut self, event: Event) {
        let remote = self.remote_center.as_mut().expect("it is there");
        let mut effects = Vec::new();
        remote.session.handle(self.now, event, &mut effects);
        self.perform_at_remote(effects);
    }

    fn perform_at_remote(&mut self, effects: Vec<session::Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            let now = self.now.monotonic;
            let remote = self.remote_center.as_mut().expect("it is there");
            match effect {
                session::Effect::Follow { data_info_id, .. } => {
                    let subscriber = subscriber(data_info_id);
                    remote.client.register(now, subscriber, Boxes::default());
                }
                session::Effect::Unfollow { data_info_id, .. } => {
                    remote.client.unregister(now, &subscriber(data_info_id));
                }
                session::Effect::ToCore { core, message } => {
                    self.handle_at_remote(Event::FromCore { core, message });
                }
                session::Effect::Push { connect_id, request_id } => {
                    let position = remote.subscriber;
                    if let Some((bytes, events)) =
                        write_push(&mut remote.session, connect_id, request_id)
                    {
                        if let Err(what) = self.check_push(position, &bytes) {
                            self.report(format!("elsewhere: {what}"));
                        }
                        events.into_iter().for_each(|event| self.handle_at_remote(event));
                    }
                }
                // The remote center has no publishers, so its session needs no shard.
                _ => {}
            }
            self.send_from_remote();
        }
    }
}
