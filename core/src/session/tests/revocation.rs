//! A change of the access keys ends exactly the registrations that it no longer allows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::history::{Cause, Change};
use rollcall_meta_core::auth::ANONYMOUS;
use rollcall_protocol::model::names::{ConnectId, RegisterId, RegistrationOwner};

use super::node::{TestSessionNode, ZONE};
use crate::access::tests::{caller, guard, key};
use crate::access::{BoltPrincipals, Guard, KeyChange, Revocation};
use crate::session::{ClosedBy, Event};

/// Keys in which `a` may publish and subscribe to these services.
fn keys(services: &[&str]) -> Guard {
    guard(&[("a", key(services, services, 1))])
}

/// Changes the keys on one core. All `clients` have authenticated as `a`.
fn change_on(node: &mut TestSessionNode, core: u16, clients: &[ConnectId], keys: [Guard; 2]) {
    let [before, after] = keys;
    let principal = || Vec::from_iter(caller("a", 1).principal);
    let revocation = Revocation {
        change: KeyChange { before, after },
        principals: clients.iter().map(|&it| (it, principal())).collect(),
        spared: BTreeSet::new(),
    };
    node.send(core, Event::KeysChanged(Arc::new(revocation)));
}

fn change(node: &mut TestSessionNode, clients: &[ConnectId], keys: [Guard; 2]) {
    change_on(node, 0, clients, keys.clone());
    change_on(node, 1, clients, keys);
    node.run();
}

fn publish(node: &mut TestSessionNode, client: ConnectId, service: &str) {
    let id = RegisterId::new("p").scoped_to(Some(RegistrationOwner::new("a", Some(1))));
    node.publish_as(&id.to_string(), ZONE, client, service, 1, "here");
}

#[test]
fn a_connection_keeps_what_is_still_allowed_and_is_closed_when_a_permission_returns() {
    let mut node = TestSessionNode::new(2);
    let (kept, lost, client) = (node.service_at(0), node.service_at(1), node.open(0));
    for service in [&kept, &lost] {
        publish(&mut node, client, service);
        node.subscribe(client, service, "s");
    }
    node.configure(client, &lost, "c");
    node.settle();

    change(&mut node, &[client], [keys(&["*"]), keys(&[&kept])]);

    assert_eq!([&kept, &lost].map(|it| node.stored(it).len()), [1, 0]);
    let stats = node.stats();
    assert_eq!((stats.subscribers, stats.configurators), (1, 0));
    assert!(node.delivered().is_empty() && node.closed.is_empty());

    change(&mut node, &[client], [keys(&[&kept]), keys(&[&kept, "x"])]);
    assert!(node.closed.is_empty());
    change(&mut node, &[client], [keys(&[&kept, "x"]), keys(&["*"])]);
    assert_eq!(node.closed, [client]);
}

#[test]
fn a_key_covers_what_its_connection_has_published_under_a_certificate() {
    let mut node = TestSessionNode::new(2);
    let (service, clients) = (node.service_at(1), [node.open(0), node.open(0)]);
    for (client, name) in clients.into_iter().zip(["signs", "unsigned"]) {
        let id = RegisterId::new(name).scoped_to(Some(RegistrationOwner::new("host", None)));
        node.publish_as(&id.to_string(), ZONE, client, &service, 1, name);
    }

    change(&mut node, &clients[..1], [guard(&[]), keys(&["*"])]);

    assert_eq!(node.stored(&service), ["signs"]);
    assert_eq!(node.closed, clients[1..]);
}

#[test]
fn a_connection_with_unverified_signatures_is_closed_at_any_loss() {
    let mut node = TestSessionNode::new(1);
    let clients = [node.open(0), node.open(0), node.open(0)];
    for (client, service) in clients.into_iter().zip(["lost", "lost", "kept"]) {
        node.subscribe(client, "kept", "first");
        node.subscribe(client, service, "second");
    }
    let after = guard(&[(ANONYMOUS, key(&[], &["kept"], 1))]);
    let revocation = Revocation {
        change: KeyChange { before: guard(&[]), after },
        principals: BoltPrincipals {
            verified: BTreeMap::new(),
            unverified: clients[1..].iter().copied().collect(),
        },
        spared: BTreeSet::new(),
    };

    node.send(0, Event::KeysChanged(Arc::new(revocation)));
    node.run();

    assert_eq!(node.closed, [clients[1]]);
}

#[test]
fn a_connection_with_nothing_left_is_closed() {
    let mut node = TestSessionNode::new(2);
    let clients = [node.open(0), node.open(1), node.open(1)];
    let service = node.service_at(1);
    publish(&mut node, clients[0], &service);
    node.subscribe(clients[1], &service, "s");

    change(&mut node, &clients, [keys(&["*"]), keys(&[])]);

    node.closed.sort();
    assert_eq!(node.closed, clients[..2]);
}

#[test]
fn a_request_that_reaches_its_home_core_after_the_change_is_revoked_too() {
    let mut node = TestSessionNode::new(2);
    let (service, client) = (node.service_at(1), node.open(0));
    change_on(&mut node, 1, &[], [keys(&["*"]), keys(&[])]);
    publish(&mut node, client, &service);
    assert_eq!(node.stored(&service), ["here"]);

    change_on(&mut node, 0, &[client], [keys(&["*"]), keys(&[])]);
    node.run();

    assert!(node.stored(&service).is_empty());
}

#[test]
fn a_grace_period_ends_with_the_generation_of_the_key() {
    let mut node = TestSessionNode::new(2);
    let (service, client) = (node.service_at(1), node.open(0));
    publish(&mut node, client, &service);
    node.close(client, ClosedBy::Server);
    assert_eq!(node.stored(&service), ["here"]);

    let recreated = guard(&[("a", key(&["*"], &["*"], 2))]);
    change(&mut node, &[], [keys(&["*"]), recreated]);

    assert!(node.stored(&service).is_empty());
}

#[test]
fn restored_publishers_end_with_their_permission() {
    let mut node = TestSessionNode::new(2);
    let services = [node.service_at(0), node.service_at(1)];
    for service in &services {
        node.recover(service, &["here".to_owned()]);
    }

    let narrowed = guard(&[(ANONYMOUS, key(&[&services[0]], &[], 1))]);
    change(&mut node, &[], [guard(&[]), narrowed]);

    assert_eq!(services.map(|it| node.stored(&it).len()), [1, 0]);
}

#[test]
fn a_revoked_publisher_has_that_cause_in_the_history() {
    let mut node = TestSessionNode::with_history(Duration::ZERO);
    let client = node.open(0);
    publish(&mut node, client, "s");

    change(&mut node, &[client], [keys(&["*"]), keys(&["t"])]);

    assert_eq!(node.take_changes()[1], (Change::Removed, Cause::Revoked));
}
