//! What a single node still does when its memory budget or a list is full.

use rollcall_protocol::model::names::ConnectId;
use rollcall_protocol::support::budget::MemoryBudget;

use super::node::{TestSessionNode, ZONE};
use crate::session::options::SessionOptions;
use crate::session::response::ClientResponse;

fn is_accepted(node: &TestSessionNode) -> bool {
    !matches!(node.last_response(), ClientResponse::Refused(_))
}

fn limited(budget: usize, list_bytes_max: usize) -> TestSessionNode {
    let options = SessionOptions { memory: MemoryBudget::new(budget), ..SessionOptions::default() };
    TestSessionNode::with_list_limit(1, &options, list_bytes_max)
}

/// Grows a publisher until not one more byte fits.
fn fill(node: &mut TestSessionNode, client: ConnectId) {
    let mut bytes = 0;
    for (version, step) in (1..).zip((0..18).rev().map(|it| 1 << it)) {
        node.publish_as("filler", ZONE, client, "s", version, &"x".repeat(bytes + step));
        bytes += step * usize::from(is_accepted(node));
    }
}

#[test]
fn a_change_of_health_needs_no_room_and_makes_none() {
    for (budget, list_bytes_max) in [(20_000, usize::MAX), (usize::MAX, 20_000)] {
        // The header of a string grows at 32 and at 1,024 characters.
        for padding in [10, 500, 1_010] {
            let mut node = limited(budget, list_bytes_max);
            let (client, text) = (node.open(0), format!("a:1?k={}", "v".repeat(padding)));
            node.publish(client, "s", 1, &text);
            fill(&mut node, client);

            let (mark, as_long) = ("&nacos.healthy=false", "&other.setting=false");
            let steps = [
                (mark, true),
                ("", true),
                (as_long, false),
                (mark, true),
                (as_long, false),
                (&mark.repeat(30), false),
            ];
            for (version, (suffix, fits)) in (2..).zip(steps) {
                node.publish(client, "s", version, &format!("{text}{suffix}"));
                assert_eq!(is_accepted(&node), fits, "{budget} {padding} {version}");
            }
        }
    }
}

#[test]
fn subscribers_have_half_a_budget_whatever_publishers_take() {
    let mut node = limited(100_000, usize::MAX);
    let client = node.open(0);
    fill(&mut node, client);

    let accepted = (0..100).take_while(|number| {
        node.subscribe(client, &number.to_string(), "subscriber");
        is_accepted(&node)
    });

    assert_eq!(accepted.count(), 20);
}
