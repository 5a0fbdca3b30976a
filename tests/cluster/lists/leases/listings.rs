//! Operators see each lease once, at any node, and never as a connection.

use rollcall_tests::access::run_access;
use rollcall_tests::cluster::form;
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

const SERVICES: usize = 6;

fn service_id(number: usize) -> String {
    format!("shop-{number}%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP")
}

fn length(list: &Json) -> usize {
    list.as_array().unwrap_or_else(|| panic!("{list} is no list")).len()
}

/// One Nacos instance provides all services, and each has a `/v1` provider too.
fn register(node: &Rollcall) {
    let for_long =
        "metadata=preserved.heart.beat.timeout%3D3600000,preserved.ip.delete.timeout%3D3600000";
    for number in 0..SERVICES {
        let instance = format!("serviceName=shop-{number}&ip=10.0.0.2&port=80&{for_long}");
        for (method, path) in [
            ("POST", format!("/nacos/v1/ns/instance?{instance}")),
            ("PUT", format!("/v1/services/shop-{number}/10.0.0.1:80?ttl=3600")),
        ] {
            assert_eq!(http::request(node.nacos(), method, &path, None).status, 200);
        }
    }
}

fn assert_shown_once(nodes: &[Rollcall]) {
    let sessions = Vec::from_iter(nodes.iter().filter(|it| it.options.has_role("session")));
    register(sessions[0]);

    let total = |name| nodes.iter().map(|it| it.metric(name)).sum::<u64>();
    let gauges = ["rollcall_publishers", "rollcall_publishers_awaiting", "rollcall_connections"];
    assert_eq!(gauges.map(total), [2 * SERVICES as u64, 0, 0]);
    for node in &sessions {
        let get = |path: &str| http::get(node.addresses.session, path).json();
        assert_eq!(get("/api/clients")["clients"], json!([]));
        let registrations = get("/api/registrations?address=10.0.0.2")["registrations"].take();
        assert_eq!(length(&registrations), SERVICES);
        for number in 0..SERVICES {
            let of_service = |path| get(&format!("{path}?dataInfoId={}", service_id(number)));
            assert_eq!(length(&of_service("/digest/pub/data/query")["PUB"]), 2);
            assert_eq!(length(&of_service("/digest/data/queryPublisher")["data"]), 2);
            assert_eq!(length(&of_service("/digest/data/zone/queryPublisher")["data"]), 2);
            let history = || get(&format!("/api/history?service=shop-{number}"))["entries"].take();
            eventually("the history has both", || length(&history()) == 2);
            if nodes.len() > 1 {
                let name = format!("shop-{number}");
                let owner = &registrations[number]["node"];
                assert_eq!(registrations[number]["service"], name);
                assert!(
                    nodes
                        .iter()
                        .any(|it| it.options.has_role("data") && owner == it.options.name())
                );
                assert_eq!([&history()[0]["node"], &history()[1]["node"]], [owner, owner]);
            }
        }
        let client = registrations[0]["client"].as_str().and_then(|it| it.split(':').next());
        let client = client.expect("an address");
        let details = get(&format!("/digest/data/queryDetail?ips={client}"));
        assert_eq!(length(&details["data"]["pubDataInfoIds"][client]), SERVICES);
        let counts =
            http::get(node.nacos(), "/nacos/v1/ns/operator/metrics?onlyStatus=false").json();
        assert_eq!(counts["ephemeralIpPortClientCount"], SERVICES + 1, "{counts}");
    }
    let preview =
        run_access(sessions[0], &["add-key", "first", "--publish", "*", "--anyway", "--dry-run"]);
    let printed =
        [preview.stdout, preview.stderr].map(|it| String::from_utf8(it).expect("text")).concat();
    assert!(printed.contains(&format!("would cut off {} clients", SERVICES + 1)), "{printed}");
    assert!(printed.contains("registration of shop-"), "{printed}");
    assert_eq!(printed.matches(&format!(", and {} more", SERVICES - 1)).count(), 1, "{printed}");
}

/// Checks the listings that cover only the node that answers.
fn assert_shown_by_one_node(nodes: &[Rollcall]) {
    let total = |path: &str, pointer| -> usize {
        let lists = nodes.iter().map(|it| http::get(it.addresses.session, path).json());
        lists.map(|it| length(it.pointer(pointer).expect("a list"))).sum()
    };
    assert_eq!(total("/digest/pub/getDataInfoIdListGroupByCount", ""), SERVICES);
    assert_eq!(total("/digest/getDataInfoIdList", ""), SERVICES);
    let publishers = "/nacos/v2/ns/client/service/publisher/list?serviceName=shop-0";
    assert_eq!(total(publishers, "/data"), 2);
}

fn assert_dropped_by_a_command(nodes: &[Rollcall], session: &Rollcall) {
    let found = http::get(session.addresses.session, "/api/registrations?address=10.0.0.2").json();
    let client = found["registrations"][0]["client"].as_str().and_then(|it| it.split(':').next());
    let form = format!("ips={}", client.expect("an address"));
    let reply =
        http::post_form(session.addresses.session, "/api/clientManager/zone/clientOff", &form);
    assert_eq!(reply.json()["success"], true, "{reply:?}");
    eventually("all leases have ended", || {
        nodes.iter().all(|it| it.metric("rollcall_publishers") == 0)
    });
}

#[test]
fn a_single_node_shows_its_leases() {
    let nodes = [Rollcall::with(Options::cores(2).with_nacos())];
    assert_shown_once(&nodes);
    assert_shown_by_one_node(&nodes);
    let first_key = run_access(&nodes[0], &["add-key", "first", "--publish", "*"]);
    let refusal = String::from_utf8_lossy(&first_key.stderr);
    assert!(refusal.contains("adding the first key locks out"), "{first_key:?}");
    assert_dropped_by_a_command(&nodes, &nodes[0]);
}

#[test]
fn a_cluster_shows_each_lease_once() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    assert_shown_once(&nodes);
    assert_shown_by_one_node(&nodes);
    assert_dropped_by_a_command(&nodes, &nodes[1]);
}

#[test]
fn a_session_node_shows_the_leases_of_nodes_that_only_store_data() {
    let cluster = Cluster::new();
    let storing = (0..3).map(|index| cluster.options(index).set("node.roles", "meta,data"));
    let session = cluster.non_meta_options("session").set("node.roles", "session").with_nacos();
    let nodes = form(storing.chain([session]), Rollcall::with);
    assert_shown_once(&nodes);
    assert_dropped_by_a_command(&nodes, &nodes[3]);
}
