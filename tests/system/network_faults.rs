//! Network faults between nodes on separate hosts. When a node is fully or partly cut off, clients
//! of the other nodes are unaffected.

use std::time::{Duration, Instant};

use rollcall_tests::program::{freeze, signal};
use rollcall_tests::raw::RawClient;
use rollcall_tests::{Cluster, Network, PacketFaults, Registration, Rollcall, eventually, http};

use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, services, subscribers, wait_until_settled,
};

/// A three-node cluster on a virtual network.
struct Site {
    nodes: Vec<Rollcall>,
    network: Network,
    _cluster: Cluster,
}

/// The log message of a node that has found a path cut, without waiting for a timeout.
const PATH_CUT: &str = "the direct path to a peer is cut; switching to a relay";
/// A little less than the 8 s that a node waits for the owner to confirm a registration.
const RESPONSE_WAIT_MIN: Duration = Duration::from_secs(7);

impl Site {
    /// Only the first node has the meta role, so the other two share nothing but data links.
    fn with_one_meta_node() -> Self {
        let network = Network::of(3);
        let cluster = Cluster::on(&network);
        let start = |index| {
            let options = cluster.options(index);
            let options = options.set("cluster.meta", cluster.peer_addresses[0]);
            Rollcall::with(match index {
                0 => options,
                _ => options.set("node.roles", "session,data"),
            })
        };
        let nodes: Vec<_> = (0..3).map(start).collect();
        wait_until_settled(&nodes);
        Self { nodes, network, _cluster: cluster }
    }

    fn new() -> Self {
        let network = Network::of(3);
        let cluster = Cluster::on(&network);
        let nodes = cluster.start_all();
        Self { nodes, network, _cluster: cluster }
    }

    /// Waits until the cluster has recovered from a fault. A relay outlasts the fault by seconds,
    /// and a fault of the relaying node would then cut off a second node too.
    fn wait_until_recovered(&self) {
        wait_until_settled(&self.nodes);
        for node in &self.nodes {
            eventually("no relay is needed", || relays(node).is_empty());
        }
        wait_until_settled(&self.nodes);
    }
}

/// Waits until these nodes serve exactly these strings. A node keeps the lists of earlier
/// subscribers, and a change may reach those after its response.
fn wait_until_served(nodes: &[Rollcall], strings: &[&str]) {
    for subscriber in &mut subscribers(nodes) {
        subscriber.lists_until(&services(), strings);
    }
}

/// Changes all services during a fault. A host that is short of CPU detects the fault 5 s later, so
/// one request may reach its response timeout. It is then sent again, as the SDKs do. Any further
/// failure, or one that comes earlier, fails the test.
fn publish_during_fault(client: &mut RawClient, name: &str, version: i64, value: &str) {
    let mut has_retried = false;
    for service in &services() {
        let request = Registration::new(service, &format!("{name} of {service}"))
            .version(version)
            .publish(Some(&[value.into()]));
        let sent_at = Instant::now();
        let mut result = client.register(&request);
        let has_timed_out =
            !result.success && !result.refused && sent_at.elapsed() >= RESPONSE_WAIT_MIN;
        if has_timed_out && !has_retried {
            has_retried = true;
            result = client.register(&request);
        }
        assert!(result.success && !result.refused, "refused: {result:?}");
    }
}

/// Applies a fault to the node `lost` and later removes it. Asserts that every change reaches the
/// reachable subscribers and that no list is shorter.
fn assert_others_unaffected(
    site: &Site,
    lost: usize,
    happens: impl Fn(&Network),
    ends: impl Fn(&Network),
) {
    let near: Vec<_> = (0..3).filter(|&node| node != lost).collect();
    // Use new names in each round, because registrations that were removed in an earlier round
    // cannot be published again.
    let [first, second, far] = ["first", "second", "far"].map(|who| format!("{who} of {lost}"));
    let mut changing = publisher(&site.nodes[near[0]], &first);
    let others = [(near[1], &second), (lost, &far)];
    let others = others.map(|(node, name)| publisher(&site.nodes[node], name));
    for &node in &near {
        wait_until_served(&site.nodes[node..=node], &[&first, &second, &far]);
    }
    let mut watching: Vec<RawClient> =
        near.iter().flat_map(|&node| subscribers(&site.nodes[node..=node])).collect();
    assert_all_receive(&mut watching, &[&first, &second, &far]);

    happens(&site.network);
    publish_during_fault(&mut changing, &first, 2, "meanwhile");
    assert_all_receive(&mut watching, &["meanwhile", &second, &far]);
    ends(&site.network);
    site.wait_until_recovered();
    changing.publish_all(&services(), &first, 3, "afterwards");

    assert_all_receive(&mut watching, &["afterwards", &second, &far]);
    let mut back = subscribers(&site.nodes[lost..=lost]);
    assert_all_receive(&mut back, &["afterwards", &second, &far]);
    changing.close();
    others.into_iter().for_each(RawClient::close);
    for client in &mut watching {
        client.lists_until(&services(), &[]);
    }
}

#[test]
fn an_unplugged_node_does_not_affect_the_clients_of_other_nodes() {
    let site = Site::new();
    for lost in 0..3 {
        let unplug = |network: &Network| network.unplug(lost);
        assert_others_unaffected(&site, lost, unplug, |network| network.plug(lost));
    }
}

#[test]
fn a_node_that_cannot_send_does_not_affect_the_clients_of_other_nodes() {
    let site = Site::new();
    for lost in 0..3 {
        let others = [(lost + 1) % 3, (lost + 2) % 3];
        let deafen = |network: &Network| others.iter().for_each(|&other| network.cut(lost, other));
        let mend =
            |network: &Network| others.iter().for_each(|&other| network.restore(lost, other));
        assert_others_unaffected(&site, lost, deafen, mend);
    }
}

/// Applies a fault while all publishers keep changing all services. Asserts that the latest values
/// arrive after the fault ends and that no list in between is shorter.
fn assert_catches_up(site: &Site, time: &str, happens: impl Fn(&Network), ends: impl Fn(&Network)) {
    let names = ["first", "second", "third"].map(|who| format!("{who} {time}"));
    let publishers = site.nodes.iter().zip(&names);
    let mut publishers: Vec<_> = publishers.map(|(node, name)| publisher(node, name)).collect();
    wait_until_served(&site.nodes, &names.each_ref().map(String::as_str));
    let mut watching = subscribers(&site.nodes);
    assert_all_receive(&mut watching, &names.each_ref().map(String::as_str));

    happens(&site.network);
    // Long enough that a node whose packets are dropped is considered dead by a peer.
    let end = Instant::now() + Duration::from_secs(5);
    let mut version = 1;
    while Instant::now() < end {
        version += 1;
        for (publisher, name) in publishers.iter_mut().zip(&names) {
            publish_during_fault(publisher, name, version, &format!("{name}, {version}"));
        }
    }
    ends(&site.network);

    let newest = names.each_ref().map(|name| format!("{name}, {version}"));
    assert_all_receive(&mut watching, &newest.each_ref().map(String::as_str));
    site.wait_until_recovered();
    publishers.into_iter().for_each(RawClient::close);
    for client in &mut watching {
        client.lists_until(&services(), &[]);
    }
}

#[test]
fn two_nodes_catch_up_after_a_one_way_partition() {
    let site = Site::new();
    for (from, to) in [(0, 1), (1, 2), (2, 0)] {
        let cut = |network: &Network| network.cut(from, to);
        let time = format!("while {from} is not heard");
        assert_catches_up(&site, &time, cut, |network| network.restore(from, to));
    }
}

#[test]
fn two_partitioned_nodes_relay_through_the_third() {
    let site = Site::new();
    let names = ["first", "second", "third"];
    let publishers = site.nodes.iter().zip(names);
    let mut publishers: Vec<_> = publishers.map(|(node, name)| publisher(node, name)).collect();
    let mut watching = subscribers(&site.nodes);
    assert_all_receive(&mut watching, &names);

    for (turn, (one, other)) in [(0, 1), (1, 2)].into_iter().enumerate() {
        let both = [(one, other), (other, one)];
        let mut all_change = |when: &str, version: i64| {
            let changed = names.map(|name| format!("{name} {when} {one} and {other}"));
            for ((publisher, name), value) in publishers.iter_mut().zip(names).zip(&changed) {
                publish_during_fault(publisher, name, version, value);
            }
            assert_all_receive(&mut watching, &changed.each_ref().map(String::as_str));
        };
        let version = 2 + 2 * turn as i64;

        both.iter().for_each(|&(from, to)| site.network.cut(from, to));
        all_change("without the wire of", version);
        both.iter().for_each(|&(from, to)| site.network.restore(from, to));
        site.wait_until_recovered();
        all_change("with the wire of", version + 1);
    }
}

/// Cuts these directions between nodes 1 and 2, and asserts that both switch to a relay before any
/// link times out.
fn a_cut_is_found_by_probing(site: &Site, cuts: &[(usize, usize)]) {
    let mut changing = publisher(&site.nodes[1], "first");
    let mut watching = subscribers(&site.nodes);
    assert_all_receive(&mut watching, &["first"]);

    cuts.iter().for_each(|&(from, to)| site.network.cut(from, to));
    publish_during_fault(&mut changing, "first", 2, "relayed");

    assert_all_receive(&mut watching, &["relayed"]);
    for node in &site.nodes[1..] {
        eventually("the partition is detected", || !node.logged(PATH_CUT).is_empty());
        eventually("the third node relays", || relays(node).contains(&"n0".to_owned()));
    }
    assert!(site.nodes[0].logged(PATH_CUT).is_empty());
}

#[test]
fn a_cut_between_meta_nodes_is_found_by_probing() {
    a_cut_is_found_by_probing(&Site::new(), &[(1, 2), (2, 1)]);
}

#[test]
fn a_one_way_cut_between_nodes_that_share_only_data_links_is_found_by_probing() {
    a_cut_is_found_by_probing(&Site::with_one_meta_node(), &[(1, 2)]);
}

#[test]
fn two_nodes_with_a_rejecting_firewall_between_them_relay_through_the_third() {
    let site = Site::new();
    let mut changing = publisher(&site.nodes[1], "first");
    let mut watching = subscribers(&site.nodes);
    assert_all_receive(&mut watching, &["first"]);

    site.network.reject(1, 2);
    site.network.reject(2, 1);
    publish_during_fault(&mut changing, "first", 2, "relayed");

    assert_all_receive(&mut watching, &["relayed"]);
    for node in &site.nodes[1..] {
        eventually("the third node relays", || relays(node).contains(&"n0".to_owned()));
        assert!(node.logged("peer has exited").is_empty());
    }
}

#[test]
fn a_paused_node_on_a_slow_network_is_not_taken_for_a_cut() {
    let site = Site::new();
    site.network.set_faults(PacketFaults {
        delay_max: Duration::from_millis(150),
        ..PacketFaults::default()
    });

    freeze(site.nodes[2].pid());
    for node in &site.nodes[..2] {
        eventually("a link times out", || !node.logged("link down").is_empty());
    }
    signal(site.nodes[2].pid(), "CONT");
    site.network.set_faults(PacketFaults::default());
    wait_until_settled(&site.nodes);

    for node in &site.nodes {
        assert!(node.logged(PATH_CUT).is_empty() && relays(node).is_empty());
    }
}

/// The nodes that relay this node's links.
fn relays(node: &Rollcall) -> Vec<String> {
    let told = http::get(node.addresses.session, "/api/links").json();
    let links = told["links"].as_array().expect("a list");
    let relays = links.iter().filter_map(|link| link["relay"].as_str());
    relays.map(str::to_owned).collect()
}

#[test]
fn lost_delayed_or_duplicated_packets_shorten_no_list() {
    let site = Site::new();
    let bad = PacketFaults {
        lost_per_mille: 20,
        duplicated_per_mille: 10,
        delay_max: Duration::from_millis(20),
    };
    let storm = |network: &Network| network.set_faults(bad);
    assert_catches_up(&site, "in a storm", storm, |network| {
        network.set_faults(PacketFaults::default());
    });
}
