//! Operator actions: configuration values, the stop-push switch, the blacklist, and disabling or
//! enabling clients.

use std::collections::BTreeSet;
use std::net::IpAddr;

use rollcall_meta_core::address_lists::AddressList;
use rollcall_meta_core::{Blacklist, MetaCommand, MetaState, OffClient, Switch};
use rollcall_protocol::model::clients::ClientSelector;

use super::node::{TestSessionNode, accepted, service};
use crate::query::AdminCommand;
use crate::session::{ClosedBy, Event};

fn put(node: &mut TestSessionNode, version: i64, value: &str) {
    let command =
        MetaCommand::Put { data_info_id: service("config"), version, value: value.into() };
    node.send_to_all(|| Event::Meta(command.clone()));
}

fn stop_pushes(node: &mut TestSessionNode, on: bool, version: i64) {
    let command = MetaCommand::SetSwitch { switch: Switch::StopPush, on, version };
    node.send_to_all(|| Event::Meta(command.clone()));
}

fn blacklist(node: &mut TestSessionNode, publishers: &[&str], subscribers: &[&str], version: i64) {
    let parse = |ips: &[&str]| -> BTreeSet<IpAddr> {
        let ips = ips.iter().map(|ip| ip.parse().expect("an address"));
        ips.collect()
    };
    let command = MetaCommand::Blacklist {
        blacklist: Blacklist { publishers: parse(publishers), subscribers: parse(subscribers) },
        text: "{}".into(),
        version,
    };
    node.send_to_all(|| Event::Meta(command.clone()));
}

#[test]
fn a_configurator_gets_the_value_its_changes_and_its_removal() {
    let mut node = TestSessionNode::new(2);
    put(&mut node, 5, "one");
    let client = node.open(1);
    node.configure(client, "config", "conf");
    let first = node.delivered();

    put(&mut node, 6, "two");
    let second = node.delivered();
    let remove = MetaCommand::Remove { data_info_id: service("config"), version: 6 };
    node.send_to_all(|| Event::Meta(remove.clone()));
    let third = node.delivered();

    let pushed: Vec<_> = [first, second, third]
        .into_iter()
        .flatten()
        .map(|push| (push.version, push.value))
        .collect();
    let expected = [(5, Some("one".to_owned())), (6, Some("two".to_owned())), (7, None)];
    assert_eq!(pushed, expected);
}

#[test]
fn a_configurator_of_a_missing_value_gets_an_empty_push_and_then_the_first_value() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    node.configure(client, "config", "conf");
    let nothing = node.delivered();

    put(&mut node, 5, "one");

    assert_eq!((nothing[0].version, &nothing[0].value), (0, &None));
    assert_eq!(nothing[0].register_ids, ["conf"]);
    assert_eq!(node.delivered()[0].value.as_deref(), Some("one"));
}

#[test]
fn while_pushing_is_stopped_nothing_is_pushed_and_afterwards_the_newest() {
    let mut node = TestSessionNode::new(2);
    let (old, publisher) = (node.open(0), node.open(0));
    node.subscribe(old, "s", "sub");
    node.settle();

    stop_pushes(&mut node, true, 1);
    let new = node.open(1);
    node.subscribe(new, "s", "sub");
    node.configure(new, "config", "conf");
    node.publish(publisher, "s", 1, "one");
    node.publish(publisher, "s", 2, "two");
    assert!(node.sent().is_empty());
    assert!(node.stats().pushes_withheld > 0);
    stop_pushes(&mut node, false, 2);

    let pushes = node.delivered();
    assert_eq!(pushes.len(), 3);
    let services = pushes.iter().filter(|push| push.register_ids == ["sub"]);
    assert!(services.into_iter().all(|push| push.texts() == ["two"]));
}

#[test]
fn resuming_pushes_skips_unchanged_services() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    for service in ["changes", "stays", "stays too"] {
        node.subscribe(client, service, service);
    }
    node.settle();
    stop_pushes(&mut node, true, 1);
    node.publish(client, "changes", 1, "one");

    let go_on = MetaCommand::SetSwitch { switch: Switch::StopPush, on: false, version: 2 };
    node.send(0, Event::Meta(go_on));

    assert_eq!(node.stats().queue_behind, 1);
}

#[test]
fn stopped_pushes_resume_only_for_the_listed_clients() {
    let mut node = TestSessionNode::new(2);
    let first = node.open_from(0, "10.1.1.1:7");
    let second = node.open_from(0, "10.1.1.2:7");
    node.subscribe(first, "s", "sub");
    node.subscribe(second, "s", "sub");
    node.settle();
    stop_pushes(&mut node, true, 1);
    node.publish(first, "s", 1, "one");
    let recipients = |node: &mut TestSessionNode| -> Vec<_> {
        node.delivered().iter().map(|it| it.connect_id).collect()
    };
    let gray_open = |node: &mut TestSessionNode, ips: &[&str]| {
        let ips = ips.iter().map(|ip| ip.parse().expect("an address"));
        let command = AddressList::GrayOpen.replace(node.session(0).settings(), ips.collect());
        let command = command.expect("a change");
        node.send_to_all(|| Event::Meta(command.clone()));
    };
    assert_eq!(recipients(&mut node), []);

    gray_open(&mut node, &["10.1.1.1"]);
    assert_eq!(recipients(&mut node), [first]);
    node.publish(first, "s", 2, "two");
    assert_eq!(recipients(&mut node), [first]);

    gray_open(&mut node, &[]);
    node.publish(first, "s", 3, "three");
    assert_eq!(recipients(&mut node), []);
    stop_pushes(&mut node, false, 2);
    assert_eq!(recipients(&mut node).len(), 2);
}

#[test]
fn a_blacklisted_publisher_is_dropped_and_its_registrations_are_ignored() {
    let mut node = TestSessionNode::new(2);
    let client = node.open_from(0, "10.1.1.1:7");
    node.publish(client, "s", 1, "here");

    blacklist(&mut node, &["10.1.1.1"], &[], 1);

    assert!(node.stored("s").is_empty());
    node.publish(client, "s", 2, "here");
    assert_eq!(node.last_response(), &accepted("pub", 2));
    assert!(node.stored("s").is_empty());
}

#[test]
fn a_list_after_the_blacklist_is_newer_than_the_empty_one() {
    let mut node = TestSessionNode::new(2);
    let publisher = node.open(0);
    node.publish(publisher, "s", 1, "here");
    let client = node.open_from(1, "10.1.1.1:7");
    node.subscribe(client, "s", "sub");
    node.delivered();
    blacklist(&mut node, &[], &["10.1.1.1"], 1);
    let emptied = node.delivered();

    blacklist(&mut node, &[], &[], 2);
    let back = node.open_from(1, "10.1.1.1:8");
    node.subscribe(back, "s", "sub");

    let lists = node.delivered();
    let list = lists.last().expect("a first push");
    assert_eq!((list.connect_id, list.zones.len()), (back, 1));
    assert!(emptied.iter().all(|empty| list.version > empty.version));
}

#[test]
fn a_list_after_the_blacklist_is_newer_than_the_empty_one_from_another_core() {
    let mut node = TestSessionNode::new(2);
    let (far, near) = (node.service_at(1), node.service_at(0));
    let publisher = node.open(0);
    node.publish(publisher, &far, 1, "here");
    let client = node.open_from(1, "10.1.1.1:7");
    node.subscribe(client, &far, "sub");
    node.now.wall_ms -= 5000;
    for version in 1..5 {
        node.publish(publisher, &near, version, "here");
    }
    node.subscribe(client, &near, "near");
    node.delivered();
    blacklist(&mut node, &[], &["10.1.1.1"], 1);
    let emptied = node.delivered();

    blacklist(&mut node, &[], &[], 2);
    let back = node.open_from(0, "10.1.1.1:8");
    node.subscribe(back, &near, "near");

    let lists = node.delivered();
    let list = lists.last().expect("a first push");
    assert_eq!((list.connect_id, list.zones.len()), (back, 1));
    assert!(emptied.iter().all(|empty| list.version > empty.version));
}

#[test]
fn a_list_after_client_on_is_newer_than_the_empty_one_of_the_same_millisecond() {
    let mut node = TestSessionNode::new(1);
    let ip = "10.1.1.1".parse().expect("an address");
    let off = OffClient { ip, publishers: false, subscribers: true };
    node.send_to_all(|| Event::Meta(MetaCommand::ClientsOff(vec![off])));
    let client = node.open_from(0, "10.1.1.1:7");
    node.subscribe(client, "s", "sub");
    let emptied = node.delivered();
    let publisher = node.open(0);
    node.publish(publisher, "s", 1, "here");
    assert_eq!(node.version("s"), emptied[0].version);

    node.send_to_all(|| Event::Meta(MetaCommand::ClientsOpen(vec![ip])));
    let back = node.open_from(0, "10.1.1.1:8");
    node.subscribe(back, "s", "sub");

    let lists = node.delivered();
    let list = lists.last().expect("a first push");
    assert_eq!((list.connect_id, list.zones.len()), (back, 1));
    assert!(list.version > emptied[0].version);
}

#[test]
fn a_blacklisted_subscriber_gets_an_empty_list() {
    let mut node = TestSessionNode::new(1);
    let client = node.open_from(0, "10.1.1.1:7");
    node.publish(client, "s", 1, "here");
    node.subscribe(client, "s", "sub");
    let before = node.delivered();

    blacklist(&mut node, &[], &["10.1.1.1"], 1);

    let emptied = node.delivered();
    assert_eq!(emptied.len(), 1);
    assert!(emptied[0].zones.is_empty());
    assert!(emptied[0].version > before[0].version);
    node.publish(client, "s", 2, "there");
    assert!(node.sent().is_empty());
    node.subscribe(client, "s", "sub-2");
    let late = node.delivered();
    assert_eq!(late.len(), 1);
    assert_eq!(late[0].register_ids, ["sub-2"]);
    assert!(late[0].zones.is_empty());
}

#[test]
fn a_newly_blacklisted_subscriber_gets_an_empty_list_with_a_higher_version() {
    let mut node = TestSessionNode::new(1);
    let (one, two) = (node.open_from(0, "10.1.1.1:7"), node.open_from(0, "10.1.1.2:7"));
    node.subscribe(one, "s", "one");
    node.subscribe(two, "s", "two");
    blacklist(&mut node, &[], &["10.1.1.1"], 1);
    node.now.wall_ms -= 5000;
    node.publish(two, "s", 1, "here");
    node.settle();
    let list = node.version("s");

    blacklist(&mut node, &[], &["10.1.1.1", "10.1.1.2"], 2);

    let pushes = node.delivered();
    let emptied = pushes.iter().find(|push| push.connect_id == two);
    assert!(emptied.is_some_and(|push| push.zones.is_empty() && push.version > list));
}

#[test]
fn an_unblocked_subscriber_that_registers_again_has_one_subscription() {
    let mut node = TestSessionNode::new(1);
    let client = node.open_from(0, "10.1.1.1:7");
    blacklist(&mut node, &[], &["10.1.1.1"], 1);
    node.subscribe(client, "s", "sub");
    node.settle();
    blacklist(&mut node, &[], &[], 2);

    node.subscribe(client, "s", "sub");
    node.settle();

    assert_eq!(node.stats().subscribers, 1);
    node.publish(client, "s", 1, "here");
    assert_eq!(node.delivered().len(), 1);
    node.unsubscribe(client, "s", "sub");
    assert_eq!(node.stats().subscribers, 0);
}

#[test]
fn a_disabled_client_is_ignored_until_it_is_enabled() {
    let mut node = TestSessionNode::new(2);
    let client = node.open_from(1, "10.1.1.1:7");
    node.publish(client, "s", 1, "here");
    node.subscribe(client, "s", "sub");
    let before = node.delivered();
    let ip = "10.1.1.1".parse().expect("an address");
    let off = OffClient { ip, publishers: true, subscribers: true };

    node.send_to_all(|| Event::Meta(MetaCommand::ClientsOff(vec![off])));
    node.publish(client, "s", 2, "here");

    assert!(node.stored("s").is_empty());
    let emptied = node.delivered();
    assert!(matches!(&emptied[..], [it] if it.zones.is_empty() && it.version > before[0].version));
    node.send_to_all(|| Event::Meta(MetaCommand::ClientsOpen(vec![ip])));
    assert_eq!(node.closed, [client]);
    node.publish(client, "s", 3, "here");
    assert_eq!(node.stored("s"), ["here"]);
}

#[test]
fn a_dropped_connection_may_register_again() {
    let mut node = TestSessionNode::new(1);
    let client = node.open_from(0, "10.1.1.1:7");
    let other = node.open_from(0, "10.1.1.1:8");
    node.publish_as("pub", "z", client, "s", 1, "one");
    node.publish_as("other", "z", other, "s", 1, "two");
    let off = ClientSelector::by_connections(["10.1.1.1:7".parse().expect("an address")]);

    node.send_to_all(|| Event::AdminCommand(AdminCommand::DropRegistrations(off.clone())));

    assert_eq!(node.stored("s"), ["two"]);
    node.publish_as("pub", "z", client, "s", 2, "anew");
    assert_eq!(node.stored("s"), ["two", "anew"]);
}

#[test]
fn a_blocked_subscriber_does_not_affect_others() {
    let mut node = TestSessionNode::new(2);
    let (publisher, watcher) = (node.open(0), node.open(1));
    node.publish(publisher, "s", 1, "here");
    node.subscribe(watcher, "s", "sub");
    node.settle();
    let version = node.version("s");
    let client = node.open_from(0, "10.1.1.1:7");
    blacklist(&mut node, &[], &["10.1.1.1"], 1);

    for _ in 0..100 {
        node.subscribe(client, "s", "mine");
        let pushes = node.delivered();
        assert_eq!(pushes.len(), 1);
        assert!(pushes[0].connect_id == client && pushes[0].zones.is_empty());
        node.unsubscribe(client, "s", "mine");
    }

    assert_eq!(node.version("s"), version);
}

#[test]
fn a_client_removed_from_the_blacklist_is_disconnected() {
    let mut node = TestSessionNode::new(2);
    let publisher = node.open_from(0, "10.1.1.1:7");
    let subscriber = node.open_from(1, "10.1.1.2:7");
    let other = node.open_from(1, "10.1.1.3:7");
    let (listed, more) = (["10.1.1.1", "10.1.1.3"], ["10.1.1.2"]);
    blacklist(&mut node, &listed, &more, 1);

    blacklist(&mut node, &["10.1.1.3"], &[], 2);

    assert_eq!(node.closed, [publisher, subscriber]);
    assert!(!node.closed.contains(&other));
}

#[test]
fn dropping_a_client_ends_its_grace_period() {
    let off = || {
        let clients = OffClient {
            ip: "10.1.1.1".parse().expect("an address"),
            publishers: true,
            subscribers: false,
        };
        Event::Meta(MetaCommand::ClientsOff(vec![clients]))
    };
    let peer = "10.1.1.1:7".parse().expect("an address");
    let connection = || {
        Event::AdminCommand(AdminCommand::DropRegistrations(ClientSelector::by_connections([peer])))
    };
    let commands: [&dyn Fn() -> Event; 2] = [&off, &connection];
    for command in commands {
        let mut node = TestSessionNode::new(2);
        let client = node.open_from(0, "10.1.1.1:7");
        for core in 0..2 {
            let service = node.service_at(core);
            node.publish(client, &service, 1, "here");
        }
        node.close(client, ClosedBy::Server);

        node.send_to_all(command);

        for core in 0..2 {
            assert!(node.stored(&node.service_at(core)).is_empty());
        }
        assert_eq!(node.stats().publishers_in_grace, 0);
    }
}

#[test]
fn replacing_the_settings_applies_only_the_differences() {
    let mut node = TestSessionNode::new(2);
    put(&mut node, 5, "one");
    let client = node.open(1);
    node.configure(client, "config", "conf");
    node.delivered();
    let mut state = MetaState::default();
    for (version, value) in [(5, "one"), (6, "two")] {
        let data_info_id = service("config");
        let value = value.into();
        let put = MetaCommand::Put { data_info_id, version, value };
        state.apply(put).expect("it is newer");
    }

    node.send_to_all(|| Event::MetaState(Box::new(state.clone())));
    let changed = node.delivered().len();
    node.send_to_all(|| Event::MetaState(Box::new(state.clone())));

    assert_eq!((changed, node.delivered().len()), (1, 0));
}
