//! Which registration wins, what the response is, and how limits are reported.

use std::time::Duration;

use super::node::{Node, ZONE, declared, taken};
use crate::limits;
use crate::model::names::{DataInfoId, Member, Scope};
use crate::session::answer::{Answer, Kind};
use crate::session::request::Request;
use crate::session::{EndedBy, Refusal, Rules};
use crate::support::budget::Budget;

fn refusal(answer: &Answer) -> &Refusal {
    match answer {
        Answer::Refused(refused) => &refused.refusal,
        other => panic!("{other:?} is no refusal"),
    }
}

#[test]
fn a_lower_version_of_another_connection_is_remembered_and_answered_with_success() {
    let mut node = Node::new(1);
    let (client, other) = (node.open(0), node.open(0));
    node.publish(client, "s", 3, "three");

    node.publish(other, "s", 2, "two");

    assert_eq!(node.last_answer(), &taken("pub", 2));
    assert_eq!(node.stored("s"), ["three"]);
    assert_eq!(node.stats().registrations_stale, 1);
}

#[test]
fn of_one_connection_the_later_word_counts() {
    let mut node = Node::new(2);
    let client = node.open(0);
    for core in 0..2 {
        let service = node.service_at(core);
        node.publish(client, &service, 1, "one");
        node.unpublish(client, &service, 1);
        node.publish(client, &service, 1, "two");

        assert_eq!(node.last_answer(), &taken("pub", 1));
        assert_eq!(node.stored(&service), ["two"]);
        node.publish(client, &service, 1, "three");
        assert_eq!(node.stored(&service), ["three"]);
    }
}

#[test]
fn a_close_never_buries_who_was_accepted_before_it() {
    for cores in [1, 2] {
        let mut node = Node::new(cores);
        let first = node.open(0);
        let second = node.open(cores - 1);
        node.publish(second, "s", 1, "here");
        node.close(second, EndedBy::Peer);

        node.publish(first, "s", 1, "here");

        assert_eq!(node.last_answer(), &taken("pub", 1));
        assert_eq!(node.stored("s"), ["here"]);
    }
}

#[test]
fn who_was_accepted_first_stands_when_the_one_accepted_later_closes() {
    let mut node = Node::new(2);
    let first = node.open(0);
    let second = node.open(1);
    node.publish(second, "s", 1, "here");
    node.publish(first, "s", 1, "here");
    let version = node.version("s");

    node.close(second, EndedBy::Peer);

    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.version("s"), version);
}

#[test]
fn as_many_connections_as_may_declare_one_id() {
    let mut node = Node::new(1);
    for _ in 0..limits::CLAIMS_PER_REGISTRATION_MAX {
        let client = node.open(0);
        node.publish(client, "s", 1, "here");
        assert_eq!(node.last_answer(), &taken("pub", 1));
    }
    let client = node.open(0);

    node.publish(client, "s", 1, "here");

    assert_eq!(refusal(node.last_answer()), &Refusal::TooManyClaims);
    assert_eq!(node.stored("s"), ["here"]);
}

#[test]
fn a_list_that_is_full_takes_what_makes_it_no_longer() {
    let mut node = Node::with_lists_of(1, &Rules::default(), 100);
    let client = node.open(0);
    let publish = |node: &mut Node, id: &str, version, len| {
        node.publish_as(id, ZONE, client, "s", version, &"x".repeat(len));
        matches!(node.last_answer(), Answer::Registered { .. })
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
fn what_is_declared_and_not_shown_makes_no_list_longer_than_it_may() {
    for cores in [1, 2] {
        let mut node = Node::with_lists_of(cores, &Rules::default(), 100);
        let (long, short) = (node.open(0), node.open(cores - 1));
        for id in ["a", "b", "c"] {
            node.publish_as(id, ZONE, long, "s", 1, &id.repeat(60));
            node.publish_as(id, ZONE, short, "s", 1, "short");
        }

        node.close(short, EndedBy::Peer);

        assert_eq!(node.stored("s"), ["a".repeat(60)]);
        node.publish_as("a", ZONE, long, "s", 2, "short");
        node.pass(Duration::from_secs(1));
        assert_eq!(node.stored("s"), ["short".to_owned(), "b".repeat(60)]);
    }
}

#[test]
fn what_a_full_list_refuses_leaves_what_was_there_and_costs_nothing() {
    let mut node = Node::with_lists_of(1, &Rules::default(), 100);
    let client = node.open(0);
    node.publish_as("other", ZONE, client, "s", 1, &"x".repeat(60));
    node.publish(client, "s", 1, "here");
    let held = node.stats().published_bytes;

    for (id, version) in [("pub", 2), ("another", 1)] {
        node.publish_as(id, ZONE, client, "s", version, &"x".repeat(60));
        let refusal = refusal(node.last_answer());
        assert!(matches!(refusal, Refusal::ListTooLong { .. }), "{refusal}");
    }

    assert_eq!(node.stored("s"), ["x".repeat(60), "here".to_owned()]);
    assert_eq!(node.stats().published_bytes, held);
    node.close(client, EndedBy::Peer);
    assert!(node.stored("s").is_empty());
    assert_eq!(node.stats().published_bytes, 0);
}

#[test]
fn of_several_that_are_on_their_way_the_last_that_was_taken_stands() {
    for (lens, stands) in [
        ([60, 60, 60], None),
        ([60, 5, 60], Some(5)),
        ([6, 60, 60], Some(6)),
    ] {
        let mut node = Node::with_lists_of(1, &Rules::default(), 100);
        let client = node.open(0);
        node.publish_as("other", ZONE, client, "s", 1, &"x".repeat(60));
        let held = node.stats().published_bytes;
        node.to_owners.clear();

        node.owner_is_silent = true;
        for (version, len) in (1..).zip(lens) {
            node.publish(client, "s", version, &"x".repeat(len));
        }
        node.owner_is_silent = false;
        for message in std::mem::take(&mut node.to_owners) {
            node.tell_data(Member::default(), message);
        }

        let publishers = node.stats().publishers;
        assert_eq!(publishers, 1 + u64::from(stands.is_some()), "{lens:?}");
        let costs = node.stats().published_bytes > held;
        assert_eq!(costs, stands.is_some(), "{lens:?}");
        let stored = node.stored("s").into_iter().map(|text| text.len());
        assert!(stored.eq([60].into_iter().chain(stands)), "{lens:?}");
    }
}

#[test]
fn who_subscribes_again_under_longer_names_needs_room_for_them() {
    let rules = Rules {
        memory: Budget::new(4_800),
        ..Rules::default()
    };
    let mut node = Node::with_rules(1, &rules);
    let client = node.open(0);
    let mut subscribe = |zone: &str| {
        let request = Request::Subscriber {
            declared: declared("s", "sub", 1, zone),
            scope: Scope::DataCenter,
            takes_packed: false,
            registers: true,
        };
        node.ask(client, request);
        matches!(node.last_answer(), Answer::Registered { .. })
    };

    assert!(subscribe("short"));
    assert!(subscribe(&"longer".repeat(100)));
    assert!(!subscribe(&"longest".repeat(500)));
}

#[test]
fn a_connection_has_subscribers_in_as_many_zones_as_it_may() {
    let mut node = Node::new(1);
    let client = node.open(0);
    let mut subscribe = |id: usize, zone: usize| {
        let request = Request::Subscriber {
            declared: declared("s", &id.to_string(), 1, &zone.to_string()),
            scope: Scope::Zone,
            takes_packed: false,
            registers: true,
        };
        node.ask(client, request);
        matches!(node.last_answer(), Answer::Registered { .. })
    };

    let most = limits::GROUPS_PER_SERVICE_MAX;
    assert!((0..most).all(|zone| subscribe(zone, zone)));
    assert!(!subscribe(most, most));
    assert!(subscribe(most, 0));
}

#[test]
fn what_is_longer_than_any_list_may_be_is_refused_for_good() {
    let mut node = Node::with_lists_of(1, &Rules::default(), 100);
    let client = node.open(0);

    node.publish(client, "s", 1, &"x".repeat(200));

    assert!(refusal(node.last_answer()).is_for_good());
}

#[test]
fn whoever_was_there_before_a_restart_comes_back_though_bounds_are_lower_now() {
    let rules = Rules {
        memory: Budget::new(1_000),
        ..Rules::default()
    };
    let mut node = Node::with_lists_of(1, &rules, 100);
    let texts = ["a", "b", "c"].map(|id| id.repeat(60));
    node.recover("s", &texts);
    let stranger = node.open(0);
    let ask = |node: &mut Node, service| {
        node.publish_as("stranger", ZONE, stranger, service, 1, "short");
        refusal(node.last_answer()).clone()
    };

    assert_eq!(ask(&mut node, "s"), Refusal::ListTooLong { bytes_max: 100 });
    let no_memory = Refusal::TooManyBytes { limit: 1_000 };
    assert_eq!(ask(&mut node, "other"), no_memory);
    // The last one has another incarnation.
    for (id, text) in ["0", "1", "anew"].into_iter().zip(&texts) {
        let client = node.open_from(0, "10.0.0.1:9");
        node.publish_as(id, ZONE, client, "s", 1, text);
        assert_eq!(node.last_answer(), &taken(id, 1));
    }

    assert_eq!(node.stored("s"), texts);
    node.pass(limits::RETURN_GRACE);
    assert_eq!(node.stored("s"), texts);
    assert_eq!(ask(&mut node, "other"), no_memory);
}

#[test]
fn names_and_subscriptions_take_memory_like_everything_else() {
    let rules = Rules {
        memory: Budget::new(10_000),
        ..Rules::default()
    };
    let mut node = Node::with_rules(1, &rules);
    let client = node.open(0);
    let mut taken = 0;
    loop {
        let name = format!("{taken:01000}");
        match taken % 2 {
            0 => node.publish_as(&name, ZONE, client, &name, 1, ""),
            _ => node.subscribe(client, &name, &name),
        }
        if matches!(node.last_answer(), Answer::Refused(_)) {
            break;
        }
        taken += 1;
    }

    assert!((2..5).contains(&taken), "{taken}");
    assert!(matches!(
        refusal(node.last_answer()),
        Refusal::TooManyBytes { .. }
    ));
    node.close(client, EndedBy::Peer);
    assert_eq!(node.stats().published_bytes, 0);
}

#[test]
fn the_first_subscriber_of_a_service_takes_far_more_than_the_next() {
    let rules = Rules {
        memory: Budget::new(4_500),
        ..Rules::default()
    };
    let mut node = Node::with_rules(1, &rules);
    let mut is_taken = |service: &str| {
        let client = node.open(0);
        node.subscribe(client, service, "subscriber");
        !matches!(node.last_answer(), Answer::Refused(_))
    };

    assert!(is_taken("one"));
    assert!(!is_taken("another"));
    assert!((0..8).all(|_| is_taken("one")));
}

#[test]
fn memory_is_told_by_kind_and_is_none_when_all_have_gone() {
    let mut node = Node::new(2);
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

    node.close(subscriber, EndedBy::Peer);
    node.close(publisher, EndedBy::Peer);
    node.settle();
    assert!(node.stats().memory_removals > 0);
    node.pass(2 * limits::EMPTY_DATUM_KEPT);
    assert_eq!(node.stats().memory().find(|(_, bytes)| *bytes > 0), None);
}

#[test]
fn a_reconnect_takes_over_in_silence() {
    let mut node = Node::new(2);
    let (old, watcher) = (node.open(0), node.open(0));
    node.publish(old, "s", 1, "here");
    node.subscribe(watcher, "s", "sub");
    node.settle();
    let version = node.version("s");

    let new = node.open(1);
    node.publish(new, "s", 1, "here");
    node.close(old, EndedBy::Peer);

    assert_eq!(node.stored("s"), ["here"]);
    assert_eq!(node.version("s"), version);
    assert!(node.sent().is_empty());
}

#[test]
fn the_older_connection_cannot_take_back_what_the_newer_has() {
    let mut node = Node::new(2);
    let old = node.open(0);
    let new = node.open(1);
    node.publish(new, "s", 1, "new");

    node.publish(old, "s", 1, "old");

    assert_eq!(node.last_answer(), &taken("pub", 1));
    assert_eq!(node.stored("s"), ["new"]);
}

#[test]
fn what_lost_stands_again_when_the_winner_goes() {
    let mut node = Node::new(2);
    let old = node.open(0);
    node.publish(old, "s", 1, "old");
    let new = node.open(1);
    node.publish(new, "s", 1, "new");

    node.close(new, EndedBy::Peer);

    assert_eq!(node.stored("s"), ["old"]);
    node.close(old, EndedBy::Peer);
    assert!(node.stored("s").is_empty());
}

#[test]
fn unregistering_removes_whoever_holds_it() {
    let mut node = Node::new(2);
    let holder = node.open(1);
    node.publish(holder, "s", 1, "here");
    let other = node.open(0);

    node.unpublish(other, "s", 2);

    assert_eq!(node.last_answer(), &taken("pub", 2));
    assert!(node.stored("s").is_empty());
    assert_eq!(node.stats().publishers, 0);
}

#[test]
fn unregistering_with_a_lower_version_removes_nobody() {
    let mut node = Node::new(1);
    let (client, other) = (node.open(0), node.open(0));
    node.publish(client, "s", 3, "here");

    node.unpublish(other, "s", 2);

    assert_eq!(node.last_answer(), &taken("pub", 2));
    assert_eq!(node.stored("s"), ["here"]);
}

#[test]
fn a_late_registration_revives_nothing_that_was_unregistered() {
    let mut node = Node::new(2);
    let (old, new) = (node.open(0), node.open(1));
    node.unpublish(new, "s", 2);

    node.publish(old, "s", 1, "late");

    assert!(matches!(
        refusal(node.last_answer()),
        Refusal::Superseded { by } if by.version == 2
    ));
    assert!(node.stored("s").is_empty());
    assert_eq!(node.stats().refused_superseded, 1);
}

#[test]
fn a_refusal_names_the_service_and_the_application() {
    let rules = Rules {
        memory: Budget::new(100),
        ..Rules::default()
    };
    let mut node = Node::with_rules(1, &rules);
    let client = node.open(0);

    node.publish(client, "s", 7, &"a".repeat(200));

    let Answer::Refused(refused) = node.last_answer() else {
        panic!("{:?} is no refusal", node.last_answer());
    };
    assert_eq!(refused.kind, Kind::Publisher);
    assert_eq!((refused.version, refused.app.as_str()), (7, "app"));
    assert_eq!(refused.service, DataInfoId::new("s", "", "").to_string());
}

#[test]
fn a_refusal_names_the_limit() {
    let refusals = [
        Refusal::TooManyRegistrations,
        Refusal::TooManyServices,
        Refusal::TooManyBytes { limit: 1 << 30 },
        Refusal::TooManyZones,
    ];

    let texts = refusals.map(|refusal| refusal.to_string());

    let numbers = ["100000", "4000000", "1073741824", "256"];
    for (text, number) in texts.iter().zip(numbers) {
        assert!(text.contains(number), "{text}");
    }
}

#[test]
fn a_service_has_as_many_zones_as_it_may_and_those_stay_changeable() {
    let mut node = Node::new(1);
    let client = node.open(0);
    for zone in 0..crate::limits::ZONES_PER_DATUM_MAX {
        let (register_id, zone) = (format!("pub-{zone}"), format!("zone-{zone}"));
        node.publish_as(&register_id, &zone, client, "s", 1, "here");
    }

    node.publish_as("one-more", "zone-more", client, "s", 1, "here");

    assert_eq!(refusal(node.last_answer()), &Refusal::TooManyZones);
    node.publish_as("pub-7", "zone-7", client, "s", 2, "there");
    assert_eq!(node.last_answer(), &taken("pub-7", 2));
}

#[test]
fn a_connection_at_its_limit_may_still_change_what_it_has() {
    let mut node = Node::new(1);
    let client = node.open(0);
    for index in 0..crate::limits::REGISTRATIONS_PER_CONNECTION_MAX {
        let request = Request::Publisher {
            declared: declared("s", &format!("pub-{index}"), 1, ZONE),
            boxes: Some(crate::protocol::sofa::Boxes::default()),
        };
        node.ask(client, request);
        node.answers.clear();
        node.to_owners.clear();
    }

    node.publish_as("one-more", ZONE, client, "s", 1, "here");
    assert_eq!(refusal(node.last_answer()), &Refusal::TooManyRegistrations);
    node.publish_as("pub-7", ZONE, client, "s", 2, "there");

    assert_eq!(node.last_answer(), &taken("pub-7", 2));
}

#[test]
fn what_is_published_beyond_the_bound_is_refused_and_replacing_is_not() {
    let rules = Rules {
        memory: Budget::new(1_100),
        ..Rules::default()
    };
    let mut node = Node::with_rules(1, &rules);
    let client = node.open(0);
    node.publish(client, "s", 1, &"a".repeat(80));
    assert_eq!(node.last_answer(), &taken("pub", 1));

    node.publish(client, "s", 2, &"b".repeat(80));
    assert_eq!(node.last_answer(), &taken("pub", 2));
    node.publish(client, "other", 1, &"c".repeat(80));

    assert_eq!(
        refusal(node.last_answer()),
        &Refusal::TooManyBytes { limit: 1_100 }
    );
    assert!(node.stored("other").is_empty());
}

#[test]
fn an_owner_that_is_at_work_on_much_is_not_told_twice() {
    let mut node = Node::new(1);
    let client = node.open(0);
    node.owner_is_silent = true;
    node.publish(client, "late", 1, "a");
    node.pass(limits::ANSWER_WITHIN / 2);
    node.owner_is_silent = false;
    node.publish_as("other", ZONE, client, "s", 1, "b");
    node.to_owners.clear();

    node.pass(limits::ANSWER_WITHIN / 2);
    assert_eq!(node.last_answer(), &taken("pub", 1));
    assert!(node.to_owners.is_empty(), "{:?}", node.to_owners);

    node.pass(limits::RESEND_AFTER);
    assert_eq!(node.stored("late"), ["a"]);
}

#[test]
fn what_was_lost_is_told_again_however_busy_owners_are() {
    let mut node = Node::new(1);
    let client = node.open(0);
    node.owner_is_silent = true;
    node.publish(client, "lost", 1, "a");
    node.owner_is_silent = false;

    for version in 1..=2 * i64::from(limits::OVERDUE_MAX) + 2 {
        node.publish_as("other", ZONE, client, "s", version, "b");
        node.pass(limits::RESEND_AFTER / 2);
    }

    assert_eq!(node.stored("lost"), ["a"]);
}
