//! Which registration wins, what the response is, and how limits are reported.

use std::time::Duration;

use rollcall_protocol::model::names::{DataInfoId, NodeCore, Scope};
use rollcall_protocol::support::budget::MemoryBudget;

use super::node::{TestSessionNode, ZONE, accepted, registration_info};
use crate::limits;
use crate::session::request::ClientRequest;
use crate::session::response::{ClientResponse, RegistrationKind};
use crate::session::{ClosedBy, RefusalReason, SessionOptions};

const LIST_BYTES_MAX: usize = 10_000;

fn refusal(answer: &ClientResponse) -> &RefusalReason {
    match answer {
        ClientResponse::Refused(refused) => &refused.refusal,
        other => panic!("{other:?} is no refusal"),
    }
}

#[test]
fn a_lower_version_of_another_connection_is_remembered_and_answered_with_success() {
    let mut node = TestSessionNode::new(1);
    let (client, other) = (node.open(0), node.open(0));
    node.publish(client, "s", 3, "three");

    node.publish(other, "s", 2, "two");

    assert_eq!(node.last_response(), &accepted("pub", 2));
    assert_eq!(node.stored("s"), ["three"]);
    assert_eq!(node.stats().registrations_stale, 1);
}

#[test]
fn within_a_connection_the_later_request_wins() {
    let mut node = TestSessionNode::new(2);
    let client = node.open(0);
    for core in 0..2 {
        let service = node.service_at(core);
        node.publish(client, &service, 1, "one");
        node.unpublish(client, &service, 1);
        node.publish(client, &service, 1, "two");

        assert_eq!(node.last_response(), &accepted("pub", 1));
        assert_eq!(node.stored(&service), ["two"]);
        node.publish(client, &service, 1, "three");
        assert_eq!(node.stored(&service), ["three"]);
    }
}

#[test]
fn a_close_leaves_no_tombstone_against_an_earlier_connection() {
    for cores in [1, 2] {
        let mut node = TestSessionNode::new(cores);
        let first = node.open(0);
        let second = node.open(cores - 1);
        node.publish(second, "s", 1, "here");
        node.close(second, ClosedBy::Client);

        node.publish(first, "s", 1, "here");

        assert_eq!(node.last_response(), &accepted("pub", 1));
        assert_eq!(node.stored("s"), ["here"]);
    }
}

#[test]
fn the_earlier_connection_takes_over_when_the_later_closes() {
    let mut node = TestSessionNode::new(2);
    let first = node.open(0);
    let second = node.open(1);
    node.publish(second, "s", 1, "here");
    node.publish(first, "s", 1, "here");
    let version = node.version("s");

    node.close(second, ClosedBy::Client);

    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.version("s"), version);
}

#[test]
fn the_claims_on_one_id_are_limited() {
    let mut node = TestSessionNode::new(1);
    for _ in 0..limits::CLAIMS_PER_REGISTRATION_MAX {
        let client = node.open(0);
        node.publish(client, "s", 1, "here");
        assert_eq!(node.last_response(), &accepted("pub", 1));
    }
    let client = node.open(0);

    node.publish(client, "s", 1, "here");

    assert_eq!(refusal(node.last_response()), &RefusalReason::TooManyClaims);
    assert_eq!(node.stored("s"), ["here"]);
}

#[test]
fn a_full_list_accepts_changes_that_do_not_grow_it() {
    let mut node = TestSessionNode::with_list_limit(1, &SessionOptions::default(), LIST_BYTES_MAX);
    let client = node.open(0);
    let publish = |node: &mut TestSessionNode, id: &str, version, len: usize| {
        node.publish_as(id, ZONE, client, "s", version, &"x".repeat(100 * len));
        matches!(node.last_response(), ClientResponse::Registered { .. })
    };

    assert!(publish(&mut node, "a", 1, 60));
    assert!(!publish(&mut node, "b", 1, 60));
    assert!(publish(&mut node, "b", 1, 20));
    assert!(!publish(&mut node, "b", 2, 60));
    assert!(publish(&mut node, "a", 2, 10));
    assert!(publish(&mut node, "b", 3, 60));

    assert_eq!(node.stored("s").len(), 2);
    assert_eq!(node.stats().refused_list_bytes, 2);
}

#[test]
fn an_inactive_claim_cannot_grow_a_list_beyond_its_limit() {
    for cores in [1, 2] {
        let mut node =
            TestSessionNode::with_list_limit(cores, &SessionOptions::default(), LIST_BYTES_MAX);
        let (long, short) = (node.open(0), node.open(cores - 1));
        for id in ["a", "b", "c"] {
            node.publish_as(id, ZONE, long, "s", 1, &id.repeat(6_000));
            node.publish_as(id, ZONE, short, "s", 1, "short");
        }

        node.close(short, ClosedBy::Client);

        assert_eq!(node.stored("s"), ["a".repeat(6_000)]);
        node.publish_as("a", ZONE, long, "s", 2, "short");
        node.advance(Duration::from_secs(1));
        assert_eq!(node.stored("s"), ["short".to_owned(), "b".repeat(6_000)]);
    }
}

#[test]
fn a_refusal_by_a_full_list_is_rolled_back() {
    let mut node = TestSessionNode::with_list_limit(1, &SessionOptions::default(), LIST_BYTES_MAX);
    let client = node.open(0);
    node.publish_as("other", ZONE, client, "s", 1, &"x".repeat(6_000));
    node.publish(client, "s", 1, "here");
    let held = node.stats().published_bytes;

    for (id, version) in [("pub", 2), ("another", 1)] {
        node.publish_as(id, ZONE, client, "s", version, &"x".repeat(6_000));
        let refusal = refusal(node.last_response());
        assert!(matches!(refusal, RefusalReason::ListTooLong { .. }), "{refusal}");
    }

    assert_eq!(node.stored("s"), ["x".repeat(6_000), "here".to_owned()]);
    assert_eq!(node.stats().published_bytes, held);
    node.close(client, ClosedBy::Client);
    assert!(node.stored("s").is_empty());
    assert_eq!(node.stats().published_bytes, 0);
}

#[test]
fn of_several_changes_in_flight_the_last_accepted_stays_active() {
    for (lens, stands) in
        [([60_usize, 60, 60], None), ([60, 5, 60], Some(5)), ([6, 60, 60], Some(6))]
    {
        let mut node =
            TestSessionNode::with_list_limit(1, &SessionOptions::default(), LIST_BYTES_MAX);
        let client = node.open(0);
        node.publish_as("other", ZONE, client, "s", 1, &"x".repeat(6_000));
        let held = node.stats().published_bytes;
        node.to_owners.clear();

        node.drops_owner_requests = true;
        for (version, len) in (1..).zip(lens) {
            node.publish(client, "s", version, &"x".repeat(100 * len));
        }
        node.drops_owner_requests = false;
        for message in std::mem::take(&mut node.to_owners) {
            node.send_to_shard(NodeCore::default(), message);
        }

        let publishers = node.stats().publishers;
        assert_eq!(publishers, 1 + u64::from(stands.is_some()), "{lens:?}");
        let costs = node.stats().published_bytes > held;
        assert_eq!(costs, stands.is_some(), "{lens:?}");
        let stored = node.stored("s").into_iter().map(|text| text.len() / 100);
        assert!(stored.eq([60].into_iter().chain(stands)), "{lens:?}");
    }
}

#[test]
fn resubscribing_with_longer_names_needs_more_memory() {
    let options = SessionOptions { memory: MemoryBudget::new(4_800), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);
    let client = node.open(0);
    let mut subscribe = |zone: &str| {
        let request = ClientRequest::Subscriber {
            info: registration_info("s", "sub", 1, zone),
            scope: Scope::DataCenter,
            compression: None,
            registers: true,
        };
        node.request(client, request);
        matches!(node.last_response(), ClientResponse::Registered { .. })
    };

    assert!(subscribe("short"));
    assert!(subscribe(&"longer".repeat(100)));
    assert!(!subscribe(&"longest".repeat(500)));
}

#[test]
fn the_subscriber_zones_of_a_connection_are_limited() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    let mut subscribe = |id: usize, zone: usize| {
        let request = ClientRequest::Subscriber {
            info: registration_info("s", &id.to_string(), 1, &zone.to_string()),
            scope: Scope::Zone,
            compression: None,
            registers: true,
        };
        node.request(client, request);
        matches!(node.last_response(), ClientResponse::Registered { .. })
    };

    let most = limits::GROUPS_PER_SERVICE_MAX;
    assert!((0..most).all(|zone| subscribe(zone, zone)));
    assert!(!subscribe(most, most));
    assert!(subscribe(most, 0));
}

#[test]
fn a_publisher_larger_than_the_list_limit_is_refused_permanently() {
    let mut node = TestSessionNode::with_list_limit(1, &SessionOptions::default(), LIST_BYTES_MAX);
    let client = node.open(0);

    node.publish(client, "s", 1, &"x".repeat(20_000));

    assert!(refusal(node.last_response()).is_permanent());
}

#[test]
fn recovered_publishers_return_despite_lower_limits() {
    let options = SessionOptions { memory: MemoryBudget::new(1_000), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_list_limit(1, &options, LIST_BYTES_MAX);
    let texts = ["a", "b", "c"].map(|id| id.repeat(6_000));
    node.recover("s", &texts);
    let other_client = node.open(0);
    let try_publish = |node: &mut TestSessionNode, service| {
        node.publish_as("stranger", ZONE, other_client, service, 1, "short");
        refusal(node.last_response()).clone()
    };

    assert_eq!(
        try_publish(&mut node, "s"),
        RefusalReason::ListTooLong { bytes_max: LIST_BYTES_MAX }
    );
    let no_memory = RefusalReason::TooManyBytes { limit: 1_000 };
    assert_eq!(try_publish(&mut node, "other"), no_memory);
    // The last one has another incarnation.
    for (id, text) in ["0", "1", "anew"].into_iter().zip(&texts) {
        let client = node.open_from(0, "10.0.0.1:9");
        node.publish_as(id, ZONE, client, "s", 1, text);
        assert_eq!(node.last_response(), &accepted(id, 1));
    }

    assert_eq!(node.stored("s"), texts);
    node.advance(limits::RESTART_GRACE);
    assert_eq!(node.stored("s"), texts);
    assert_eq!(try_publish(&mut node, "other"), no_memory);
}

#[test]
fn names_and_subscriptions_take_memory_like_everything_else() {
    let options = SessionOptions { memory: MemoryBudget::new(10_000), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);
    let client = node.open(0);
    let mut taken = 0;
    loop {
        let name = format!("{taken:01000}");
        match taken % 2 {
            0 => node.publish_as(&name, ZONE, client, &name, 1, ""),
            _ => node.subscribe(client, &name, &name),
        }
        if matches!(node.last_response(), ClientResponse::Refused(_)) {
            break;
        }
        taken += 1;
    }

    assert!((2..5).contains(&taken), "{taken}");
    assert!(matches!(refusal(node.last_response()), RefusalReason::TooManyBytes { .. }));
    node.close(client, ClosedBy::Client);
    assert_eq!(node.stats().published_bytes, 0);
}

#[test]
fn the_first_subscriber_of_a_service_takes_far_more_than_the_next() {
    let options = SessionOptions { memory: MemoryBudget::new(4_500), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);
    let mut is_accepted = |service: &str| {
        let client = node.open(0);
        node.subscribe(client, service, "subscriber");
        !matches!(node.last_response(), ClientResponse::Refused(_))
    };

    assert!(is_accepted("one"));
    assert!(!is_accepted("another"));
    assert!((0..8).all(|_| is_accepted("one")));
}

#[test]
fn memory_is_reported_by_kind_and_returns_to_zero() {
    let mut node = TestSessionNode::new(2);
    let (publisher, subscriber) = (node.open(0), node.open(1));
    node.publish(publisher, "a", 1, "short");
    node.subscribe(subscriber, "a", "subscriber");
    node.publish(publisher, "a", 2, &"x".repeat(10_000));
    node.settle();

    let stats = node.stats();
    for once in [stats.memory_publishers, stats.memory_lists] {
        assert!((10_000..11_000).contains(&once), "{once}");
    }
    assert!(stats.memory_subscribers > 0 && stats.memory_connections > 0);

    node.close(subscriber, ClosedBy::Client);
    node.close(publisher, ClosedBy::Client);
    node.settle();
    assert!(node.stats().memory_removals > 0);
    node.advance(2 * limits::EMPTY_DATUM_TTL);
    assert_eq!(node.stats().memory().find(|(_, bytes)| *bytes > 0), None);
}

#[test]
fn a_reconnect_takes_over_without_a_push() {
    let mut node = TestSessionNode::new(2);
    let (old, watcher) = (node.open(0), node.open(0));
    node.publish(old, "s", 1, "here");
    node.subscribe(watcher, "s", "sub");
    node.settle();
    let version = node.version("s");

    let new = node.open(1);
    node.publish(new, "s", 1, "here");
    node.close(old, ClosedBy::Client);

    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.version("s"), version);
    assert!(node.sent().is_empty());
}

#[test]
fn an_older_connection_cannot_unregister_a_newer_claim() {
    let mut node = TestSessionNode::new(2);
    let old = node.open(0);
    let new = node.open(1);
    node.publish(new, "s", 1, "new");

    node.publish(old, "s", 1, "old");

    assert_eq!(node.last_response(), &accepted("pub", 1));
    assert_eq!(node.stored("s"), ["new"]);
}

#[test]
fn a_displaced_claim_becomes_active_when_the_winner_closes() {
    let mut node = TestSessionNode::new(2);
    let old = node.open(0);
    node.publish(old, "s", 1, "old");
    let new = node.open(1);
    node.publish(new, "s", 1, "new");

    node.close(new, ClosedBy::Client);

    assert_eq!(node.stored("s"), ["old"]);
    node.close(old, ClosedBy::Client);
    assert!(node.stored("s").is_empty());
}

#[test]
fn unregistering_removes_the_claim_of_any_connection() {
    let mut node = TestSessionNode::new(2);
    let holder = node.open(1);
    node.publish(holder, "s", 1, "here");
    let other = node.open(0);

    node.unpublish(other, "s", 2);

    assert_eq!(node.last_response(), &accepted("pub", 2));
    assert!(node.stored("s").is_empty());
    assert_eq!(node.stats().publishers, 0);
}

#[test]
fn unregistering_with_a_lower_version_removes_nothing() {
    let mut node = TestSessionNode::new(1);
    let (client, other) = (node.open(0), node.open(0));
    node.publish(client, "s", 3, "here");

    node.unpublish(other, "s", 2);

    assert_eq!(node.last_response(), &accepted("pub", 2));
    assert_eq!(node.stored("s"), ["here"]);
}

#[test]
fn a_late_registration_revives_nothing_that_was_unregistered() {
    let mut node = TestSessionNode::new(2);
    let (old, new) = (node.open(0), node.open(1));
    node.unpublish(new, "s", 2);

    node.publish(old, "s", 1, "late");

    assert!(matches!(
        refusal(node.last_response()),
        RefusalReason::Superseded { by } if by.version == 2
    ));
    assert!(node.stored("s").is_empty());
    assert_eq!(node.stats().refused_superseded, 1);
}

#[test]
fn a_refusal_names_the_service_and_the_application() {
    let options = SessionOptions { memory: MemoryBudget::new(100), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);
    let client = node.open(0);

    node.publish(client, "s", 7, &"a".repeat(200));

    let ClientResponse::Refused(refused) = node.last_response() else {
        panic!("{:?} is no refusal", node.last_response());
    };
    assert_eq!(refused.kind, RegistrationKind::Publisher);
    assert_eq!((refused.version, refused.app.as_str()), (7, "app"));
    assert_eq!(refused.service, DataInfoId::new("s", "", "").to_string());
}

#[test]
fn a_refusal_names_the_limit() {
    let refusals = [
        RefusalReason::TooManyRegistrations,
        RefusalReason::TooManyServices,
        RefusalReason::TooManyBytes { limit: 1 << 30 },
        RefusalReason::TooManyZones,
    ];

    let texts = refusals.map(|refusal| refusal.to_string());

    let numbers = ["100000", "4000000", "1073741824", "256"];
    for (text, number) in texts.iter().zip(numbers) {
        assert!(text.contains(number), "{text}");
    }
}

#[test]
fn the_zones_of_a_service_are_limited_and_stay_changeable() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    for zone in 0..crate::limits::ZONES_PER_DATUM_MAX {
        let (register_id, zone) = (format!("pub-{zone}"), format!("zone-{zone}"));
        node.publish_as(&register_id, &zone, client, "s", 1, "here");
    }

    node.publish_as("one-more", "zone-more", client, "s", 1, "here");

    assert_eq!(refusal(node.last_response()), &RefusalReason::TooManyZones);
    node.publish_as("pub-7", "zone-7", client, "s", 2, "there");
    assert_eq!(node.last_response(), &accepted("pub-7", 2));
}

#[test]
fn a_connection_at_its_limit_may_still_change_what_it_has() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    for index in 0..crate::limits::REGISTRATIONS_PER_CONNECTION_MAX {
        let request = ClientRequest::Publisher {
            info: registration_info("s", &format!("pub-{index}"), 1, ZONE),
            boxes: Some(rollcall_protocol::sofa::Boxes::default()),
        };
        node.request(client, request);
        node.responses.clear();
        node.to_owners.clear();
    }

    node.publish_as("one-more", ZONE, client, "s", 1, "here");
    assert_eq!(refusal(node.last_response()), &RefusalReason::TooManyRegistrations);
    node.publish_as("pub-7", ZONE, client, "s", 2, "there");

    assert_eq!(node.last_response(), &accepted("pub-7", 2));
}

#[test]
fn what_is_published_beyond_the_bound_is_refused_and_replacing_is_not() {
    let options = SessionOptions { memory: MemoryBudget::new(1_100), ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);
    let client = node.open(0);
    node.publish(client, "s", 1, &"a".repeat(80));
    assert_eq!(node.last_response(), &accepted("pub", 1));

    node.publish(client, "s", 2, &"b".repeat(80));
    assert_eq!(node.last_response(), &accepted("pub", 2));
    node.publish(client, "other", 1, &"c".repeat(80));

    assert_eq!(refusal(node.last_response()), &RefusalReason::TooManyBytes { limit: 1_100 });
    assert!(node.stored("other").is_empty());
}

#[test]
fn changes_are_not_resent_to_a_busy_owner() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;
    node.publish(client, "late", 1, "a");
    node.advance(limits::RESEND_AFTER / 2);
    node.drops_owner_requests = false;
    node.publish_as("other", ZONE, client, "s", 1, "b");
    node.to_owners.clear();

    node.advance(limits::RESEND_AFTER / 2);
    assert!(node.to_owners.is_empty(), "{:?}", node.to_owners);

    node.advance(limits::RESEND_AFTER);
    assert_eq!(node.stored("late"), ["a"]);
    assert_eq!(node.last_response(), &accepted("pub", 1));
}

#[test]
fn a_lost_change_is_eventually_resent_to_a_busy_owner() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.drops_owner_requests = true;
    node.publish(client, "lost", 1, "a");
    node.drops_owner_requests = false;

    for version in 1..=2 * i64::from(limits::RESEND_DEFERRALS_MAX) + 2 {
        node.publish_as("other", ZONE, client, "s", version, "b");
        node.advance(limits::RESEND_AFTER / 2);
    }

    assert_eq!(node.stored("lost"), ["a"]);
}
