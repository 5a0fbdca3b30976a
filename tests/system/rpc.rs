//! SOFARPC, which knows providers from the registry alone, always finds one, whatever becomes of the nodes.

use std::time::{Duration, Instant};

use rollcall_tests::program::{free_port, freeze, signal};
use rollcall_tests::{Client, Cluster, Network, Published, Rollcall, timing};

use rollcall_tests::truth::settled;

/// The service, and the name of whoever provides or calls it.
const ECHO: &str = "echo";
/// Long enough that a silent node is taken for dead, and others decide about its services.
const AWAY: Duration = Duration::from_secs(2);
/// Less than what those get who may come back.
const SOON: Duration = Duration::from_secs(15);
/// What SOFARPC throws when it knows of nobody to call.
const NO_ADDRESS: &str = "SofaRouteException";

/// A process that provides the service, and where.
fn provider(node: &Rollcall) -> (Client, String) {
    let mut client = Client::of(Published::Rpc, node);
    let address = free_port(Network::HERE).to_string();
    client.publish(ECHO, ECHO, &[address.as_str().into()]);
    (client, address)
}

/// For some seconds every call is answered, and the list of providers stays as it is.
fn is_served(consumer: &mut Client) {
    let lists = consumer.lists_during(ECHO, AWAY);
    assert!(lists.is_empty(), "all providers were there: {lists:?}");
    let calls = consumer.calls(ECHO);
    assert!(calls.answered > 0 && calls.failures.is_empty(), "{calls:?}");
}

#[test]
fn calls_never_want_for_an_address_while_nodes_are_killed_frozen_and_unplugged() {
    // Built before there is a network, from which nothing can be fetched.
    Published::Rpc.command();
    let network = Network::of(3);
    let cluster = Cluster::on(&network);
    let mut nodes = cluster.start_all();
    settled(&nodes);
    let (first, first_at) = provider(&nodes[0]);
    let (_second, second_at) = provider(&nodes[1]);
    let mut consumer = Client::of(Published::Rpc, &nodes[2]);
    consumer.subscribe(ECHO, ECHO, "global");
    consumer.lists_until_strings(ECHO, &[first_at.as_str(), &second_at]);

    for lost in 0..3 {
        nodes[lost].kill();
        is_served(&mut consumer);
        nodes[lost].restart();
        settled(&nodes);
    }
    let clients = |node: &usize| nodes[*node].addresses.connections("").len();
    let busiest = (0..3).max_by_key(clients).expect("there are three");
    freeze(nodes[busiest].pid());
    is_served(&mut consumer);
    signal(nodes[busiest].pid(), "CONT");
    settled(&nodes);
    network.unplug(busiest);
    is_served(&mut consumer);
    network.plug(busiest);
    settled(&nodes);

    let (_third, third_at) = provider(&nodes[0]);
    let provided = Instant::now();
    consumer.called(ECHO, &third_at);
    timing::report(
        "SOFARPC calls a provider that joined",
        provided.elapsed(),
        SOON,
    );
    consumer.lists_until_strings(ECHO, &[first_at.as_str(), &second_at, &third_at]);
    is_served(&mut consumer);

    let killed = Instant::now();
    first.kill();
    consumer.lists_until_strings(ECHO, &[second_at.as_str(), &third_at]);
    timing::report("SOFARPC drops a killed provider", killed.elapsed(), SOON);
    // The call that it was answering may fail; the next one finds another provider.
    let failures = consumer.calls(ECHO).failures;
    assert!(
        failures.iter().all(|why| !why.contains(NO_ADDRESS)),
        "{failures:?}"
    );
    is_served(&mut consumer);
}
