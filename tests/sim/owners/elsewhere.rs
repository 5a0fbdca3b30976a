//! A second data center: a session that federates with any node of the simulated cluster and pushes
//! what it receives to its own subscriber.
//!
//! The same invariants apply to that subscriber as to local ones. It never reconnects, so its lists
//! must never go back.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use rollcall_core::client::{Client, Heard, Identity, Registration};
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Machine};
use rollcall_core::meta::MetaCommand;
use rollcall_core::meta::centers::Center;
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId, Interner, Member, NodeId, Scope};
use rollcall_core::protocol::bolt::{self, Decoded, Kind};
use rollcall_core::protocol::sofa::Boxes;
use rollcall_core::session::request::Request;
use rollcall_core::session::{self, Event, Session, Told};

use super::clients::{Subscriber, Wire, subscription};
use super::nodes::{SERVICES, World};
use super::omissions::Omitted;
use super::sockets::{CLIENTS_AT, asked, written};
use crate::random::Random;

/// The name of the simulated cluster in the remote data center.
const HERE: &str = "here";
/// The connection of the remote subscriber.
const SUBSCRIBER: ConnectId = ConnectId {
    core: CoreId(0),
    slot: 1,
    generation: 1,
};

pub(super) struct Elsewhere {
    /// A separate generator, so that the remote center does not use up the world's random numbers.
    random: Random,
    session: Session,
    client: Client,
    names: Interner,
    /// The connection to the simulated cluster.
    pub(super) wire: Option<Wire>,
    dials_at: Instant,
    /// The frames received on that connection.
    pub(super) arrived: Vec<Vec<u8>>,
    /// The index of the remote subscriber in the world's list.
    subscriber: usize,
}

fn subscriber(service: DataInfoId) -> Registration {
    Registration::Subscriber(service, Scope::DataCenter)
}

impl World {
    /// Starts the remote data center, with a subscriber of global scope.
    pub(super) fn begin_elsewhere(&mut self) {
        let member = Member {
            node: NodeId(1_000),
            core: CoreId(0),
        };
        let place = session::Place::alone(member, 1, 1);
        let who = Identity {
            id: self.seed,
            app: "elsewhere".into(),
            zone: "zone".into(),
            key: None,
        };
        self.elsewhere = Some(Elsewhere {
            random: Random::new(!self.seed),
            session: Session::new(place, self.tables),
            client: Client::new(who, limits::CENTER_SILENCE_MAX),
            names: Interner::new(self.tables),
            wire: None,
            dials_at: self.now.monotonic,
            arrived: Vec::new(),
            subscriber: self.subscribers.len(),
        });
        self.subscribers.push(Subscriber {
            wire: None,
            // It never connects to the simulated cluster.
            reconnects_at: Instant(u64::MAX),
            seen: BTreeMap::new(),
            pushed: BTreeMap::new(),
        });
        self.hear_elsewhere(Event::Meta(MetaCommand::Put {
            data_info_id: Center::id(HERE),
            version: 1,
            value: "10.0.0.1:9600".into(),
        }));
        self.hear_elsewhere(Event::Opened {
            connect_id: SUBSCRIBER,
            stamp: 1,
            peer: CLIENTS_AT,
            local: CLIENTS_AT,
        });
        for service in 0..SERVICES {
            let request = subscription(service, &self.ids);
            self.hear_elsewhere(asked(SUBSCRIBER, 1, request));
        }
    }

    /// Runs one turn of the remote data center.
    pub(super) fn run_elsewhere(&mut self) {
        let now = self.now;
        let Some(there) = &mut self.elsewhere else {
            return;
        };
        let is_cut = !self.calm && there.random.chance(3);
        if is_cut && let Some(wire) = there.wire.take() {
            let [noticed, away] = [3_000, 6_000].map(|ms| there.random.below(ms));
            there.dials_at = now.monotonic + Duration::from_millis(away);
            there.arrived.clear();
            let noticed = now.monotonic + Duration::from_millis(noticed);
            self.closing.push((noticed, wire));
        }
        self.dial_from_elsewhere();
        let there = self.elsewhere.as_mut().expect("it is there");
        if there.wire.is_some() {
            self.say_from_elsewhere();
        }
        self.take_up_elsewhere();
        let there = self.elsewhere.as_mut().expect("it is there");
        let mut wanted = Vec::new();
        there.session.handle_timeout(now, &mut wanted);
        self.perform_elsewhere(wanted);
    }

    fn dial_from_elsewhere(&mut self) {
        let nodes = self.processes.len();
        let there = self.elsewhere.as_mut().expect("it is there");
        if there.wire.is_some() || self.now.monotonic < there.dials_at {
            return;
        }
        let (node, number) = (there.random.index(nodes), there.random.next());
        let wire = self.open_at(node, number);
        let is_told_again = self.omitted != Some(Omitted::FollowedAgain);
        let there = self.elsewhere.as_mut().expect("it is there");
        there.wire = wire;
        if wire.is_some() && is_told_again {
            there.client.connected(self.now.monotonic);
        }
    }

    /// Disconnects the remote data center if it was connected to this node, which crashed.
    pub(super) fn lose_elsewhere(&mut self, node: usize) {
        if let Some(there) = &mut self.elsewhere
            && there.wire.take_if(|wire| wire.node == node).is_some()
        {
            let away = Duration::from_millis(there.random.below(1_000));
            there.dials_at = self.now.monotonic + away;
            there.arrived.clear();
        }
    }

    fn say_from_elsewhere(&mut self) {
        let now = self.now;
        let there = self.elsewhere.as_mut().expect("it speaks");
        let Some(wire) = there.wire else {
            return;
        };
        let mut said = Vec::new();
        let lives = there.client.go_on(now, &mut said);
        lives.expect("signs of life are answered at once");
        let mut said = &said[..];
        while let Ok(Decoded::Frame { frame, len }) = bolt::decode(said) {
            said = &said[len..];
            let there = self.elsewhere.as_mut().expect("it speaks");
            if matches!(frame.kind, Kind::Heartbeat { .. }) {
                let mut answer = Vec::new();
                bolt::write_heartbeat_ack(&mut answer, &frame);
                there.arrived.push(answer);
                continue;
            }
            let request = Request::of(&frame, &mut there.names, "zone");
            self.ask(wire, frame.request_id, request.expect("a subscriber"));
        }
    }

    fn take_up_elsewhere(&mut self) {
        let there = self.elsewhere.as_mut().expect("it is there");
        for bytes in std::mem::take(&mut there.arrived) {
            let Ok(Decoded::Frame { frame, .. }) = bolt::decode(&bytes) else {
                panic!("seed={}: a push is not a frame", self.seed);
            };
            let now = self.now.monotonic;
            let there = self.elsewhere.as_mut().expect("it is there");
            let heard = there.client.hear(now, &frame, &mut Vec::new());
            if let Some(Heard::List {
                data_info_id,
                version,
                zones,
                ..
            }) = heard.expect("a list")
            {
                self.hear_elsewhere(Event::FromCenter(Told {
                    center: HERE.into(),
                    data_info_id,
                    version,
                    zones,
                }));
            }
        }
    }

    fn hear_elsewhere(&mut self, event: Event) {
        let there = self.elsewhere.as_mut().expect("it is there");
        let mut wanted = Vec::new();
        there.session.handle(self.now, event, &mut wanted);
        self.perform_elsewhere(wanted);
    }

    fn perform_elsewhere(&mut self, wanted: Vec<session::Effect>) {
        let mut wanted = VecDeque::from(wanted);
        while let Some(effect) = wanted.pop_front() {
            let now = self.now.monotonic;
            let there = self.elsewhere.as_mut().expect("it is there");
            match effect {
                session::Effect::Follow { data_info_id, .. } => {
                    let subscriber = subscriber(data_info_id);
                    there.client.register(now, subscriber, Boxes::default());
                }
                session::Effect::Unfollow { data_info_id, .. } => {
                    there.client.unregister(now, &subscriber(data_info_id));
                }
                session::Effect::ToCore { core, message } => {
                    self.hear_elsewhere(Event::FromCore { core, message });
                }
                session::Effect::Push {
                    connect_id,
                    request_id,
                } => {
                    let place = there.subscriber;
                    if let Some((bytes, events)) =
                        written(&mut there.session, connect_id, request_id)
                    {
                        if let Err(what) = self.show(place, &bytes) {
                            self.broken.get_or_insert(format!("elsewhere: {what}"));
                        }
                        events
                            .into_iter()
                            .for_each(|event| self.hear_elsewhere(event));
                    }
                }
                // The remote center has no publishers, so its session needs no shard.
                _ => {}
            }
            self.say_from_elsewhere();
        }
    }
}
