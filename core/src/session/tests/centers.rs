//! The lists of other data centers: which subscribers receive them, and when.

use std::time::Duration;

use super::node::{Node, Push, ZONE, service};
use crate::limits;
use crate::meta::centers::Center;
use crate::meta::{MetaCommand, OffClient};
use crate::model::names::{ConnectId, Scope};
use crate::model::version::DatumVersion;
use crate::session::answer::Answer;
use crate::session::request::Request;
use crate::session::{EndedBy, Event, Rules, Told};
use crate::support::budget::Budget;

const OWN: &str = crate::model::names::DEFAULT_DATA_CENTER;

/// The command that adds or removes a data center.
fn name(node: &mut Node, center: &str, is_there: bool) {
    let command = command(node, center, is_there);
    node.tell_all(|| Event::Meta(command.clone()));
}

fn command(node: &Node, center: &str, is_there: bool) -> MetaCommand {
    let held = node.session(0).operators().provided(&Center::id(center));
    let version = held.map_or(1, |held| held.version + 1);
    let data_info_id = Center::id(center);
    if is_there {
        MetaCommand::Put {
            data_info_id,
            version,
            value: "10.1.0.1:9600".into(),
        }
    } else {
        MetaCommand::Remove {
            data_info_id,
            version,
        }
    }
}

fn node_with(cores: u16, centers: &[&str]) -> Node {
    let mut node = Node::new(cores);
    for center in centers {
        name(&mut node, center, true);
    }
    node
}

/// Delivers the list of a service from another data center.
fn tell(node: &mut Node, center: &str, id: &str, version: u64, texts: &[&str]) {
    let home = node.session(0).home(&service(id));
    let told = Told {
        center: center.into(),
        data_info_id: service(id),
        version: DatumVersion::new(version),
        zones: vec![("there".to_owned(), texts.iter().copied().collect())],
    };
    node.tell(home.0, Event::FromCenter(told));
    node.run();
}

fn look_everywhere(node: &mut Node, on: ConnectId, id: &str, register_id: &str) {
    node.subscribe_in(Scope::Global, ZONE, on, id, register_id);
}

/// The data center, version and publishers of each push.
fn seen(pushes: &[Push]) -> Vec<(&str, i64, Vec<&str>)> {
    let seen = pushes.iter().map(|push| {
        let texts = push.zones.values().flatten().map(String::as_str);
        (&*push.segment, push.version, texts.collect())
    });
    let mut seen: Vec<_> = seen.collect();
    seen.sort();
    seen
}

fn segments(node: &mut Node, on: ConnectId) -> Vec<String> {
    node.ask(on, Request::SyncConfig);
    match node.last_answer() {
        Answer::SyncConfig { segments } => segments.iter().map(|it| it.to_string()).collect(),
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_subscriber_of_scope_global_gets_a_list_of_each_center_and_others_get_their_own() {
    for cores in [1, 2, 3] {
        let mut node = node_with(cores, &["east", "west"]);
        let (all, own) = (node.open(0), node.open(cores - 1));
        look_everywhere(&mut node, all, "s", "all");
        node.subscribe(own, "s", "own");
        node.publish(own, "s", 1, "here");
        node.settle();
        let version = node.version("s");

        tell(&mut node, "west", "s", 70, &["there"]);
        let first = node.delivered();
        tell(&mut node, "east", "s", 60, &["elsewhere"]);
        let second = node.delivered();

        assert_eq!(seen(&first), [("west", 70, vec!["there"])]);
        assert_eq!(seen(&second), [("east", 60, vec!["elsewhere"])]);
        assert!(first.iter().chain(&second).all(|it| it.connect_id == all));
        node.publish(own, "s", 2, "here still");
        let third = node.delivered();
        assert!(third.iter().all(|push| push.segment == OWN));
        assert!(third.iter().all(|push| push.version > version));
        assert_eq!(third.len(), 2);
        assert_eq!(node.stats().subscribers, 2);
        assert_eq!(
            (0..node.engines.len())
                .map(|core| node.recount(core)[0])
                .sum::<u64>(),
            2
        );
    }
}

#[test]
fn a_list_for_which_there_is_no_memory_changes_nothing_until_there_is() {
    let rules = Rules {
        memory: Budget::new(4 << 20),
        ..Rules::default()
    };
    let mut node = Node::with_rules(1, &rules);
    name(&mut node, "west", true);
    let all = node.open(0);
    look_everywhere(&mut node, all, "s", "all");
    look_everywhere(&mut node, all, "other", "other");
    tell(&mut node, "west", "s", 70, &["there"]);
    node.settle();
    let long = "x".repeat(3 << 20);

    tell(&mut node, "west", "other", 71, &[&long]);
    assert_eq!(node.delivered().len(), 1);
    tell(&mut node, "west", "s", 72, &[&long]);

    assert_eq!(node.delivered(), []);
    assert_eq!(node.stats().center_lists_refused, 1);
    tell(&mut node, "west", "other", 73, &[]);
    tell(&mut node, "west", "s", 74, &[&long]);
    // After such a long list, changes are merged briefly.
    node.pass(Duration::from_secs(1));
    assert_eq!(node.delivered().len(), 2);
}

#[test]
fn who_comes_later_gets_what_the_center_told_last_and_the_center_is_asked_once() {
    let mut node = node_with(2, &["west"]);
    let (early, late) = (node.open(0), node.open(1));
    look_everywhere(&mut node, early, "s", "early");
    tell(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    look_everywhere(&mut node, late, "s", "late");

    let pushes = node.delivered();
    assert!(seen(&pushes).contains(&("west", 70, vec!["there"])));
    assert_eq!(node.followed, [("west".into(), service("s"))].into());
}

#[test]
fn an_older_list_and_the_word_that_nothing_is_known_change_nothing() {
    let mut node = node_with(1, &["west"]);
    let client = node.open(0);
    look_everywhere(&mut node, client, "s", "sub");
    node.settle();

    tell(&mut node, "west", "s", 1, &[]);
    assert_eq!(seen(&node.delivered()), []);
    tell(&mut node, "west", "s", 70, &["there"]);
    node.settle();
    for version in [1, 69, 70] {
        tell(&mut node, "west", "s", version, &[]);
        assert_eq!(seen(&node.delivered()), []);
    }
    tell(&mut node, "west", "s", 71, &[]);
    assert_eq!(seen(&node.delivered()), [("west", 71, vec![])]);
}

#[test]
fn a_center_is_told_when_nobody_looks_there_any_more() {
    let mut node = node_with(2, &["west"]);
    let [first, second] = [0, 1].map(|core| node.open(core));
    look_everywhere(&mut node, first, "s", "sub");
    look_everywhere(&mut node, second, "s", "sub");
    tell(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    node.unsubscribe(first, "s", "sub");
    node.close(second, EndedBy::Peer);
    tell(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(seen(&node.delivered()), []);
    node.pass(limits::INTEREST_KEPT);
    assert!(node.followed.is_empty());
    assert_eq!(node.stats().subscribers, 0);
    assert_eq!(node.stats().published_bytes, 0);
}

#[test]
fn whoever_looks_less_far_from_here_on_sees_no_other_center() {
    let mut node = node_with(1, &["west"]);
    let client = node.open(0);
    look_everywhere(&mut node, client, "s", "sub");
    tell(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    node.subscribe_in(Scope::Zone, ZONE, client, "s", "sub");
    node.settle();
    tell(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(seen(&node.delivered()), []);
}

#[test]
fn a_center_that_is_named_while_clients_are_there_is_seen_by_them_until_it_is_taken_back() {
    let mut node = node_with(2, &[]);
    let client = node.open(1);
    look_everywhere(&mut node, client, "s", "sub");
    node.settle();
    assert_eq!(segments(&mut node, client), [OWN]);

    name(&mut node, "west", true);
    tell(&mut node, "west", "s", 70, &["there"]);

    assert_eq!(seen(&node.delivered()), [("west", 70, vec!["there"])]);
    assert_eq!(segments(&mut node, client), [OWN, "west"]);

    name(&mut node, "west", false);
    tell(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(seen(&node.delivered()), []);
    assert_eq!(segments(&mut node, client), [OWN]);
    node.publish(client, "s", 1, "here");
    assert_eq!(node.delivered().len(), 1);

    name(&mut node, "west", true);
    node.settle();
    tell(&mut node, "west", "s", 72, &["there"]);
    assert_eq!(seen(&node.delivered()), [("west", 72, vec!["there"])]);
}

#[test]
fn a_center_is_seen_whichever_core_hears_of_it_first() {
    for cores in [[0, 1], [1, 0]] {
        let mut node = node_with(2, &[]);
        let id = node.service_at(0);
        let client = node.open(1);
        look_everywhere(&mut node, client, &id, "sub");
        node.settle();

        for is_there in [true, false, true] {
            let command = command(&node, "west", is_there);
            for core in cores {
                node.tell(core, Event::Meta(command.clone()));
                node.run();
            }
        }
        tell(&mut node, "west", &id, 70, &["there"]);

        assert_eq!(seen(&node.delivered()), [("west", 70, vec!["there"])]);
    }
}

#[test]
fn a_center_of_the_name_of_this_one_would_take_its_place_and_is_not_seen() {
    let mut node = node_with(1, &[OWN]);
    let client = node.open(0);
    look_everywhere(&mut node, client, "s", "sub");
    node.settle();

    tell(&mut node, OWN, "s", 70, &["there"]);

    assert_eq!(seen(&node.delivered()), []);
    assert_eq!(segments(&mut node, client), [OWN]);
}

#[test]
fn a_client_that_is_off_may_show_no_other_center() {
    let mut node = node_with(1, &["west"]);
    let client = node.open_from(0, "10.9.9.9:4000");
    look_everywhere(&mut node, client, "s", "sub");
    tell(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    let off = MetaCommand::ClientsOff(vec![OffClient {
        ip: "10.9.9.9".parse().expect("an address"),
        publishers: false,
        subscribers: true,
    }]);
    node.tell_all(|| Event::Meta(off.clone()));
    look_everywhere(&mut node, client, "s", "sub");
    node.settle();
    tell(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(seen(&node.delivered()), []);
    assert_eq!(segments(&mut node, client), [OWN]);
}
