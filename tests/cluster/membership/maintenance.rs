//! Routine operations: a cluster grows and shrinks while clients publish, and no client is
//! affected.

use std::collections::BTreeSet;
use std::time::Instant;

use rollcall_tests::program::{Addresses, wait};
use rollcall_tests::raw::RawClient;
use rollcall_tests::{Certificates, Cli, Cluster, Rollcall, WAIT_TIMEOUT, eventually, http};

use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, services, subscribers, wait_until_settled,
};

/// Runs an admin command through this node. Returns its standard output, or its standard error on
/// failure. Retries if the Raft leader is missing or lost, as an operator would.
fn run_admin(node: &Rollcall, words: &str) -> Result<String, String> {
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let why = match Cli::line(words).at(node.addresses.data).result() {
            Ok(output) => return Ok(output),
            Err(why) => why,
        };
        let is_election = why.contains("no Raft leader") || why.contains("Raft leader was lost");
        if !is_election || Instant::now() > deadline {
            return Err(why);
        }
    }
}

/// The number of slots that a node owns and the number that it replicates.
fn held(asked: &Rollcall, name: &str) -> (u64, u64) {
    let told = http::get(asked.addresses.session, "/api/cluster").json();
    let nodes = told["nodes"].as_array().expect("a list");
    let node = nodes.iter().find(|node| node["name"] == name);
    let slots = &node.expect("it is listed")["slots"];
    let count = |what: &str| slots[what].as_u64().expect("a number");
    (count("owned"), count("copied"))
}

#[test]
fn a_drained_node_can_be_stopped_permanently_without_affecting_clients() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut publishers = [publisher(&nodes[0], "first"), publisher(&nodes[1], "second")];
    let mut watching = subscribers(&nodes[..2]);
    assert_all_receive(&mut watching, &["first", "second"]);

    let told = run_admin(&nodes[0], "drain n2").expect("the drain succeeds");

    assert!(told.ends_with("n2 is drained and can be stopped permanently\n"), "{told}");
    assert_eq!(held(&nodes[0], "n2"), (0, 0));
    eventually("n1 sees the drain", || held(&nodes[1], "n2") == (0, 0));
    // The drained state survives a restart. Only an operator can cancel it.
    nodes[2].stop();
    nodes[2].restart();
    wait_until_settled(&nodes);
    assert_eq!(held(&nodes[1], "n2"), (0, 0));
    run_admin(&nodes[0], "drain n2 --cancel").expect("the drain is canceled");
    eventually("n2 owns slots again", || held(&nodes[1], "n2").0 > 0);
    run_admin(&nodes[0], "drain n2").expect("the drain succeeds");
    publishers[0].publish_all(&services(), "first", 2, "meanwhile");
    assert_all_receive(&mut watching, &["meanwhile", "second"]);
    nodes[2].stop();
    nodes.truncate(2);
    wait_until_settled(&nodes);
    publishers[1].publish_all(&services(), "second", 2, "afterwards");
    assert_all_receive(&mut watching, &["meanwhile", "afterwards"]);
    run_admin(&nodes[0], "drain n1").expect("n0 takes the slots");
    let refused = run_admin(&nodes[0], "drain n0").expect_err("n0 is the last node");
    assert!(refused.contains("no other node can take its slots"), "{refused}");

    publishers.into_iter().for_each(RawClient::close);
    for client in &mut watching {
        client.lists_until(&services(), &[]);
    }
}

#[test]
fn a_new_node_gets_slots_once_moves_resume_and_the_replica_count_can_change() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut publisher = publisher(&nodes[0], "here");
    let mut watching = subscribers(&nodes);
    assert_all_receive(&mut watching, &["here"]);

    run_admin(&nodes[0], "moves pause").expect("the command succeeds");
    nodes.push(Rollcall::with(cluster.non_meta_options("new")));
    eventually("the new node is listed", || {
        let told = http::get(nodes[0].addresses.session, "/api/cluster").json();
        told["nodes"].as_array().map(Vec::len) == Some(4)
    });
    assert_eq!(held(&nodes[0], "new"), (0, 0));
    run_admin(&nodes[0], "moves resume").expect("the command succeeds");
    wait_until_settled(&nodes);
    assert!(held(&nodes[0], "new").0 > 0);
    publisher.publish_all(&services(), "here", 2, "moved");
    assert_all_receive(&mut watching, &["moved"]);

    run_admin(&nodes[3], "copies 2").expect("a valid replica count");
    eventually("each slot has an owner and one replica", || {
        let all = ["n0", "n1", "n2", "new"].map(|name| held(&nodes[0], name));
        let owned: u64 = all.iter().map(|(owned, _)| owned).sum();
        owned == all.iter().map(|(_, copied)| copied).sum::<u64>()
    });
    publisher.publish_all(&services(), "here", 3, "fewer copies");
    assert_all_receive(&mut watching, &["fewer copies"]);
}

/// An operator can trace a change through the logs of the nodes that handled it.
#[test]
fn a_change_is_traced_from_the_publisher_to_the_subscriber() {
    let cluster = Cluster::new().set("log.trace_one_in", 1);
    let nodes = cluster.start_all();
    let is_of_third = |service: &String| {
        let id = format!("{service}%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP");
        let path = format!("/api/servers/slot?dataInfoId={id}");
        http::get(nodes[0].addresses.session, &path).json()["owner"]["name"] == "n2"
    };
    let service = services().into_iter().find(is_of_third);
    let service = [service.expect("a service owned by n2")];
    let mut publisher = nodes[0].client();
    publisher.publish_all(&service, "first", 1, "before");
    let mut subscriber = nodes[1].client();
    subscriber.subscribe_all(&service);
    subscriber.lists_until(&service, &["before"]);

    publisher.publish_all(&service, "first", 2, "after");
    let shown = subscriber.lists_until(&service, &["after"]);
    let version = shown.last().expect("a pushed list").version;
    for (node, step) in [(&nodes[2], "changed"), (&nodes[1], "acknowledged")] {
        eventually("the node has logged its last step", || {
            let told = node.logged("change traced");
            told.iter().any(|line| line["step"] == step && line["version"] == version)
        });
    }
    eventually("both registrations are logged", || {
        let told = nodes[0].logged("change traced");
        told.iter().filter(|line| line["step"] == "published").count() >= 2
    });

    let mut steps = Vec::new();
    for (node, expected) in [
        (&nodes[0], &["published"][..]),
        (&nodes[2], &["claimed", "changed"]),
        (&nodes[1], &["noticed", "pushed", "acknowledged"]),
    ] {
        let told = node.logged("change traced");
        for step in expected {
            let line = told.iter().rfind(|line| line["step"] == *step);
            let line = line.unwrap_or_else(|| panic!("no {step} in {told:?}"));
            let is_same = line["version"].is_null() || line["version"] == version;
            assert!(is_same, "{line}");
            steps.push(line["timestamp"].as_str().expect("a time").to_owned());
        }
    }
    assert!(steps.is_sorted(), "{steps:?}");
}

/// The ID of the node with this name.
fn id(asked: &Rollcall, name: &str) -> String {
    let told = http::get(asked.addresses.session, "/api/cluster").json();
    let mut nodes = told["nodes"].as_array().expect("a list").iter();
    let node = nodes.find(|node| node["name"] == name);
    let id = node.expect("it is listed")["id"].as_str();
    id.expect("a text").to_owned()
}

/// The names of the meta nodes, as this node reports them.
fn metas(asked: &Rollcall) -> Vec<String> {
    let told = http::get(asked.addresses.session, "/api/cluster").json();
    let nodes = told["nodes"].as_array().expect("a list").iter();
    let metas = nodes.filter(|node| node["roles"].as_str().is_some_and(|it| it.contains("meta")));
    let mut names: Vec<_> =
        metas.map(|node| node["name"].as_str().expect("a name").to_owned()).collect();
    names.sort();
    names
}

#[test]
fn a_meta_node_is_replaced_while_the_cluster_keeps_serving() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes.push(Rollcall::with(cluster.non_meta_options("new")));
    wait_until_settled(&nodes);
    let mut publisher = publisher(&nodes[2], "here");
    let mut watching = subscribers(&nodes);
    assert_all_receive(&mut watching, &["here"]);

    run_admin(&nodes[1], "meta replace n0 new").expect("the voter is replaced");

    eventually("all nodes list the new voters", || {
        let knows = |node| metas(node) == ["n1", "n2", "new"];
        nodes.iter().all(knows)
    });
    publisher.publish_all(&services(), "here", 2, "replaced");
    assert_all_receive(&mut watching, &["replaced"]);
    // Two of the three current voters remain, which is a majority.
    let gone = id(&nodes[3], "n1");
    nodes[..2].iter_mut().for_each(Rollcall::kill_now);
    run_admin(&nodes[2], "copies 2").expect("a majority remains");
    run_admin(&nodes[3], &format!("meta remove {gone}")).expect("the voter is removed");
    nodes[3].stop();
    nodes[3].restart();
    wait_until_settled(&nodes[2..]);
    // The restarted node votes again, although no configured meta list names it.
    eventually("both nodes vote", || metas(&nodes[2]) == ["n2", "new"]);
    publisher.publish_all(&services(), "here", 3, "two are left");
    assert_all_receive(&mut watching[2..3], &["two are left"]);
}

#[test]
fn a_cluster_recovers_from_one_meta_node_after_losing_the_others() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    let mut publisher = publisher(&nodes[0], "here");
    let mut watching = subscribers(&nodes[..1]);
    assert_all_receive(&mut watching, &["here"]);
    let refused = run_admin(&nodes[0], "meta recover --yes").expect_err("a majority exists");
    assert!(refused.contains("the meta nodes have a majority"), "{refused}");
    nodes.drain(1..).for_each(|mut lost| lost.kill_now());
    eventually("there is no leader", || {
        let told = http::get(nodes[0].addresses.session, "/api/cluster").json();
        told["leader"].is_null()
    });
    eventually("the lost nodes are detected", || run_admin(&nodes[0], "meta recover").is_ok());
    let told = run_admin(&nodes[0], "meta recover").expect("the dry run succeeds");
    assert!(told.contains("Nothing was changed"), "{told}");

    let told = run_admin(&nodes[0], "meta recover --yes").expect("recovery succeeds");

    assert!(told.contains("in generation 1"), "{told}");
    wait_until_settled(&nodes);
    publisher.publish_all(&services(), "here", 2, "alone");
    assert_all_receive(&mut watching, &["alone"]);
    // A node that the recovery excluded exits when it learns of that. It can rejoin with an empty
    // data directory.
    let given_up = cluster.options(1);
    let mut given_up = given_up.command(&Addresses::free(), &cluster.data_dir(1));
    let mut given_up = given_up.spawn().expect("the binary");
    assert_eq!(wait(&mut given_up, WAIT_TIMEOUT).code(), Some(69));
    std::fs::remove_dir_all(cluster.data_dir(1)).expect("a writable folder");
    nodes.push(cluster.start(1));
    wait_until_settled(&nodes);
    publisher.publish_all(&services(), "here", 3, "together");
    assert_all_receive(&mut watching, &["together"]);
}

#[test]
fn a_backup_restores_the_admin_settings_on_another_node() {
    let [one, other] = [(); 2].map(|()| Rollcall::start(1));
    one.stop_pushes(true);
    one.put_config("flag", 7, "on \"every\" host");
    let off = "ips=10.0.0.7&app=pay";
    let taken_off = http::post_form(one.addresses.meta, "/api/clientManager/clientOff", off);
    assert_eq!(taken_off.json()["success"], true);
    let shown = |node: &Rollcall| http::get(node.addresses.data, "/api/operators").json();
    let backup = run_admin(&one, "backup").expect("a backup");
    let file = one.data_dir().join("backup.json");
    std::fs::write(&file, &backup).expect("a writable folder");

    let told = run_admin(&other, &format!("restore {}", file.display()));

    assert_eq!(told.expect("a valid backup"), "Restored 3 settings\n");
    assert_eq!(shown(&other), shown(&one));
    assert_eq!(shown(&one)["values"].as_array().map(Vec::len), Some(2));
    std::fs::write(&file, "{\"values\":[{}]}").expect("a writable folder");
    let refused =
        run_admin(&other, &format!("restore {}", file.display())).expect_err("bad backup");
    assert!(refused.contains("missing field"), "{refused}");
}

/// An alert works only if its metric is exported.
#[test]
fn every_metric_of_the_alerts_and_the_dashboard_is_exported() {
    let cluster = Cluster::new();
    let alone = cluster.options(0).set("cluster.meta", cluster.peer_addresses[0]);
    // Only a node with a certificate exports the expiry metric.
    let certificates = Certificates::new();
    let alone = certificates.with_client_tls(alone);
    let told = http::get(Rollcall::with(alone).addresses.data, "/metrics").body;
    let dashboard = include_str!("../../../tuning/monitoring/dashboard.json");
    let asked = include_str!("../../../tuning/monitoring/alerts.yml").to_owned() + dashboard;
    serde_json::from_str::<serde_json::Value>(dashboard).expect("JSON");

    let names = asked.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let names: BTreeSet<_> = names.filter(|it| it.starts_with("rollcall_")).collect();

    assert!(names.len() > 20, "{names:?}");
    for name in names {
        let parts = ["_bucket", "_sum", "_count"];
        let family = parts.iter().find_map(|part| name.strip_suffix(part));
        let family = format!("# TYPE {} ", family.unwrap_or(name));
        assert!(told.contains(&family), "{name} is not exported");
    }
}
