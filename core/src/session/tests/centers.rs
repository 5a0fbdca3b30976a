//! The lists of other data centers: which subscribers receive them, and when.

use rollcall_meta_core::centers::Center;
use rollcall_meta_core::{MetaCommand, OffClient};
use rollcall_protocol::model::names::{ConnectId, Scope};
use rollcall_protocol::model::version::DatumVersion;

use super::node::{DecodedPush, TestSessionNode, ZONE, service};
use crate::limits;
use crate::session::request::ClientRequest;
use crate::session::response::ClientResponse;
use crate::session::{CenterList, CenterListState, ClosedBy, Event};

const OWN: &str = rollcall_protocol::model::names::DEFAULT_DATA_CENTER;

/// The command that adds or removes a data center.
fn name(node: &mut TestSessionNode, center: &str, exists: bool) {
    let command = command(node, center, exists);
    node.send_to_all(|| Event::Meta(command.clone()));
}

fn command(node: &TestSessionNode, center: &str, exists: bool) -> MetaCommand {
    let stored = node.session(0).settings().provided(&Center::id(center));
    let version = stored.map_or(1, |stored| stored.version + 1);
    let data_info_id = Center::id(center);
    if exists {
        MetaCommand::Put { data_info_id, version, value: "10.1.0.1:9600".into() }
    } else {
        MetaCommand::Remove { data_info_id, version }
    }
}

fn node_with(cores: u16, centers: &[&str]) -> TestSessionNode {
    let mut node = TestSessionNode::new(cores);
    for center in centers {
        name(&mut node, center, true);
    }
    node
}

/// Delivers the list of a service from another data center.
fn deliver_list(node: &mut TestSessionNode, center: &str, id: &str, version: u64, texts: &[&str]) {
    let home = node.session(0).home(&service(id));
    let list = CenterList {
        state: CenterListState::Current,
        nacos_zones: None,
        center: center.into(),
        data_info_id: service(id),
        version: DatumVersion::new(version),
        zones: vec![("there".to_owned(), texts.iter().copied().collect())],
    };
    node.send(home.0, Event::FromCenter(list));
    node.run();
}

fn subscribe_globally(node: &mut TestSessionNode, on: ConnectId, id: &str, register_id: &str) {
    node.subscribe_in(Scope::Global, ZONE, on, id, register_id);
}

/// The data center, version and publishers of each push.
fn summarize(pushes: &[DecodedPush]) -> Vec<(&str, i64, Vec<&str>)> {
    let seen = pushes.iter().map(|push| {
        let texts = push.zones.values().flatten().map(String::as_str);
        (&*push.segment, push.version, texts.collect())
    });
    let mut seen: Vec<_> = seen.collect();
    seen.sort();
    seen
}

fn segments(node: &mut TestSessionNode, on: ConnectId) -> Vec<String> {
    node.request(on, ClientRequest::SyncConfig);
    match node.last_response() {
        ClientResponse::SyncConfig { segments } => {
            segments.iter().map(|it| it.to_string()).collect()
        }
        other => panic!("{other:?}"),
    }
}

#[test]
fn a_subscriber_of_scope_global_gets_a_list_of_each_center_and_others_get_their_own() {
    for cores in [1, 2, 3] {
        let mut node = node_with(cores, &["east", "west"]);
        let (all, own) = (node.open(0), node.open(cores - 1));
        subscribe_globally(&mut node, all, "s", "all");
        node.subscribe(own, "s", "own");
        node.publish(own, "s", 1, "here");
        node.settle();
        let version = node.version("s");

        deliver_list(&mut node, "west", "s", 70, &["there"]);
        let first = node.delivered();
        deliver_list(&mut node, "east", "s", 60, &["elsewhere"]);
        let second = node.delivered();

        assert_eq!(summarize(&first), [("west", 70, vec!["there"])]);
        assert_eq!(summarize(&second), [("east", 60, vec!["elsewhere"])]);
        assert!(first.iter().chain(&second).all(|it| it.connect_id == all));
        node.publish(own, "s", 2, "here still");
        let third = node.delivered();
        assert!(third.iter().all(|push| push.segment == OWN));
        assert!(third.iter().all(|push| push.version > version));
        assert_eq!(third.len(), 2);
        assert_eq!(node.stats().subscribers, 2);
        assert_eq!((0..node.engines.len()).map(|core| node.recount(core)[0]).sum::<u64>(), 2);
    }
}

#[test]
fn a_late_subscriber_gets_the_cached_list_without_another_remote_subscription() {
    let mut node = node_with(2, &["west"]);
    let (early, late) = (node.open(0), node.open(1));
    subscribe_globally(&mut node, early, "s", "early");
    deliver_list(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    subscribe_globally(&mut node, late, "s", "late");

    let pushes = node.delivered();
    assert!(summarize(&pushes).contains(&("west", 70, vec!["there"])));
    assert_eq!(node.followed, [("west".into(), service("s"))].into());
}

#[test]
fn an_older_or_never_published_list_changes_nothing() {
    let mut node = node_with(1, &["west"]);
    let client = node.open(0);
    subscribe_globally(&mut node, client, "s", "sub");
    node.settle();

    deliver_list(&mut node, "west", "s", 1, &[]);
    assert_eq!(summarize(&node.delivered()), []);
    deliver_list(&mut node, "west", "s", 70, &["there"]);
    node.settle();
    for version in [1, 69, 70] {
        deliver_list(&mut node, "west", "s", version, &[]);
        assert_eq!(summarize(&node.delivered()), []);
    }
    deliver_list(&mut node, "west", "s", 71, &[]);
    assert_eq!(summarize(&node.delivered()), [("west", 71, vec![])]);
}

#[test]
fn the_remote_subscription_ends_after_the_last_subscriber() {
    let mut node = node_with(2, &["west"]);
    let [first, second] = [0, 1].map(|core| node.open(core));
    subscribe_globally(&mut node, first, "s", "sub");
    subscribe_globally(&mut node, second, "s", "sub");
    deliver_list(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    node.unsubscribe(first, "s", "sub");
    node.close(second, ClosedBy::Client);
    deliver_list(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(summarize(&node.delivered()), []);
    node.advance(limits::IDLE_INTEREST_TTL);
    assert!(node.followed.is_empty());
    assert_eq!(node.stats().subscribers, 0);
    assert_eq!(node.stats().published_bytes, 0);
}

#[test]
fn narrowing_the_scope_leaves_the_other_centers() {
    let mut node = node_with(1, &["west"]);
    let client = node.open(0);
    subscribe_globally(&mut node, client, "s", "sub");
    deliver_list(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    node.subscribe_in(Scope::Zone, ZONE, client, "s", "sub");
    node.settle();
    deliver_list(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(summarize(&node.delivered()), []);
}

#[test]
fn connected_clients_see_an_added_center_until_it_is_removed() {
    let mut node = node_with(2, &[]);
    let client = node.open(1);
    subscribe_globally(&mut node, client, "s", "sub");
    node.settle();
    assert_eq!(segments(&mut node, client), [OWN]);

    name(&mut node, "west", true);
    deliver_list(&mut node, "west", "s", 70, &["there"]);

    assert_eq!(summarize(&node.delivered()), [("west", 70, vec!["there"])]);
    assert_eq!(segments(&mut node, client), [OWN, "west"]);

    name(&mut node, "west", false);
    deliver_list(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(summarize(&node.delivered()), []);
    assert_eq!(segments(&mut node, client), [OWN]);
    node.publish(client, "s", 1, "here");
    assert_eq!(node.delivered().len(), 1);

    name(&mut node, "west", true);
    node.settle();
    deliver_list(&mut node, "west", "s", 72, &["there"]);
    assert_eq!(summarize(&node.delivered()), [("west", 72, vec!["there"])]);
}

#[test]
fn a_center_is_seen_whichever_core_learns_of_it_first() {
    for cores in [[0, 1], [1, 0]] {
        let mut node = node_with(2, &[]);
        let id = node.service_at(0);
        let client = node.open(1);
        subscribe_globally(&mut node, client, &id, "sub");
        node.settle();

        for exists in [true, false, true] {
            let command = command(&node, "west", exists);
            for core in cores {
                node.send(core, Event::Meta(command.clone()));
                node.run();
            }
        }
        deliver_list(&mut node, "west", &id, 70, &["there"]);

        assert_eq!(summarize(&node.delivered()), [("west", 70, vec!["there"])]);
    }
}

#[test]
fn a_center_with_the_local_name_is_ignored() {
    let mut node = node_with(1, &[OWN]);
    let client = node.open(0);
    subscribe_globally(&mut node, client, "s", "sub");
    node.settle();

    deliver_list(&mut node, OWN, "s", 70, &["there"]);

    assert_eq!(summarize(&node.delivered()), []);
    assert_eq!(segments(&mut node, client), [OWN]);
}

#[test]
fn a_disabled_client_gets_no_other_center() {
    let mut node = node_with(1, &["west"]);
    let client = node.open_from(0, "10.9.9.9:4000");
    subscribe_globally(&mut node, client, "s", "sub");
    deliver_list(&mut node, "west", "s", 70, &["there"]);
    node.settle();

    let off = MetaCommand::ClientsOff(vec![OffClient {
        ip: "10.9.9.9".parse().expect("an address"),
        publishers: false,
        subscribers: true,
    }]);
    node.send_to_all(|| Event::Meta(off.clone()));
    subscribe_globally(&mut node, client, "s", "sub");
    node.settle();
    deliver_list(&mut node, "west", "s", 71, &["there"]);

    assert_eq!(summarize(&node.delivered()), []);
    assert_eq!(segments(&mut node, client), [OWN]);
}
