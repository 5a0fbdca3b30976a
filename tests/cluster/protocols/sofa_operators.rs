//! The operator paths of SOFARegistry 6.x and the blacklist in the digests, across the nodes of a
//! cluster. The first node has the default format, and the second that of 6.x.

use std::net::{IpAddr, SocketAddr};

use rollcall_tests::{
    CLOSE_TIMEOUT, Cli, Cluster, RawClient, Registration, Rollcall, eventually, http,
};
use serde_json::{Value as Json, json};

const PERSISTENCE: &str = "/api/clientManager/persistence";

fn start() -> (Cluster, [Rollcall; 2]) {
    let cluster = Cluster::new();
    let first = cluster.options(0).set("cluster.meta", cluster.peer_addresses[0]);
    let second = cluster.non_meta_options("second").set("cluster.meta", cluster.peer_addresses[0]);
    let second = second.set("admin.sofaregistry_format", "6.x");
    let nodes = [first.with_nacos(), second].map(Rollcall::with);
    rollcall_tests::cluster_checks::wait_until_settled(&nodes);
    (cluster, nodes)
}

fn client_at(ip: &str, node: &Rollcall) -> RawClient {
    let ip: IpAddr = ip.parse().expect("an address");
    RawClient::connect_from(ip, node.addresses.bolt)
}

fn publish(client: &mut RawClient, service: &str, version: i64, text: &str) {
    let registration = Registration::new(service, "publisher").version(version);
    client.register_ok(&registration.publish(Some(&[text.into()])));
}

fn subscriber_at(ip: &str, node: &Rollcall, service: &str) -> RawClient {
    let mut client = client_at(ip, node);
    client.register_ok(&Registration::new(service, "subscriber").subscribe("global"));
    client
}

fn id(service: &str) -> String {
    format!("{service}#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP")
}

fn digest(node: &Rollcall, path: &str, service: &str) -> Json {
    let id = id(service).replace('#', "%23");
    http::get(node.addresses.session, &format!("/digest/{path}?dataInfoId={id}")).json()
}

fn succeeded(reply: http::Reply) -> Json {
    assert_eq!(reply.json()["success"], true, "{reply:?}");
    reply.json()["data"].clone()
}

/// Makes a persistent change through the session port, and waits until all nodes have applied it.
fn change_clients(node: &Rollcall, action: &str, ips: &str) {
    let (port, form) = (node.addresses.session, format!("ips={ips}"));
    let version = succeeded(http::post_form(port, &format!("{PERSISTENCE}/{action}"), &form));
    eventually("all session nodes have the version", || {
        let path = format!("{PERSISTENCE}/checkVersion?version={version}");
        http::get(port, &path).json()["success"] == true
    });
}

fn wait_for_switch(nodes: &[Rollcall], stop_push: &str, gray: &str) {
    for node in nodes {
        eventually("the node has the switch", || {
            let switch = http::get(node.addresses.meta, "/digest/pushSwitch").json();
            switch["stopPush"] == stop_push
                && switch["grayPushSwitch"].as_str().unwrap_or("") == gray
        });
        // The cores answer after they have applied it.
        node.counts();
    }
}

#[test]
fn gray_open_resumes_pushes_for_the_chosen_clients_of_every_node() {
    let (_cluster, nodes) = start();
    let mut publisher = nodes[0].client();
    publish(&mut publisher, "gray", 1, "10.0.0.1:1");
    let on_each_node = |ip| nodes.each_ref().map(|node| subscriber_at(ip, node, "gray"));
    let (mut chosen, mut others) = (on_each_node("127.0.0.1"), on_each_node("127.0.0.9"));
    for client in chosen.iter_mut().chain(&mut others) {
        client.list_of(&["10.0.0.1:1"]);
    }
    nodes[0].stop_pushes(true);
    wait_for_switch(&nodes, "true", "");
    publish(&mut publisher, "gray", 2, "10.0.0.2:2");

    let gray = r#"{"ips":["127.0.0.1"]}"#;
    succeeded(http::post(nodes[1].addresses.meta, "/stopPushDataSwitch/grayOpen", gray));

    for client in &mut chosen {
        client.list_of(&["10.0.0.2:2"]);
    }
    let nacos = (nodes[0].nacos(), "/nacos/v1/ns/instance/list?serviceName=gray");
    for (port, path) in [nacos, (nodes[1].addresses.session, "/v1/services/gray")] {
        eventually("HTTP clients at the address get the list", || {
            http::get(port, path).body.contains("10.0.0.2")
        });
    }
    for client in &mut others {
        client.heartbeat();
        let lists = client.take_received_lists();
        assert!(lists.iter().all(|it| it.strings() == ["10.0.0.1:1"]), "{lists:?}");
    }
    wait_for_switch(&nodes, "true", gray);

    nodes[0].stop_pushes(false);

    for client in &mut others {
        client.list_of(&["10.0.0.2:2"]);
    }
    wait_for_switch(&nodes, "false", "");
}

#[test]
fn the_emergency_controls_work_as_documented_on_any_port() {
    let page = include_str!("../../../docs/operations/troubleshooting.md");
    let lines: Vec<_> =
        page.lines().filter_map(|it| it.strip_prefix("rollcall emergency ")).collect();
    let [stop, resume_some, resume, disable, list, enable] = lines[..] else {
        panic!("the page has other commands: {lines:?}");
    };
    let nodes = [Rollcall::start(1)];
    for port in [nodes[0].addresses.meta, nodes[0].addresses.session] {
        let run = |line: &str| Cli::line(&format!("emergency {line}")).at(port).ok();
        run(stop);
        wait_for_switch(&nodes, "true", "");
        run(resume_some);
        wait_for_switch(&nodes, "true", r#"{"ips":["10.0.0.7"]}"#);
        run(resume);
        wait_for_switch(&nodes, "false", "");
        assert!(run(list).contains("No client is disabled"));
        let refusal = Cli::line(&format!("emergency {disable}")).at(port).result();
        assert!(refusal.is_err_and(|it| it.contains("--anyway")), "no such client is connected");
        run(&format!("{disable} --anyway"));
        assert!(run(list).contains("10.0.0.7  pay  disabled"));
        run(enable);
    }
}

#[test]
fn reduce_enables_a_client_without_closing_its_connection() {
    let (_cluster, nodes) = start();
    let (session, meta) = (nodes[0].addresses.session, nodes[0].addresses.meta);
    let mut client = client_at("127.0.0.9", &nodes[1]);
    publish(&mut client, "reduced", 1, "here");
    let publishers = || digest(&nodes[0], "data/queryPublisher", "reduced")["data"].clone();
    let listed = json!([client.address()]);
    let is_listed = || json!([publishers()[0]["sourceAddress"]]) == listed;
    assert!(is_listed());
    change_clients(
        &nodes[0],
        "clientOffWithSub",
        r#"[{"version":0,"address":"127.0.0.9","pub":true,"sub":false}]"#,
    );
    assert_eq!(publishers(), json!([]));
    let by_node = succeeded(http::post_form(session, "/api/clientManager/zone/queryClientOff", ""));
    let off = json!({ "success": true, "ips": ["127.0.0.9"] });
    assert_eq!(by_node[nodes[1].addresses.bolt.to_string()], off, "{by_node}");

    change_clients(&nodes[0], "reduce", "127.0.0.9");

    let disabled = succeeded(http::get(meta, "/api/clientManager/query"));
    assert_eq!(
        (&disabled["clientOffAddress"], &disabled["reduces"]),
        (&json!({}), &json!(["127.0.0.9"]))
    );
    assert_eq!(publishers(), json!([]));
    publish(&mut client, "reduced", 2, "again");
    assert!(is_listed());

    succeeded(http::post_form(session, "/api/clientManager/zone/clientOff", "ips=127.0.0.9"));
    eventually("the other node has dropped the publisher", || !is_listed());
    succeeded(http::post_form(meta, "/api/clientManager/reduce", "ips=127.0.0.9"));
    change_clients(&nodes[0], "clientOpen", "127.0.0.9");
    client.until_closed(CLOSE_TIMEOUT);

    let future = http::get(session, &format!("{PERSISTENCE}/checkVersion?version=1000")).json();
    assert_eq!(future["success"], false);
    assert!(future["message"].to_string().contains("node second"), "{future}");
}

fn assert_fields(object: &Json, present: &[&str], absent: &[&str]) {
    assert!(present.iter().all(|name| object.get(name).is_some()), "{object}");
    assert!(absent.iter().all(|name| object.get(name).is_none()), "{object}");
}

fn assert_formats(nodes: &[Rollcall; 2]) {
    let v5_only = ["host", "path", "parameters", "addressString"];
    let [v5, v6] = nodes.each_ref().map(|node| digest(node, "pub/data/query", "shown"));
    for index in 0..2 {
        assert_fields(&v5["PUB"][index]["sourceAddress"], &v5_only, &[]);
        assert_fields(&v5["PUB"][index], &[], &["targetAddress", "publishSource"]);
        assert_fields(&v6["PUB"][index]["sourceAddress"], &["ipAddress", "port"], &v5_only);
        assert_eq!(
            v6["PUB"][index]["targetAddress"]["port"],
            nodes[1 - index].addresses.bolt.port()
        );
    }
    eventually("the datum has the format of 6.x", || {
        let datum = http::get(
            nodes[1].addresses.data,
            "/digest/datum/query?dataId=shown&group=DEFAULT_GROUP",
        )
        .body;
        datum.contains("publishSource")
            && !datum.contains("containsUnPub")
            && !datum.contains("\"host\"")
    });
    let shown = Cli::line("show shown").at(nodes[1].addresses.session).output();
    assert!(String::from_utf8_lossy(&shown.stdout).contains("127.0.0.8:"), "{shown:?}");
}

#[test]
fn digests_have_the_format_of_the_asked_node_and_omit_blacklisted_subscribers() {
    let (_cluster, nodes) = start();
    let mut clients = nodes.each_ref().map(|node| subscriber_at("127.0.0.8", node, "shown"));
    for (client, name) in clients.iter_mut().zip(["first", "second"]) {
        client.register_ok(&Registration::new("shown", name).publish(Some(&[name.into()])));
    }
    publish(&mut clients[1], "other", 1, "there");
    let details = || {
        let path = "/digest/data/queryDetail?ips=127.0.0.8,127.0.0.7";
        succeeded(http::get(nodes[0].addresses.session, path))
    };
    assert_eq!(details()["pubDataInfoIds"], json!({ "127.0.0.8": [id("other"), id("shown")] }));
    assert_eq!(details()["subDataInfoIds"], json!({ "127.0.0.8": [id("shown")] }));
    assert_formats(&nodes);

    let blacklist = r#"{"FORBIDDEN_SUB_BY_PREFIX":{"IP_FULL":["127.0.0.8"]}}"#;
    succeeded(http::post(nodes[0].addresses.meta, "/blacklist/update", blacklist));
    let _late = subscriber_at("127.0.0.8", &nodes[0], "shown");

    assert_eq!(digest(&nodes[0], "sub/data/query", "shown"), json!({}));
    let connection = json!([clients[0].address()]).to_string();
    let own = http::post(nodes[0].addresses.session, "/digest/all/connect/query", &connection);
    assert_fields(&own.json(), &["PUB"], &["SUB"]);
    assert!(nodes[0].counts().starts_with("Subscriber count: 0, Publisher count: 1"));
    assert_eq!(digest(&nodes[0], "sub/getDataInfoIdListGroupByCount", ""), json!([]));
    assert_eq!(details()["subDataInfoIds"], json!({}));
    let kept = digest(&nodes[1], "sub/data/query", "shown");
    assert_eq!(kept["SUB"].as_array().map(Vec::len), Some(3), "6.x lists them");
}

#[test]
fn the_export_has_the_watched_and_named_values_or_fails_without_output() {
    // A node has the paths of SOFARegistry 6.x. The system tier tests the real 5.4.2.
    let node = Rollcall::start(1);
    for name in ["watched", "named", "unknown to the export"] {
        node.put_config(name, 7, name);
    }
    let mut client = node.client();
    client.register_ok(&Registration::new("watched", "watcher").version(0).configure());
    let export = |server: SocketAddr| {
        Cli::line(&format!("export-sofaregistry {server} --id named --id absent")).output()
    };

    let (exported, wrong_port) = (export(node.addresses.session), export(node.addresses.meta));

    let text = String::from_utf8_lossy(&exported.stdout);
    let lines = text.lines().map(|line| serde_json::from_str::<Json>(line).expect("JSON"));
    let mut values: Vec<_> = lines.map(|line| line["data"]["data"].to_string()).collect();
    values.sort();
    assert_eq!(values, ["\"named\"", "\"watched\""], "{exported:?}");
    assert!(String::from_utf8_lossy(&exported.stderr).contains("absent"));
    assert_eq!((wrong_port.status.code(), wrong_port.stdout.len()), (Some(1), 0));
}
