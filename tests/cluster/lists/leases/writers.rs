//! Requests about one lease that reach different nodes at about the same time.

use std::time::Duration;

use rollcall_core::limits::STALL_THRESHOLD;
use rollcall_tests::cluster::{concurrently, form};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::{Cluster, Rollcall, eventually, http, program};

const SERVICE: &str = "/v1/services/shop";

fn put(node: &Rollcall, provider: &str, value: &str) -> u16 {
    http::send(node.nacos(), "PUT", &format!("{SERVICE}/{provider}?ttl=3600"), "", value).status
}

fn delete(node: &Rollcall, provider: &str) -> u16 {
    http::request(node.nacos(), "DELETE", &format!("{SERVICE}/{provider}"), None).status
}

/// The sorted values in a node's list.
fn values(node: &Rollcall) -> Vec<String> {
    let list = http::get(node.nacos(), SERVICE).json();
    let providers = list["providers"].as_array().unwrap_or_else(|| panic!("{list}")).iter();
    let mut values =
        Vec::from_iter(providers.filter_map(|it| Some(it["value"].as_str()?.to_owned())));
    values.sort();
    values
}

#[test]
fn two_writers_of_one_lease_are_confirmed_and_all_nodes_list_one_of_their_last_values() {
    const WRITES: usize = 50;
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();

    // Each node writes as the owner, or as one of the replicas.
    for writers in [[0, 1], [1, 2], [2, 0]] {
        let addresses = writers.map(|index| (index, nodes[index].nacos()));
        concurrently(addresses, |(index, node)| {
            for number in 1..=WRITES {
                let (path, value) =
                    (format!("{SERVICE}/one?ttl=3600"), format!("{index}-{number}"));
                let reply = http::send(node, "PUT", &path, "", &value);
                assert_eq!(reply.status, 200, "{value}: {reply:?}");
            }
        });

        let last = writers.map(|index| vec![format!("{index}-{WRITES}")]);
        eventually("all nodes list the same last value", || {
            last.iter().any(|last| nodes.iter().all(|node| values(node) == *last))
        });
        assert_eq!(writers.map(|index| delete(&nodes[index], "one")), [200, 404]);
    }
}

#[test]
fn the_requests_of_a_client_that_has_closed_its_connection_undo_none_of_its_later_ones() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();

    for index in 0..nodes.len() {
        let (frozen, other) = (&nodes[index], &nodes[(index + 1) % nodes.len()]);
        for provider in ["changed", "deleted", "registered"] {
            assert_eq!(put(frozen, provider, "first"), 200);
        }
        program::freeze(frozen.pid());
        for (method, rest) in
            [("PUT", "changed?ttl=3600"), ("PUT", "deleted?ttl=3600"), ("DELETE", "registered")]
        {
            let request =
                format!("{method} {SERVICE}/{rest} HTTP/1.1\r\nHost: {}\r\n\r\n", frozen.nacos());
            drop(http::begin(frozen.nacos(), request.as_bytes()));
        }
        std::thread::sleep(STALL_THRESHOLD);
        eventually("the change is confirmed", || put(other, "changed", "later") == 200);
        eventually("the registration is confirmed", || put(other, "registered", "again") == 200);
        eventually("the provider is deleted", || matches!(delete(other, "deleted"), 200 | 404));

        program::signal(frozen.pid(), "CONT");
        wait_until_settled(&nodes);
        wait_until_healthy(&nodes);
        let marker = format!("marker-{index}");
        eventually("the node serves a later request", || put(frozen, "marker", &marker) == 200);

        for node in &nodes {
            eventually("the marker is listed", || values(node).contains(&marker));
            assert_eq!(values(node), ["again", "later", &marker], "after n{index} was frozen");
        }
    }
}

#[test]
fn a_registration_whose_client_has_given_up_during_a_short_freeze_is_dropped() {
    let cluster = Cluster::new().default_timers();
    let options = (0..3).map(|index| cluster.options(index));
    let session = cluster.non_meta_options("session").set("node.roles", "session");
    let nodes = form(options.chain([session]).map(|it| it.with_nacos()), Rollcall::with);
    wait_until_settled(&nodes);
    let (frozen, other) = (&nodes[3], &nodes[0]);
    eventually("the provider is registered", || put(frozen, "gone", "first") == 200);

    program::freeze(frozen.pid());
    let request =
        format!("PUT {SERVICE}/gone?ttl=3600 HTTP/1.1\r\nHost: {}\r\n\r\n", frozen.nacos());
    let connection = http::begin(frozen.nacos(), request.as_bytes());
    std::thread::sleep(Duration::from_millis(200));
    drop(connection);
    eventually("the provider is deleted", || matches!(delete(other, "gone"), 200 | 404));
    program::signal(frozen.pid(), "CONT");

    for marker in ["first", "second"] {
        eventually("the node serves a later request", || put(frozen, "marker", marker) == 200);
    }
    eventually("the marker is listed", || values(other).iter().any(|it| it == "second"));
    assert_eq!(values(other), ["second"]);
}
