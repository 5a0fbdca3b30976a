//! Connections claim one id while the owner's answers are on their way.

use super::node::TestSessionNode;
use crate::limits;
use crate::session::response::ClientResponse;
use crate::session::{ClosedBy, RefusalReason, SessionOptions};

const STEPS: u32 = 4;

/// Each step makes one of two connections publish a short or an oversized text, or close. The
/// owner's answers are lost from step `lost_from` on, until the changes are resent.
fn check_series(series: usize, lost_from: u32) {
    let mut node = TestSessionNode::with_list_limit(1, &SessionOptions::default(), 2_000);
    let clients = [node.open(0), node.open(0)];
    let (mut is_open, mut sent) = ([true; 2], Vec::new());
    for step in 0..STEPS {
        node.drops_owner_replies = step >= lost_from;
        let choice = series / 6_usize.pow(step) % 6;
        let (client, version) = (choice % 2, i64::from(step) + 1);
        if choice >= 4 && std::mem::take(&mut is_open[client]) {
            node.close(clients[client], ClosedBy::Client);
        } else if is_open[client] {
            let text = step.to_string().repeat(if choice < 2 { 1 } else { 3_000 });
            node.publish(clients[client], "s", version, &text);
            sent.push((client, version, text));
        }
    }
    node.drops_owner_replies = false;
    node.advance(2 * limits::REGISTRATION_RESPONSE_TIMEOUT);

    let mut has_hidden_claim = false;
    for (_, response) in &node.responses {
        if let ClientResponse::Refused(refused) = response {
            has_hidden_claim |= matches!(refused.refusal, RefusalReason::Superseded { .. });
            sent.retain(|it| {
                it.1 != refused.version || refused.refusal == RefusalReason::Unconfirmed
            });
        }
    }
    sent.retain(|it| is_open[it.0]);
    let (stored, case) = (node.stored("s"), format!("series {series}, lost from {lost_from}"));
    assert!(stored.iter().all(|text| sent.iter().any(|it| it.2 == *text)), "{case}");
    assert!(has_hidden_claim || (node.stats().publishers == 0) == sent.is_empty(), "{case}");
    // A close leaves a tombstone above the lower versions.
    if is_open == [true; 2] {
        assert_eq!(stored, Vec::from_iter(sent.pop().map(|it| it.2)), "{case}");
    }
}

#[test]
fn a_refused_claim_is_forgotten_and_the_accepted_ones_stay() {
    for lost_from in 0..=STEPS {
        (0..6_usize.pow(STEPS)).for_each(|series| check_series(series, lost_from));
    }
}
