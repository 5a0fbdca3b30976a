//! Deregistrations, and the claims that their tombstones hide.

use rollcall_cluster::exchange::Denial;
use rollcall_cluster::history::Cause;
use rollcall_protocol::model::publisher::Precedence;

use super::*;

#[test]
fn only_a_deregistration_hides_the_older_claim_of_another_node() {
    for cause in [Cause::Moved, Cause::HeartbeatTimeout, Cause::Deregistered] {
        let mut fixture = ClusterFixture::publishing();
        let (_, claim) = fixture.put();
        let older = Precedence {
            version: claim.precedence.version,
            timestamp: claim.precedence.timestamp - 1,
            stamp: claim.precedence.stamp - 1,
        };

        let info = registration_info("s", ID, 1, &claim.zone);
        fixture.request(ClientRequest::Withdraw(info, cause));

        let hides = fixture.sent.iter().find_map(|(_, sent)| match sent {
            PeerPayload::ToData(ToData::Remove { removal, .. }) => {
                Some(removal.precedence.supersedes_late(older))
            }
            _ => None,
        });
        assert_eq!(hides, Some(cause == Cause::Deregistered), "{cause:?}");
    }
}

#[test]
fn a_connected_grpc_instance_is_raised_above_a_tombstone_after_its_node_rejoins() {
    let (slot, generation) = (ConnectId::FIRST_VIRTUAL_SLOT, ConnectId::GRPC_GENERATION_BIT);
    let mut fixture =
        ClusterFixture::publishing_on(ConnectId { core: CoreId(0), slot, generation });
    fixture.confirm();
    fixture.sent.clear();
    let tombstone = Precedence::unversioned_at(NOW.wall_ms + 5_000);

    fixture.incarnation = Incarnation(8);
    fixture.session.set_incarnation(fixture.incarnation);
    fixture.follow();
    let is_put = |(_, it): &(_, _)| matches!(it, PeerPayload::ToData(ToData::Put { .. }));
    assert!(!fixture.sent.iter().any(is_put), "the connection may yet turn out to be closed");
    fixture.now.monotonic = fixture.now.monotonic + crate::limits::CATCH_UP_MAX;
    fixture.handle(Event::Writable(fixture.client));
    let ((token, claim), refused) = (fixture.put(), Some(Denial::Removed(tombstone)));
    assert!(tombstone.supersedes_late(claim.precedence));
    fixture.reply(ToSession::Done { token, refused });

    assert!(!tombstone.supersedes_late(fixture.put().1.precedence));
}

#[test]
fn a_late_resend_of_a_deregistration_spares_later_claims_unless_its_client_waits() {
    let slot = ConnectId::FIRST_VIRTUAL_SLOT;
    let dated = Precedence::unversioned_at(NOW.wall_ms);
    let cases = [
        (0, 1, Precedence::UNCLAIMED),
        (0, 3, dated),
        (ConnectId::GRPC_GENERATION_BIT, 3, Precedence::UNCLAIMED),
    ];
    for (generation, seconds, expected) in cases {
        let client = ConnectId { core: CoreId(0), slot, generation };
        let mut fixture = ClusterFixture::publishing_on(client);
        fixture.confirm();
        let info = registration_info("s", "elsewhere", 1, ZONE);
        fixture.request(ClientRequest::Withdraw(info, Cause::Deregistered));
        fixture.advance(Duration::from_secs(seconds));
        fixture.sent.clear();

        fixture.hand_over(None);

        let resent = fixture.sent.iter().find_map(|(_, sent)| match sent {
            PeerPayload::ToData(ToData::Remove { removal, .. }) => Some(removal.precedence),
            _ => None,
        });
        assert_eq!(resent, Some(expected), "{client:?} after {seconds} s");
    }
}
