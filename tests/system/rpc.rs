//! SOFARPC, which discovers providers only through the registry, always finds one while nodes fail.

use std::time::{Duration, Instant};

use rollcall_tests::addresses::free_port;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{ClientKind, Cluster, Network, Rollcall, SimClient, timing};

use rollcall_tests::cluster_checks::wait_until_settled;

/// The service, which is also the name of its publishers and subscribers.
const ECHO: &str = "echo";
/// Long enough that a silent node is considered dead and other nodes take over its services.
const AWAY: Duration = Duration::from_secs(2);
/// Shorter than the grace period for reconnecting clients.
const SOON: Duration = Duration::from_secs(15);
/// The exception that SOFARPC throws when it knows no provider.
const NO_ADDRESS: &str = "SofaRouteException";

/// Starts a provider process and returns it with its address.
fn provider(node: &Rollcall) -> (SimClient, String) {
    let mut client = SimClient::connected_to(ClientKind::Rpc, node);
    let address = free_port(Network::TEST_IP).to_string();
    client.publish(ECHO, ECHO, &[address.as_str().into()]);
    (client, address)
}

/// Asserts that for a few seconds every call succeeds and the provider list does not change.
fn is_served(consumer: &mut SimClient) {
    let lists = consumer.lists_during(ECHO, AWAY);
    assert!(lists.is_empty(), "all providers were there: {lists:?}");
    let calls = consumer.calls(ECHO);
    assert!(calls.answered > 0 && calls.failures.is_empty(), "{calls:?}");
}

#[test]
fn calls_always_find_a_provider_while_nodes_are_killed_frozen_and_unplugged() {
    // Build the driver first, because the virtual network has no outside access.
    ClientKind::Rpc.command();
    let network = Network::of(3);
    let cluster = Cluster::on(&network);
    let mut nodes = cluster.start_all();
    let (first, first_at) = provider(&nodes[0]);
    let (_second, second_at) = provider(&nodes[1]);
    let mut consumer = SimClient::connected_to(ClientKind::Rpc, &nodes[2]);
    consumer.subscribe(ECHO, ECHO, "global");
    consumer.lists_until_strings(ECHO, &[first_at.as_str(), &second_at]);

    for lost in 0..3 {
        nodes[lost].kill_now();
        is_served(&mut consumer);
        nodes[lost].restart();
        wait_until_settled(&nodes);
    }
    let clients = |node: &usize| nodes[*node].addresses.connections("").len();
    let busiest = (0..3).max_by_key(clients).expect("a node");
    freeze(nodes[busiest].pid());
    is_served(&mut consumer);
    signal(nodes[busiest].pid(), "CONT");
    wait_until_settled(&nodes);
    network.unplug(busiest);
    is_served(&mut consumer);
    network.plug(busiest);
    wait_until_settled(&nodes);

    let (_third, third_at) = provider(&nodes[0]);
    let provided = Instant::now();
    consumer.wait_for_call(ECHO, &third_at);
    timing::report("SOFARPC calls a provider that joined", provided.elapsed(), SOON);
    consumer.lists_until_strings(ECHO, &[first_at.as_str(), &second_at, &third_at]);
    is_served(&mut consumer);

    let killed = Instant::now();
    first.kill();
    consumer.lists_until_strings(ECHO, &[second_at.as_str(), &third_at]);
    timing::report("SOFARPC drops a killed provider", killed.elapsed(), SOON);
    // A call in flight to the killed provider may fail. The next call finds another provider.
    let failures = consumer.calls(ECHO).failures;
    assert!(failures.iter().all(|why| !why.contains(NO_ADDRESS)), "{failures:?}");
    is_served(&mut consumer);
}
