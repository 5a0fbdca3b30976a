//! Shedding, the connection limit and throttling are shown, and are no faults.

use rollcall_cluster::pressure::NodePressure;

use super::*;

#[test]
fn an_overloaded_node_reports_it_everywhere_and_passes_every_health_check() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);
    assert_eq!(port.get("/api/cluster").json()["overload"], json!([]));

    node.facts.borrow_mut().pressure = NodePressure {
        is_shedding: true,
        reached_connection_limit: Some(100),
        cpu_quota: Some(0.15),
        throttling_cpu_quota: Some(0.15),
        throttled_periods: 7,
    };

    let notices = [
        "this node sheds load: it refuses requests that it cannot answer in time",
        "this node has reached its connection limit of 100",
        "this node is throttled by a CPU quota of 0.15 CPUs",
    ];
    let [api, page, metrics] = ["/api/cluster", "/console", "/metrics"].map(|it| port.get(it));
    assert_eq!(api.json()["overload"], json!(notices));
    assert!(notices.iter().all(|it| page.body.contains(it)), "{page:?}");
    for line in [
        "rollcall_shedding 1",
        "rollcall_connection_limit_reached 1",
        "rollcall_cpu_throttled 1",
        "rollcall_cpu_quota_cpus 0.15",
        "rollcall_cpu_throttled_periods_total 7",
        "rollcall_healthy 1",
    ] {
        assert!(metrics.body.lines().any(|it| it == line), "{line}");
    }
    for path in ["/livez", "/readyz", "/readyz/replicated", "/health/check"] {
        assert_eq!(port.get(path).status, StatusCode::OK, "{path}");
    }
}

#[test]
fn another_node_is_named_if_it_sheds_load_and_is_unknown_if_it_is_silent() {
    let node = golden();
    node.cluster.replace(Some(fake::two_nodes()));
    node.peer_answers.replace(vec![r#"{"shedding":true}"#.to_owned()]);

    let [answered, silent] = [(); 2].map(|()| TestPort::of(&node, META).get("/api/cluster").json());

    let notice = "node n2 (10.0.0.2:9610) sheds load: it refuses requests that it cannot answer in time; it has no CPU quota";
    assert_eq!(answered["overload"], json!([notice]));
    assert_eq!(answered["nodes"][1]["pressure"]["shedding"], true);
    assert_eq!(silent["nodes"][0]["pressure"]["shedding"], false);
    assert_eq!(silent["nodes"][1]["pressure"], Value::Null);
}
