//! Publishers, subscribers and assertions shared by the cluster tests.

use crate::{RawClient, Rollcall, eventually};

/// Enough services that every node owns some.
pub fn services() -> Vec<String> {
    (0..24).map(|number| format!("service-{number}")).collect()
}

/// Waits until every node owns about its share of the slots and no slot is moving.
#[track_caller]
pub fn wait_until_settled(nodes: &[Rollcall]) {
    for node in nodes {
        eventually("the slot table is stable", || {
            let status = node.get_as_operator("/api/cluster");
            let listed = status["nodes"].as_array().map(Vec::len);
            let rest = ["moving", "incomplete", "notLevel", "short"];
            let is_settled = rest.iter().all(|what| status["slots"][what] == 0);
            status["inStep"] == true && listed == Some(nodes.len()) && is_settled
        });
    }
}

/// Connects one client to each node and subscribes it to all services.
pub fn subscribers(nodes: &[Rollcall]) -> Vec<RawClient> {
    let subscribed = nodes.iter().map(|node| {
        let mut client = node.client();
        client.subscribe_all(&services());
        client
    });
    subscribed.collect()
}

/// Has each subscriber read until all services have exactly these publishers, and asserts that no
/// earlier list was shorter.
pub fn assert_all_receive(subscribers: &mut [RawClient], strings: &[&str]) {
    for subscriber in subscribers {
        let seen = subscriber.lists_until(&services(), strings);
        let shortest = seen.iter().map(|list| list.strings().len()).min();
        assert_eq!(shortest, Some(strings.len()), "a shorter list was pushed");
    }
}

/// A client that publishes its own name to every service.
pub fn publisher(node: &Rollcall, name: &str) -> RawClient {
    let mut client = node.client();
    client.publish_all(&services(), name, 1, name);
    client
}
