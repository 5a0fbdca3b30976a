//! When a client is made to register again.

use std::sync::Arc;

use rollcall_meta_core::auth::Proof;

use super::*;
use crate::access::Principal;
use crate::access::tests::{guard, key, service};

fn keys(services: &[&str]) -> Guard {
    guard(&[("k", key(services, &[], 1))])
}

fn denied_client(node: &mut Node, caller: &Caller) -> ConnectId {
    let id = node.table.open_grpc(PEER, PEER);
    node.table.on_denied(id, caller, Permission::Publish, &service("a"));
    id
}

#[test]
fn denied_clients_reconnect_at_a_limited_rate_once_they_have_the_permission() {
    let mut node = Node::new();
    for _ in 0..=limits::RECONNECTS_PER_SWEEP_MAX {
        denied_client(&mut node, &crate::access::tests::caller("k", 1));
    }
    node.table.set_guard(keys(&["b"]));
    assert!(node.run(1_500).is_empty());

    node.table.set_guard(keys(&["a"]));

    assert_eq!(node.run(1_000).len(), limits::RECONNECTS_PER_SWEEP_MAX);
    assert_eq!(node.run(3_000), ["close Operator"]);
}

#[test]
fn a_later_login_covers_what_its_connection_has_registered_or_was_denied() {
    let mut node = Node::new();
    let clients = [node.provider("x"), node.provider("y"), denied_client(&mut node, &caller())];

    for (id, generation) in clients.into_iter().zip([1, 2, 1]) {
        node.table.set_login(id, &keys(&["a"]), &Arc::new(Principal::key("k", generation)));
    }
    node.table.set_guard(keys(&["a"]));

    assert_eq!(node.run(2_000), ["close Operator", "close Us(NoRight)"]);
    assert!(node.table.is_open(clients[0]));
}

#[test]
fn a_client_with_a_stale_token_reconnects_only_if_it_lacks_something() {
    let mut node = Node::new();
    let clients = [node.provider("x"), denied_client(&mut node, &caller())];
    let mut wait = |seconds| {
        for _ in 0..seconds {
            for id in clients {
                node.table.set_token_stale(id, true);
                node.table.mark_active(id);
            }
            node.run(1_000);
        }
        clients.map(|id| node.table.is_open(id))
    };

    assert_eq!(wait(limits::STALE_TOKEN_RETRY.as_secs() - 1), [true, true]);
    assert_eq!(wait(3), [true, false]);
}

#[test]
fn a_provider_with_a_token_from_nacos_reconnects_once_it_has_replaced_that_token() {
    let mut node = Node::new();
    let clients = [node.provider("x"), node.provider("y"), node.table.open_grpc(PEER, PEER)];
    let of_nacos = Proof::NacosToken { expires_ms: node.table.now.wall_ms + 10_000 };
    for (id, proof) in clients.into_iter().zip([of_nacos, Proof::Secret(1), of_nacos]) {
        node.table.set_login(
            id,
            &keys(&["a"]),
            &Arc::new(Principal::key("k", 1).with_proof(proof)),
        );
    }
    let mut wait = |seconds| {
        for _ in 0..seconds {
            clients.into_iter().for_each(|id| node.table.mark_active(id));
            node.run(1_000);
        }
        clients.map(|id| node.table.is_open(id))
    };

    assert_eq!(wait(limits::STALE_TOKEN_RETRY.as_secs() + 9), [true; 3]);
    assert_eq!(wait(3), [false, true, true]);
}
