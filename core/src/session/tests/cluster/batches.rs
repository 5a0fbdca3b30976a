//! A batch is one message to the owner, and enters the ledger only after the verdict.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use rollcall_cluster::digest::ClaimDigest;
use rollcall_cluster::exchange::{Batch, BatchVerdict, OwnerLimit};
use rollcall_cluster::history::Cause;
use rollcall_protocol::model::clients::ClientSelector;

use super::*;
use crate::access::tests::{guard, key};
use crate::access::{BoltPrincipals, Guard, KeyChange, Revocation};
use crate::session::ClosedBy;
use crate::session::request::{BatchInstance, BatchRequest};

const STORED: Result<(), RefusalReason> = Ok(());
const REFUSED: BatchVerdict = BatchVerdict::Refused(OwnerLimit::Zones);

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

    /// The single changes that were sent: `+id` for a registration and `-id` for a removal.
    fn changes(&self) -> Vec<String> {
        let changes = self.requests().into_iter().filter_map(|request| match request {
            ToData::Put { publisher, .. } => Some(format!("+{}", publisher.register_id)),
            ToData::Remove { register_id, removal, .. } => {
                let sign = if removal.successor.is_some() { '+' } else { '-' };
                Some(format!("{sign}{register_id}"))
            }
            _ => None,
        });
        changes.collect()
    }

    fn close_client(&mut self, closed_by: ClosedBy) {
        self.handle(Event::Closed { connect_id: self.client, closed_by });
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

    fixture.row.is_clean_takeover = false;
    fixture.hand_over(None);
    let (second, _) = fixture.batch();
    let resync = fixture.take_resync().expect("it has claims");
    fixture.decide(first, BatchVerdict::Refused(OwnerLimit::Zones));

    let ids = Vec::from_iter(resync.claims.iter().map(|(_, claim)| claim.register_id.clone()));
    assert_eq!(ids, ["a", "b"].map(RegisterId::new));
    assert_ne!(second, first);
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

#[test]
fn a_close_with_a_grace_period_keeps_the_instances_that_the_verdict_leaves() {
    let cases = [(REFUSED, vec![], vec![ID]), (accepted(None), vec!["-pub"], vec!["a", "b"])];
    for (verdict, changes, kept) in cases {
        let (mut fixture, _) = ClusterFixture::with_instance();
        fixture.send_batch(&[("a", "y"), ("b", "y")], &[ID]);

        fixture.close_client(ClosedBy::Server);
        fixture.decide(fixture.batch().0, verdict);

        assert_eq!(fixture.changes(), changes);
        assert_eq!(fixture.resynced_ids(), Vec::from_iter(kept.into_iter().map(RegisterId::new)));
    }
}

#[test]
fn the_first_batch_of_a_closed_connection_stays_for_the_grace_period_also_on_an_isolated_node() {
    let (mut fixture, _) = ClusterFixture::with_instance();
    fixture.request(ClientRequest::Withdraw(registration_info("s", ID, 1, ZONE), Cause::Operator));
    fixture.send_batch(&[("a", "y"), ("b", "y")], &[]);
    fixture.session.set_unreachable(fixture.now, &[NEXT], &mut Vec::new());

    fixture.close_client(ClosedBy::Redirect);
    fixture.decide(fixture.batch().0, accepted(None));

    assert_ne!(fixture.session.refresh_stats().published_bytes, 0);
    fixture.session.set_unreachable(fixture.now, &[], &mut Vec::new());
    fixture.advance(Duration::from_secs(600));
    assert_eq!(fixture.session.refresh_stats().published_bytes, 0);
}

#[test]
fn a_batch_whose_instances_end_before_the_verdict_is_removed_and_never_sent_in_parts() {
    let endings: [fn(&mut ClusterFixture); 4] = [
        |fixture| {
            let clients = ClientSelector::by_connections([SocketAddr::from(([10, 0, 0, 1], 4000))]);
            let mut out = Vec::new();
            fixture.session.drop_clients(fixture.now, &clients, &mut out);
            fixture.sent.extend(out.into_iter().filter_map(|effect| match effect {
                Effect::ToNode { node, message } => Some((node, message.content)),
                _ => None,
            }));
        },
        |fixture| {
            let after = guard(&[("other", key(&["*"], &["*"], 1))]);
            fixture.close_client(ClosedBy::Server);
            fixture.handle(Event::KeysChanged(Arc::new(Revocation {
                change: KeyChange { before: Guard::default(), after },
                principals: BoltPrincipals::default(),
                spared: BTreeSet::new(),
            })));
        },
        |fixture| fixture.close_client(ClosedBy::Client),
        |fixture| {
            for id in [ID, "a", "b"] {
                let info = registration_info("s", id, 1, ZONE);
                fixture.request(ClientRequest::Withdraw(info, Cause::Revoked));
            }
        },
    ];
    for end in endings {
        let cases = [(REFUSED, vec!["-pub"]), (accepted(None), vec!["-pub", "-a", "-b"])];
        for (verdict, changes) in cases {
            let (mut fixture, _) = ClusterFixture::with_instance();
            fixture.send_batch(&[("a", "y"), ("b", "y")], &[ID]);

            end(&mut fixture);
            assert_eq!(fixture.changes(), ["-pub"]);
            fixture.decide(fixture.batch().0, verdict);

            assert_eq!(fixture.changes(), changes);
            assert_eq!(fixture.session.refresh_stats().publishers, 0);
        }
    }
}

#[test]
fn a_close_removes_the_instance_that_a_batch_keeps_or_changes_with_either_verdict() {
    for text in ["x", "y"] {
        for verdict in [REFUSED, accepted(None)] {
            let (mut fixture, _) = ClusterFixture::with_instance();
            fixture.send_batch(&[(ID, text), ("a", "y")], &[]);

            fixture.close_client(ClosedBy::Client);
            fixture.decide(fixture.batch().0, verdict);

            let changes = fixture.changes();
            assert!(changes.iter().any(|it| it == "-pub"), "{changes:?}");
            assert!(changes.iter().all(|it| it.starts_with('-')), "{changes:?}");
            assert_eq!(fixture.session.refresh_stats().published_bytes, 0);
        }
    }
}
