//! A node restart does not disrupt clients or their lists.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rollcall_tests::{List, Options, RawClient, Registration, Rollcall, Text, cpu, eventually};

/// Long enough for clients to come back on a busy host.
const GRACE: Duration = Duration::from_secs(10);

fn services(count: usize) -> Vec<String> {
    (0..count).map(|number| format!("service {number}")).collect()
}

/// A client that publishes its own name to each service.
fn publisher(node: &Rollcall, services: &[String], name: &str) -> RawClient {
    let mut client = node.client();
    client.publish_all(services, name, 1, name);
    client
}

/// A client that has subscribed to each service and has not read any list yet.
fn subscriber(node: &Rollcall, services: &[String]) -> RawClient {
    let mut client = node.client();
    client.subscribe_all(services);
    client
}

/// The version of the last list of each service.
fn versions(lists: &[List]) -> BTreeMap<Text, i64> {
    let versions = lists.iter().map(|list| (list.data_id.clone(), list.version));
    versions.collect()
}

/// Asserts that there is exactly one list per service and that none is older than in `before`.
fn assert_whole(lists: &[List], count: usize, before: &BTreeMap<Text, i64>) {
    assert_eq!(lists.len(), count, "not one list of each service: {lists:#?}");
    for list in lists {
        assert!(list.version >= before[&list.data_id], "{before:?} before {list:#?}");
    }
}

fn versions_increase_across_restarts(cores: usize) {
    let mut node = Rollcall::start(cores);
    let mut last = 1;
    for round in 1..=3 {
        let mut client = node.client();
        let service = Registration::new("service", "p").version(round);
        client.register_ok(&service.publish(Some(&[format!("round {round}").into()])));
        client.register_ok(&Registration::new("service", "s").subscribe("zone"));

        let list = client.list_of(&[&format!("round {round}")]);

        assert!(list.version > last, "{} after {last}", list.version);
        last = list.version;
        node.kill_now();
        node.restart();
    }
}
on_one_and_two_cores!(versions_increase_across_restarts);

fn admin_settings_survive_a_kill_and_a_graceful_stop(cores: usize) {
    use rollcall_tests::Registration;
    use rollcall_tests::http::{get, post, post_form};
    let mut node = Rollcall::start(cores);
    let shown = |node: &Rollcall| {
        let value = |id| {
            format!(
                "/persistentData/query?dataInfoId={id}%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP"
            )
        };
        let paths = [
            value("kept"),
            value("removed"),
            "/digest/pushSwitch".into(),
            "/api/clientManager/query".into(),
        ];
        paths.map(|path| get(node.addresses.meta, &path).body)
    };
    node.put_config("kept", 7, "value");
    node.put_config("removed", 8, "value");
    node.remove_config("removed", 9);
    node.stop_pushes(true);
    let listed = r#"{"FORBIDDEN_PUB":{"IP_FULL":["127.0.0.1"]}}"#;
    assert_eq!(post(node.addresses.meta, "/blacklist/update", listed).json()["success"], true);
    let off = post_form(node.addresses.meta, "/api/clientManager/clientOff", "ips=10.0.0.7");
    assert_eq!(off.json()["success"], true);
    let before = shown(&node);
    assert!(
        before[0].contains("value")
            && before[2].contains("closed")
            && before[3].contains("10.0.0.7"),
        "{before:?}"
    );

    for end in [Rollcall::kill_now, |node: &mut Rollcall| assert!(node.stop().success())] {
        end(&mut node);
        node.restart();

        assert_eq!(shown(&node), before);
    }
    node.stop_pushes(false);
    let mut client = node.client();
    client.register_ok(&Registration::new("black", "p").publish(Some(&["value".into()])));
    client.register_ok(&Registration::new("black", "s").subscribe("zone"));
    assert!(client.list().zones.is_empty(), "every core knows the blacklist");
}
on_one_and_two_cores!(admin_settings_survive_a_kill_and_a_graceful_stop);

fn a_disabled_application_at_a_shared_address_stays_disabled_after_a_restart(cores: usize) {
    let mut node = Rollcall::start(cores);
    let publish = |node: &Rollcall, app: &str, version| {
        let mut client = node.client();
        let registration = Registration::new("service", app).app(app).version(version);
        client.register_ok(&registration.publish(Some(&[app.into()])));
        client
    };
    let observe = |node: &Rollcall| subscriber(node, &["service".to_owned()]);
    let turn = |node: &Rollcall, turn: &str, app: &str| {
        let (path, form) =
            (format!("/api/clientManager/{turn}"), format!("ips=127.0.0.1&app={app}"));
        let told = rollcall_tests::http::post_form(node.addresses.meta, &path, &form);
        assert_eq!(told.json()["success"], true, "{told:?}");
    };
    let (_pay, _shop) = (publish(&node, "pay", 1), publish(&node, "shop", 1));
    observe(&node).list_of(&["pay", "shop"]);

    turn(&node, "clientOff", "pay");

    observe(&node).list_of(&["shop"]);
    eventually("the change is audited", || !node.logged("admin change").is_empty());
    let line = node.logged("admin change").remove(0);
    assert_eq!(
        (&line["met"], &line["asked"]),
        (&1.into(), &"ips=127.0.0.1&app=pay".into()),
        "{line}"
    );

    node.kill();
    node.restart();

    let (mut pay, _shop) = (publish(&node, "pay", 2), publish(&node, "shop", 2));
    assert_eq!(observe(&node).list().strings(), ["shop"]);
    turn(&node, "clientOpen", "pay");
    pay.until_closed(rollcall_tests::WAIT_TIMEOUT);
    let _pay = publish(&node, "pay", 3);
    observe(&node).list_of(&["pay", "shop"]);

    node.kill();
    node.restart();

    // No client has reconnected, so both publishers are in their grace period. Disabling one
    // ends its grace period.
    observe(&node).list_of(&["pay", "shop"]);
    turn(&node, "clientOff", "shop");
    observe(&node).list_of(&["pay"]);
}
on_one_and_two_cores!(a_disabled_application_at_a_shared_address_stays_disabled_after_a_restart);

fn a_publisher_that_does_not_return_is_removed_in_one_push_after_the_grace_period(cores: usize) {
    let mut node =
        Rollcall::with(Options::cores(cores).set("data.return_grace_ms", GRACE.as_millis()));
    let services = services(20);
    let everybody = ["a", "b", "dies"];
    let publishers = everybody.map(|name| publisher(&node, &services, name));
    let before = versions(&subscriber(&node, &services).lists_until(&services, &everybody));

    node.kill();
    drop(publishers);
    let began = Instant::now();
    node.restart();

    // During the grace period, every subscriber sees all publishers, whether or not they have
    // reconnected.
    let mut subscriber = subscriber(&node, &services);
    assert_whole(&subscriber.lists_until(&services, &everybody), services.len(), &before);
    assert_eq!(node.metric("rollcall_publishers_awaiting"), 60);
    let _publishers = ["a", "b"].map(|name| publisher(&node, &services, name));
    eventually("only the dead publisher is awaited", || {
        node.metric("rollcall_publishers_awaiting") <= 20
    });
    cpu::release();
    let lists = subscriber.lists_until(&services, &["a", "b"]);
    assert!(began.elapsed() >= GRACE, "gone after {:?}", began.elapsed());
    assert_whole(&lists, services.len(), &before);
    subscriber.heartbeat();
    assert_eq!(subscriber.take_received_lists(), []);
    assert_eq!(node.metric("rollcall_publishers_awaiting"), 0);
}
on_one_and_two_cores!(
    a_publisher_that_does_not_return_is_removed_in_one_push_after_the_grace_period
);

fn a_publisher_that_returns_with_version_1_stays_listed(cores: usize) {
    // Simulate an application that goes down with the node and reuses its registration ID after
    // its own restart.
    let mut node =
        Rollcall::with(Options::cores(cores).set("data.return_grace_ms", GRACE.as_millis()));
    let services = services(2);
    let mut publisher = node.client();
    publisher.publish_all(&services, "a", 5, "before");
    subscriber(&node, &services).lists_until(&services, &["before"]);

    node.kill();
    drop(publisher);
    node.restart();
    let mut observer = subscriber(&node, &services);
    let mut publisher = node.client();
    publisher.publish_all(&services[..1], "a", 1, "after");
    cpu::release();

    // The removal of the other service's publisher shows that the grace period is over.
    observer.lists_until(&services[1..], &[]);
    let list = subscriber(&node, &services[..1]).list();
    assert_eq!(list.strings(), ["after"]);
}
on_one_and_two_cores!(a_publisher_that_returns_with_version_1_stays_listed);

fn a_publisher_removed_before_a_crash_is_not_restored(cores: usize) {
    let mut node = Rollcall::start(cores);
    let services = services(3);
    let [unregistered, closed, emptied] = [0, 1, 2].map(|it| services[it].as_str());
    let mut stays = node.client();
    stays.publish_all(&services[..2], "stays", 1, "stays");
    let mut leaves = node.client();
    leaves.publish_all(&services, "leaves", 1, "leaves");
    for service in [unregistered, emptied] {
        let registration = Registration::new(service, &format!("leaves of {service}"));
        leaves.register_ok(&registration.version(2).publish(None));
    }
    leaves.close();
    let left = [(unregistered, &["stays"][..]), (closed, &["stays"]), (emptied, &[])];
    let versions = left.map(|(service, strings)| {
        subscriber(&node, &[service.to_owned()]).list_of(strings).version
    });

    node.kill();
    node.restart();

    for ((service, strings), version) in left.into_iter().zip(versions) {
        let list = subscriber(&node, &[service.to_owned()]).list();
        assert_eq!(list.strings(), strings.iter().map(|it| Text::from(*it)).collect::<Vec<_>>());
        assert_eq!(list.version, version, "nothing has changed");
    }
}
on_one_and_two_cores!(a_publisher_removed_before_a_crash_is_not_restored);

#[test]
fn lists_are_complete_after_a_restart_with_another_core_count() {
    let mut node = Rollcall::start(1);
    let services = services(100);
    let mut publishers = ["a", "b"].map(|name| publisher(&node, &services, name));
    let mut held = subscriber(&node, &services).lists_until(&services, &["a", "b"]);
    let mut value = "a".to_owned();
    for (version, cores) in [(2, 2), (3, 1), (4, 2), (5, 2)] {
        node.kill();
        // Kill starts with a different core count at various moments.
        for millis in [10, 40, 80, 160] {
            node.restart_on_and_kill(3 - cores, Duration::from_millis(millis));
        }
        node.restart_on(cores);

        let mut subscriber = subscriber(&node, &services);
        let lists = subscriber.lists_until(&services, &[&value, "b"]);
        assert_whole(&lists, services.len(), &versions(&held));

        // One publisher reconnects with a new value, the other with the same one.
        value = format!("a, round {version}");
        publishers = [node.client(), node.client()];
        publishers[0].publish_all(&services, "a", version, &value);
        publishers[1].publish_all(&services, "b", 1, "b");
        held = subscriber.lists_until(&services, &[&value, "b"]);
        assert_whole(&held, services.len(), &versions(&lists));
    }
    assert_eq!(node.logged("journal damaged; keeping the intact records").len(), 0);
    drop(publishers);
}
