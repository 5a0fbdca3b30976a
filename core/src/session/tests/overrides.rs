//! Overrides and service settings on one node: what subscribers get, and when overrides end.

use std::time::Duration;

use rollcall_cluster::history::Cause;
use rollcall_meta_core::auth::{AccessKey, AdminRole, Pattern};
use rollcall_meta_core::overrides::{self, EndReason, Override};
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::model::names::{ConnectId, Scope};
use rollcall_protocol::nacos::ServiceSettings;

use super::node::{TestSessionNode, ZONE, registration_info, service};
use crate::limits;
use crate::session::request::ClientRequest;
use crate::session::response::ClientResponse;
use crate::session::{ClosedBy, Event, SessionOptions};

const OFFLINE: &str = r#"{"enabled":false}"#;
const SOON: Duration = Duration::from_millis(50);

/// Stores an override with these edits for a keyless instance of the service `s`.
pub(super) fn put_override(address: &str, version: i64, author: &str, edits: &str) -> MetaCommand {
    let entry = format!(r#"{{"scope":"keyless","author":{author},"edits":{edits}}}"#);
    MetaCommand::Put {
        data_info_id: overrides::id(&service("s"), &address.parse().unwrap()),
        version,
        value: format!(r#"{{"entries":[{entry}]}}"#).into(),
    }
}

pub(super) fn offline(address: &str) -> MetaCommand {
    put_override(address, 1, r#""anonymous""#, OFFLINE)
}

fn apply(node: &mut TestSessionNode, command: &MetaCommand) {
    node.send_to_all(|| Event::Meta(command.clone()));
    node.advance(SOON);
}

/// A node on which one connection has published `a:1`, and another `b:1`.
fn with_two_instances(cores: u16) -> (TestSessionNode, ConnectId) {
    let mut node = TestSessionNode::new(cores);
    let (client, other) = (node.open(0), node.open(cores - 1));
    node.publish(client, "s", 1, "a:1");
    node.publish_as("two", ZONE, other, "s", 1, "b:1?x=%41");
    (node, client)
}

fn end_reasons(node: &TestSessionNode) -> Vec<EndReason> {
    node.ended_overrides.iter().map(|it| it.reason).collect()
}

#[test]
fn every_scope_gets_a_change_with_a_higher_version() {
    for cores in [1, 2] {
        let (mut node, _) = with_two_instances(cores);
        for scope in [Scope::Zone, Scope::DataCenter, Scope::Global] {
            let subscriber = node.open(cores - 1);
            node.subscribe_in(scope, ZONE, subscriber, "s", "sub");
        }
        let mut version = node.delivered()[0].version;
        let lifted = MetaCommand::Remove {
            data_info_id: overrides::id(&service("s"), &"a:1".parse().unwrap()),
            version: 1,
        };
        let reweighted = put_override("B:1", 1, r#""operator""#, r#"{"weight":0.5}"#);

        for (command, expected) in [
            (offline("a:1"), &["b:1?x=%41"][..]),
            (reweighted, &["b:1?x=%41&weight=0.5"]),
            (lifted, &["a:1", "b:1?x=%41&weight=0.5"]),
        ] {
            apply(&mut node, &command);

            let pushes = node.delivered();
            assert_eq!(pushes.len(), 3, "{pushes:?}");
            assert!(pushes.iter().all(|it| it.texts() == expected && it.version > version));
            version = pushes[0].version;
        }
        assert_eq!(node.stored("s"), ["a:1", "b:1?x=%41"]);
    }
}

#[test]
fn a_replacement_of_all_settings_reaches_subscribers() {
    let (mut node, client) = with_two_instances(1);
    node.subscribe_in(Scope::Zone, ZONE, client, "s", "sub");
    node.settle();
    let mut settings = MetaState::default();
    settings.apply(offline("b:1")).unwrap();

    node.send_to_all(|| Event::MetaState(Box::new(settings.clone())));
    node.advance(SOON);

    assert_eq!(node.delivered()[0].texts(), ["a:1"]);
}

#[test]
fn an_override_gives_no_version_to_an_unknown_service() {
    let mut node = TestSessionNode::new(1);
    let subscriber = node.open(0);
    node.subscribe(subscriber, "s", "sub");
    node.settle();

    apply(&mut node, &offline("a:1"));

    assert_eq!(node.delivered(), []);
}

#[test]
fn unhealthy_instances_are_left_out_until_the_threshold_is_set() {
    let (mut node, client) = with_two_instances(1);
    node.subscribe_in(Scope::Zone, ZONE, client, "s", "sub");
    node.settle();

    node.publish(client, "s", 2, "a:1?nacos.healthy=false");
    assert_eq!(node.delivered()[0].texts(), ["b:1?x=%41"]);

    let settings = ServiceSettings { protect_threshold: 0.5, ..ServiceSettings::default() };
    let put = MetaCommand::Put {
        data_info_id: ServiceSettings::id(&service("s")),
        version: 1,
        value: settings.value(),
    };
    apply(&mut node, &put);
    assert_eq!(node.delivered()[0].texts(), ["a:1", "b:1?x=%41"]);
}

#[test]
fn a_burst_of_changes_is_pushed_in_a_few_lists() {
    let mut node = TestSessionNode::new(1);
    let client = node.open(0);
    let addresses: Vec<_> = (0..1_000).map(|port| format!("a:{port}")).collect();
    for address in &addresses {
        node.publish_as(address, ZONE, client, "s", 1, address);
    }
    node.subscribe(client, "s", "sub");
    node.settle();

    for address in &addresses {
        node.send_to_all(|| Event::Meta(offline(address)));
        node.advance(Duration::from_millis(1));
        node.settle_recording();
    }
    node.advance(limits::LIST_REFRESH_INTERVAL_MAX);
    node.settle_recording();

    assert!(node.history.len() < 25, "{}", node.history.len());
    assert!(node.history.last().unwrap().zones.is_empty());
}

#[test]
fn only_an_explicit_deregistration_ends_an_override_at_once() {
    let info = || registration_info("s", "pub", 2, ZONE);
    let unregister = || ClientRequest::Publisher { info: info(), boxes: None };
    for cores in [1, 2] {
        for (request, expected) in [
            (Some(unregister()), &[EndReason::Deregistered][..]),
            (Some(ClientRequest::Deregister(info())), &[EndReason::Deregistered]),
            (Some(ClientRequest::Withdraw(info(), Cause::Moved)), &[]),
            (None, &[]),
        ] {
            let (mut node, client) = with_two_instances(cores);
            apply(&mut node, &offline("a:1"));

            match request {
                Some(request) => node.request(client, request),
                None => node.close(client, ClosedBy::Client),
            }
            node.advance(SOON);

            assert_eq!(end_reasons(&node), expected);
        }
    }
}

#[test]
fn an_outdated_connection_does_not_end_the_override_of_its_successor() {
    let (mut node, old) = with_two_instances(1);
    let new = node.open(0);
    node.publish(new, "s", 1, "a:1");
    apply(&mut node, &offline("a:1"));

    node.unpublish(old, "s", 1);
    node.request(old, ClientRequest::Deregister(registration_info("s", "pub", 1, ZONE)));
    node.advance(SOON);

    assert_eq!(end_reasons(&node), []);
}

#[test]
fn an_override_ends_a_minute_after_its_instance_and_leaves_no_timer() {
    let (mut node, client) = with_two_instances(2);
    apply(&mut node, &offline("a:1"));
    node.advance(2 * limits::OVERRIDE_TTL);

    node.close(client, ClosedBy::Client);
    node.advance(limits::OVERRIDE_TTL - SOON);
    assert_eq!(end_reasons(&node), []);
    node.advance(3 * limits::OVERRIDE_REVIEW_INTERVAL);
    assert_eq!(end_reasons(&node), [EndReason::Gone]);

    let (ending, settings) = (&node.ended_overrides[0], node.session(0).settings());
    let id = overrides::id(&ending.service, &ending.address);
    let next = Override::load(settings, &id).ended(ending);
    let removal = overrides::store_command(settings, &id, &next).unwrap();
    apply(&mut node, &removal);
    assert!((0..2).all(|core| !node.session(core).service_side.has_override_timers()));
}

#[test]
fn the_minute_begins_when_the_grace_period_of_a_restart_ends() {
    let mut node = TestSessionNode::new(1);
    node.recover("s", &["a:1".to_owned()]);
    apply(&mut node, &offline("a:1"));

    node.advance(limits::RESTART_GRACE + limits::OVERRIDE_TTL - Duration::from_secs(1));
    assert_eq!(end_reasons(&node), []);

    node.advance(4 * limits::OVERRIDE_REVIEW_INTERVAL);
    assert_eq!(end_reasons(&node), [EndReason::Gone]);
}

#[test]
fn a_node_that_waits_for_its_cluster_ends_no_override() {
    let options = SessionOptions { is_cluster_node: true, ..SessionOptions::default() };
    let mut node = TestSessionNode::with_options(1, &options);

    apply(&mut node, &offline("a:1"));
    node.advance(2 * limits::OVERRIDE_TTL);

    assert_eq!(end_reasons(&node), []);
}

#[test]
fn an_override_ends_when_its_key_is_narrowed_or_created_again() {
    let key = |pattern: &str, born_ms, version| MetaCommand::Put {
        data_info_id: AccessKey::id("k"),
        version,
        value: AccessKey::new(
            vec![Pattern::from(pattern)],
            Vec::new(),
            AdminRole::Nothing,
            born_ms,
        )
        .value(),
    };
    for (changed, expected) in [
        (key("s", 7, 2), &[][..]),
        (key("other", 7, 2), &[EndReason::Revoked]),
        (key("*", 8, 2), &[EndReason::Revoked]),
    ] {
        let (mut node, _) = with_two_instances(1);
        apply(&mut node, &key("*", 7, 1));
        let author = r#"{"key":{"name":"k","generation":7}}"#;
        apply(&mut node, &put_override("a:1", 1, author, OFFLINE));

        apply(&mut node, &changed);
        node.advance(limits::OVERRIDE_REVIEW_INTERVAL);

        assert_eq!(end_reasons(&node), expected);
    }
}

#[test]
fn the_metadata_of_overrides_takes_room_in_the_list() {
    let mut node = TestSessionNode::with_list_limit(1, &SessionOptions::default(), 10_000);
    let client = node.open(0);
    node.publish(client, "s", 1, "a:1");
    let edits = format!(r#"{{"metadata":{{"k":"{}"}}}}"#, "x".repeat(5_000));
    apply(&mut node, &put_override("a:1", 1, r#""operator""#, &edits));

    node.publish_as("two", ZONE, client, "s", 1, &"x".repeat(5_000));

    assert!(matches!(node.last_response(), ClientResponse::Refused(_)));
}

#[test]
fn metadata_that_repeated_addresses_multiply_beyond_the_limit_is_left_out() {
    let options = SessionOptions { list_bytes_max: 10_000, ..SessionOptions::default() };
    let mut node = TestSessionNode::with_list_limit(1, &options, options.list_bytes_max);
    let client = node.open(0);
    let edits = format!(r#"{{"weight":2,"metadata":{{"k":"{}"}}}}"#, "x".repeat(4_000));
    apply(&mut node, &put_override("a:1", 1, r#""operator""#, &edits));
    for id in ["one", "two", "three"] {
        node.publish_as(id, ZONE, client, "s", 1, "a:1");
    }

    node.subscribe(client, "s", "sub");

    assert_eq!(node.delivered()[0].texts(), ["a:1?weight=2"; 3]);
}
