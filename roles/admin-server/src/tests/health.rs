//! Health and readiness by role and phase.

use rollcall_meta_core::membership::{AbsentNode, UnhealthyNode};
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::raft::RaftStatus;

use super::*;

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
            (port.get("/health/check").status.as_u16(), port.get("/readyz").status.as_u16())
        })
    };

    assert_eq!(phases(NodePhase::Starting), [(500, 503); 3]);
    assert_eq!(phases(NodePhase::Draining), [(500, 503), (200, 200), (200, 200)]);
    assert_eq!(phases(NodePhase::Serving), [(200, 200); 3]);
    assert!(TestPort::of(&node, DATA).get("/livez").is_ok("text/plain", "ok"));
}

#[test]
fn the_runtime_and_warnings_are_reported_without_affecting_health() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);
    assert_eq!(port.get("/api/cluster").json()["warnings"], json!([]));
    assert!(!port.get("/console").body.contains("Configuration warnings"));

    node.facts.borrow_mut().runtime = "epoll";
    node.facts.borrow_mut().warnings = [Message::verbatim("<bolt> is open")].into();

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
    node.facts.borrow_mut().warnings = [Message::verbatim("links are not encrypted")].into();
    let health = RaftStatus {
        voters: [1, 2, 3].map(NodeId).to_vec(),
        voter_addresses: [(NodeId(3), "10.0.0.3:9610".to_owned())].into(),
        ..RaftStatus::default()
    };
    node.cluster.replace(Some(ClusterFacts { health: Some(health), ..fake::two_nodes() }));
    let port = TestPort::of(&node, META);

    let cluster = port.get("/api/cluster").json();
    assert_eq!(cluster["runtime"], "io_uring");
    assert_eq!(cluster["warnings"], json!(["links are not encrypted"]));
    assert_eq!(cluster["raft"]["addresses"], json!({ "0000000000000003": "10.0.0.3:9610" }));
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
    assert_eq!(unknown.json()["message"], "unknown node \"n4\"; see `rollcall status`");
}

#[test]
fn an_isolated_node_is_unready_on_every_port_and_shows_its_degraded_mode() {
    let node = golden();
    node.cluster.replace(Some(fake::two_nodes()));
    node.facts.borrow_mut().unready_reason = Some(Message::verbatim("cut off"));
    node.facts.borrow_mut().is_isolated = true;

    for role in [SESSION, META, DATA] {
        let port = TestPort::of(&node, role);
        for (path, status) in [("/readyz", 503), ("/health/check", 500)] {
            let response = port.get(path);
            assert_eq!(response.status.as_u16(), status);
            assert!(response.body.contains("cut off"), "{response:?}");
        }
        assert!(port.get("/livez").is_ok("text/plain", "ok"));
    }
    let port = TestPort::of(&node, SESSION);
    let cluster = port.get("/api/cluster").json();
    assert_eq!(cluster["ready"], false);
    assert_eq!(cluster["degradedMode"], true);
    assert_eq!(cluster["troubles"], json!(["cut off"]));
    assert_eq!(cluster["faults"][0], "node n1 (10.0.0.1:9610) is unready: cut off");
    assert!(port.get("/console").body.contains("in degraded mode"));
    let metrics = port.get("/metrics").body;
    assert!(metrics.contains("\nrollcall_ready 0\n"));
    assert!(metrics.contains("\nrollcall_degraded_mode 1\n"));
}

#[test]
fn each_unhealthy_node_is_reported_once() {
    let node = golden();
    let unhealthy = |number: u64, is_ready, is_down| UnhealthyNode {
        id: NodeId(number),
        name: format!("n{number}").into(),
        address: format!("10.0.0.{number}:9610").into(),
        is_ready,
        is_down,
        reasons: vec![Message::verbatim(format!("reason {number}"))],
    };
    let mut cluster = ClusterFacts {
        health: Some(RaftStatus {
            voters: [1, 2, 3, 4].map(NodeId).to_vec(),
            ..RaftStatus::default()
        }),
        // The entry for the queried node is outdated.
        unhealthy: vec![
            unhealthy(1, false, false),
            unhealthy(2, false, false),
            unhealthy(3, false, false),
            unhealthy(4, false, true),
            unhealthy(5, false, true),
            unhealthy(6, true, false),
        ],
        ..fake::two_nodes()
    };
    cluster.nodes.remove(0);
    node.cluster.replace(Some(cluster));
    let port = TestPort::of(&node, SESSION);

    let faults = [
        "node n2 (10.0.0.2:9610) is unready: reason 2",
        "node n3 (10.0.0.3:9610) is unready: reason 3",
        "node n5 (10.0.0.5:9610) is down: start it, or remove it with `rollcall forget 0000000000000005`",
        "node n6 (10.0.0.6:9610) is degraded: reason 6",
        "meta node n4 (10.0.0.4:9610) is down: start it, or remove it with `rollcall meta remove 0000000000000004`",
    ];
    assert_eq!(port.get("/api/cluster").json()["faults"], json!(faults));
    let page = port.get("/console").body;
    assert!(faults.iter().all(|fault| page.contains(fault)), "{page}");
    let metrics = port.get("/metrics").body;
    assert!(metrics.contains("rollcall_cluster_unhealthy_nodes{state=\"down\"} 2\n"));
    assert!(port.get("/readyz").is_ok("text/plain", "ok"));
}

#[test]
fn every_tool_reports_stopped_pushes_incomplete_slots_and_missing_replicas() {
    let slots = |unserved, lacking_copies| SlotFacts {
        count: 64,
        moving: 9,
        incomplete: 9,
        unserved,
        expected_copies: 3,
        lacking_copies,
        ..SlotFacts::default()
    };
    for (slots, is_push_stopped, fault) in [
        (slots(0, 0), false, None),
        (slots(0, 0), true, Some(("pushes_stopped", "pushes are stopped"))),
        (slots(5, 0), false, Some(("slots_incomplete", "5 slots are incomplete"))),
        (slots(0, 7), false, Some(("replicas_missing", "fewer than 3 copies"))),
    ] {
        let node = golden();
        node.cluster.replace(Some(ClusterFacts { slots: Some(slots), ..fake::two_nodes() }));
        if is_push_stopped {
            TestPort::of(&node, META).get("/stopPushDataSwitch/open");
        }

        let port = TestPort::of(&node, SESSION);
        let [api, page, metrics] = ["/api/cluster", "/console", "/metrics"].map(|it| port.get(it));

        assert_eq!(api.json()["healthy"], fault.is_none());
        assert_eq!(page.body.contains("health well"), fault.is_none());
        assert_eq!(metrics.body.contains("\nrollcall_healthy 1\n"), fault.is_none());
        if let Some((kind, text)) = fault {
            assert!(api.body.contains(text) && page.body.contains(text), "{text}");
            let sample = format!("rollcall_faults{{kind=\"{kind}\"}} 1\n");
            assert!(metrics.body.contains(&sample), "{kind}");
        }
    }
}

#[test]
fn absent_nodes_are_named_without_a_leader_and_only_those_without_a_vote_are_forgotten() {
    let node = golden();
    let mut cluster = fake::two_nodes();
    let absent = |number: u64, meta, has_failed| {
        let mut node = fake::two_nodes().nodes.remove(1);
        (node.id, node.name) = (NodeId(number), format!("n{number}").into());
        node.roles.meta = meta;
        AbsentNode { node, since_ms: 1, has_failed, is_silent: false }
    };
    cluster.absent = vec![absent(3, true, true), absent(4, false, true), absent(5, false, false)];
    cluster.leader = None;
    node.cluster.replace(Some(cluster));
    let port = TestPort::of(&node, META);

    let told = port.get("/api/cluster").json();

    let states = [0, 1, 2].map(|index| told["absent"][index]["state"].clone());
    assert_eq!(states, ["down", "down", "stopped"]);
    assert_eq!(told["nodes"][1]["state"], "down");
    assert_eq!(told["faults"].as_array().map(Vec::len), Some(2), "{told}");
    for (path, answer) in [
        ("forget?node=n1", "is a member"),
        ("forget?node=n3", "rollcall meta remove"),
        ("forget?node=n4", "\"success\":true"),
        ("forget?node=n9", "unknown node"),
        ("drain?node=n4", "is down"),
    ] {
        let body = port.post(&format!("/api/cluster/{path}"), "").body;
        assert!(body.contains(answer), "{path}: {body}");
    }
}

#[test]
fn the_probe_of_a_rolling_update_needs_readiness_and_the_replicas() {
    let node = golden();
    let port = TestPort::of(&node, SESSION);
    let probes = || ["/readyz", "/readyz/replicated"].map(|it| port.get(it).status.as_u16());
    assert_eq!(probes(), [200, 200], "a standalone node");

    node.cluster.replace(Some(ClusterFacts { has_been_replicated: false, ..fake::two_nodes() }));
    assert_eq!(probes(), [200, 503]);
    node.cluster.replace(Some(fake::two_nodes()));
    for (loading, status) in [(5, 503), (0, 200), (5, 200)] {
        node.cores.borrow_mut()[1].stats.replicas_loading = loading;
        assert_eq!(probes(), [200, status]);
    }

    node.facts.borrow_mut().phase = NodePhase::Starting;
    assert_eq!(probes(), [503, 503]);
    for path in ["/api/servers/query", "/api/services", "/api/clients"] {
        assert_eq!(port.get(path).status.as_u16(), 503, "{path}");
    }
}
