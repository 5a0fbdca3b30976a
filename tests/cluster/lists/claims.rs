//! One registration on several connections: a live publisher stays listed, whatever order the node
//! accepted the connections in.

use rollcall_tests::{RawClient, Registration, Rollcall, Text, eventually};

fn publish(client: &mut RawClient, data_id: &str, name: &str, value: &str) {
    let strings = [Text::from(value)];
    client.register_ok(&Registration::new(data_id, name).publish(Some(&strings)));
}

fn observer_of(node: &Rollcall, data_id: &str) -> RawClient {
    let mut observer = node.client();
    observer.register_ok(&Registration::new(data_id, "observer").subscribe("global"));
    observer
}

/// Subscribes and returns the first list that has `count` entries.
fn listed(node: &Rollcall, data_id: &str, count: usize) -> Vec<Text> {
    let list = observer_of(node, data_id).list_until(|list| list.strings().len() == count);
    let mut strings = list.strings();
    strings.sort();
    strings
}

fn the_close_of_a_newer_connection_does_not_hide_a_publisher_on_an_older_one(cores: usize) {
    let node = Rollcall::start(cores);
    let mut observer = observer_of(&node, "claims");
    let mut living = Vec::new();
    for number in 0..8 {
        let name = format!("p{number}");
        let mut first = node.client_on_core(0);
        let mut second = node.client_on_core(cores - 1);
        publish(&mut second, "claims", &name, "old");
        second.close();
        eventually("the close is handled", || node.metric("rollcall_connections") == 2 + number);

        publish(&mut first, "claims", &name, &format!("new {number}"));
        living.push(first);
    }

    let all: Vec<Text> = (0..8).map(|number| format!("new {number}").into()).collect();
    observer.list_until(|list| list.strings() == all);
}
on_one_and_two_cores!(the_close_of_a_newer_connection_does_not_hide_a_publisher_on_an_older_one);

fn a_publisher_that_returns_with_a_new_id_after_a_crash_is_listed_once(cores: usize) {
    let mut node = Rollcall::start(cores);
    let mut provider = node.client();
    publish(&mut provider, "site", "first life", "10.0.0.1:12200");
    publish(&mut provider, "site", "stays away", "10.0.0.1:12201");
    assert_eq!(listed(&node, "site", 2).len(), 2);

    node.kill();
    node.restart();
    let mut provider = node.client();
    publish(&mut provider, "site", "second life", "10.0.0.1:12200");

    assert_eq!(listed(&node, "site", 2), ["10.0.0.1:12200", "10.0.0.1:12201"]);
}
on_one_and_two_cores!(a_publisher_that_returns_with_a_new_id_after_a_crash_is_listed_once);
