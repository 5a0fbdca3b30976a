//! Pushes: their content, recipients and frequency, and retries when a client does not acknowledge
//! them.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rollcall_tests::frame::{FrameKind, Layout};
use rollcall_tests::hessian::Value;
use rollcall_tests::messages::{self, PushedConfig};
use rollcall_tests::{
    Acknowledge, List, RawClient, Registration, Rollcall, Text, cpu, eventually, timing,
};

const SCOPES: [&str; 3] = ["zone", "dataCenter", "global"];

fn publish(client: &mut RawClient, registration: &Registration, strings: &[&str]) {
    let strings: Vec<Text> = strings.iter().map(|text| Text::from(*text)).collect();
    client.register_ok(&registration.publish(Some(&strings)));
}

/// Asserts that a subscriber that fails pushes gets the latest list again. `refusal` selects how it
/// fails them.
fn is_sent_again(cores: usize, refusal: Acknowledge) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    let mut subscriber = node.client();
    let service = Registration::new("again", "p");
    subscriber.register_ok(&Registration::new("again", "s").subscribe("zone"));
    assert!(subscriber.list().zones.is_empty());

    subscriber.acknowledge = refusal;
    cpu::release();
    publish(&mut publisher, &service, &["first"]);
    let declined = subscriber.list_of(&["first"]);
    publish(&mut publisher, &service.clone().version(2), &["second"]);
    let again = subscriber.list_of(&["second"]);
    assert!(again.version > declined.version);
    let repeated = subscriber.list_of(&["second"]);
    assert_eq!(
        (repeated.version, &repeated.zones),
        (again.version, &again.zones),
        "two pushes of one version are equal"
    );

    subscriber.acknowledge = Acknowledge::Success;
    subscriber.list_of(&["second"]);
    publish(&mut publisher, &service.version(3), &["third"]);
    subscriber.list_of(&["third"]);
}

fn a_push_answered_with_an_error_is_sent_again(cores: usize) {
    is_sent_again(cores, Acknowledge::Error);
}
on_one_and_two_cores!(a_push_answered_with_an_error_is_sent_again);

fn a_push_answered_with_failure_is_sent_again(cores: usize) {
    is_sent_again(cores, Acknowledge::Failure);
}
on_one_and_two_cores!(a_push_answered_with_failure_is_sent_again);

fn an_unacknowledged_push_is_sent_again(cores: usize) {
    is_sent_again(cores, Acknowledge::Never);
}
on_one_and_two_cores!(an_unacknowledged_push_is_sent_again);

fn a_first_push_that_fails_is_sent_again(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    publish(&mut publisher, &Registration::new("first", "p"), &["value"]);
    let mut subscriber = node.client();
    subscriber.acknowledge = Acknowledge::Error;

    subscriber.register_ok(&Registration::new("first", "s").subscribe("zone"));

    subscriber.list_of(&["value"]);
    subscriber.list_of(&["value"]);
}
on_one_and_two_cores!(a_first_push_that_fails_is_sent_again);

fn a_push_has_the_fields_and_version_format_of_sofaregistry(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    publish(&mut client, &Registration::new("service", "p").zone("OTHER"), &["value"]);

    client.register_ok(&Registration::new("service", "s").subscribe("dataCenter"));

    let list = client.list();
    let expected = List {
        data_id: "service".into(),
        group: "DEFAULT_GROUP".into(),
        instance: "DEFAULT_INSTANCE_ID".into(),
        segment: "DefaultDataCenter".into(),
        scope: "dataCenter".into(),
        version: list.version,
        local_zone: "DEFAULT_ZONE".into(),
        regist_ids: vec!["s".into()],
        zones: [("OTHER".to_owned(), vec!["value".into()])].into(),
    };
    assert_eq!(list, expected);
    // Milliseconds since 2019, shifted left by 15 bits. Clients compare it with versions that
    // they received from SOFARegistry.
    let milliseconds = (list.version >> 15) + 1_546_272_000_000;
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .expect("after 1970")
        .as_millis();
    assert!(
        now.abs_diff(u128::try_from(milliseconds).expect("positive")) < 3_600_000,
        "version {}",
        list.version
    );
}
on_one_and_two_cores!(a_push_has_the_fields_and_version_format_of_sofaregistry);

fn an_unknown_service_is_pushed_empty_with_version_1(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();

    client.register_ok(&Registration::new("nobody", "s").subscribe("global"));

    let list = client.list();
    assert_eq!((list.version, list.zones.len()), (1, 0));
}
on_one_and_two_cores!(an_unknown_service_is_pushed_empty_with_version_1);

fn the_last_unregister_is_pushed_empty_with_a_new_version(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let service = Registration::new("leaving", "p");
    publish(&mut client, &service, &["value"]);
    client.register_ok(&Registration::new("leaving", "s").subscribe("global"));
    let full = client.list_of(&["value"]);

    client.register_ok(&service.version(2).publish(None));

    let empty = client.list();
    assert!(empty.zones.is_empty() && empty.version > full.version, "{empty:?}");
    // A later subscriber gets the same version: the service is known but empty.
    let mut late = node.client();
    late.register_ok(&Registration::new("leaving", "late").subscribe("global"));
    assert_eq!(late.list().version, empty.version);
}
on_one_and_two_cores!(the_last_unregister_is_pushed_empty_with_a_new_version);

fn two_hundred_subscribers_on_one_connection_get_one_push_per_scope(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    let mut subscriber = node.client();
    for number in 0..200 {
        let registration = Registration::new("popular", &format!("s{number}"));
        subscriber.register_ok(&registration.subscribe(SCOPES[number % 3]));
    }
    for _ in 0..200 {
        assert_eq!(subscriber.list().regist_ids.len(), 1, "a first push names one subscriber");
    }

    publish(&mut publisher, &Registration::new("popular", "p"), &["news"]);

    let lists: Vec<_> = (0..3).map(|_| subscriber.list()).collect();
    let scopes: BTreeSet<_> = lists.iter().map(|list| list.scope.to_string()).collect();
    let told: BTreeSet<_> = lists.iter().flat_map(|list| &list.regist_ids).collect();
    assert_eq!((scopes.len(), told.len()), (3, 200));
    assert!(
        lists.iter().all(|list| list.strings() == ["news"] && list.version == lists[0].version)
    );
    subscriber.heartbeat();
    assert_eq!(subscriber.take_received_lists(), [], "a list was pushed twice");
}
on_one_and_two_cores!(two_hundred_subscribers_on_one_connection_get_one_push_per_scope);

fn a_publisher_that_changes_nothing_pushes_nothing(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    let mut subscriber = node.client();
    let service = Registration::new("same", "p");
    publish(&mut publisher, &service, &["value"]);
    subscriber.register_ok(&Registration::new("same", "s").subscribe("zone"));
    subscriber.list_of(&["value"]);

    let mut again = node.client();
    publish(
        &mut again,
        &Registration { timestamp: service.timestamp + 5, ..service.clone() },
        &["value"],
    );
    publish(&mut again, &service.version(2), &["other"]);

    assert_eq!(subscriber.list().strings(), ["other"], "the reconnect causes no push");
}
on_one_and_two_cores!(a_publisher_that_changes_nothing_pushes_nothing);

fn an_unregistered_subscriber_gets_no_push(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let subscriber = Registration::new("service", "s");
    client.register_ok(&subscriber.subscribe("zone"));
    client.list();

    client.register_ok(&subscriber.version(2).unsubscribe("zone"));
    client.register_ok(&Registration::new("service", "other").subscribe("zone"));
    client.list();
    publish(&mut client, &Registration::new("service", "p"), &["value"]);

    assert_eq!(client.list_of(&["value"]).regist_ids, ["other"]);
}
on_one_and_two_cores!(an_unregistered_subscriber_gets_no_push);

fn an_older_version_from_another_connection_succeeds_and_changes_nothing(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let service = Registration::new("order", "p");
    client.register_ok(&Registration::new("order", "s").subscribe("zone"));
    client.list();

    publish(&mut client, &service.clone().version(3), &["third"]);
    client.list_of(&["third"]);
    publish(&mut node.client(), &service.clone().version(2), &["late second"]);
    publish(&mut client, &service.version(4), &["fourth"]);

    assert_eq!(client.list().strings(), ["fourth"]);
}
on_one_and_two_cores!(an_older_version_from_another_connection_succeeds_and_changes_nothing);

fn a_configurator_receives_null_then_values_then_null(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();

    client.register_ok(&Registration::new("setting", "c").version(0).configure());

    assert_eq!(client.config().value, None);
    node.put_config("setting", 1, "one");
    let one = config_of(&mut client, Some("one"));
    assert_eq!(one.regist_ids, ["c"]);
    node.put_config("setting", 2, "two");
    let two = config_of(&mut client, Some("two"));
    assert!(two.version > one.version);
    node.remove_config("setting", 3);
    config_of(&mut client, None);
    let mut late = node.client();
    late.register_ok(&Registration::new("setting", "late").version(0).configure());
    assert_eq!(late.config().value, None);
}
on_one_and_two_cores!(a_configurator_receives_null_then_values_then_null);

fn no_push_is_sent_while_pushes_are_stopped_and_resuming_sends_the_newest_list(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    let mut before = node.client();
    let service = Registration::new("stopped", "p");
    publish(&mut publisher, &service, &["0"]);
    before.register_ok(&Registration::new("stopped", "before").subscribe("zone"));
    before.list_of(&["0"]);

    node.stop_pushes(true);
    for round in 1..=5 {
        publish(&mut publisher, &service.clone().version(1 + round), &[&round.to_string()]);
    }
    let mut during = node.client();
    during.register_ok(&Registration::new("stopped", "during").subscribe("zone"));
    during.register_ok(&Registration::new("stopped", "configurator").version(0).configure());
    for client in [&mut before, &mut during] {
        client.heartbeat();
        assert_eq!(client.take_received_lists(), []);
    }
    node.wait_for_journal();
    node.stop_pushes(false);

    assert_eq!(before.list().strings(), ["5"], "the first push has the newest list");
    assert_eq!(during.list().strings(), ["5"]);
    assert_eq!(during.config().value, None);
}
on_one_and_two_cores!(no_push_is_sent_while_pushes_are_stopped_and_resuming_sends_the_newest_list);

fn groups_and_tenants_with_one_data_id_are_different_services(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let plain = Registration::new("same name", "plain");
    let others = [
        Registration { group: "OTHER".into(), regist_id: "group".into(), ..plain.clone() },
        Registration {
            instance: Some("OTHER".into()),
            regist_id: "tenant".into(),
            ..plain.clone()
        },
    ];

    publish(&mut client, &plain, &["plain"]);
    for other in &others {
        client.register_ok(&other.subscribe("global"));
        assert_eq!(client.list().version, 1, "{other:?} has no publishers");
        publish(&mut client, other, &["other"]);
        assert_eq!(client.list().strings(), ["other"]);
    }

    client.register_ok(&plain.subscribe("global"));
    assert_eq!(client.list().strings(), ["plain"]);
}
on_one_and_two_cores!(groups_and_tenants_with_one_data_id_are_different_services);

fn sync_config_names_the_one_segment_that_pushes_carry(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();

    let id = client.send(&messages::sync_config());

    let answer = Value::decode(&client.response(id).content);
    assert_eq!(answer.field("success"), &Value::Bool(true));
    assert_eq!(
        answer.field("availableSegments"),
        &Value::List(vec![Value::Text("DefaultDataCenter".into())])
    );
    assert_eq!(answer.field("retryInterval").number(), Some(0));
}
on_one_and_two_cores!(sync_config_names_the_one_segment_that_pushes_carry);

fn requests_are_counted_by_kind_and_accepted_ones_as_successes(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let unknown = Value::Object("com.example.Unknown".into(), Vec::new());

    let service = Registration::new("counted", "p");
    publish(&mut client, &service, &["a"]);
    client.register_ok(&Registration::new("counted", "s").subscribe("zone"));
    for request in [messages::sync_config(), messages::cancel_addresses(&["127.0.0.1:1"]), unknown]
    {
        let id = client.send(&request);
        client.response(id);
    }

    for kind in ["publish", "subscribe", "sync_config", "cancel_address", "other"] {
        eventually(kind, || {
            node.metric(&format!("rollcall_requests_total{{kind=\"{kind}\"}}")) == 1
        });
    }
    assert_eq!(node.metric("rollcall_responses_total{outcome=\"success\"}"), 2);
}
on_one_and_two_cores!(requests_are_counted_by_kind_and_accepted_ones_as_successes);

fn responses_and_pushes_use_the_bolt_version_of_the_client(cores: usize) {
    let node = Rollcall::start(cores);
    for layout in [Layout::V1, Layout::V2, Layout::V2Crc] {
        let mut client = node.client();
        let service = format!("layout {layout:?}");
        let subscribe = Registration::new(&service, "s").subscribe("zone");
        let mut request = client.request(&subscribe);
        request.layout = layout;

        client.send_bytes(&request.encode());

        let answer = client.response(request.id);
        assert_eq!((answer.layout, answer.codec), (layout, 1));
        let push = client.push("ReceivedData");
        assert_eq!(push.layout, layout);
        assert!(
            push.timeout_ms >= 1_000,
            "a client drops a push that waited longer than {} ms",
            push.timeout_ms
        );
    }
}
on_one_and_two_cores!(responses_and_pushes_use_the_bolt_version_of_the_client);

fn a_one_way_request_is_done_and_never_answered(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let mut request = client.request(&Registration::new("quiet", "s").subscribe("zone"));
    request.kind = FrameKind::OneWay;

    client.send_bytes(&request.encode());

    client.list();
    client.heartbeat();
    client.register_ok(&Registration::new("quiet", "t").subscribe("zone"));
    client.list();
}
on_one_and_two_cores!(a_one_way_request_is_done_and_never_answered);

fn every_answer_echoes_version_and_registration(cores: usize) {
    let node = Rollcall::start(cores);
    let mut client = node.client();
    let registration =
        Registration::new("echo", "8f14e45f-ceea-467f-ab6d-8b3e2d3f4a1c").version(41);
    let requests = [
        registration.publish(Some(&["x".into()])),
        registration.subscribe("zone"),
        registration.configure(),
    ];

    for request in requests {
        let answer = client.register(&request);

        assert!(answer.success && !answer.refused);
        assert_eq!((answer.version, answer.regist_id), (41, Some(registration.regist_id.clone())));
        assert!(answer.message.expect("a message").to_string().ends_with(" register success!"));
    }
}
on_one_and_two_cores!(every_answer_echoes_version_and_registration);

fn a_client_that_never_reads_does_not_delay_the_others(cores: usize) {
    let node = Rollcall::start(cores);
    let mut publisher = node.client();
    let mut reader = node.client();
    let mut sleepers: Vec<_> = (0..20).map(|_| node.client()).collect();
    let service = Registration::new("loud", "p");
    reader.register_ok(&Registration::new("loud", "reader").subscribe("zone"));
    reader.list();
    for (number, sleeper) in sleepers.iter_mut().enumerate() {
        sleeper.send(&Registration::new("loud", &format!("sleeper {number}")).subscribe("zone"));
    }
    let before = node.resident_kib();

    let large = "x".repeat(256 * 1024);
    let started = Instant::now();
    for round in 1..=60 {
        let value = format!("{round} {large}");
        publish(&mut publisher, &service.clone().version(round), &[&value]);
        reader.list_of(&[&value]);
    }

    timing::report(
        "60 pushes beside clients that never read",
        started.elapsed(),
        Duration::from_secs(20),
    );
    let grown = node.resident_kib().saturating_sub(before);
    // 20 sleepers x 60 rounds x 256 KiB would be 300 MiB.
    assert!(grown < 100 * 1024, "memory grew by {grown} KiB");
}
on_one_and_two_cores!(a_client_that_never_reads_does_not_delay_the_others);

fn config_of(client: &mut RawClient, value: Option<&str>) -> PushedConfig {
    loop {
        let config = client.config();
        if config.value == value.map(Text::from) {
            return config;
        }
    }
}
