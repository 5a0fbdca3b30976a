//! Publishers, subscribers and checks that the tests of a cluster share.

use crate::{RawClient, Rollcall, eventually, http};

/// Enough that every node owns some.
pub fn services() -> Vec<String> {
    (0..24).map(|number| format!("service-{number}")).collect()
}

/// Waits until every node owns about its share, and nothing moves.
pub fn settled(nodes: &[Rollcall]) {
    for node in nodes {
        eventually("slots are where they shall be", || {
            let told = http::get(node.addresses.session, "/api/cluster").json();
            let listed = told["nodes"].as_array().map(Vec::len);
            let rest = ["moving", "incomplete", "notLevel", "short"];
            let is_settled = rest.iter().all(|what| told["slots"][what] == 0);
            told["inStep"] == true && listed == Some(nodes.len()) && is_settled
        });
    }
}

/// A client at each node that watches all services.
pub fn subscribers(nodes: &[Rollcall]) -> Vec<RawClient> {
    let subscribed = nodes.iter().map(|node| {
        let mut client = node.client();
        client.subscribe_all(&services());
        client
    });
    subscribed.collect()
}

/// Each of them reads until all services have exactly these publishers; no list on the way has fewer.
pub fn all_see(subscribers: &mut [RawClient], strings: &[&str]) {
    for subscriber in subscribers {
        let seen = subscriber.lists_until(&services(), strings);
        let shortest = seen.iter().map(|list| list.strings().len()).min();
        assert_eq!(shortest, Some(strings.len()), "a shorter list was shown");
    }
}

/// A client that publishes its own name to every service.
pub fn publisher(node: &Rollcall, name: &str) -> RawClient {
    let mut client = node.client();
    client.publish_all(&services(), name, 1, name);
    client
}
