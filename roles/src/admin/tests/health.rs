//! Health and readiness by role and phase.

use rollcall_core::model::names::NodeId;

use super::*;
use crate::meta::raft::RaftStatus;

#[test]
fn a_serving_node_responds_as_sofaregistry_does() {
    let node = golden();
    let checks = [
        (
            SESSION,
            "SessionServerBoot RaftClientManager:true, MetaServerStart:true, SchedulerStart:true, \
             HttpServerStart:true, SessionServerStart:true, ConnectDataServer:true",
        ),
        (
            META,
            "MetaServerBoot sessionRegisterServer:true, dataRegisterServerStart:true, \
             otherMetaRegisterServerStart:true, httpServerStart:true, raftServerStart:true, raftClientStart:true, \
             raftManagerStart:true, raftStatus:Leader",
        ),
        (
            DATA,
            "DataServerBoot severForSession:true, severForDataSync:true, httpServer:true, schedulerStarted:true, \
             status:WORKING",
        ),
    ];

    for (role, message) in checks {
        let response = TestPort::of(&node, role).get("/health/check");
        let body = format!("{{\"success\":true,\"message\":\"{message}\"}}");
        assert!(response.is_ok("application/json", &body), "{response:?}");
    }
}

#[test]
fn an_unready_role_returns_500_and_503() {
    let node = golden();
    let phases = |phase| {
        node.facts.borrow_mut().phase = phase;
        [SESSION, META, DATA].map(|role| {
            let port = TestPort::of(&node, role);
            (
                port.get("/health/check").status.as_u16(),
                port.get("/readyz").status.as_u16(),
            )
        })
    };

    assert_eq!(phases(NodePhase::Starting), [(500, 503); 3]);
    assert_eq!(
        phases(NodePhase::Draining),
        [(500, 503), (200, 200), (200, 200)]
    );
    assert_eq!(phases(NodePhase::Serving), [(200, 200); 3]);
    assert!(
        TestPort::of(&node, DATA)
            .get("/livez")
            .is_ok("text/plain", "ok")
    );
}

#[test]
fn the_runtime_and_warnings_are_reported_without_affecting_health() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);
    assert_eq!(port.get("/api/cluster").json()["warnings"], json!([]));
    assert!(!port.get("/console").body.contains("Configuration warnings"));

    node.facts.borrow_mut().runtime = "epoll";
    node.facts.borrow_mut().warnings = ["<bolt> is open".to_owned()].into();

    let cluster = port.get("/api/cluster").json();
    assert_eq!(cluster["runtime"], "epoll");
    assert_eq!(cluster["warnings"], json!(["<bolt> is open"]));
    let page = port.get("/console").body;
    assert!(page.contains("<li>&lt;bolt&gt; is open</li>"), "{page}");
    assert!(page.contains(" · epoll · ") && page.contains("health well"));
    let metrics = port.get("/metrics").body;
    assert!(metrics.contains("rollcall_runtime_info{runtime=\"epoll\"} 1\n"));
    assert!(port.get("/readyz").is_ok("text/plain", "ok"));
}

#[test]
fn the_root_path_redirects_to_the_console_on_every_port_even_while_starting() {
    let node = golden();
    for phase in [NodePhase::Starting, NodePhase::Serving] {
        node.facts.borrow_mut().phase = phase;
        for role in [SESSION, META, DATA] {
            let response = TestPort::of(&node, role).get("/");
            assert_eq!(response.status, StatusCode::SEE_OTHER);
            assert_eq!(response.headers["location"], "/console");
        }
    }
}

#[test]
fn a_cluster_member_reports_its_runtime_and_names_failed_nodes_by_address() {
    let node = golden();
    node.facts.borrow_mut().warnings = ["links are not encrypted".to_owned()].into();
    let health = RaftStatus {
        voters: [1, 2, 3].map(NodeId).to_vec(),
        voter_addresses: [(NodeId(3), "10.0.0.3:9610".to_owned())].into(),
        ..RaftStatus::default()
    };
    node.cluster.replace(Some(ClusterFacts {
        health: Some(health),
        ..fake::two_nodes()
    }));
    let port = TestPort::of(&node, META);

    let cluster = port.get("/api/cluster").json();
    assert_eq!(cluster["runtime"], "io_uring");
    assert_eq!(cluster["warnings"], json!(["links are not encrypted"]));
    assert_eq!(
        cluster["raft"]["addresses"],
        json!({ "0000000000000003": "10.0.0.3:9610" })
    );
    let page = port.get("/console").body;
    for text in [
        "meta node 10.0.0.3:9610 is down",
        "node n2 (10.0.0.2:9610) is not responding",
        "n1, n2, 10.0.0.3:9610",
    ] {
        assert!(page.contains(text), "{text}: {page}");
    }
    let unknown = port.post("/api/cluster/drain?node=n4", "");
    assert_eq!(unknown.status, StatusCode::BAD_REQUEST);
    assert_eq!(
        unknown.json()["message"],
        "unknown node \"n4\"; see `rollcall status`"
    );
}
