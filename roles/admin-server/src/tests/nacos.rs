//! The Nacos admin endpoints.

use std::pin::pin;
use std::task::{Context, Poll, Waker};

use rollcall_core::query::ClientInfo;
use rollcall_core::worker::client_move::{ClientMove, Redirect};

use super::*;

const NAME: &str = "1700000000000_10.0.0.7_51234";

/// A node with two Nacos clients and one Bolt client.
fn node() -> Rc<FakeNode> {
    let of_nacos = |address: &str, name: &str| {
        let mut row = fake::connection(address);
        row.client_info = ClientInfo {
            connection: Some(name.into()),
            client_version: Some("Nacos-Java-Client:v3".into()),
            labels: vec![("source".into(), "sdk".into())],
        };
        row
    };
    let first = FakeCore {
        connections: vec![of_nacos("10.0.0.7:51234", NAME), fake::connection(CLIENT)],
        ..FakeCore::default()
    };
    let second = FakeCore {
        connections: vec![of_nacos("10.0.0.8:1", "1_10.0.0.8_1")],
        ..FakeCore::default()
    };
    Rc::new(fake::with_cores(vec![first, second]))
}

#[test]
fn only_nacos_connections_are_listed_by_id() {
    let port = TestPort::of(&node(), SESSION);

    let current = port.get("/nacos/v2/core/loader/current").json();
    let wrapped = port.get("/nacos/v3/admin/core/loader/current").json();

    assert_eq!(current.as_object().map(|all| all.len()), Some(2));
    let meta = &current[NAME]["metaInfo"];
    assert_eq!((&meta["clientIp"], &meta["sdkSource"]), (&json!("10.0.0.7"), &json!(true)));
    assert_eq!((&wrapped["code"], &wrapped["data"]), (&json!(0), &current));
    let list = port.get("/nacos/v2/ns/client/list").json();
    assert_eq!(list["data"], json!([NAME, "1_10.0.0.8_1"]));
}

#[test]
fn a_connection_is_found_by_id_and_a_malformed_id_is_rejected() {
    let port = TestPort::of(&node(), SESSION);
    let get_client = |name: &str| port.get(&format!("/nacos/v2/ns/client?clientId={name}"));

    assert_eq!(get_client(NAME).json()["data"]["clientPort"], "51234");
    assert_eq!(get_client("1_10.0.0.9_1").json()["data"], Value::Null);
    assert_eq!(get_client("me").status, StatusCode::BAD_REQUEST);
}

#[test]
fn moving_clients_needs_permission() {
    let node = node();
    let port = TestPort::of(&node, SESSION);
    let one = format!("/nacos/v2/core/loader/reloadClient?connectionId={NAME}");

    assert_eq!(port.get(&one).body, "success");
    let to = "redirectAddress=10.0.0.2:8848";
    let some = format!("/nacos/v3/admin/core/loader/reloadCurrent?count=0&{to}");
    assert_eq!(port.post(&some, "").body, "success");
    let remote = TestPort::of(&node, SESSION).between("10.0.0.9:1", "10.0.0.1:9603");
    assert_eq!(remote.get(&one).status, StatusCode::FORBIDDEN);

    let departures = node.departures.borrow();
    let [ClientMove::One(client, None), ClientMove::Part(part)] = &departures[..] else {
        panic!("{departures:?}")
    };
    assert_eq!(*client, at("10.0.0.7:51234"));
    let all = Redirect { to: Some("10.0.0.2:8848".into()), fraction: 1.0 };
    assert_eq!(part.redirects, [all]);
}

#[test]
fn a_redirect_names_the_nacos_listener_of_the_other_node() {
    for (host, answer, expected) in [
        ("n2", Some(r#""0.0.0.0:7000""#), Some("n2:7000")),
        ("n2", Some(r#""10.1.0.2:7000""#), Some("10.1.0.2:7000")),
        ("n2", Some("null"), None),
        ("n2", Some("nonsense"), None),
        // The node does not answer.
        ("n2", None, Some("n2:8848")),
        ("n1", None, None),
    ] {
        let (node, mut cluster) = (node(), fake::two_nodes());
        cluster.nodes[0].advertised.clients = Some("n1:9600".into());
        cluster.nodes[1].advertised.clients = Some(format!("{host}:9601").into());
        let transfers = [(cluster.nodes[1].id, 1)].into();
        node.cluster.replace(Some(cluster));
        node.facts.borrow_mut().nacos = Some(at("0.0.0.0:8848"));
        node.peer_answers.borrow_mut().extend(answer.map(str::to_owned));

        let redirects = pin!(redirects(&*node, &transfers, 4));
        let redirects = redirects.poll(&mut Context::from_waker(Waker::noop()));

        let (to, fraction) = (expected.map(Into::into), 0.25);
        assert_eq!(redirects, Poll::Ready(vec![Redirect { to, fraction }]));
    }
}

#[test]
fn a_move_has_an_envelope_for_the_clients_that_read_one() {
    for (name, value) in [("accept", "application/json"), ("accept-charset", "UTF-8")] {
        let port = TestPort::of(&golden(), SESSION).with(name, value);
        let response = port.post("/nacos/v3/admin/core/loader/smartReloadCluster", "");
        assert_eq!(response.json()["data"], "Ok");
    }
}

#[test]
fn the_cluster_view_counts_the_clients_of_each_node() {
    let port = TestPort::of(&node(), SESSION);

    let cluster = port.get("/nacos/v2/core/loader/cluster").json();

    assert_eq!((&cluster["memberCount"], &cluster["completed"]), (&json!(1), &json!(true)));
    assert_eq!(cluster["detail"][0]["metric"]["conCount"], cluster["total"].to_string());
    assert_eq!(cluster["detail"][0]["conCount"], cluster["total"]);
}
