//! A batch is one message to the owner, and enters the ledger only after the verdict.

use super::*;
use crate::cluster::digest::ClaimDigest;
use crate::cluster::exchange::{Batch, BatchVerdict, OwnerLimit};
use crate::history::Cause;
use crate::session::ClosedBy;
use crate::session::request::{BatchInstance, BatchRequest};

const STORED: Result<GatewayOutcome, RefusalReason> = Ok(GatewayOutcome::BatchStored);

impl ClusterFixture {
    /// The client has the confirmed instance `ID` with the text `x`. Also returns that claim.
    fn with_instance() -> (Self, Arc<Publisher>) {
        let mut fixture = Self::publishing();
        let (_, claim) = fixture.put();
        fixture.confirm();
        (fixture, claim)
    }

    /// Forgets the earlier messages, and sends a batch of ids with their texts.
    fn send_batch(&mut self, instances: &[(&str, &str)], dropped: &[&str]) {
        let instances = Vec::from_iter(instances.iter().map(|&(id, text)| BatchInstance {
            register_id: RegisterId::new(id),
            zone: ZONE.into(),
            boxes: Boxes::from_text(text),
        }));
        let dropped =
            Vec::from_iter(dropped.iter().map(|id| (RegisterId::new(id), Cause::Deregistered)));
        self.sent.clear();
        let batch = Box::new(BatchRequest { instances, dropped });
        self.request(ClientRequest::Batch(registration_info("s", ID, 1, ZONE), batch));
    }

    fn batch(&self) -> (Token, Batch) {
        let batch = self.sent.iter().rev().find_map(|(_, content)| match content {
            PeerPayload::ToData(ToData::Batch { token, batch, .. }) => {
                Some((*token, (**batch).clone()))
            }
            _ => None,
        });
        batch.expect("a batch was sent")
    }

    fn decide(&mut self, token: Token, verdict: BatchVerdict) {
        let verdict = Box::new(verdict);
        self.reply(ToSession::BatchDone { data_info_id: service("s"), token, verdict });
    }

    fn requests(&self) -> Vec<&ToData> {
        let requests = self.sent.iter().filter_map(|(_, content)| match content {
            PeerPayload::ToData(request) => Some(request),
            _ => None,
        });
        requests.collect()
    }

    fn resynced_ids(&mut self) -> Vec<RegisterId> {
        self.resync_to_next().claims.iter().map(|(_, claim)| claim.register_id.clone()).collect()
    }
}

fn accepted(listed: Option<ClaimDigest>) -> BatchVerdict {
    BatchVerdict::Accepted { hidden: Vec::new(), listed }
}

#[test]
fn a_batch_takes_one_message_without_its_unchanged_instances() {
    let (mut fixture, kept) = ClusterFixture::with_instance();

    fixture.send_batch(&[(ID, "x"), ("a", "y"), ("b", "y")], &[]);
    let (token, batch) = fixture.batch();
    let listed = batch.stored.iter().chain([&kept]).map(Arc::as_ref).collect();
    fixture.decide(token, accepted(Some(listed)));

    assert_eq!((batch.stored.len(), batch.keeps_others), (2, true));
    assert_eq!(fixture.requests().len(), 1);
    assert_eq!(fixture.outcomes, [STORED]);
}

#[test]
fn an_unchanged_instance_is_repeated_unless_the_owner_lists_it() {
    for listed in [None, Some(ClaimDigest::default())] {
        let (mut fixture, _) = ClusterFixture::with_instance();
        fixture.send_batch(&[(ID, "x"), ("a", "y")], &[]);

        fixture.decide(fixture.batch().0, accepted(listed));

        assert_eq!(fixture.put().1.register_id, RegisterId::new(ID));
        assert_eq!(fixture.outcomes, []);
        fixture.confirm();
        assert_eq!(fixture.outcomes, [STORED]);
    }
}

#[test]
fn only_a_confirmed_instance_with_the_same_text_is_omitted() {
    let (changed, _) = ClusterFixture::with_instance();
    let (mut removed, _) = ClusterFixture::with_instance();
    removed.request(ClientRequest::Withdraw(registration_info("s", ID, 1, ZONE), Cause::Operator));

    for (mut fixture, text) in [(ClusterFixture::publishing(), "x"), (changed, "y"), (removed, "x")]
    {
        fixture.send_batch(&[(ID, text)], &[]);

        assert_eq!(fixture.batch().1.stored.len(), 1);
    }
}

#[test]
fn a_refused_batch_has_nothing_to_undo() {
    let (mut fixture, _) = ClusterFixture::with_instance();
    let bytes = fixture.session.refresh_stats().published_bytes;
    fixture.send_batch(&[("a", "y"), ("b", "y")], &[ID]);

    fixture.decide(fixture.batch().0, BatchVerdict::Refused(OwnerLimit::Zones));

    assert_eq!(fixture.outcomes, [Err(RefusalReason::TooManyZones)]);
    assert_eq!(fixture.requests().len(), 1);
    assert_eq!(fixture.session.refresh_stats().published_bytes, bytes);
    assert_eq!(fixture.resynced_ids(), [RegisterId::new(ID)]);
}

#[test]
fn a_resync_has_a_proposed_batch_whole_and_outdates_its_refusal() {
    let (mut fixture, _) = ClusterFixture::with_instance();
    fixture.send_batch(&[("a", "y"), ("b", "y")], &[ID]);
    let (first, _) = fixture.batch();

    assert_eq!(fixture.resynced_ids(), ["a", "b"].map(RegisterId::new));
    fixture.decide(first, BatchVerdict::Refused(OwnerLimit::Zones));

    assert_eq!(fixture.outcomes, []);
}

#[test]
fn a_digest_counts_a_proposed_batch_as_accepted() {
    let (mut fixture, _) = ClusterFixture::with_instance();
    fixture.send_batch(&[("a", "y"), ("b", "y")], &[ID]);
    let expected: ClaimDigest = fixture.batch().1.stored.iter().map(Arc::as_ref).collect();

    fixture.hand_over(Some(OWNER));

    let slot = fixture.table().slot_of(&service("s"));
    assert!(fixture.sent.iter().any(
        |(_, content)| matches!(content, PeerPayload::Digests(digests) if digests.get(slot) == expected)
    ));
}

#[test]
fn a_batch_that_times_out_stays_with_the_session() {
    let (mut fixture, _) = ClusterFixture::with_instance();
    fixture.send_batch(&[("a", "y"), ("b", "y")], &[ID]);

    fixture.advance(limits::REGISTRATION_RESPONSE_TIMEOUT);

    assert_eq!(fixture.session.refresh_stats().refused_unconfirmed, 1);
    assert_eq!(fixture.resynced_ids(), ["a", "b"].map(RegisterId::new));
}

#[test]
fn the_close_of_its_connection_removes_a_proposed_batch() {
    let (mut fixture, _) = ClusterFixture::with_instance();
    fixture.send_batch(&[(ID, "x"), ("a", "y")], &[]);

    fixture.handle(Event::Closed { connect_id: fixture.client, closed_by: ClosedBy::Client });

    let requests = fixture.requests();
    assert_eq!(requests.iter().filter(|it| matches!(it, ToData::Remove { .. })).count(), 2);
    assert_eq!(fixture.session.refresh_stats().published_bytes, 0);
}

#[test]
fn the_close_of_an_older_connection_waits_for_the_verdict_on_the_newer_one() {
    for is_accepted in [true, false] {
        let (mut fixture, _) = ClusterFixture::with_instance();
        let (older, address) = (fixture.client, ([10, 0, 0, 1], 4001).into());
        fixture.client.slot += 1;
        let connect_id = fixture.client;
        fixture.handle(Event::Opened { connect_id, stamp: 10, peer: address, local: address });
        fixture.send_batch(&[(ID, "x"), ("a", "y")], &[]);

        fixture.handle(Event::Closed { connect_id: older, closed_by: ClosedBy::Client });
        assert!(!fixture.requests().iter().any(|it| matches!(it, ToData::Remove { .. })));
        let refused = BatchVerdict::Refused(OwnerLimit::Zones);
        fixture.decide(fixture.batch().0, if is_accepted { accepted(None) } else { refused });

        let Some(ToData::Remove { removal, .. }) = fixture.requests().pop() else {
            panic!("the removal follows the verdict");
        };
        assert_eq!(removal.successor.is_some(), is_accepted);
    }
}
