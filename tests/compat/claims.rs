//! One registration on several connections, with third-party clients.

use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{ClientKind, Relay, Rollcall, SimClient, eventually};

/// Asserts that a new subscriber sees the one publisher of each of these services.
fn all_listed(node: &Rollcall, services: &[String]) {
    let mut observer = node.client();
    observer.subscribe_all(services);
    observer.lists_until(services, &["value"]);
}

fn third_party_clients_that_reconnect_during_a_stall_are_listed_again(cores: usize) {
    for kind in [ClientKind::Java("6.5.6"), ClientKind::Node] {
        let node = Rollcall::start(cores);
        let relay = Relay::to(node.addresses.bolt);
        let mut client = SimClient::start(kind);
        client.connect(relay.serve_discovery(), "DEFAULT_ZONE", None);
        let services: Vec<String> = (0..36).map(|number| format!("still {number}")).collect();
        for service in &services {
            client.publish(service, service.as_str(), &["value".into()]);
        }
        all_listed(&node, &services);

        // Connections queue up while the node is frozen. The live one arrives last but may be
        // accepted first.
        freeze(node.pid());
        for _ in 0..3 {
            relay.cut_clients();
            eventually("the client reconnects", || relay.connections() > 0);
        }
        signal(node.pid(), "CONT");
        relay.release();

        eventually("only the client is connected", || node.metric("rollcall_connections") == 1);
        all_listed(&node, &services);
    }
}
on_one_and_two_cores!(third_party_clients_that_reconnect_during_a_stall_are_listed_again);
