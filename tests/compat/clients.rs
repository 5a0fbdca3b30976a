//! Everyday use of the SOFARegistry clients: registering, republishing, unregistering, subscribing,
//! receiving pushes and dying.

use std::time::{Duration, Instant};

use rollcall_tests::{
    ClientKind, EVERY_CLIENT, ONE_OF_EACH, Options, Rollcall, SimClient, Text, timing,
};

const SCOPES: [&str; 3] = ["zone", "dataCenter", "global"];

fn connected(node: &Rollcall, kinds: &[ClientKind]) -> Vec<SimClient> {
    kinds.iter().map(|kind| SimClient::connected_to(*kind, node)).collect()
}

/// The strings that the client with this index publishes. Their number equals the index.
fn strings_of(place: usize, round: usize) -> Vec<Text> {
    (0..place)
        .map(|number| Text::from(format!("client {place} string {number} round {round}")))
        .collect()
}

fn everyones_strings(count: usize, round: usize) -> Vec<Text> {
    (0..count).flat_map(|place| strings_of(place, round)).collect()
}

fn all_see(clients: &mut [SimClient], strings: &[Text]) {
    for client in clients {
        for scope in SCOPES {
            client.lists_until_strings(scope, strings);
        }
    }
}

fn every_third_party_client_sees_every_other_register_change_and_leave(cores: usize) {
    let node = Rollcall::start(cores);
    let mut clients = connected(&node, &EVERY_CLIENT);

    for client in &mut clients {
        SCOPES.iter().for_each(|scope| client.subscribe(scope, "shared", scope));
        SCOPES.iter().for_each(|scope| {
            assert!(client.list(scope).zones.is_empty(), "the first push is empty")
        });
    }
    let publish = |(place, client): (usize, &mut SimClient)| {
        client.publish("shared", "shared", &strings_of(place, 0))
    };
    clients.iter_mut().enumerate().map(publish).for_each(drop);
    all_see(&mut clients, &everyones_strings(EVERY_CLIENT.len(), 0));

    let republish = |(place, client): (usize, &mut SimClient)| {
        client.republish("shared", &strings_of(place, 1))
    };
    clients.iter_mut().enumerate().map(republish).for_each(drop);
    all_see(&mut clients, &everyones_strings(EVERY_CLIENT.len(), 1));

    clients.iter_mut().for_each(|client| client.unregister("shared"));
    for client in &mut clients {
        SCOPES
            .iter()
            .for_each(|scope| drop(client.lists_until(scope, |seen| seen.zones.is_empty())));
    }
}
on_one_and_two_cores!(every_third_party_client_sees_every_other_register_change_and_leave);

fn a_late_subscriber_gets_the_current_list_in_its_first_push(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    publisher.publish("service", "service", &["one".into(), "two".into()]);
    publisher.wait_for_ack("service", "service");

    for mut client in connected(&node, &EVERY_CLIENT) {
        SCOPES.iter().for_each(|scope| client.subscribe(scope, "service", scope));
        for scope in SCOPES {
            let lists = client.lists_until_strings(scope, &["one", "two"]);
            // A push for one scope makes the Node client call the observers of all.
            assert!(
                lists.len() == 1 || client.kind == ClientKind::Node,
                "{:?}: {lists:?}",
                client.kind
            );
        }
        assert_eq!(client.peek("zone")["DEFAULT_ZONE"], ["one", "two"]);
    }
}
on_one_and_two_cores!(a_late_subscriber_gets_the_current_list_in_its_first_push);

fn scope_zone_shows_the_subscribers_own_zone_and_wider_scopes_show_all(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in ONE_OF_EACH {
        let mut here = SimClient::in_zone(kind, &node, "ZONE_HERE");
        let mut there = SimClient::in_zone(kind, &node, "ZONE_THERE");
        let service = format!("zones of {kind:?}");

        here.publish("service", service.as_str(), &["here".into()]);
        there.publish("service", service.as_str(), &["there".into()]);
        SCOPES.iter().for_each(|scope| here.subscribe(scope, service.as_str(), scope));

        let own = here.lists_until_strings("zone", &["here"]);
        assert_eq!(own.last().expect("the last one").local_zone.as_deref(), Some("ZONE_HERE"));
        assert!(own.iter().all(|seen| !seen.zones.contains_key("ZONE_THERE")));
        for scope in ["dataCenter", "global"] {
            let wide =
                here.lists_until_strings(scope, &["here", "there"]).pop().expect("the last one");
            assert_eq!(wide.zones["ZONE_THERE"], ["there"]);
            assert_eq!(wide.local_zone.as_deref(), Some("ZONE_HERE"));
        }
    }
}
on_one_and_two_cores!(scope_zone_shows_the_subscribers_own_zone_and_wider_scopes_show_all);

fn a_killed_publisher_leaves_every_list(cores: usize) {
    // Both outlast the test, so only the close can remove the publisher.
    let node = Rollcall::with(
        Options::cores(cores)
            .set("session.grace_ms", 600_000)
            .set("session.idle_close_ms", 600_000),
    );
    for kind in ONE_OF_EACH {
        let mut observers = connected(&node, &[ClientKind::Java("5.4.2"), ClientKind::Node]);
        let mut victim = SimClient::connected_to(kind, &node);
        let service = format!("killed {kind:?}");
        observers[1].publish("stays", service.as_str(), &["stays".into()]);
        observers
            .iter_mut()
            .for_each(|client| client.subscribe("list", service.as_str(), "global"));
        victim.publish("dies", service.as_str(), &["dies".into()]);
        observers
            .iter_mut()
            .for_each(|client| drop(client.lists_until_strings("list", &["stays", "dies"])));

        let killed = Instant::now();
        victim.kill();

        observers
            .iter_mut()
            .for_each(|client| drop(client.lists_until_strings("list", &["stays"])));
        timing::report(
            "a killed publisher leaves every list",
            killed.elapsed(),
            Duration::from_secs(5),
        );
    }
}
on_one_and_two_cores!(a_killed_publisher_leaves_every_list);

fn a_configurator_receives_the_first_value_every_update_and_the_removal(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in EVERY_CLIENT {
        let setting = format!("setting of {kind:?}");
        let mut client = SimClient::connected_to(kind, &node);

        client.configure("early", setting.as_str());
        assert_eq!(client.config("early"), None, "nothing was put yet");
        node.put_config(&setting, 1, "first");
        if kind == ClientKind::Node {
            // The Node client caches the first value forever, so read the new one from another
            // process.
            let mut client = SimClient::connected_to(kind, &node);
            client.configure("late", setting.as_str());
            assert_eq!(client.config("late"), Some("first".into()));
            continue;
        }
        client.config_until("early", Some("first"));
        node.put_config(&setting, 2, "second");
        client.config_until("early", Some("second"));
        node.remove_config(&setting, 3);
        client.config_until("early", None);
    }
}
on_one_and_two_cores!(a_configurator_receives_the_first_value_every_update_and_the_removal);

fn a_hundred_republishes_end_with_the_last(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in ONE_OF_EACH {
        let service = format!("republished by {kind:?}");
        let mut publisher = SimClient::connected_to(kind, &node);
        let mut observer = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
        observer.subscribe("list", service.as_str(), "zone");
        publisher.publish("service", service.as_str(), &["0".into()]);

        for round in 1..=100 {
            publisher.republish("service", &[format!("{round}").into()]);
        }

        let lists = observer.lists_until_strings("list", &["100"]);
        let round = |strings: &[Text]| {
            strings.first().map_or(-1, |text| text.to_string().parse::<i32>().expect("a round"))
        };
        let rounds: Vec<_> = lists.iter().map(|seen| round(&seen.strings())).collect();
        assert!(rounds.is_sorted(), "a list went back: {rounds:?}");
    }
}
on_one_and_two_cores!(a_hundred_republishes_end_with_the_last);

fn two_hundred_subscribers_of_one_client_are_all_notified(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    let mut client = SimClient::connected_to(ClientKind::Java("5.4.2"), &node);
    let names: Vec<_> = (0..200).map(|number| format!("subscriber {number}")).collect();
    for (number, name) in names.iter().enumerate() {
        client.subscribe(name, "popular", SCOPES[number % 3]);
    }
    names.iter().for_each(|name| assert!(client.list(name).zones.is_empty()));

    publisher.publish("popular", "popular", &["news".into()]);

    names.iter().for_each(|name| drop(client.lists_until_strings(name, &["news"])));
}
on_one_and_two_cores!(two_hundred_subscribers_of_one_client_are_all_notified);

fn a_tenant_sees_only_its_own(cores: usize) {
    let node = Rollcall::start(cores);
    let mut tenant = SimClient::start(ClientKind::Java("6.5.6"));
    tenant.connect(node.addresses.session, "DEFAULT_ZONE", Some("TENANT"));
    let mut other = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    tenant.publish("service", "tenants", &["of the tenant".into()]);
    tenant.wait_for_ack("service", "tenants");

    tenant.subscribe("list", "tenants", "global");
    other.subscribe("list", "tenants", "global");

    tenant.lists_until_strings("list", &["of the tenant"]);
    assert!(other.list("list").zones.is_empty());
    let count = node.counts();
    assert!(count.contains("Publisher count: 1"), "{count}");
}
on_one_and_two_cores!(a_tenant_sees_only_its_own);

fn a_delimiter_inside_a_data_id_is_delivered(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in ONE_OF_EACH {
        let service = format!("a#@#b#@#{kind:?}");
        let mut client = SimClient::connected_to(kind, &node);
        client.subscribe("list", service.as_str(), "zone");

        client.publish("service", service.as_str(), &["delivered".into()]);

        client.lists_until_strings("list", &["delivered"]);
    }
}
on_one_and_two_cores!(a_delimiter_inside_a_data_id_is_delivered);
