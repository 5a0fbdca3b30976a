//! What closing a connection removes, and what it must leave in place.

use rollcall_tests::{RawClient, Registration, Rollcall, Text};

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

fn closing_a_connection_removes_all_its_publishers(cores: usize) {
    let node = Rollcall::start(cores);
    let mut observers: Vec<_> =
        (0..20).map(|number| observer_of(&node, &format!("owned {number}"))).collect();
    let mut owner = node.client();
    for (number, observer) in observers.iter_mut().enumerate() {
        publish(
            &mut owner,
            &Registration::new(&format!("owned {number}"), &format!("p{number}")),
            &["value"],
        );
        observer.list_of(&["value"]);
    }

    owner.close();

    for observer in &mut observers {
        assert!(observer.list().zones.is_empty());
    }
}
on_one_and_two_cores!(closing_a_connection_removes_all_its_publishers);

fn a_reconnect_is_not_removed_by_the_late_close_of_its_old_connection(cores: usize) {
    let node = Rollcall::start(cores);
    let mut observer = observer_of(&node, "back");
    let mut old = node.client_on_core(0);
    let service = Registration::new("back", "p");
    publish(&mut old, &service, &["mine"]);
    observer.list_of(&["mine"]);

    let mut new = node.client_on_core(other_core(0, cores));
    publish(
        &mut new,
        &Registration { timestamp: service.timestamp + 50, ..service.clone() },
        &["mine"],
    );
    old.close();
    // Repeat on all cores, so that some of these changes are handled after the close.
    for round in 0..50 {
        let mut other = node.client_on_core(round % cores);
        let name = format!("other {round}");
        publish(&mut other, &Registration::new("back", &name), &[&name]);
        observer.list_of(&["mine", &name]);
        other.close();
        observer.list_of(&["mine"]);
    }
    publish(&mut new, &service.version(2), &["still mine"]);

    let still = observer.list_of(&["still mine"]);
    new.close();
    let end = observer.list();
    assert!(end.zones.is_empty(), "after {still:?} came {end:?}");
}
on_one_and_two_cores!(a_reconnect_is_not_removed_by_the_late_close_of_its_old_connection);

fn an_unregister_over_the_new_connection_is_not_undone_by_the_old(cores: usize) {
    let node = Rollcall::start(cores);
    let mut observer = observer_of(&node, "gone");
    let mut old = node.client_on_core(0);
    let service = Registration::new("gone", "p");
    publish(&mut old, &service, &["value"]);
    observer.list_of(&["value"]);
    let mut new = node.client_on_core(other_core(0, cores));

    new.register_ok(&service.clone().version(2).publish(None));
    assert!(observer.list().zones.is_empty());
    let late = old.register(&service.publish(Some(&["value".into()])));
    let message = late.message.map(|message| message.to_string()).unwrap_or_default();
    assert!(!late.success && message.contains("unregistered at version 2"), "{message}");
    publish(&mut new, &Registration::new("gone", "q"), &["another"]);

    assert_eq!(observer.list().strings(), ["another"], "an older record revives nothing");
}
on_one_and_two_cores!(an_unregister_over_the_new_connection_is_not_undone_by_the_old);

fn client_off_removes_publishers_and_leaves_the_connection_usable(cores: usize) {
    let node = Rollcall::start(cores);
    let mut observer = observer_of(&node, "off");
    let mut client = node.client();
    let service = Registration::new("off", "p");
    publish(&mut client, &service, &["value"]);
    observer.list_of(&["value"]);

    let body = format!(r#"{{"connectIds":["{}"]}}"#, client.address());
    let reply = rollcall_tests::http::post(node.addresses.session, "/api/clients/off", &body);

    assert_eq!((reply.status, reply.json()["success"].as_bool()), (200, Some(true)), "{reply:?}");
    assert!(observer.list().zones.is_empty());
    publish(&mut client, &service.version(2), &["value again"]);
    observer.list_of(&["value again"]);
}
on_one_and_two_cores!(client_off_removes_publishers_and_leaves_the_connection_usable);
