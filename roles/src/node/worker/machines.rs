//! The machines of a core, Session and Data, and what they say to each other before anything leaves the core.
//!
//! ```text
//! sockets, lanes ──► heard ──► Session ──► wanted ──┬─► Data ──► said ──┬─► Session
//!                                                   └─► outward         └─► disk, reports, parcels
//! ```
//!
//! Session handles what it heard in batches, and what it wants is carried on in batches: both keep near in memory what the next event needs as
//! well. Whoever asks Session something gets it caught up with all that it heard.

use std::sync::Arc;

use rollcall_core::cluster::peer_message::Parcel;
use rollcall_core::cluster::slots::Table;
use rollcall_core::data::journal::{Lane, Operation};
use rollcall_core::data::{self, Data, OwnerReport, Report};
use rollcall_core::limits;
use rollcall_core::machine::{Instant, Machine, Now};
use rollcall_core::model::names::{ConnectId, DataInfoId, Incarnation, Member, NodeId};
use rollcall_core::session::{self, Session};
use rollcall_core::support::tables::Seed;
use rollcall_io::clock::Clock;

use crate::runtime::change_trace::Trail;

/// How often Session and Data may pass messages to and fro in one turn before the sockets have theirs.
const ROUNDS_PER_TURN: usize = 3;
/// So many events are heard before Session handles them: it looks at what all of them need first, so that memory is waited for once.
const HEARD_AT: usize = 16;
/// What Session wants is carried to Data from so many effects on, while all of it is still in the nearest cache.
const SETTLED_AT: usize = 64;

/// Session and Data of one core.
pub(crate) struct Machines {
    me: Member,
    /// Data cores of this node.
    cores: u16,
    seed: Seed,
    /// The time of this turn, at which all in it happens.
    pub(crate) now: Now,
    session: Session,
    pub(crate) data: Data,
    /// What Session has to handle, in order.
    heard: Vec<session::Event>,
    /// What Session wants, of Data or of others.
    wanted: Vec<session::Effect>,
    /// What Data says.
    said: Vec<data::Effect>,
    /// What Session wants of sockets and lanes.
    pub(crate) outward: Vec<session::Effect>,
    /// What the journal wants of the disk.
    pub(crate) disk: Vec<(Lane, Operation)>,
    /// What Data wants an operator to know.
    pub(crate) reports: Vec<Report>,
    /// What both say to other nodes, in order.
    pub(crate) parcels: Vec<(NodeId, Box<Parcel>)>,
    /// What Data wants meta to know.
    pub(crate) owner_reports: Vec<OwnerReport>,
    /// In which it speaks to other nodes.
    life: Option<Incarnation>,
    /// Empty but for its memory: `wanted` is sorted here.
    sorted: Vec<session::Effect>,
    pub(crate) trail: Trail,
}

impl Machines {
    /// Those of this core, of so many of its node.
    pub(crate) fn new(
        (me, cores): (Member, u16),
        seed: Seed,
        session: Session,
        data: Data,
    ) -> Self {
        Self {
            me,
            cores,
            seed,
            now: Clock::now(),
            session,
            data,
            heard: Vec::with_capacity(HEARD_AT),
            wanted: Vec::new(),
            said: Vec::new(),
            outward: Vec::new(),
            disk: Vec::new(),
            reports: Vec::new(),
            parcels: Vec::new(),
            owner_reports: Vec::new(),
            life: None,
            sorted: Vec::new(),
            trail: Trail::new(me.core),
        }
    }

    /// Session hears this, and has handled it by the next [`Self::attend`]. Of every so many events one has the batch handled, and of every so
    /// many that made Session want something one has that settled.
    pub(crate) fn hear(&mut self, event: session::Event) {
        self.heard.push(event);
        if self.heard.len() >= HEARD_AT {
            self.attend();
        }
        if self.wanted.len() >= SETTLED_AT {
            self.settle();
        }
    }

    /// Has Session handle what it heard.
    pub(crate) fn attend(&mut self) {
        self.session.look_ahead(&self.heard);
        for event in self.heard.drain(..) {
            if Trail::is_on() {
                self.trail
                    .session_hears(self.now, &mut self.session, &event);
            }
            self.session.handle(self.now, event, &mut self.wanted);
        }
    }

    /// Session, as it is after all that it heard.
    pub(crate) fn session(&mut self) -> &mut Session {
        self.attend();
        &mut self.session
    }

    /// Whether a request of this connection for this service may be heard. If not, the connection is parked.
    pub(crate) fn admit(&mut self, connect_id: ConnectId, data_info_id: &DataInfoId) -> bool {
        // Each request that was heard and not handled may take a credit before.
        self.session.has_credit(data_info_id, self.heard.len())
            || self.session().admit(connect_id, data_info_id)
    }

    /// Data hears this. What it says is passed on in [`Self::pass_on`] at the latest.
    pub(crate) fn tell_data(&mut self, event: data::Event) {
        if Trail::is_on() {
            self.trail.data_hears(self.now, &event);
        }
        self.data.handle(self.now, event, &mut self.said);
    }

    /// This is who has which slot: told to the shard before the session, which speaks to it.
    pub(crate) fn follow(&mut self, incarnation: Incarnation, table: &Arc<Table>) {
        self.settle();
        if let Some(life) = self.life.replace(incarnation) {
            if life != incarnation {
                self.data.live_anew(incarnation);
                self.session.live_anew(incarnation);
            }
            self.tell_data(data::Event::Table(Arc::clone(table)));
            self.pass_on();
            self.hear(session::Event::Table(Arc::clone(table)));
        } else {
            let place = data::Place {
                me: self.me,
                incarnation,
                cores: self.cores,
            };
            let (table, now) = (Arc::clone(table), self.now);
            self.data
                .join(now, place, Arc::clone(&table), &mut self.said);
            self.pass_on();
            self.session.join(now, self.seed, table, &mut self.wanted);
        }
        self.settle();
    }

    /// Another node says something about a slot of this core.
    pub(crate) fn hear_node(&mut self, node: NodeId, parcel: Box<Parcel>) {
        if parcel.content.is_for_session() {
            self.hear(session::Event::FromNode { node, parcel });
        } else {
            self.tell_data(data::Event::FromNode { node, parcel });
        }
    }

    /// What was under way between this node and another may be lost.
    pub(crate) fn hear_linked(&mut self, node: NodeId) {
        self.settle();
        self.tell_data(data::Event::Linked(node));
        self.pass_on();
        self.hear(session::Event::Linked(node));
    }

    /// Passes on what Data says.
    pub(crate) fn pass_on(&mut self) {
        for effect in self.said.drain(..) {
            if Trail::is_on() {
                self.trail.data_says(self.now, &effect);
            }
            match effect {
                data::Effect::ToSession { message, .. } => {
                    let event = session::Event::FromData(message);
                    self.session.handle(self.now, event, &mut self.wanted);
                }
                data::Effect::Disk { lane, operation } => self.disk.push((lane, operation)),
                data::Effect::Report(report) => self.reports.push(report),
                data::Effect::ToNode { node, parcel } => self.parcels.push((node, parcel)),
                data::Effect::ToMeta(report) => self.owner_reports.push(report),
            }
        }
    }

    /// Lets the two talk until they have nothing more to say to each other.
    pub(crate) fn settle(&mut self) {
        self.attend();
        while !self.wanted.is_empty() {
            std::mem::swap(&mut self.wanted, &mut self.sorted);
            for effect in self.sorted.drain(..) {
                let event = match effect {
                    session::Effect::ToData { owner, message } if owner == self.me.node => {
                        let session = self.me;
                        data::Event::FromSession { session, message }
                    }
                    session::Effect::Expel(clients) => data::Event::Expel(clients),
                    session::Effect::HoldGraces(is_on) => data::Event::HoldGraces(is_on),
                    session::Effect::Declare { slot, declare } => data::Event::Declared {
                        session: self.me,
                        slot,
                        declare,
                    },
                    session::Effect::ToNode { node, parcel } => {
                        self.parcels.push((node, parcel));
                        continue;
                    }
                    other => {
                        self.outward.push(other);
                        continue;
                    }
                };
                if Trail::is_on() {
                    self.trail.data_hears(self.now, &event);
                }
                self.data.handle(self.now, event, &mut self.said);
            }
            self.pass_on();
        }
    }

    /// Handles what is due, until nothing is, or as much as a turn may: what was merged, pushes, the journal. False if nothing was.
    pub(crate) fn handle_due(&mut self) -> bool {
        let mut worked = false;
        let answers = self.outward.len();
        for _ in 0..ROUNDS_PER_TURN {
            // More than one slice of pushes would keep requests waiting.
            if !self.is_due() || self.outward.len() >= answers + limits::FANOUT_SLICE {
                break;
            }
            worked = true;
            self.handle_timeouts();
        }
        worked
    }

    /// What was merged while events were handled, then timers.
    pub(crate) fn handle_timeouts(&mut self) {
        self.data.handle_timeout(self.now, &mut self.said);
        self.pass_on();
        self.settle();
        self.session.handle_timeout(self.now, &mut self.wanted);
        self.settle();
    }

    /// When something is due, if nothing else happens first.
    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        [self.session.next_timeout(), self.data.next_timeout()]
            .into_iter()
            .flatten()
            .min()
    }

    fn is_due(&self) -> bool {
        self.next_timeout()
            .is_some_and(|at| at <= self.now.monotonic)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::data::journal::Journal;
    use rollcall_core::model::names::{CoreId, DEFAULT_ZONE, Name, NodeId, RegisterId, Scope};
    use rollcall_core::model::version::DatumVersion;
    use rollcall_core::protocol::bolt;
    use rollcall_core::session::answer::ReplyTo;
    use rollcall_core::session::request::{Declared, Request};
    use rollcall_core::session::{Effect, Event, Place, Rules};
    use rollcall_core::support::tables::Seed;

    use super::*;

    const CONNECTION: ConnectId = ConnectId {
        core: CoreId(0),
        slot: 0,
        generation: 1,
    };

    fn machines() -> Machines {
        let node = NodeId(1);
        let core = CoreId(0);
        let me = Member { node, core };
        let place = Place::alone(me, 7, 1);
        let session = Session::with_rules(place, Seed(7), Rules::default());
        let floor = DatumVersion::NOTHING_KNOWN;
        let data = Data::new(Seed(7), floor, Journal::off());
        Machines::new((me, 1), Seed(7), session, data)
    }

    fn opened() -> Event {
        let end = "127.0.0.1:5000".parse().expect("an address");
        Event::Opened {
            connect_id: CONNECTION,
            stamp: 1,
            peer: end,
            local: end,
        }
    }

    fn declared(number: usize) -> Declared {
        Declared {
            data_info_id: DataInfoId::new("service", "", ""),
            register_id: RegisterId::new(&number.to_string()),
            version: 1,
            timestamp: 1,
            zone: Name::from(DEFAULT_ZONE),
            app: Name::from("app"),
        }
    }

    fn asked(request: Request) -> Event {
        Event::Asked {
            connect_id: CONNECTION,
            reply_to: ReplyTo {
                protocol: bolt::Protocol::V1,
                codec: bolt::CODEC_HESSIAN,
                request_id: 1,
                one_way: false,
            },
            request,
        }
    }

    fn publish(number: usize) -> Event {
        asked(Request::Publisher {
            declared: declared(number),
            boxes: Some(["one"].into_iter().collect()),
        })
    }

    fn subscribe() -> Event {
        asked(Request::Subscriber {
            declared: declared(0),
            scope: Scope::DataCenter,
            takes_packed: false,
            registers: true,
        })
    }

    #[test]
    fn session_handles_a_batch_at_a_time_and_is_caught_up_for_whoever_asks() {
        let mut machines = machines();

        machines.hear(opened());
        assert_eq!(machines.heard.len(), 1);
        assert!(machines.session().peer(CONNECTION).is_some());
        assert!(machines.heard.is_empty());

        for number in 1..HEARD_AT {
            machines.hear(publish(number));
        }
        assert!(machines.wanted.is_empty());
        machines.hear(publish(HEARD_AT));
        assert_eq!(machines.wanted.len(), HEARD_AT);
    }

    #[test]
    fn much_that_session_wants_is_settled_while_more_is_heard() {
        let mut machines = machines();
        machines.hear(opened());

        for number in 0..2 * SETTLED_AT {
            machines.hear(publish(number));
        }

        assert!(machines.outward.len() >= SETTLED_AT, "answers");
        assert!(machines.wanted.len() < SETTLED_AT);
    }

    #[test]
    fn a_turn_full_of_answers_pushes_all_the_same() {
        let mut machines = machines();
        machines.hear(opened());
        machines.hear(subscribe());
        machines.settle();
        while machines.handle_due() {}
        let first = machines.outward.drain(..).find_map(|effect| match effect {
            Effect::Push { request_id, .. } => Some(request_id),
            _ => None,
        });
        let request_id = first.expect("a first push");
        let session = machines.session();
        let written = session.write_push(CONNECTION, request_id, &mut Vec::new());
        assert!(written.is_some());
        machines.hear(Event::Sent {
            connect_id: CONNECTION,
            request_id,
        });
        machines.hear(Event::Acknowledged {
            connect_id: CONNECTION,
            request_id,
            delivered: true,
        });

        for number in 1..=2 * limits::FANOUT_SLICE {
            machines.hear(publish(number));
        }
        machines.settle();
        assert!(machines.outward.len() >= limits::FANOUT_SLICE, "answers");

        machines.handle_due();

        let is_push = |effect: &Effect| matches!(effect, Effect::Push { .. });
        assert!(machines.outward.iter().any(is_push));
    }
}
