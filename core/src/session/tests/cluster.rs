//! A session in a cluster: what it sends to the new owner of a slot.

mod batches;
mod departures;
mod deregistrations;
mod reads;
mod resends;

use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::exchange::{DatumChange, ToData, ToSession, Token};
use rollcall_cluster::link::Roles;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::resync::Resync;
use rollcall_cluster::slots::{
    NodeState, SessionNode, SlotRow, SlotTable, SlotTableNode, TableVersion,
};
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{
    ConnectId, CoreId, Incarnation, NodeCore, NodeId, RegisterId, Scope,
};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

use super::node::{ZONE, registration_info, request_event, service};
use crate::limits;
use crate::session::request::ClientRequest;
use crate::session::response::ClientResponse;
use crate::session::{Effect, Event, RefusalReason, Session, SessionIdentity};

const HERE: NodeId = NodeId(1);
const OWNER: NodeId = NodeId(2);
const NEXT: NodeId = NodeId(3);
const INCARNATION: Incarnation = Incarnation(7);
const ID: &str = "pub";
const NOW: Now = Now { monotonic: Instant(1_000_000_000), wall_ms: 1_800_000_000_000 };

/// A session with one client, and all messages that it sent to owners.
struct ClusterFixture {
    session: Session,
    client: ConnectId,
    sent: Vec<(NodeId, PeerPayload)>,
    /// The version in the latest response that was no refusal.
    answered: Option<i64>,
    /// The responses to batches, and all refusals.
    outcomes: Vec<Result<(), RefusalReason>>,
    row: SlotRow,
    epoch: TableVersion,
    incarnation: Incarnation,
    now: Now,
}

impl ClusterFixture {
    /// The client subscribes to a service that another node owns, and publishes it.
    fn publishing() -> Self {
        Self::publishing_on(ConnectId { core: CoreId(0), slot: 1, generation: 0 })
    }

    fn publishing_on(client: ConnectId) -> Self {
        let core = CoreId(0);
        let identity = SessionIdentity::new(NodeCore { node: HERE, core }, INCARNATION.0, 1);
        let mut fixture = Self {
            session: Session::new(identity, Seed(1)),
            client,
            sent: Vec::new(),
            answered: None,
            outcomes: Vec::new(),
            row: SlotRow::owned_by(OWNER),
            epoch: TableVersion { generation: 0, number: 1 },
            incarnation: INCARNATION,
            now: NOW,
        };
        let (table, mut out) = (fixture.table(), Vec::new());
        fixture.session.join(NOW, Seed(2), table, &mut out);
        fixture.handle(Event::Opened {
            connect_id: fixture.client,
            stamp: 9,
            peer: ([10, 0, 0, 1], 4000).into(),
            local: ([10, 0, 0, 100], 9600).into(),
        });
        fixture.request(ClientRequest::Subscriber {
            info: registration_info("s", "sub", 1, ZONE),
            scope: Scope::DataCenter,
            compression: None,
            registers: true,
        });
        fixture.request(ClientRequest::Publisher {
            info: registration_info("s", ID, 1, ZONE),
            boxes: Some(Boxes::from_utf16([[b'x'.into()].as_slice()])),
        });
        fixture
    }

    fn table(&self) -> Arc<SlotTable> {
        let node = |id| SlotTableNode {
            id,
            incarnation: self.incarnation,
            roles: Roles::ALL,
            weight: 1,
            state: NodeState::Working,
            has_previous_data: true,
        };
        let session = |node| SessionNode { node, incarnation: self.incarnation };
        let all = [HERE, OWNER, NEXT];
        let rows = vec![self.row.clone(); 2];
        Arc::new(SlotTable::new(self.epoch, all.map(node).into(), all.map(session).into(), rows))
    }

    fn request(&mut self, request: ClientRequest) {
        self.handle(request_event(self.client, request));
    }

    fn handle(&mut self, event: Event) {
        let mut out = Vec::new();
        self.session.handle(self.now, event, &mut out);
        self.session.handle_timeout(self.now, &mut out);
        for effect in &out {
            let Effect::Response { response, .. } = effect else {
                continue;
            };
            match response {
                ClientResponse::Registered { version, .. } => self.answered = Some(*version),
                ClientResponse::BatchStored => self.outcomes.push(Ok(())),
                ClientResponse::Refused(refused) => {
                    self.outcomes.push(Err(refused.refusal.clone()))
                }
                _ => {}
            }
        }
        self.sent.extend(out.into_iter().filter_map(|effect| {
            let Effect::ToNode { node, message } = effect else {
                return None;
            };
            Some((node, message.content))
        }));
    }

    /// Advances the time, and runs only the session's own timers.
    fn advance(&mut self, time: Duration) {
        let end = self.now.monotonic + time;
        while let Some(due) = self.session.next_timeout().filter(|due| *due <= end) {
            self.now.monotonic = due.max(self.now.monotonic);
            self.session.handle_timeout(self.now, &mut Vec::new());
        }
        self.now.monotonic = end;
    }

    /// Delivers a message from the owner.
    fn reply(&mut self, message: ToSession) {
        let peer_message = PeerMessage {
            incarnation: self.incarnation,
            table_version: self.epoch,
            epoch: self.row.epoch,
            slot: self.table().slot_of(&service("s")),
            content: PeerPayload::ToSession(message),
        };
        self.handle(Event::FromNode { node: self.row.owner, message: Box::new(peer_message) });
    }

    /// The latest change of the publisher that was sent to the owner.
    fn put(&self) -> (Token, Arc<Publisher>) {
        let mut sent = self.sent.iter().rev();
        let put = sent.find_map(|(_, content)| match content {
            PeerPayload::ToData(ToData::Put { token, publisher, .. }) => {
                Some((*token, Arc::clone(publisher)))
            }
            _ => None,
        });
        put.expect("the owner was told")
    }

    fn confirm(&mut self) {
        let (token, _) = self.put();
        self.reply(ToSession::Done { token, refused: None });
    }

    /// The publisher appears in the view, and then disappears.
    fn lose(&mut self) {
        let (_, mut publisher) = self.put();
        // The view still names the holder from before the client moved to this session.
        Arc::make_mut(&mut publisher).holder.incarnation = 0;
        let [listed, gone] = [7, 8].map(DatumVersion::new);
        self.reply(ToSession::Snapshot {
            data_info_id: service("s"),
            version: listed,
            publishers: vec![publisher],
        });
        self.reply(ToSession::Notice {
            data_info_id: service("s"),
            from: listed,
            to: gone,
            changes: [DatumChange::Removed(RegisterId::new(ID))].into(),
        });
    }

    /// Moves the slot to another node with a complete handover.
    fn hand_over(&mut self, from: Option<NodeId>) {
        self.row.owner = NEXT;
        self.row.epoch = self.row.epoch.next();
        self.row.is_complete = false;
        self.row.handoff_from = from;
        self.follow();
    }

    fn follow(&mut self) {
        self.epoch = self.epoch.next();
        let table = self.table();
        self.handle(Event::Table(table));
    }

    /// Moves the slot to a node that has no copy, and returns the resync that it receives.
    fn resync_to_next(&mut self) -> Resync {
        self.row.is_clean_takeover = false;
        self.hand_over(None);
        self.take_resync().expect("it has a claim")
    }

    /// Takes the resync that was sent to the next owner, if any.
    fn take_resync(&mut self) -> Option<Resync> {
        let of_slot = |(node, content): (NodeId, PeerPayload)| match content {
            PeerPayload::Resync(resync) if node == NEXT => Some(resync),
            _ => None,
        };
        let resyncs = std::mem::take(&mut self.sent).into_iter();
        let mut resyncs = resyncs.filter_map(of_slot);
        resyncs.find(|resync| !resync.claims.is_empty())
    }

    /// The kinds of the messages about the service that were sent to `owner`, in order.
    fn stream_to(&self, owner: NodeId) -> Vec<&'static str> {
        let sent = self.sent.iter().filter(|(node, _)| *node == owner);
        let kinds = sent.filter_map(|(_, content)| match content {
            PeerPayload::Resync(resync) if !resync.claims.is_empty() => Some("resync"),
            PeerPayload::Digests(digests) if digests.first == digests.last => Some("digest"),
            PeerPayload::ToData(ToData::Put { .. }) => Some("put"),
            PeerPayload::ToData(ToData::Interest { .. }) => Some("interest"),
            _ => None,
        });
        kinds.collect()
    }
}

#[test]
fn a_removal_is_forgotten_in_time_although_no_other_follows() {
    let mut fixture = ClusterFixture::publishing();
    fixture.confirm();
    fixture.lose();

    fixture.advance(limits::TOMBSTONE_TTL - limits::DIGEST_INTERVAL);
    assert!(fixture.session.refresh_stats().memory_removals > 0);

    fixture.advance(2 * limits::DIGEST_INTERVAL);
    assert_eq!(fixture.session.refresh_stats().memory_removals, 0);
    assert_eq!(fixture.resync_to_next().removed, []);
}

#[test]
fn an_interrupted_handover_restarts_the_stream() {
    let mut fixture = ClusterFixture::publishing();
    fixture.confirm();

    fixture.hand_over(Some(OWNER));
    assert_eq!(fixture.stream_to(NEXT), ["digest", "interest"]);
    fixture.sent.clear();

    fixture.row.handoff_from = None;
    fixture.follow();
    assert_eq!(fixture.stream_to(NEXT), ["digest", "interest"]);
}

#[test]
fn an_unconfirmed_registration_may_follow_a_removal() {
    let mut fixture = ClusterFixture::publishing();
    fixture.lose();
    fixture.confirm();

    assert_eq!(fixture.resync_to_next().removed, []);
}

#[test]
fn a_confirmation_to_an_earlier_incarnation_proves_nothing() {
    let mut fixture = ClusterFixture::publishing();
    fixture.confirm();
    fixture.incarnation = Incarnation(8);
    fixture.session.set_incarnation(fixture.incarnation);
    fixture.follow();
    fixture.lose();

    assert_eq!(fixture.resync_to_next().removed, []);
}

#[test]
fn a_table_with_another_slot_count_is_ignored() {
    let mut fixture = ClusterFixture::publishing();
    let table = fixture.table();
    let larger = SlotTable::new(
        table.version().next(),
        table.nodes().to_vec(),
        Vec::new(),
        vec![SlotRow::owned_by(NEXT); 128],
    );

    fixture.handle(Event::Table(Arc::new(larger)));

    fixture.sent.clear();
    fixture.request(ClientRequest::Publisher {
        info: registration_info("s", ID, 2, ZONE),
        boxes: Some(["y"].into_iter().collect()),
    });
    assert!(matches!(fixture.sent[..], [(OWNER, PeerPayload::ToData(_))]));
}

#[test]
fn a_publisher_larger_than_a_journal_record_is_refused() {
    let mut fixture = ClusterFixture::publishing();
    fixture.sent.clear();
    let text = "x".repeat(limits::PUBLISHER_BYTES_MAX);

    fixture.request(ClientRequest::Publisher {
        info: registration_info("s", "large", 1, ZONE),
        boxes: Some([&*text].into_iter().collect()),
    });

    assert!(fixture.sent.is_empty());
    assert_eq!(fixture.session.refresh_stats().refused_list_bytes, 1);
}

/// A complete owner answers an interest at once. If the interest came first, subscribers would get
/// a list without the publishers of this session.
#[test]
fn after_a_reconnect_the_owner_gets_the_registrations_before_the_interests() {
    let mut fixture = ClusterFixture::publishing();
    fixture.sent.clear();

    fixture.handle(Event::Linked(OWNER));

    assert_eq!(fixture.stream_to(OWNER), ["resync", "put", "interest"]);
}

#[test]
fn a_new_owner_gets_the_registrations_before_the_interests() {
    for (is_clean, first) in [(false, "resync"), (true, "digest")] {
        let mut fixture = ClusterFixture::publishing();
        fixture.row.is_clean_takeover = is_clean;

        fixture.hand_over(None);

        assert_eq!(fixture.stream_to(NEXT), [first, "put", "interest"]);
    }
}

#[test]
fn nothing_is_sent_about_an_unused_slot_unless_its_owner_waits() {
    let mut fixture = ClusterFixture::publishing();
    let is_empty_resync = |it: &PeerPayload| *it == PeerPayload::Resync(Resync::default());
    fixture.confirm();
    fixture.sent.clear();

    fixture.hand_over(Some(OWNER));
    assert_eq!(fixture.sent.len(), 2, "a digest and an interest in the used slot");

    fixture.row.handoff_from = None;
    fixture.follow();
    assert!(fixture.sent.iter().any(|(_, it)| is_empty_resync(it)));
}
