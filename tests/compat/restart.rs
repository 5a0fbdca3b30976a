//! Third-party clients across a restart of the node.

use rollcall_tests::{EVERY_CLIENT, Rollcall, SimClient, Text};

fn value_of(place: usize) -> Text {
    Text::from(format!("client {place}"))
}

/// Every client publishes and subscribes, then `end` stops the server. After the restart, every
/// client sees all publishers, and no list was ever shorter.
fn survives(cores: usize, end: impl Fn(&mut Rollcall)) {
    let mut node = Rollcall::start(cores);
    let mut clients: Vec<_> =
        EVERY_CLIENT.iter().map(|kind| SimClient::connected_to(*kind, &node)).collect();
    let values: Vec<_> = (0..clients.len()).map(value_of).collect();
    for (place, client) in clients.iter_mut().enumerate() {
        client.subscribe("list", "service", "global");
        client.publish("service", "service", &[value_of(place)]);
    }
    clients.iter_mut().for_each(|client| drop(client.lists_until_strings("list", &values)));

    end(&mut node);
    node.restart();
    // After reconnecting, each client makes a change that must reach all clients.
    let changed: Vec<_> =
        values.iter().map(|value| Text::from(format!("{value} changed"))).collect();
    for (client, value) in clients.iter_mut().zip(&changed) {
        client.republish("service", std::slice::from_ref(value));
    }

    for client in &mut clients {
        let lists = client.lists_until_strings("list", &changed);
        for list in &lists {
            assert_eq!(
                list.strings().len(),
                values.len(),
                "{:?} received a wrong list: {lists:#?}",
                client.kind
            );
        }
    }
    let counts = node.counts();
    assert_eq!(
        counts, "Subscriber count: 5, Publisher count: 5, Watcher count: 0",
        "registrations were lost or duplicated"
    );
}

fn clients_survive_a_graceful_restart(cores: usize) {
    survives(cores, |node| assert_eq!(node.stop().code(), Some(0)));
}
on_one_and_two_cores!(clients_survive_a_graceful_restart);

fn clients_survive_a_crash(cores: usize) {
    survives(cores, Rollcall::kill);
}
on_one_and_two_cores!(clients_survive_a_crash);

fn a_reconnected_client_receives_the_current_configuration_value(cores: usize) {
    use rollcall_tests::{ClientKind, Relay};
    let node = Rollcall::start(cores);
    let relay = Relay::to(node.addresses.bolt);
    let mut client = SimClient::start(ClientKind::Java("6.5.6"));
    client.connect(relay.serve_discovery(), "DEFAULT_ZONE", None);
    client.configure("setting", "setting");
    assert_eq!(client.config("setting"), None);
    node.put_config("setting", 1, "before");
    client.config_until("setting", Some("before"));

    relay.cut_clients();
    node.put_config("setting", 2, "meanwhile");

    client.config_until("setting", Some("meanwhile"));
}
on_one_and_two_cores!(a_reconnected_client_receives_the_current_configuration_value);
