//! Persistent instances and service settings belong to the key that stored them.

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::json;

use super::client::HttpClient;
use super::node;

const SHOP: [&str; 4] = ["--publish", "shop", "--subscribe", "shop"];

/// An instance whose host name has no address to probe.
fn instance(port: u16) -> String {
    format!("ip=provider.invalid&port={port}&ephemeral=false")
}

fn client_with_key(node: &Rollcall, name: &str) -> HttpClient {
    HttpClient::new(node).with_key(&Key::add(node, name, &SHOP))
}

fn operator(node: &Rollcall) -> HttpClient {
    HttpClient::new(node).with_key(&Key::add(node, "operator", &["--may", "operate"]))
}

#[test]
fn only_its_key_or_an_operator_removes_or_marks_a_persistent_instance() {
    let node = node(2);
    let [owner, other] = ["owner", "other"].map(|name| client_with_key(&node, name));
    let (at, operator) = (instance(80), operator(&node));
    let unhealthy = format!("{at}&healthy=false");
    owner.ok("POST", "instance", &at);

    assert_eq!(other.status("DELETE", "instance", &at), 403);
    assert_eq!(other.status("PUT", "health/instance", &unhealthy), 403);
    other.ok("POST", "instance", &format!("{unhealthy}&enabled=false"));
    other.ok("DELETE", "instance", &at);

    other.ok("POST", "instance", &instance(81));
    eventually("both instances are healthy", || {
        owner.ports() == [80, 81] && owner.hosts().iter().all(|it| it["healthy"] == true)
    });
    operator.ok("PUT", "health/instance", &unhealthy);
    eventually("the instance is unhealthy", || {
        owner.hosts().iter().any(|it| it["healthy"] == false)
    });
    operator.ok("DELETE", "instance", &at);
    eventually("the instance is gone", || owner.ports() == [81]);
    eventually("the removal is audited", || {
        let mut changes = node.logged("admin change").into_iter();
        changes.any(|line| line.to_string().contains("remove persistent instance"))
    });
}

#[test]
fn an_instance_is_listed_on_every_node_only_while_its_key_allows_it() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let [owner, other] = ["owner", "other"].map(|name| Key::add(&nodes[0], name, &SHOP));
    let client = |index: usize, key: &Key| HttpClient::new(&nodes[index]).with_key(key);
    let all_list = |ports: &[u64]| {
        for index in 0..nodes.len() {
            eventually("the list is updated", || client(index, &other).ports() == ports);
        }
    };
    for port in 80..84 {
        client(0, &owner).ok("POST", "instance", &instance(port));
    }
    client(0, &other).ok("POST", "instance", &instance(90));
    all_list(&[80, 81, 82, 83, 90]);

    Key::add(&nodes[0], "owner", &["--publish", "orders"]);
    all_list(&[90]);
    client(1, &other).ok("DELETE", "instance", &instance(80));
    Key::add(&nodes[0], "owner", &SHOP);
    all_list(&[81, 82, 83, 90]);

    run_access_ok(&nodes[0], &["remove-key", "owner"]);
    let successor = Key::add(&nodes[0], "owner", &SHOP);
    client(0, &successor).ok("POST", "instance", &instance(81));
    all_list(&[81, 90]);
    // A node sees another node's write even if it has not applied it yet.
    client(0, &other).ok("POST", "instance", &instance(91));
    client(2, &other).ok("DELETE", "instance", &instance(91));
    client(1, &other).ok("POST", "instance", &instance(92));
    all_list(&[81, 90, 92]);
}

#[test]
fn a_query_includes_the_change_of_its_node_although_the_owner_has_no_session() {
    let cluster = Cluster::new();
    let roles = ["meta,session", "meta,data", "meta,data"];
    let nodes = cluster.start_all_with(|index, it| it.with_nacos().set("node.roles", roles[index]));
    let client = HttpClient::new(&nodes[0]);

    for port in 80..90 {
        client.ok("POST", "instance", &instance(port));
        assert_eq!(client.ports(), [u64::from(port)]);
        client.ok("DELETE", "instance", &instance(port));
        assert!(client.ports().is_empty());
    }
}

#[test]
fn an_instance_that_an_earlier_release_stored_stays_listed() {
    let node = node(1);
    let instance_text = "provider.invalid:80?nacos.ephemeral=false";
    let value = json!({"group": "", "service": "shop", "instance": instance_text});
    let backup = json!({"values": [{
        "dataId": "provider.invalid#80#DEFAULT#DEFAULT_GROUP@@shop",
        "instanceId": "DEFAULT_INSTANCE_ID",
        "group": "NACOS_PERSISTENT",
        "data": value.to_string(),
    }]});
    let restored = http::post(node.addresses.meta, "/api/operators", &backup.to_string());
    assert_eq!(restored.json()["success"], true, "{restored:?}");

    let key = Key::add(&node, "first", &[&SHOP[..], &["--anyway"]].concat());

    let client = HttpClient::new(&node).with_key(&key);
    client.ok("POST", "instance", &instance(81));
    eventually("both instances are listed", || client.ports() == [80, 81]);
    client.ok("DELETE", "instance", &instance(80));
    eventually("the instance is gone", || client.ports() == [81]);
}

#[test]
fn only_its_key_or_an_operator_changes_a_protect_threshold() {
    let node = node(2);
    let [owner, other] = ["owner", "other"].map(|name| client_with_key(&node, name));
    owner.ok("POST", "service", "protectThreshold=0.5");

    assert_eq!(other.status("PUT", "service", "protectThreshold=0"), 403);
    assert_eq!(other.status("DELETE", "service", ""), 403);
    other.ok("PUT", "service", "protectThreshold=0.5&metadata=a%3Db");

    // Each request has its own connection, which any core may get.
    for _ in 0..16 {
        let settings = other.ok("GET", "service", "").json();
        assert_eq!(settings["protectThreshold"], 0.5);
        assert_eq!(settings["metadata"]["a"], "b");
    }
    operator(&node).ok("DELETE", "service", "");
    assert_eq!(owner.status("GET", "service", ""), 404);
}

#[test]
fn a_persistent_instance_changes_its_cluster_and_keeps_its_override() {
    let node = node(2);
    let client = HttpClient::new(&node);
    let at = |cluster: &str| format!("{}&clusterName={cluster}", instance(80));
    client.ok("POST", "instance", &at("east"));
    client.ok("PUT", "instance", &format!("{}&weight=3", instance(80)));

    client.ok("POST", "instance", &at("west"));

    eventually("the instance has moved", || {
        let hosts = client.hosts();
        hosts.len() == 1 && hosts[0]["clusterName"] == "west" && hosts[0]["weight"] == 3.0
    });
    let path = "/nacos/v2/ns/client/service/publisher/list?serviceName=shop";
    let publishers = http::get(node.addresses.session, path).json();
    assert_eq!(publishers["data"][0]["cluster"], "west", "{publishers}");
    client.ok("DELETE", "instance", &at("north"));
    eventually("the instance is gone", || client.hosts().is_empty());
}

#[test]
fn an_early_update_applies_only_to_the_instance_of_its_key() {
    let node = node(1);
    let [owner, other] = ["owner", "other"].map(|name| client_with_key(&node, name));
    owner.ok("POST", "instance", &instance(80));
    eventually("the service exists", || owner.ports() == [80]);

    for (client, port) in [(&owner, 81), (&other, 82)] {
        let at = instance(port);
        client.ok("PUT", "instance", &format!("{at}&enabled=false"));
        owner.ok("POST", "instance", &at);
    }

    eventually("only the owner's update applies", || owner.ports() == [80, 82]);
}

#[test]
fn a_node_without_memory_for_instances_still_takes_them_offline_and_adds_keys() {
    let node =
        Rollcall::with(Options::cores(1).with_nacos().set("session.published_bytes_max", 2 << 20));
    let (client, metadata) = (HttpClient::new(&node), "x".repeat(6_000));
    let register = |port| {
        client.status("POST", "instance", &format!("{}&metadata=k%3D{metadata}", instance(port)))
    };
    let ephemeral = "ip=other.invalid&port=80";

    let stored = (1..200).take_while(|&port| register(port) == 200).count();

    assert!((10..100).contains(&stored), "{stored}");
    assert_eq!(node.metric("rollcall_settings_refused_total"), 1);
    client.ok("POST", "instance", ephemeral);
    eventually("all are listed", || client.ports().len() == stored + 1);
    for at in [ephemeral, &instance(1)] {
        client.ok("PUT", "instance", &format!("{at}&enabled=false"));
    }
    eventually("two are offline", || client.ports().len() == stored - 1);
    client.ok("DELETE", "instance", &instance(2));
    client.ok("DELETE", "instance", &instance(3));
    assert_eq!(register(200), 200);
    Key::add(&node, "later", &["--publish", "shop", "--anyway"]);
}
