//! A session node behind a network with little bandwidth.

use rollcall_tests::addresses::{free_port, own_ip};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::relay::Direction;
use rollcall_tests::{Cluster, Relay, Rollcall, eventually, http};

const TEXT_BYTES: u64 = 50_000;

/// A string that no encoding between nodes can shorten.
fn random_text(seed: u64) -> String {
    let mut state = seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
    let words = (0..TEXT_BYTES / 16).map(|_| {
        state ^= state << 13;
        state ^= state >> 7;
        state ^= state << 17;
        format!("{state:016x}")
    });
    words.collect()
}

fn has_backlog(node: &Rollcall) -> bool {
    let links = http::get(node.addresses.session, "/api/links").json();
    let mut links = links["links"].as_array().expect("a list").iter();
    links.any(|link| link["queueAgeMs"].as_u64() > Some(0))
        && node.metric("rollcall_link_queue_bytes") >= TEXT_BYTES
}

#[test]
fn a_slow_link_carries_each_list_once_and_only_its_newest_version() {
    let mut cluster = Cluster::new();
    cluster.peer_addresses.truncate(1);
    let listen = free_port(own_ip(5));
    let proxy = Relay::to(listen);
    let options = cluster.non_meta_options("far").set("node.roles", "session");
    let options = options.set("cluster.listen", listen).set("cluster.advertise", proxy.address);
    let nodes = [cluster.start(0), Rollcall::with(options)];
    wait_until_settled(&nodes);
    let [owner, far] = &nodes;
    let received = || far.metric("rollcall_link_received_bytes_total");
    let services: Vec<_> = (0..40).map(|number| format!("service-{number}")).collect();
    let (mut publisher, mut subscriber) = (owner.client(), far.client());
    for (seed, service) in (0..).zip(services.chunks(1)) {
        publisher.publish_all(service, "p", 1, &random_text(seed));
    }

    proxy.set_rate(Direction::ToServer, Some(1_000_000));
    let before = received();
    subscriber.subscribe_all(&services);
    services.iter().for_each(|_| drop(subscriber.list()));
    // This change is queued behind any list that was requested twice.
    publisher.publish_all(&services[..1], "p", 2, "small");
    subscriber.lists_until(&services[..1], &["small"]);
    let (bytes, needed) = (received() - before, 40 * TEXT_BYTES);
    assert!(bytes <= needed * 12 / 10, "{bytes} bytes for {needed}");

    proxy.set_rate(Direction::ToServer, Some(100_000));
    let (before, mut version) = (received(), 3_i64);
    while version < 200 || !has_backlog(owner) {
        assert!(version < 2_000, "no backlog is reported");
        let text = random_text(version.cast_unsigned());
        publisher.publish_all(&services[..1], "p", version, &text);
        version += 1;
    }
    publisher.publish_all(&services[..1], "p", version, "last");
    proxy.set_rate(Direction::ToServer, None);
    subscriber.lists_until(&services[..1], &["last"]);
    let (bytes, changed) = (received() - before, version.cast_unsigned() * TEXT_BYTES);
    assert!(bytes < changed * 3 / 4, "{bytes} bytes for changes of {changed}");
    eventually("the queue is empty", || owner.metric("rollcall_link_queue_bytes") == 0);
    assert_eq!(owner.metric("rollcall_link_overloads_total"), 0);
}
