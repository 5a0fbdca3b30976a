//! The check that lets a batch skip its unchanged instances.

use super::*;
use crate::cluster::exchange::{Denial, OwnerLimit};
use crate::history::Cause;
use crate::session::core_message::BatchRole;

fn asks_owner(fixture: &mut ClusterFixture, text: &str) -> bool {
    let boxes = Boxes::from_text(text);
    let role = BatchRole::Check(Box::new([(RegisterId::new(ID), boxes.clone())]));
    let info = registration_info("s", ID, 1, ZONE);
    fixture.request(ClientRequest::BatchPart(info, Box::new((boxes, role))));
    fixture.put().0.has(Token::PARTIAL)
}

#[test]
fn only_a_confirmed_instance_with_the_same_text_can_be_skipped() {
    let mut fixture = ClusterFixture::publishing();
    assert!(!asks_owner(&mut fixture, "x"));

    fixture.confirm();

    assert!(!asks_owner(&mut fixture, "y"));
    assert!(asks_owner(&mut fixture, "x"));
}

#[test]
fn a_refused_or_removed_instance_cannot_be_skipped() {
    let mut hidden = ClusterFixture::publishing();
    let (token, claim) = hidden.put();
    let refused = Some(Denial::Removed(claim.precedence.lowest_superseding()));
    hidden.reply(ToSession::Done { token, refused });
    assert!(!asks_owner(&mut hidden, "x"));

    let mut removed = ClusterFixture::publishing();
    removed.confirm();
    removed.request(ClientRequest::Withdraw(registration_info("s", ID, 1, ZONE), Cause::Operator));
    assert!(!asks_owner(&mut removed, "x"));
}

fn add_instance(fixture: &mut ClusterFixture) {
    let part = Box::new((Boxes::from_text("y"), BatchRole::Addition));
    fixture.request(ClientRequest::BatchPart(registration_info("s", "added", 1, ZONE), part));
}

#[test]
fn a_check_takes_one_message_and_passes_only_if_the_same_owner_lists_every_claim() {
    // An owner with release 0.6.0 reports no claims.
    let cases = [
        (Some(2), OWNER, BatchRole::PASSED_VERSION),
        (Some(1), OWNER, 1),
        (None, OWNER, 1),
        (Some(2), NEXT, 1),
    ];
    for (listed, owner, version) in cases {
        let mut fixture = ClusterFixture::publishing();
        let (_, first) = fixture.put();
        fixture.confirm();
        add_instance(&mut fixture);
        let claims = [first, fixture.put().1];
        fixture.confirm();
        fixture.sent.clear();
        fixture.answered = None;

        assert!(asks_owner(&mut fixture, "x"));
        assert_eq!(fixture.sent.len(), 1);
        if owner == NEXT {
            fixture.hand_over(None);
        }
        let (sent, _) = fixture.put();
        let token = listed.map_or(sent, |count| sent.with_listed(claims.iter().take(count)));
        fixture.reply(ToSession::Done { token, refused: None });

        assert_eq!(fixture.answered, Some(version), "{listed:?} at {owner:?}");
    }
}

#[test]
fn the_checksum_never_changes_the_index_of_a_token() {
    let claims = [ClusterFixture::publishing().put().1];
    for (index, has_room) in [(0xffff, true), (0x1_0000, false)] {
        let marked = Token(index | Token::PARTIAL).with_listed(claims.iter());

        assert_eq!(marked.has(Token::ALL_LISTED), has_room);
        assert_eq!(marked.without_batch_marks(), Token(index));
    }
}

#[test]
fn an_addition_that_is_retried_after_a_timeout_still_needs_free_room() {
    let mut fixture = ClusterFixture::publishing();
    fixture.confirm();
    add_instance(&mut fixture);
    let (token, _) = fixture.put();
    fixture.advance(2 * limits::REGISTRATION_RESPONSE_TIMEOUT);
    let refused = Some(Denial::NoRoom(OwnerLimit::List { bytes_max: 1 }));
    fixture.reply(ToSession::Done { token, refused });
    fixture.sent.clear();

    fixture.hand_over(None);

    assert!(fixture.put().0.has(Token::PARTIAL));
}
