//! Switches, metrics, and the state of a node.

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{eventually, http};
use serde_json::json;

use super::{Tool, column, node};

#[test]
fn a_switch_has_its_effect_or_needs_none_or_is_refused_by_name() {
    let mut node = node();
    let tool = Tool::new(&node);
    let set = |entry: &str, value: &str| {
        tool.send("PUT", &format!("v1/ns/operator/switches?entry={entry}&value={value}"))
    };
    let is_beat_light = || {
        let beat = tool.ok("PUT", "v1/ns/instance/beat?serviceName=shop&ip=10.0.0.1&port=80");
        beat.json()["lightBeatEnabled"].take()
    };
    let push_switch = || http::get(node.addresses.session, "/digest/pushSwitch").json();
    tool.register("serviceName=shop&ip=10.0.0.1");
    assert_eq!(is_beat_light(), true);

    for (entry, value) in [
        ("overriddenServerStatus", "UP"),
        ("autoChangeHealthCheckEnabled", "true"),
        ("autoChangeHealthCheckEnabled", "false"),
        ("clientBeatInterval", "5000"),
        ("lightBeatEnabled", "false"),
        ("pushEnabled", "false"),
    ] {
        assert_eq!(set(entry, value).body, "ok", "{entry}");
    }
    for (entry, value) in [("check", "false"), ("distroThreshold", "0.5")] {
        let reply = set(entry, value);
        assert!(reply.status == 400 && reply.body.contains(entry), "{reply:?}");
    }

    assert_eq!(is_beat_light(), false);
    assert_eq!(push_switch()["pushSwitch"], "closed");
    let switches = tool.get("v3/admin/ns/ops/switches")["data"].take();
    let shown = ["pushEnabled", "lightBeatEnabled", "healthCheckEnabled"].map(|it| &switches[it]);
    assert_eq!(json!(shown), json!([false, false, true]));
    tool.ok("PUT", "v2/ns/operator/switches?entry=pushEnabled&value=true");
    assert_eq!(push_switch()["pushSwitch"], "open");
    node.kill_now();
    node.restart();
    assert_eq!(is_beat_light(), false);
}

#[test]
fn the_metrics_count_services_instances_and_clients() {
    let node = node();
    let tool = Tool::new(&node);
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.register("shop", &json!({"ip": "10.0.0.1", "port": 80}));
    client.subscribe("shop");
    tool.register("serviceName=shop&ip=10.0.0.2");
    tool.register("serviceName=db&ip=db.invalid&ephemeral=false");
    tool.ok("POST", "v1/ns/service?serviceName=empty");
    tool.wait_for_targets(3);

    let expected = json!({
        "status": "UP", "serviceCount": 3, "instanceCount": 3, "subscribeCount": 1,
        "clientCount": 3, "connectionBasedClientCount": 1, "ephemeralIpPortClientCount": 1,
        "persistentIpPortClientCount": 1, "responsibleInstanceCount": 3, "responsibleClientCount": 2,
    });
    assert_eq!(tool.get("v1/ns/operator/metrics?onlyStatus=false"), expected);
    assert_eq!(tool.get("v3/admin/ns/ops/metrics?onlyStatus=false")["data"], expected);
    assert_eq!(tool.get("v1/ns/operator/metrics"), json!({"status": "UP"}));
    drop(client);
    eventually("the connection is not counted", || {
        tool.get("v2/ns/operator/metrics?onlyStatus=false")["data"]["clientCount"] == 2
    });
}

#[test]
fn probes_and_tools_find_the_health_the_state_and_the_address_of_a_node() {
    let node = node();
    let (tool, address) = (Tool::new(&node), node.nacos().to_string());

    assert_eq!(tool.get("actuator/health"), json!({"status": "UP"}));
    for path in ["v2/console/health", "v3/console/health", "v3/admin/core/state"] {
        for check in ["liveness", "readiness"] {
            assert_eq!(tool.get(&format!("{path}/{check}"))["data"], "ok");
        }
    }
    assert_eq!(http::get(node.nacos(), "/v3/console/health/readiness").status, 200);
    let state = tool.get("v1/console/server/state");
    let shown = ["version", "startup_mode", "auth_enabled"].map(|it| &state[it]);
    assert_eq!(json!(shown), json!(["2.5.1", "standalone", "false"]));
    assert_eq!(tool.get("v3/console/server/state")["version"], "3.0.3");
    assert_eq!(tool.get("v3/admin/core/state")["data"]["version"], "3.0.3");

    let nodes = tool.get("v1/core/cluster/nodes");
    assert_eq!(
        (&nodes["code"], column(&nodes["data"], "address")),
        (&json!(200), json!([address]))
    );
    assert_eq!(tool.get("v1/core/cluster/simple/nodes")["data"], json!([address]));
    assert_eq!(tool.get("v3/admin/core/cluster/node/self")["data"]["address"], address);
    assert_eq!(tool.get("v2/core/cluster/node/self/health")["data"], "UP");
    assert_eq!(tool.get("v2/core/cluster/node/list?state=down")["data"], json!([]));
    assert_eq!(tool.failure("GET", "v2/core/cluster/node/list?state=odd"), (400, 23_000));

    for path in ["v2/core/loader/current", "v2/ns/client/list", "v3/admin/ns/client/list"] {
        let (reply, admin) = (tool.send("GET", path), node.addresses.session);
        let location = format!("http://{admin}/nacos/{path}");
        assert_eq!((reply.status, reply.header("location")), (307, Some(&*location)));
        assert_eq!(http::get(admin, &format!("/nacos/{path}")).status, 200);
    }
}
