//! A session in a cluster: what it sends to the new owner of a slot.

use std::sync::Arc;
use std::time::Duration;

use super::node::{ZONE, asked, declared, service};
use crate::cluster::exchange::{Change, ToData, ToSession, Token};
use crate::cluster::link::Roles;
use crate::cluster::peer_message::{Content, Parcel};
use crate::cluster::resync::Declare;
use crate::cluster::slots::{Epoch, Node, NodeState, Row, SessionNode, Table};
use crate::limits;
use crate::machine::{Instant, Machine, Now};
use crate::model::names::{ConnectId, CoreId, Incarnation, Member, NodeId, RegisterId, Scope};
use crate::model::publisher::Publisher;
use crate::model::version::DatumVersion;
use crate::protocol::sofa::Boxes;
use crate::session::request::Request;
use crate::session::{Effect, Event, Place, Session};
use crate::support::tables::Seed;

const HERE: NodeId = NodeId(1);
const OWNER: NodeId = NodeId(2);
const NEXT: NodeId = NodeId(3);
const LIFE: Incarnation = Incarnation(7);
const ID: &str = "pub";
const NOW: Now = Now {
    monotonic: Instant(1_000_000_000),
    wall_ms: 1_800_000_000_000,
};

/// A session with one client, and all messages that it sent to owners.
struct Among {
    session: Session,
    client: ConnectId,
    said: Vec<(NodeId, Content)>,
    row: Row,
    epoch: Epoch,
    life: Incarnation,
    now: Now,
}

impl Among {
    /// The client subscribes to a service that another node owns, and publishes it.
    fn publishing() -> Self {
        let core = CoreId(0);
        let place = Place::alone(Member { node: HERE, core }, LIFE.0, 1);
        let mut among = Self {
            session: Session::new(place, Seed(1)),
            client: ConnectId {
                core,
                slot: 1,
                generation: 0,
            },
            said: Vec::new(),
            row: Row::of(OWNER),
            epoch: Epoch {
                generation: 0,
                number: 1,
            },
            life: LIFE,
            now: NOW,
        };
        let (table, mut out) = (among.table(), Vec::new());
        among.session.join(NOW, Seed(2), table, &mut out);
        among.hear(Event::Opened {
            connect_id: among.client,
            stamp: 9,
            peer: ([10, 0, 0, 1], 4000).into(),
            local: ([10, 0, 0, 100], 9600).into(),
        });
        among.ask(Request::Subscriber {
            declared: declared("s", "sub", 1, ZONE),
            scope: Scope::DataCenter,
            takes_packed: false,
            registers: true,
        });
        among.ask(Request::Publisher {
            declared: declared("s", ID, 1, ZONE),
            boxes: Some(Boxes::from_utf16([[b'x'.into()].as_slice()])),
        });
        among
    }

    fn table(&self) -> Arc<Table> {
        let node = |id| Node {
            id,
            incarnation: self.life,
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            remembers: true,
        };
        let session = |node| SessionNode {
            node,
            incarnation: self.life,
        };
        let all = [HERE, OWNER, NEXT];
        let rows = vec![self.row.clone(); 2];
        Arc::new(Table::new(
            self.epoch,
            all.map(node).into(),
            all.map(session).into(),
            rows,
        ))
    }

    fn ask(&mut self, request: Request) {
        self.hear(asked(self.client, request));
    }

    fn hear(&mut self, event: Event) {
        let mut out = Vec::new();
        self.session.handle(self.now, event, &mut out);
        self.session.handle_timeout(self.now, &mut out);
        self.said.extend(out.into_iter().filter_map(|effect| {
            let Effect::ToNode { node, parcel } = effect else {
                return None;
            };
            Some((node, parcel.content))
        }));
    }

    /// Advances the time, and runs only the session's own timers.
    fn pass(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        while let Some(due) = self.session.next_timeout().filter(|due| *due <= end) {
            self.now.monotonic = due.max(self.now.monotonic);
            self.session.handle_timeout(self.now, &mut Vec::new());
        }
        self.now.monotonic = end;
    }

    /// Delivers a message from the owner.
    fn answer(&mut self, message: ToSession) {
        let parcel = Parcel {
            incarnation: self.life,
            epoch: self.epoch,
            counter: self.row.counter,
            slot: self.table().slot_of(&service("s")),
            content: Content::ToSession(message),
        };
        self.hear(Event::FromNode {
            node: self.row.owner,
            parcel: Box::new(parcel),
        });
    }

    /// The latest change of the publisher that was sent to the owner.
    fn put(&self) -> (Token, Arc<Publisher>) {
        let mut said = self.said.iter().rev();
        let put = said.find_map(|(_, content)| match content {
            Content::ToData(ToData::Put {
                token, publisher, ..
            }) => Some((*token, Arc::clone(publisher))),
            _ => None,
        });
        put.expect("the owner was told")
    }

    fn confirm(&mut self) {
        let (token, _) = self.put();
        self.answer(ToSession::Done {
            token,
            refused: None,
        });
    }

    /// The publisher appears in the view, and then disappears.
    fn lose(&mut self) {
        let (_, publisher) = self.put();
        let [shown, gone] = [7, 8].map(DatumVersion::new);
        self.answer(ToSession::Snapshot {
            data_info_id: service("s"),
            version: shown,
            publishers: vec![publisher],
        });
        self.answer(ToSession::Notice {
            data_info_id: service("s"),
            from: shown,
            to: gone,
            changes: [Change::Removed(RegisterId::new(ID))].into(),
        });
    }

    /// Moves the slot to another node with a complete handover.
    fn give_to_next(&mut self, from: Option<NodeId>) {
        self.row.owner = NEXT;
        self.row.counter = self.row.counter.next();
        self.row.is_complete = false;
        self.row.from = from;
        self.follow();
    }

    fn follow(&mut self) {
        self.epoch = self.epoch.next();
        let table = self.table();
        self.hear(Event::Table(table));
    }

    /// Moves the slot to another node, and returns the resync that it receives.
    fn declared_to_next(&mut self) -> Declare {
        self.give_to_next(None);
        self.take_declared().expect("it has a claim")
    }

    /// Takes the resync that was sent to the next owner, if any.
    fn take_declared(&mut self) -> Option<Declare> {
        let of_slot = |(node, content): (NodeId, Content)| match content {
            Content::Declare(declare) if node == NEXT => Some(declare),
            _ => None,
        };
        let declares = std::mem::take(&mut self.said).into_iter();
        let mut declares = declares.filter_map(of_slot);
        declares.find(|declare| !declare.claims.is_empty())
    }
}

#[test]
fn what_was_taken_back_elsewhere_is_told_to_the_next_owner() {
    let mut among = Among::publishing();
    among.confirm();
    among.lose();

    let declare = among.declared_to_next();

    let [(_, claim)] = &*declare.claims else {
        panic!("{declare:?}");
    };
    let [(data_info_id, register_id, removed)] = &*declare.removed else {
        panic!("{declare:?}");
    };
    assert_eq!(
        (data_info_id, register_id),
        (&service("s"), &claim.register_id)
    );
    assert!(removed.forbids_late(claim.order));
    assert!(!removed.forbids_version_of(claim.order));
}

#[test]
fn a_removal_is_forgotten_in_time_although_no_other_follows() {
    let mut among = Among::publishing();
    among.confirm();
    among.lose();

    among.pass(limits::TOMBSTONE_KEPT - limits::DIGESTS_EVERY);
    assert!(among.session.gauge().memory_removals > 0);

    among.pass(2 * limits::DIGESTS_EVERY);
    assert_eq!(among.session.gauge().memory_removals, 0);
    assert_eq!(among.declared_to_next().removed, []);
}

#[test]
fn an_owner_that_is_handed_everything_is_told_what_clients_publish_if_that_ends_early() {
    let mut among = Among::publishing();
    among.confirm();

    among.give_to_next(Some(OWNER));
    assert_eq!(among.take_declared(), None);

    among.row.from = None;
    among.follow();
    assert!(among.take_declared().is_some());
}

#[test]
fn what_the_owner_has_not_confirmed_may_come_after_what_was_taken_back() {
    let mut among = Among::publishing();
    among.lose();
    among.confirm();

    assert_eq!(among.declared_to_next().removed, []);
}

#[test]
fn what_was_confirmed_to_a_former_life_of_the_session_proves_nothing() {
    let mut among = Among::publishing();
    among.confirm();
    among.life = Incarnation(8);
    among.session.live_anew(among.life);
    among.follow();
    among.lose();

    assert_eq!(among.declared_to_next().removed, []);
}

#[test]
fn a_table_with_another_slot_count_is_ignored() {
    let mut among = Among::publishing();
    let table = among.table();
    let larger = Table::new(
        table.epoch().next(),
        table.nodes().to_vec(),
        Vec::new(),
        vec![Row::of(NEXT); 128],
    );

    among.hear(Event::Table(Arc::new(larger)));

    among.said.clear();
    among.ask(Request::Publisher {
        declared: declared("s", ID, 2, ZONE),
        boxes: Some(["y"].into_iter().collect()),
    });
    assert!(matches!(among.said[..], [(OWNER, Content::ToData(_))]));
}

#[test]
fn a_publisher_larger_than_a_journal_record_is_refused() {
    let mut among = Among::publishing();
    among.said.clear();
    let text = "x".repeat(limits::PUBLISHER_BYTES_MAX);

    among.ask(Request::Publisher {
        declared: declared("s", "large", 1, ZONE),
        boxes: Some([&*text].into_iter().collect()),
    });

    assert!(among.said.is_empty());
    assert_eq!(among.session.gauge().refused_list_bytes, 1);
}
