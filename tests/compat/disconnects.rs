//! Closed connections, with third-party clients and the write timeout in real time.

use rollcall_tests::{
    ClientKind, Options, RawClient, Registration, Relay, Rollcall, SimClient, Text, cpu, eventually,
};

fn publish(client: &mut RawClient, registration: &Registration, strings: &[&str]) {
    let strings: Vec<Text> = strings.iter().map(|text| Text::from(*text)).collect();
    client.register_ok(&registration.publish(Some(&strings)));
}

fn observer_of(node: &Rollcall, data_id: &str) -> RawClient {
    let mut observer = node.client();
    observer.register_ok(&Registration::new(data_id, "observer").subscribe("global"));
    observer.list();
    observer
}

/// The next core, or the same one on a single-core node.
fn other_core(core: usize, cores: usize) -> usize {
    (core + 1) % cores
}

fn a_third_party_client_reconnects_without_affecting_subscribers(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in [ClientKind::Java("5.4.2"), ClientKind::Java("6.5.6"), ClientKind::Node] {
        let service = format!("cut {kind:?}");
        let relay = Relay::to(node.addresses.bolt);
        relay.land_on(node.addresses, 0);
        let mut client = SimClient::start(kind);
        client.connect(relay.serve_discovery(), "DEFAULT_ZONE", None);
        let mut observer = observer_of(&node, &service);
        client.publish("service", service.as_str(), &["mine".into()]);
        observer.list_of(&["mine"]);
        client.subscribe("list", service.as_str(), "global");
        client.lists_until_strings("list", &["mine"]);

        relay.land_on(node.addresses, other_core(0, cores));
        relay.cut_clients();
        // The client has reconnected once it receives a change made after the cut.
        let mut other = node.client();
        publish(&mut other, &Registration::new(&service, "other"), &["after the cut"]);
        client.lists_until_strings("list", &["mine", "after the cut"]);
        client.republish("service", &["mine again".into()]);
        let seen = observer.list_until(|list| list.strings().contains(&"mine again".into()));
        assert_eq!(relay.connections(), 1);
        relay.release();
        publish(
            &mut other,
            &Registration::new(&service, "other").version(2),
            &["after the release"],
        );

        let after = observer.list_of(&["mine again", "after the release"]);
        assert!(after.version > seen.version);
        assert_eq!(observer.take_received_lists(), []);
        client.lists_until_strings("list", &["mine again", "after the release"]);
    }
}
on_one_and_two_cores!(a_third_party_client_reconnects_without_affecting_subscribers);

fn a_stalled_reader_is_disconnected_and_its_publishers_get_a_grace_period(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).set("session.grace_ms", 60_000));
    let mut observer = observer_of(&node, "of the slow");
    let mut slow = node.client();
    publish(&mut slow, &Registration::new("of the slow", "p"), &["value"]);
    observer.list_of(&["value"]);
    let address = slow.address();

    // Push more than the socket buffers of both ends hold. The slow client never reads it. It subscribes last,
    // because its timeout would otherwise run while the lists are published.
    let mut publisher = node.client();
    let large = "x".repeat(7 << 20);
    let services = [1, 2, 3, 4, 5].map(|number| format!("loud {number}"));
    for service in &services {
        publish(&mut publisher, &Registration::new(service, "p"), &[&large]);
    }
    for service in &services {
        slow.send(&Registration::new(service, service).subscribe("zone"));
    }
    cpu::release();
    eventually("the stalled reader is disconnected", || node.addresses.core_of(address).is_none());

    let mut back = node.client();
    publish(&mut back, &Registration::new("of the slow", "p"), &["value"]);
    publish(&mut back, &Registration::new("of the slow", "q"), &["news"]);
    assert_eq!(observer.list().strings(), ["news", "value"], "the publisher stayed listed");
}
on_one_and_two_cores!(a_stalled_reader_is_disconnected_and_its_publishers_get_a_grace_period);
