//! The tools agree about health, name dead nodes, and search all nodes, groups and namespaces.

use std::cell::RefCell;

use rollcall_tests::addresses::own_ip;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::{is_ready, status, wait_for_fault, wait_until_healthy};
use rollcall_tests::{Cli, Cluster, Registration, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

/// Runs a command at a node. Returns its standard output, or its standard error on failure.
fn run(node: &Rollcall, line: &str) -> Result<String, String> {
    Cli::line(line).at(node.addresses.session).result()
}

/// Waits until a command succeeds with output that has all these parts, and returns the output.
fn wait_for_output(node: &Rollcall, line: &str, parts: &[&str]) -> String {
    let text = RefCell::new(String::new());
    eventually(&format!("`{line}` prints {parts:?}"), || {
        run(node, line).is_ok_and(|output| {
            let is_complete = parts.iter().all(|part| output.contains(part));
            text.replace(output);
            is_complete
        })
    });
    text.into_inner()
}

fn wait_for_json(node: &Rollcall, line: &str, parts: &[&str]) -> Json {
    serde_json::from_str(&wait_for_output(node, line, parts)).expect("JSON")
}

fn has_line(text: &str, parts: &[&str]) -> bool {
    let mut lines = text.lines();
    lines.any(|line| parts.iter().all(|part| line.contains(part)))
}

/// Waits until `status`, `top`, the console and the metrics all report a fault.
fn assert_all_report(node: &Rollcall, text: &str, kind: &str) {
    wait_for_fault(node, &[text]);
    let sample = wait_for_json(node, "top --json", &[text]);
    assert_eq!(sample["status"]["healthy"], false);
    eventually("the console and the metrics report it", || {
        let page = http::get(node.addresses.session, "/console").body;
        page.contains(text)
            && page.contains("health ill")
            && node.metric(&format!("rollcall_faults{{kind=\"{kind}\"}}")) > 0
            && node.metric("rollcall_healthy") == 0
    });
}

fn is_replicated(node: &Rollcall) -> bool {
    http::get(node.addresses.session, "/readyz/replicated").status == 200
}

#[test]
fn searches_cover_all_nodes_groups_namespaces_and_protocols() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let mut bolt = nodes[0].client();
    let value = ["bolt://10.0.0.1:12200?a=b".into()];
    bolt.register_ok(&Registration::new("shop", "one").publish(Some(&value)));
    bolt.register_ok(&Registration::new("wanted", "two").subscribe("global"));
    let mut grpc = NacosGrpcClient::connect(nodes[1].nacos_grpc());
    grpc.register("pay", &json!({"ip": "10.0.0.2", "port": 80}));
    let stored = "serviceName=shop&namespaceId=dev&ip=db.invalid&port=80&ephemeral=false";
    for (method, path) in [
        ("PUT", "/v1/services/shop/10.0.0.3:80?group=east&ttl=3600"),
        ("POST", &format!("/nacos/v1/ns/instance?{stored}")),
    ] {
        eventually("the provider is accepted", || {
            http::request(nodes[1].nacos(), method, path, None).status == 200
        });
    }
    let asked = &nodes[2];

    let all = "pay\nshop\nshop --group east\nshop --instance-id dev\nwanted\n";
    assert_eq!(wait_for_output(asked, "list", &[all]), all);
    for (filter, expected) in [
        ("--group east", "shop\n"),
        ("--instance-id dev", "shop\n"),
        ("--address 10.0.0.3", "shop --group east\n"),
        ("--named PA", "pay\n"),
    ] {
        let line = format!("list {filter}");
        assert_eq!(wait_for_output(asked, &line, &[expected]), expected);
    }
    let list = wait_for_json(asked, "list --json", &["\"silent\":[]"]);
    let totals = json!({"services": 5, "publishers": 4, "subscribers": 1});
    assert_eq!(list["totals"], totals);

    let values = ["10.0.0.1:12200", "10.0.0.3:80", "db.invalid:80"];
    let shown = wait_for_output(asked, "show shop", &values);
    assert!(shown.contains("shop --group east\n"), "{shown}");
    let shown = wait_for_json(asked, "show shop --group east --json", &[]);
    assert_eq!(shown["registrations"][0]["values"], json!(["10.0.0.3:80"]));
    for (address, service) in [
        ("10.0.0.1", "shop (DEFAULT_GROUP)"),
        ("10.0.0.2:80", "pay (DEFAULT_GROUP)"),
        ("10.0.0.3", "shop (east)"),
        ("DB.invalid", "shop (DEFAULT_GROUP, dev)"),
    ] {
        let found = wait_for_output(asked, &format!("who {address}"), &[service, "on node"]);
        assert_eq!(found.matches("publisher").count(), 1, "{found}");
    }
    let found = wait_for_json(asked, "who 127.0.0.1 --json", &["wanted"]);
    assert_eq!(found["registrations"][0]["type"], "publisher");
    let nobody = run(asked, "who 10.0.0.9").expect_err("nothing is registered there");
    assert!(nobody.contains("no provider has published"), "{nobody}");
    let clients = wait_for_output(asked, "clients", &["n0", "n1"]);
    assert!(has_line(&clients, &["bolt", "n0", "anonymous"]), "{clients}");
    assert_a_first_key_names_the_clients_of_all_nodes(&nodes);
}

fn assert_a_first_key_names_the_clients_of_all_nodes(nodes: &[Rollcall]) {
    let asked = &nodes[2];
    let cut_offs = [
        "would cut off 4 clients",
        "node n0) loses its registration of shop, and 1 more",
        "node n1) loses its registration of pay",
        "persistent instance db.invalid:80",
    ];
    wait_for_output(asked, "access add-key first --dry-run", &cut_offs);
    let refusal = run(&nodes[0], "access add-key first").expect_err("the node has a client");
    assert!(refusal.contains(cut_offs[2]), "{refusal}");
    wait_for_json(asked, "clients --json", &["\"node\":\"n1\""]);
    // The node ids decide which node serves the lease, and a first key needs `--anyway` there.
    http::request(nodes[1].nacos(), "DELETE", "/v1/services/shop/10.0.0.3:80?group=east", None);
    eventually("the asked node has no client", || {
        !wait_for_output(asked, "clients --json", &[]).contains("\"node\":\"n2\"")
    });
    let added = Cli::line("access add-key first").at(asked.addresses.session).output();
    let is_warned = String::from_utf8_lossy(&added.stderr).contains(cut_offs[2]);
    assert!(added.status.success() && is_warned, "{added:?}");
}

#[test]
fn a_dead_node_stays_in_the_tables_of_a_restarted_node_until_it_is_forgotten() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let options = cluster.non_meta_options("guest");
    let mut guest = Rollcall::with(options.set("node.roles", "session"));
    let refused = run(&nodes[0], "forget n1").expect_err("it runs");
    assert!(refused.contains("is a member"), "{refused}");

    guest.kill();
    eventually("the node is recorded", || {
        let told = http::get(nodes[1].addresses.session, "/api/cluster").json();
        told["absent"][0]["name"] == "guest"
    });
    nodes[1].kill();
    nodes[1].restart();

    assert_all_report(&nodes[1], "rollcall forget", "node_down");
    let host = format!("{}:", own_ip(5));
    let row = ["guest", &host, " down "];
    let text = status(&nodes[1]).text;
    let table = text.split("rollcall: ").next().unwrap_or_default();
    assert!(has_line(table, &row), "{text}");
    let top = wait_for_output(&nodes[1], "top --once", &[]);
    assert!(has_line(&top, &[&row[..], &["–"]].concat()), "{top}");
    let page = http::get(nodes[1].addresses.session, "/console").body;
    assert!(page.contains("guest <span class=\"badge lacking\">down"), "{page}");

    eventually("the node is forgotten", || {
        run(&nodes[1], "forget guest").is_ok() || !status(&nodes[1]).text.contains("guest")
    });
    wait_until_healthy(&nodes);
    assert!(!status(&nodes[0]).text.contains("guest"));
}

#[test]
fn stopped_pushes_and_missing_replicas_are_faults_and_a_rolling_update_waits() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    eventually("a first start ends", || nodes.iter().all(is_replicated));
    nodes[0].stop_pushes(true);
    assert_all_report(&nodes[1], "pushes are stopped", "pushes_stopped");
    nodes[0].stop_pushes(false);

    // While moves are paused, a restarted node gets no replicas.
    wait_for_output(&nodes[0], "moves pause", &[]);
    nodes[2].kill();
    nodes[2].restart();

    eventually("the node serves", || is_ready(&nodes[2]));
    assert_all_report(&nodes[0], "slots are under-replicated", "replicas_missing");
    eventually("only the restarted node waits", || {
        let probe = http::get(nodes[2].addresses.session, "/readyz/replicated");
        assert_eq!(probe.status, 503);
        probe.body.contains("rebalancing is paused") && nodes[..2].iter().all(is_replicated)
    });
    wait_for_output(&nodes[0], "moves resume", &[]);
    eventually("the replicas are restored", || is_replicated(&nodes[2]));
    wait_until_healthy(&nodes);
}
