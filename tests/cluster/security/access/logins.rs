//! Keys that appear, return or are restored under running clients, which never log in a second time.

use std::net::TcpListener;
use std::time::Instant;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, config_store, eventually, http};
use serde_json::json;

use super::passwords::{PASSWORD, import, user, with_file};
use super::{ALL, grpc_client, listed, publish, send};

pub(super) const EVERYTHING: &[&str] =
    &["--publish=*", "--subscribe=*", "--read-config=*", "--write-config=*"];

pub(super) fn add(node: &Rollcall, key: &Key) {
    with_file(&key.secret, |file| {
        Key::add(node, &key.name, &[EVERYTHING, &["--anyway", "--password-file", file]].concat())
    });
}

/// Waits until the node has hashed the password. Before that, it holds each login for 2 s.
pub(super) fn early_token(node: &Rollcall, key: &Key) -> String {
    eventually("the password is hashed", || {
        let started = Instant::now();
        key.log_in(node).is_some_and(|it| it.contains(':')) && started.elapsed().as_secs() < 2
    });
    key.log_in(node).expect("a token")
}

fn restore(node: &Rollcall, backup: &str) {
    with_file(backup, |file| Cli::line("restore").arg(file).at(node.addresses.meta).ok());
}

/// Subscribes, listens, and registers five instances: over gRPC, over HTTP at each node, and a persistent one.
fn start_application(
    nodes: &[Rollcall],
    number: usize,
    key: &Key,
    probed: &TcpListener,
) -> NacosGrpcClient {
    let node = &nodes[number];
    let (token, ip) = (early_token(node, key), format!("127.0.0.1{number}"));
    let mut grpc = grpc_client(node, key);
    assert_eq!(grpc.register("shop", &json!({"ip": ip, "port": 1}))["resultCode"], 200);
    grpc.subscribe("later");
    config_store::listen(&mut grpc, &["entry"]);
    let persistent = probed.local_addr().expect("an address").port();
    for (port, node) in [2, 3, 4, persistent].into_iter().zip(nodes.iter().chain([node])) {
        let form = format!(
            "serviceName=shop&ip={ip}&port={port}&ephemeral={}&accessToken={token}&metadata=preserved.ip.delete.timeout=900000",
            port != persistent
        );
        assert_eq!(http::post_form(node.nacos(), "/nacos/v1/ns/instance", &form).status, 200);
    }
    grpc
}

#[test]
fn logins_are_turned_on_under_a_fleet_and_only_a_wrong_password_loses_anything() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let first = &nodes[0];
    let users = [user("shop", PASSWORD), user("pay", "another"), user("shop", "wrong")];
    let probed =
        [10, 11, 12].map(|it| TcpListener::bind(format!("127.0.0.{it}:0")).expect("a free port"));
    let start = |number: usize| start_application(&nodes, number, &users[number], &probed[number]);
    let (mut shop, wrong) = (start(0), start(2));
    Key::add(first, "anonymous", EVERYTHING);
    add(first, &users[0]);
    let pay = start(1);
    add(first, &users[1]);

    run_access_ok(first, &["remove-key", "anonymous"]);

    while wrong.next_push().is_some() {}
    for node in &nodes {
        eventually("only the right passwords are listed", || {
            let list = listed(node, &users[0], "shop");
            list.len() == 10 && !list.concat().contains("127.0.0.12")
        });
    }
    assert_eq!(shop.register("later", &json!({"ip": "127.0.0.1", "port": 7}))["resultCode"], 200);
    let path = format!("{}?dataId=entry&group={}&content=1", config_store::V1, config_store::GROUP);
    assert_eq!(send(first, &users[0], "POST", &path).status, 200);
    for (client, status) in [(shop, 200), (pay, 200), (wrong, 403)] {
        let path =
            format!("/v1/services/shop?accessToken={}", client.token.as_ref().expect("a token"));
        assert_eq!(http::get(first.nacos(), &path).status, status);
        if status == 200 {
            client.wait_for_ports(&[7]);
            assert!(client.next_notification().is_some());
        }
    }
}

#[test]
fn a_login_that_is_answered_before_its_hash_holds_the_key_with_its_password() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let (busy, other) = (&nodes[0], &nodes[1]);
    let (shop, wrong) = (user("shop", PASSWORD), user("shop", "wrong"));
    Key::add(busy, "anonymous", EVERYTHING);
    let slow_hash = format!("$2a$14${}", ".".repeat(53));
    let body = json!({"name": "slow", "passwordHash": slow_hash, "may": "nothing"});
    assert_eq!(
        http::post(busy.addresses.meta, "/api/access/import", &body.to_string()).status,
        200
    );
    eventually("the user exists", || user("slow", "wrong").log_in(busy).is_none());
    // Each takes about a second, and provisional logins go last.
    let guesses = [1, 2, 3, 4, 5].map(|number| {
        let path = format!("/nacos/v1/auth/login?username=slow&password={number}");
        let head = format!("POST {path} HTTP/1.1\r\nHost: a\r\nContent-Length: 0\r\n\r\n");
        http::begin(busy.nacos(), head.as_bytes())
    });
    let [mut right, wrong] = std::thread::scope(|scope| {
        let logins = [&shop, &wrong].map(|key| scope.spawn(|| key.log_in(busy)));
        logins.map(|login| {
            let mut client = NacosGrpcClient::connect(other.nacos_grpc());
            client.token = login.join().expect("a response");
            client
        })
    });
    assert_eq!(right.register("shop", &json!({"ip": "127.0.0.1", "port": 1}))["resultCode"], 200);
    drop(guesses);

    add(other, &shop);
    eventually("the key has the link", || {
        http::get(other.addresses.meta, "/api/operators").body.contains("aliases")
    });
    run_access_ok(other, &["remove-key", "anonymous"]);

    assert_eq!(right.subscribe("shop")["resultCode"], 200);
    assert_eq!(listed(other, &shop, "shop").len(), 1);
    let path = format!("/v1/services/shop?accessToken={}", wrong.token.as_ref().expect("a token"));
    assert_eq!(http::get(other.nacos(), &path).status, 403);
}

#[test]
fn one_login_links_the_early_clients_of_an_imported_user() {
    let (node, shop) = (Rollcall::with(Options::cores(1).with_nacos()), user("shop", PASSWORD));
    early_token(&node, &shop);
    let mut early = grpc_client(&node, &shop);
    early.subscribe("shop");
    Key::add(&node, "anonymous", ALL);
    import(&node, "shop", "nothing");

    shop.log_in(&node).expect("a token");

    eventually("the key has the link", || {
        http::get(node.addresses.meta, "/api/operators").body.contains("aliases")
    });
    run_access_ok(&node, &["remove-key", "anonymous"]);
    assert_eq!(early.subscribe("other")["resultCode"], 200);
    assert_eq!(node.metric("rollcall_subscribers"), 2);
}

#[test]
fn a_user_that_is_created_again_has_none_of_the_earlier_logins() {
    let (node, shop) = (Rollcall::with(Options::cores(1).with_nacos()), user("shop", PASSWORD));
    Key::add(&node, "anonymous", &["--subscribe=other"]);
    let (instance, provisional) =
        (json!({"ip": "127.0.0.1", "port": 1}), early_token(&node, &shop));
    add(&node, &shop);
    let mut earlier = grpc_client(&node, &shop);
    assert_eq!(earlier.subscribe("other")["resultCode"], 200);
    let status = |token: &str| {
        http::get(node.nacos(), &format!("/v1/services/shop?accessToken={token}")).status
    };
    let tokens = [provisional, earlier.token.clone().expect("a token")];
    assert_eq!(tokens.each_ref().map(|it| status(it)), [200; 2]);
    run_access_ok(&node, &["remove-key", "shop"]);
    let later = early_token(&node, &shop);

    add(&node, &shop);

    assert_eq!(status(&shop.log_in(&node).expect("a token")), 200);
    assert_eq!(status(&later), 200);
    assert_eq!(tokens.each_ref().map(|it| status(it)), [403; 2]);
    assert_eq!(earlier.register("shop", &instance)["errorCode"], 403);
}

#[test]
fn a_restore_into_an_open_registry_keeps_the_bolt_clients_that_sign() {
    let [lost, empty] = [(); 2].map(|()| Cluster::of(1));
    let node = lost.start_all_with_nacos().remove(0);
    let [a, b] = ["a", "b"].map(|name| Key::add(&node, name, ALL));
    let backup = Cli::line("backup").at(node.addresses.meta).ok();
    drop(node);
    let node = empty.start_all_with_nacos().remove(0);
    let _clients = [(&a, "x"), (&b, "y"), (&user("b", "wrong"), "z")].map(|(key, service)| {
        let mut client = node.client();
        publish(&mut client, key, service, "127.0.0.1:1");
        client
    });
    let counts = || ["x", "y", "z"].map(|service| listed(&node, &a, service).len());

    restore(&node, &backup);

    eventually("the wrong secret is unlisted", || counts() == [1, 1, 0]);
    run_access_ok(&node, &["remove-key", "b"]);
    eventually("a publisher ends with its key", || counts() == [1, 0, 0]);
}
