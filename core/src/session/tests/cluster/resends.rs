//! What a session sends again, and when: after a reconnect or at the owner's request, but not
//! because a link is slow.

use rollcall_cluster::exchange::{Denial, OwnerLimit};
use rollcall_cluster::slots::Slot;

use super::*;
use crate::session::response::ClientResponse;

impl ClusterFixture {
    /// Runs the timers for a while, and returns the requests that they have sent.
    fn resent_within(&mut self, time: Duration) -> Vec<&'static str> {
        self.sent.clear();
        let end = self.now.monotonic + time;
        while self.now.monotonic < end {
            self.now.monotonic = self.now.monotonic + limits::RESEND_AFTER;
            self.handle(Event::Table(self.table()));
        }
        self.stream_to(OWNER)
    }

    fn slot(&self) -> Slot {
        self.table().slot_of(&service("s"))
    }

    fn message(&self, content: PeerPayload) -> Event {
        let message = Box::new(PeerMessage {
            incarnation: self.incarnation,
            table_version: self.epoch,
            epoch: self.row.epoch,
            slot: self.slot(),
            content,
        });
        Event::FromNode { node: OWNER, message }
    }

    /// Changes the publisher twice, answers only the last change, and returns the responses.
    fn answer_merged(&mut self, refused: Option<Denial>) -> Vec<ClientResponse> {
        for version in [2, 3] {
            self.request(ClientRequest::Publisher {
                info: registration_info("s", ID, version, ZONE),
                boxes: Some(["y"].into_iter().collect()),
            });
        }
        let (token, mut out) = (self.put().0, Vec::new());
        let done = self.message(PeerPayload::ToSession(ToSession::Done { token, refused }));
        self.session.handle(self.now, done, &mut out);
        let responses = out.into_iter().filter_map(|effect| match effect {
            Effect::Response { response, .. } => Some(response),
            _ => None,
        });
        responses.collect()
    }
}

#[test]
fn no_request_is_repeated_while_its_link_is_up() {
    let mut fixture = ClusterFixture::publishing();

    assert!(fixture.resent_within(Duration::from_secs(80)).is_empty());
}

#[test]
fn an_unanswered_request_is_repeated_late() {
    let mut fixture = ClusterFixture::publishing();

    let early = limits::PEER_RESEND_AFTER - limits::RESEND_AFTER;
    assert!(fixture.resent_within(early).is_empty());
    assert_eq!(fixture.resent_within(4 * limits::RESEND_AFTER), ["put", "interest"]);
}

#[test]
fn a_resync_request_repeats_the_unanswered_requests_once() {
    let mut fixture = ClusterFixture::publishing();
    fixture.sent.clear();

    fixture.handle(fixture.message(PeerPayload::ResyncRequest));

    assert_eq!(fixture.stream_to(OWNER), ["resync", "put"]);
    assert_eq!(fixture.resent_within(Duration::from_secs(20)), ["interest"]);
}

#[test]
fn a_link_from_the_owner_restarts_only_its_own_slots_and_needs_no_resync() {
    let mut fixture = ClusterFixture::publishing();
    fixture.row.is_complete = true;
    fixture.epoch = fixture.epoch.next();
    let table = fixture.table();
    let mut nodes = table.nodes().to_vec();
    nodes.iter_mut().for_each(|node| node.weight = 2);
    let (sessions, rows) = (table.sessions().to_vec(), vec![fixture.row.clone(); 2]);
    fixture.handle(Event::Table(Arc::new(SlotTable::new(fixture.epoch, nodes, sessions, rows))));
    let carrier = fixture.slot().core(2);
    fixture.sent.clear();

    let core = CoreId(1 - carrier.0);
    fixture.handle(Event::LinkedFrom(NodeCore { node: OWNER, core }));
    assert!(fixture.stream_to(OWNER).is_empty());

    fixture.handle(Event::LinkedFrom(NodeCore { node: OWNER, core: carrier }));
    assert_eq!(fixture.stream_to(OWNER), ["digest", "put", "interest"]);
}

#[test]
fn the_confirmation_of_a_merged_registration_answers_all_its_requests_in_order() {
    let responses = ClusterFixture::publishing().answer_merged(None);

    let versions = responses.iter().map(|response| match response {
        ClientResponse::Registered { version, .. } => *version,
        other => panic!("{other:?}"),
    });
    assert_eq!(versions.collect::<Vec<_>>(), [1, 2, 3]);
}

#[test]
fn the_refusal_of_a_merged_registration_restores_the_last_confirmed_one() {
    let mut fixture = ClusterFixture::publishing();
    fixture.confirm();

    let responses = fixture.answer_merged(Some(Denial::NoRoom(OwnerLimit::Zones)));

    assert!(matches!(responses[..], [ClientResponse::Refused(_), ClientResponse::Refused(_)]));
    assert_eq!(fixture.resync_to_next().claims[0].1.precedence.version, 1);
}

#[test]
fn neither_of_two_refused_claims_to_one_id_is_sent_again() {
    let mut fixture = ClusterFixture::publishing();
    let (first_token, first) = fixture.put();
    let connect_id = ConnectId { slot: fixture.client.slot + 1, ..fixture.client };
    let (peer, local) = (([10, 0, 0, 1], 4001).into(), ([10, 0, 0, 100], 9600).into());
    fixture.handle(Event::Opened { connect_id, stamp: 10, peer, local });
    let (info, boxes) = (registration_info("s", ID, 1, ZONE), Some(first.boxes.clone()));
    fixture.handle(request_event(connect_id, ClientRequest::Publisher { info, boxes }));
    let (second_token, _) = fixture.put();
    fixture.sent.clear();

    for token in [first_token, second_token] {
        let refused = Some(Denial::NoRoom(OwnerLimit::Memory { limit: 1 }));
        fixture.reply(ToSession::Done { token, refused });
    }

    assert!(!fixture.stream_to(OWNER).contains(&"put"));
    assert_eq!(fixture.session.refresh_stats().publishers, 0);
}

#[test]
fn a_confirmed_registration_does_not_wake_its_core_for_a_resend() {
    let mut fixture = ClusterFixture::publishing();
    let (version, publishers) = (DatumVersion::new(7), Vec::new());
    fixture.reply(ToSession::Snapshot { data_info_id: service("s"), version, publishers });
    let resend_at = fixture.now.monotonic + limits::RESEND_AFTER;
    assert_eq!(fixture.session.next_timeout(), Some(resend_at));

    fixture.confirm();

    assert!(fixture.session.next_timeout().is_none_or(|at| at > resend_at));
}
