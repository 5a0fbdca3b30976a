//! The life of a release: installation, a rolling update under load, scaling, and the loss of all
//! pods but one.

use rollcall_tests::{RawClient, Registration, WAIT_TIMEOUT, eventually, http};
use serde_json::{Value, json};

use super::chart::{Release, items};
use super::containers::Containers;
use super::load::Load;
use super::pods::{decode_secret, dns_name, pod_name, probe, start_pod};

const ZONES: [Option<&str>; 3] = [Some("east-1a"), Some("east-1b"), Some("east-1c")];

#[test]
fn the_chart_forms_a_cluster_and_a_rolling_update_shortens_no_list() {
    let release = Release::render(&json!({
        "open": ["bolt", "nacos"],
        "config": "[session]\ndrain_ms = 500\n",
        "env": { "ROLLCALL__NODE__CORES": 1 },
    }));
    let mut containers = Containers::new(7);
    let pods = [0, 1, 2].map(pod_name);

    // A pod that waits for the others is alive, and not ready.
    start_pod(&mut containers, &release, &pods[0], ZONES[0]);
    eventually("the first pod has started", || {
        probe(&containers, &release, &pods[0], "startupProbe")
    });
    assert!(!probe(&containers, &release, &pods[0], "readinessProbe"));
    for ordinal in [1, 2] {
        start_pod(&mut containers, &release, &pods[ordinal], ZONES[ordinal]);
    }
    for pod in &pods {
        wait_until_ready(&containers, &release, pod);
    }

    // As the StatefulSet controller does: from the last pod down, each when the one before is ready.
    let load = Load::start(&containers.all_addresses(9600));
    for (pod, zone) in pods.iter().zip(ZONES).rev() {
        containers.stop(pod);
        start_pod(&mut containers, &release, pod, zone);
        wait_until_ready(&containers, &release, pod);
        let status = cluster_status(&containers, &release, pod);
        assert_eq!(items(&status["nodes"]).len(), 3, "{status}");
        for missing in ["incomplete", "short"] {
            assert_eq!(status["slots"][missing], 0, "{status}");
        }
    }
    load.finish();

    // A further pod has the same template, and no part in Raft.
    let fourth = pod_name(3);
    start_pod(&mut containers, &release, &fourth, None);
    wait_until_ready(&containers, &release, &fourth);
    let status = cluster_status(&containers, &release, &fourth);
    let is_meta = |node: &&Value| node["roles"].to_string().contains("meta");
    let nodes = items(&status["nodes"]);
    assert_eq!((nodes.len(), nodes.iter().filter(is_meta).count()), (4, 3));
    let changed = containers.exec(&fourth, "/usr/bin/rollcall moves pause");
    changed.expect("commands in a pod find the node and the token");

    // The names of the removed pods do not resolve, so the last one asks its clients to move.
    let mut earlier = RawClient::connect(containers.address(&pods[0], 9600));
    earlier.heartbeat();
    for pod in [&pods[1], &pods[2], &fourth] {
        containers.remove(pod);
    }
    earlier.until_closed(WAIT_TIMEOUT);
    assert_serves_although_unready(&containers, &release, &pods[0]);
}

#[test]
fn a_new_installation_requires_the_generated_password() {
    let values = json!({ "replicas": 1, "metaNodes": 1, "env": { "ROLLCALL__NODE__CORES": 1 } });
    let (release, pod) = (Release::render(&values), pod_name(0));
    let mut containers = Containers::new(1);
    start_pod(&mut containers, &release, &pod, None);
    wait_until_ready(&containers, &release, &pod);

    let password = decode_secret(&release.get("Secret")["data"]["first-password"]);
    containers.assert_requires_login(&pod, &password);
}

fn wait_until_ready(containers: &Containers, release: &Release, pod: &str) {
    eventually(&format!("{pod} is ready"), || probe(containers, release, pod, "readinessProbe"));
}

fn cluster_status(containers: &Containers, release: &Release, pod: &str) -> Value {
    let token = decode_secret(&release.get("Secret")["data"]["admin-token"]);
    let header = format!("Authorization: Bearer {token}\r\n");
    http::request_with(containers.address(pod, 9603), "GET", "/api/cluster", &header).json()
}

fn assert_serves_although_unready(containers: &Containers, release: &Release, pod: &str) {
    eventually("the last pod is not ready", || !probe(containers, release, pod, "readinessProbe"));
    assert!(probe(containers, release, pod, "livenessProbe"));
    let own = format!("{}:9600", dns_name(release, pod));
    eventually("discovery names the last pod", || {
        let servers = http::get(containers.address(pod, 9603), "/api/servers/query");
        servers.body.contains(&own)
    });

    let bolt = containers.address(pod, 9600);
    let (mut publisher, mut subscriber) = (RawClient::connect(bolt), RawClient::connect(bolt));
    subscriber.register_ok(&Registration::new("0", "late subscriber").subscribe("global"));
    let late = Registration::new("0", "late publisher");
    publisher.register_ok(&late.publish(Some(&["10.0.0.7:80".into()])));
    subscriber.list_until(|list| list.strings().contains(&"10.0.0.7:80".into()));
}
