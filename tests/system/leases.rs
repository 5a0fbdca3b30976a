//! What a node has confirmed to an HTTP provider stays true through partitions and the death of nodes.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use rollcall_tests::cluster_checks::{
    assert_all_receive, services, subscribers, wait_until_settled,
};
use rollcall_tests::health::{wait_for_fault, wait_until_healthy};
use rollcall_tests::heartbeats::Heartbeats;
use rollcall_tests::{Cluster, Network, Rollcall, Text, cpu, eventually, http, program, wait_for};

/// A service, and the name of one of its providers.
type Provider = (String, String);

/// Enough services that each node owns some.
fn providers() -> Vec<Provider> {
    let of = |service: String| (0..3).map(move |number| (service.clone(), format!("p{number}")));
    services().into_iter().flat_map(of).collect()
}

fn path((service, name): &Provider) -> String {
    format!("/v1/services/{service}/{name}")
}

/// The providers never renew, so nothing could repair a lost change.
fn put(node: &Rollcall, provider: &Provider, value: &str) -> u16 {
    http::send(node.nacos(), "PUT", &format!("{}?ttl=3600", path(provider)), "", value).status
}

fn values(node: &Rollcall, service: &str) -> BTreeSet<String> {
    let list = wait_for("the list is served", || {
        let reply = http::get(node.nacos(), &format!("/v1/services/{service}"));
        (reply.status == 200).then(|| reply.json())
    });
    let providers = list["providers"].as_array().expect("a list").iter();
    providers.map(|it| it["value"].as_str().expect("a value").to_owned()).collect()
}

/// Starts a node on each host, and registers the providers at all of them.
fn start(network: &Network, cluster: &Cluster) -> Vec<Rollcall> {
    let nodes = cluster.start_all_with(|index, options| {
        options.set("nacos.http", format!("{}:8848", network.hosts[index].ip))
    });
    for (provider, node) in providers().iter().zip(nodes.iter().cycle()) {
        assert_eq!(put(node, provider, &format!("{}-old", provider.1)), 200);
    }
    nodes
}

#[test]
fn a_deregistration_at_the_majority_stays_after_the_partition_heals() {
    let network = Network::of(5);
    let cluster = Cluster::on(&network);
    let nodes = start(&network, &cluster);
    let links = (0..3).flat_map(|one| (3..5).flat_map(move |other| [(one, other), (other, one)]));

    links.clone().for_each(|(from, to)| network.cut(from, to));
    wait_for_fault(&nodes[0], &["is down"]);
    cpu::release();
    // Longer than any node keeps a write for another.
    thread::sleep(rollcall_core::limits::LEASE_OUTBOX_TIME + Duration::from_secs(10));
    for (provider, node) in providers().iter().zip(nodes[..3].iter().cycle()) {
        assert_eq!(http::request(node.nacos(), "DELETE", &path(provider), None).status, 200);
    }
    let mut watching = subscribers(&nodes[..1]);
    assert_all_receive(&mut watching, &[]);
    let _heartbeats = Heartbeats::start(&watching[0]);
    links.for_each(|(from, to)| network.restore(from, to));
    wait_until_settled(&nodes);
    wait_until_healthy(&nodes);

    for (service, node) in services().into_iter().zip(nodes[3..].iter().cycle()) {
        let marker = (service, "marker".to_owned());
        eventually("the minority serves again", || put(node, &marker, &marker.0) == 200);
    }
    let mut unmarked = BTreeSet::from_iter(services());
    while !unmarked.is_empty() {
        for value in watching[0].list().strings() {
            let service = services().into_iter().find(|it| value.eq(&Text::from(it.as_str())));
            unmarked.remove(&service.unwrap_or_else(|| panic!("{value:?} is listed again")));
        }
    }
    for node in &nodes {
        for service in services() {
            eventually("only the marker is listed", || {
                values(node, &service) == BTreeSet::from([service.clone()])
            });
        }
    }
}

#[test]
fn a_confirmed_change_survives_the_loss_of_a_link_and_then_of_its_node() {
    let network = Network::of(3);
    let cluster = Cluster::on(&network);
    let mut nodes = start(&network, &cluster);

    network.cut(2, 0);
    network.cut(0, 2);
    let requests = providers().into_iter().zip(nodes.iter().cycle()).map(|(provider, node)| {
        let (value, server) = (format!("{}-new", provider.1), node.nacos());
        let request = format!(
            "PUT {}?ttl=3600 HTTP/1.1\r\nHost: {server}\r\nContent-Length: {}\r\n\r\n{value}",
            path(&provider),
            value.len()
        );
        (provider, http::begin(server, request.as_bytes()))
    });
    let requests = Vec::from_iter(requests);
    let confirmed = || {
        let confirmed = requests.iter().filter(|(_, it)| http::peek_status(it) == Some(200));
        BTreeSet::from_iter(confirmed.map(|(provider, _)| provider))
    };
    eventually("the last node confirms a change", || confirmed().iter().any(|it| it.1 == "p2"));
    program::freeze(nodes[2].pid());
    let mut changed = confirmed();
    nodes[2].kill_now();

    wait_for_fault(&nodes[0], &["is down"]);
    for service in services() {
        let marker = (service, "marker".to_owned());
        eventually("the service has an owner", || put(&nodes[0], &marker, "marker") == 200);
    }
    changed.append(&mut confirmed());
    for node in &nodes[..2] {
        for service in services() {
            eventually("the marker is listed", || values(node, &service).contains("marker"));
            let values = values(node, &service);
            assert_eq!(values.len(), 4, "{service}: {values:?}");
            for (_, name) in changed.iter().filter(|it| it.0 == service) {
                assert!(values.contains(&format!("{name}-new")), "{name} of {service}: {values:?}");
            }
        }
    }
}
