//! Admin settings of any allowed size reach every node, and no entry escapes the limits.

use std::net::SocketAddr;
use std::thread;

use rollcall_core::limits;
use rollcall_tests::relay::Direction;
use rollcall_tests::{Cli, Cluster, Options, Relay, Rollcall, eventually, http};
use serde_json::json;

/// Logged by a node that begins or resumes the transfer of a snapshot.
const RECEIVING: &str = "receiving the cluster state from a meta node";
const VALUE_BYTES: usize = 1_000_000;
/// So many values push all earlier commands out of a meta node's backlog.
const BACKLOG_VALUES: u64 = (limits::META_BACKLOG_BYTES_MAX / VALUE_BYTES + 1) as u64;

fn large_value(number: u64) -> String {
    format!("{number:010}").repeat(VALUE_BYTES / 10)
}

/// Overwrites one value until only a snapshot can bring a node up to date. Returns its last version.
fn overflow_backlog(node: &Rollcall, after_version: u64) -> u64 {
    let last = after_version + BACKLOG_VALUES;
    for version in after_version + 1..=last {
        put(node, "large", version);
    }
    last
}

/// Stores a large value, and tries again if a loaded machine has caused an election.
fn put(node: &Rollcall, name: &str, version: u64) {
    let value = large_value(version);
    let body = format!(
        r#"{{"dataId":"{name}","instanceId":"i","group":"g","version":{version},"data":"{value}"}}"#
    );
    eventually("the value is stored", || {
        http::post(node.addresses.meta, "/persistentData/put", &body).json()["success"] == true
    });
}

fn wait_for_value(node: &Rollcall, name: &str, version: u64) {
    let path = format!("/persistentData/query?dataInfoId={name}%23%40%23i%23%40%23g");
    let value = large_value(version);
    eventually("the node has the value", || {
        let reply = http::get(node.addresses.meta, &path);
        reply.status == 200 && reply.json()["data"]["data"] == *value
    });
}

fn wait_until_ready(node: &Rollcall) {
    eventually("the node is ready", || http::get(node.addresses.data, "/readyz").status == 200);
}

fn command_output(node: &Rollcall, words: &[&str]) -> Vec<u8> {
    Cli::new(words).at(node.addresses.meta).ok().into_bytes()
}

/// Sets the list of meta nodes to the first node of the cluster.
fn with_one_meta_node(cluster: &Cluster, options: Options) -> Options {
    options.set("cluster.meta", cluster.peer_addresses[0])
}

/// Relays to the peer ports of the meta nodes. While they are slow, each connection carries at most
/// 40 kB/s.
struct SlowLinks {
    addresses: Vec<String>,
    relays: Vec<Relay>,
}

impl SlowLinks {
    fn to(ports: &[SocketAddr]) -> Self {
        let relays: Vec<_> = ports.iter().copied().map(Relay::to).collect();
        Self { addresses: relays.iter().map(|it| it.address.to_string()).collect(), relays }
    }

    fn set_slow(&self, is_slow: bool) {
        for relay in &self.relays {
            for direction in [Direction::ToServer, Direction::ToClient] {
                relay.set_rate(direction, is_slow.then_some(40_000));
            }
        }
    }

    fn meta_options(&self, cluster: &Cluster, index: usize) -> Options {
        let options = cluster.options(index);
        let options = options.set("cluster.advertise", &self.addresses[index]);
        options.set("cluster.meta", self.addresses.join(","))
    }

    /// Slows the links down and starts a session node. Returns once its transfer has begun.
    fn start_follower(&self, cluster: &Cluster) -> Rollcall {
        self.set_slow(true);
        let options = cluster.non_meta_options("late").set("node.roles", "session");
        let node = Rollcall::start_unjoined(options.set("cluster.meta", self.addresses.join(",")));
        eventually("the transfer begins", || !node.logged(RECEIVING).is_empty());
        node
    }
}

#[test]
fn a_session_node_joins_after_persistent_instances_have_grown_the_state_beyond_a_frame() {
    const WRITERS: usize = 8;
    const INSTANCES: usize = 400;
    let cluster = Cluster::new();
    let meta = Rollcall::with(with_one_meta_node(&cluster, cluster.options(0).with_nacos()));
    // These fill most of a frame with far fewer commits than instances would need.
    for number in 0..31 {
        put(&meta, &format!("value-{number}"), 1);
    }
    let (nacos, padding) = (meta.nacos(), "c".repeat(7_900));
    let store = |number: usize| {
        // This host name has no address to probe.
        let form = format!(
            "serviceName=shop-{number}&ip=provider.invalid&port=80&ephemeral=false&metadata=padding%3D{padding}"
        );
        eventually("the instance is stored", || {
            http::post_form(nacos, "/nacos/v1/ns/instance", &form).status == 200
        });
    };
    thread::scope(|scope| {
        for first in 0..WRITERS {
            scope.spawn(move || (first..INSTANCES).step_by(WRITERS).for_each(store));
        }
    });

    let options = cluster.non_meta_options("late").set("node.roles", "session");
    let session = Rollcall::with(with_one_meta_node(&cluster, options));

    let backup = command_output(&session, &["backup"]);
    assert!(backup.len() > limits::LINK_FRAME_BYTES_MAX);
    let backup = String::from_utf8_lossy(&backup);
    assert_eq!(backup.matches("NACOS_PERSISTENT").count(), INSTANCES);
}

#[test]
fn a_transfer_on_a_slow_link_ends_although_the_state_keeps_changing() {
    let cluster = Cluster::new();
    let links = SlowLinks::to(&cluster.peer_addresses[..1]);
    let meta = Rollcall::with(links.meta_options(&cluster, 0));
    let version = overflow_backlog(&meta, 0);
    let follower = links.start_follower(&cluster);

    let version = overflow_backlog(&meta, version);
    links.set_slow(false);

    wait_until_ready(&follower);
    wait_for_value(&follower, "large", version);
    let transfers = follower.logged(RECEIVING);
    let is_of_one_snapshot = transfers.iter().all(|it| it["index"] == transfers[0]["index"]);
    assert!(is_of_one_snapshot, "{transfers:?}");
}

#[test]
fn another_meta_node_takes_over_when_the_sender_dies_during_a_transfer() {
    let cluster = Cluster::new();
    let links = SlowLinks::to(&cluster.peer_addresses);
    let mut metas = cluster.start_all_with(|index, _| links.meta_options(&cluster, index));
    let version = overflow_backlog(&metas[0], 0);
    for meta in &metas {
        wait_for_value(meta, "large", version);
    }
    let follower = links.start_follower(&cluster);

    let sender = &follower.logged(RECEIVING)[0]["node"];
    let is_sender = |meta: &Rollcall| meta.logged("starting in cluster mode")[0]["node"] == *sender;
    let sender = metas.iter().position(is_sender).expect("a meta node");
    metas[sender].kill_now();
    links.set_slow(false);

    wait_until_ready(&follower);
    wait_for_value(&follower, "large", version);
}

#[test]
fn a_standalone_node_with_large_settings_seeds_its_cluster() {
    let cluster = Cluster::new();
    let mut standalone = Rollcall::on(Options::cores(1), &cluster.data_dir(0));
    for number in 0..BACKLOG_VALUES {
        put(&standalone, &format!("value-{number}"), number);
    }
    standalone.stop_pushes(true);
    let before = command_output(&standalone, &["backup"]);
    standalone.stop();

    let options = with_one_meta_node(&cluster, cluster.options(0));
    let founder = Rollcall::on(options, &cluster.data_dir(0));

    assert!(before == command_output(&founder, &["backup"]));
}

#[test]
fn the_largest_value_and_many_disabled_clients_are_restored() {
    let [one, other] = [(); 2].map(|()| Rollcall::start(1));
    let request = |data: &str| {
        let value = json!({"dataId": "a", "instanceId": "i", "group": "g", "data": data});
        json!({"values": [value]}).to_string()
    };
    let largest = request(&"x".repeat(limits::HTTP_BODY_BYTES_MAX - request("").len()));
    let client = |number| json!({"ip": "10.0.0.7", "publishers": true, "subscribers": true, "app": format!("{number:01000}")});
    let clients = json!({"clientsOff": (0..500).map(client).collect::<Vec<_>>()});
    for body in [largest, clients.to_string()] {
        let reply = http::post(one.addresses.meta, "/api/operators", &body);
        assert_eq!(reply.json()["success"], true, "{reply:?}");
    }
    let (backup, file) = (command_output(&one, &["backup"]), one.data_dir().join("backup.json"));
    std::fs::write(&file, &backup).expect("a writable folder");

    let report = command_output(&other, &["restore", &file.to_string_lossy()]);

    assert_eq!(report, b"Restored 501 settings\n");
    assert!(backup == command_output(&other, &["backup"]));
}

#[test]
fn an_id_or_an_application_name_beyond_the_limit_is_refused_and_counted() {
    let cluster = Cluster::new();
    let member = Rollcall::with(with_one_meta_node(&cluster, cluster.options(0)));
    let long = "n".repeat(limits::PROVIDED_ID_BYTES_MAX);
    let value = json!({"dataId": long, "instanceId": "i", "group": "g", "version": 1, "data": ""});
    let client = json!({"ip": "10.0.0.7", "publishers": true, "subscribers": true, "app": long});
    let requests =
        [("/persistentData/put", value), ("/api/operators", json!({"clientsOff": [client]}))];

    for node in [member, Rollcall::start(1)] {
        for (path, body) in &requests {
            let reply = http::post(node.addresses.meta, path, &body.to_string());

            assert_eq!(reply.status, 400, "{reply:?}");
            assert!(reply.body.contains("too large to store"), "{reply:?}");
        }
        assert_eq!(node.metric("rollcall_settings_refused_total"), 2);
    }
}
