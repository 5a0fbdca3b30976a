//! Every core serves HTTP clients.

use std::collections::BTreeSet;

use rollcall_tests::events::values;
use rollcall_tests::stall::StalledCore;
use rollcall_tests::{Options, Rollcall, eventually, http};

const SHOP: &str = "/v1/services/shop";
/// Enough connections that the kernel gives some to each core.
const CONNECTIONS: usize = 100;

#[test]
fn the_connections_of_both_ports_are_spread_over_all_cores() {
    let node = Rollcall::with(Options::cores(3).with_nacos());
    let watch =
        format!("GET {SHOP} HTTP/1.1\r\nHost: localhost\r\nAccept: text/event-stream\r\n\r\n");

    for port in [node.nacos(), node.addresses.session] {
        let mut cores = BTreeSet::new();
        let has_used_all = (0..CONNECTIONS).any(|_| {
            let stream = http::begin(port, watch.as_bytes());
            stream.peek(&mut [0]).expect("a response");
            cores.extend(node.addresses.core_of(stream.local_addr().expect("an address")));
            cores.len() == 3
        });

        assert!(has_used_all, "{port} is served by {cores:?}");
    }
}

#[test]
fn a_provider_is_renewed_and_removed_through_any_core() {
    let node = Rollcall::with(Options::cores(3).with_nacos());
    let ports = [node.nacos(), node.addresses.session];
    let listed =
        |expected: &[&str]| values(&http::get(ports[0], SHOP).json()["providers"]) == expected;

    for round in 0..6 {
        let path = format!("{SHOP}/provider?ttl=600");
        for port in ports {
            let put = http::send(port, "PUT", &path, "", &round.to_string());
            assert_eq!(put.status, 200, "{put:?}");
        }
        eventually("the provider is listed once", || listed(&[&round.to_string()]));

        let removed = http::request(ports[round % 2], "DELETE", &path, None);
        assert_eq!(removed.status, 200, "{removed:?}");
        eventually("the instance is gone", || listed(&[]));
    }
}

#[test]
fn a_stalled_core_does_not_block_the_others() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let _stalled = StalledCore::of(&node, 0);

    // The admin port offers a connection to another core if the first does not take it.
    for _ in 0..4 {
        let reply = http::get(node.addresses.session, "/v1/openapi.json");
        assert_eq!(reply.status, 200, "{reply:?}");
    }
    let request = b"GET /nacos/v1/console/health/liveness HTTP/1.1\r\nHost: localhost\r\n\r\n";
    let streams: Vec<_> =
        (0..CONNECTIONS / 2).map(|_| http::begin(node.nacos(), request)).collect();
    eventually("the other core answers its connections", || {
        streams.iter().any(|it| http::peek_status(it) == Some(200))
    });
}
