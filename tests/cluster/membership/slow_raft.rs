//! With the default configuration, Raft elects a leader and commits over slow links and on slow disks.

use std::time::Duration;

use rollcall_tests::cluster::leader;
use rollcall_tests::preload::FaultyDisk;
use rollcall_tests::{Cluster, Relay, Rollcall, cpu, eventually, http};

/// Half of a round trip of 300 ms.
const LINK_DELAY: Duration = Duration::from_millis(150);

/// Kills the leader. The others must elect a new one and commit an operator's change.
fn fail_over_and_commit(mut nodes: Vec<Rollcall>, slow_down: impl FnOnce()) {
    let leader = leader(&nodes);
    slow_down();
    drop(nodes.remove(leader));
    cpu::release();

    eventually("the change is committed", || {
        http::get(nodes[0].addresses.meta, "/stopPushDataSwitch/open").status == 200
    });
    eventually("the other node has the change", || {
        http::get(nodes[1].addresses.meta, "/digest/pushSwitch").body.contains("closed")
    });
}

#[test]
fn a_leader_is_elected_and_commits_with_a_round_trip_of_300_ms() {
    let cluster = Cluster::new();
    let relays = [0, 1, 2].map(|index| Relay::to(cluster.peer_addresses[index]));
    let addresses = relays.each_ref().map(|relay| relay.address.to_string());
    let nodes = cluster.start_all_with(|index, options| {
        let options = options.set("cluster.meta", addresses.join(","));
        options.set("cluster.advertise", &addresses[index])
    });

    fail_over_and_commit(nodes, || {
        relays.iter().for_each(|relay| relay.set_delay(LINK_DELAY));
    });
}

#[test]
fn a_leader_is_elected_and_commits_with_fsyncs_of_500_ms() {
    let (cluster, disk) = (Cluster::new(), FaultyDisk::build());
    let nodes = cluster.start_all_with(|_, options| disk.attach(options));

    fail_over_and_commit(nodes, || disk.slow_down());
}
