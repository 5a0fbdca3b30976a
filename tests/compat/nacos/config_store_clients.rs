//! The config clients of the Nacos SDKs. Their drivers turn local snapshots off.

use std::time::{Duration, Instant};

use rollcall_tests::access::Key;
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::{ClientKind, Cluster, Rollcall, SimClient, WAIT_TIMEOUT, eventually, http};
use serde_json::json;

use super::{node, server_list};

const CLIENTS: [ClientKind; 6] = [
    ClientKind::Nacos("2.5.1"),
    ClientKind::Nacos("1.4.8"),
    ClientKind::NacosPython,
    ClientKind::NacosPythonHttp,
    ClientKind::NacosGo,
    ClientKind::NacosRust,
];
const WITHOUT_CAS: [ClientKind; 2] = [ClientKind::Nacos("1.4.8"), ClientKind::NacosPythonHttp];

/// Not ASCII, and with the characters that a form escapes.
const CONTENT: &str = "name=Grüße 世界 🙂\nurl=a+b%20&c=d";
const CONTENT_MD5: &str = "965b17c0f25cb781878566b0fd228fa7";
/// The entry that all clients listen to.
const SHARED: &str = "shared.properties";

fn connect(client: &mut SimClient, nodes: &[Rollcall], namespace: Option<&str>, key: Option<&Key>) {
    let (user, password) = key.map(|key| (&key.name, &key.secret)).unzip();
    let mut fields = json!({"servers": server_list(nodes), "instance": namespace});
    (fields["user"], fields["password"]) = (json!(user), json!(password));
    client.command("connect_config", fields);
}

fn listening(
    kind: ClientKind,
    nodes: &[Rollcall],
    namespace: Option<&str>,
    key: Option<&Key>,
) -> SimClient {
    let mut client = SimClient::start(kind);
    connect(&mut client, nodes, namespace, key);
    client.command("listen_config", json!({"dataId": SHARED}));
    client
}

fn publish(client: &mut SimClient, id: &str, value: &str, md5: Option<&str>) -> Result<(), String> {
    let fields = json!({"dataId": id, "value": value, "casMd5": md5});
    client.try_command("publish_config", fields)
}

/// Repeats a call that fails while its client reconnects or the cluster elects a leader.
fn retry(client: &mut SimClient, call: impl Fn(&mut SimClient) -> Result<(), String>) {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    while let Err(error) = call(client) {
        assert!(Instant::now() < deadline, "{:?}: {error}", client.kind);
        std::thread::sleep(Duration::from_millis(200));
    }
}

fn write_shared(client: &mut SimClient, value: Option<&str>) {
    retry(client, |client| match value {
        Some(value) => publish(client, SHARED, value, None),
        None => client.try_command("remove_config", json!({"dataId": SHARED})),
    });
}

/// Has one client change the shared entry, and waits until every listener has the change.
fn announce(clients: &mut [SimClient], writer: usize, value: Option<&str>) {
    write_shared(&mut clients[writer], value);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    for index in 0..clients.len() {
        match clients[index].kind {
            // This SDK does not report a removal.
            ClientKind::NacosRust if value.is_none() => {}
            // This SDK drops a notice that arrives while it handles a listen response, and then
            // waits five minutes.
            ClientKind::NacosGo => {
                while !clients[index].config_within(SHARED, value, Duration::from_secs(15)) {
                    assert!(Instant::now() < deadline, "Go never gets {value:?}");
                    write_shared(&mut clients[writer], Some("again"));
                    write_shared(&mut clients[writer], value);
                }
            }
            _ => clients[index].config_until(SHARED, value),
        }
    }
}

/// Creates, replaces and removes an entry of the client's own.
fn edit_own_entry(client: &mut SimClient, id: &str) {
    let kind = client.kind;
    assert_eq!(client.get_config(id), Ok(None), "{kind:?}");
    assert_eq!(publish(client, id, CONTENT, None), Ok(()), "{kind:?}");
    assert_eq!(client.get_config(id), Ok(Some(CONTENT.into())), "{kind:?}");
    if !WITHOUT_CAS.contains(&kind) {
        let mut swap = |value| publish(client, id, value, Some(CONTENT_MD5));
        assert_eq!(swap("second"), Ok(()), "{kind:?}");
        assert!(swap("third").is_err(), "{kind:?}");
        assert_eq!(client.get_config(id), Ok(Some("second".into())), "{kind:?}");
    }
    client.command("remove_config", json!({"dataId": id}));
    assert_eq!(client.get_config(id), Ok(None), "{kind:?}");
}

#[test]
fn config_clients_get_publish_swap_listen_and_remove() {
    let nodes = [node(2)];
    // The Rust SDK does not report the first value of an entry that it listens to.
    let form = format!("dataId={SHARED}&group=DEFAULT_GROUP&content=first");
    let reply = http::post_form(nodes[0].nacos(), "/nacos/v1/cs/configs", &form);
    assert_eq!(reply.body, "true");
    let mut clients = CLIENTS.map(|kind| listening(kind, &nodes, None, None));

    for (number, client) in clients.iter_mut().enumerate() {
        edit_own_entry(client, &format!("own-{number}"));
    }
    announce(&mut clients, 1, Some(CONTENT));
    let path = format!("/nacos/v1/cs/configs?dataId={SHARED}&group=DEFAULT_GROUP");
    assert_eq!(http::get(nodes[0].nacos(), &path).body, CONTENT);
    announce(&mut clients, 2, Some("changed"));
    announce(&mut clients, 3, None);
}

#[test]
fn config_clients_with_a_key_work_through_the_kill_of_any_node() {
    let cluster = Cluster::new().default_timers();
    let mut nodes = cluster.start_all_with_nacos();
    wait_until_healthy(&nodes);
    let key = Key::add(&nodes[0], "app", &["--read-config", "*", "--write-config", "*"]);
    let subscriber = Key::add(&nodes[0], "subscriber", &["--subscribe", "*"]);
    eventually("all nodes have the keys", || {
        nodes.iter().all(|node| subscriber.log_in(node).is_some())
    });
    // After a reconnect, the Rust SDK takes up to a minute to listen again.
    let [kinds @ .., _rust] = CLIENTS;
    let mut clients = kinds.map(|kind| listening(kind, &nodes, Some("team"), Some(&key)));
    announce(&mut clients, 0, Some(CONTENT));

    // Most SDKs pick a node at random, so only the kill of each node reaches them all.
    for victim in 0..nodes.len() {
        nodes[victim].kill_now();

        let value = format!("{CONTENT} without n{victim}");
        announce(&mut clients, victim, Some(&value));
        for (number, client) in clients.iter_mut().enumerate() {
            let id = format!("own-{number}-{victim}");
            retry(client, |client| publish(client, &id, &value, None));
            retry(client, |client| match client.get_config(&id)? {
                Some(read) if read == value.as_str() => Ok(()),
                read => Err(format!("{id} is {read:?}")),
            });
        }
        nodes[victim].restart();
        wait_until_healthy(&nodes);
    }

    announce(&mut clients, 4, None);
    for client in &mut clients {
        connect(client, &nodes, Some("team"), Some(&subscriber));
        let kind = client.kind;
        assert!(client.get_config("own-0-0").is_err(), "{kind:?}");
        assert!(publish(client, "own-0-0", "x", None).is_err(), "{kind:?}");
    }
}
