//! No ordinary event breaks an application, whichever SDK it uses.

use std::process::Stdio;
use std::time::Duration;

use rollcall_tests::cluster::{leader, restart_all};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::program::{freeze, signal};
use rollcall_tests::{ClientKind, Options, Rollcall, SimClient, Text};
use serde_json::json;

use crate::fleet::catalog::{FORBIDDEN_SERVICE, STRICT_GATEWAY, VICTIM};
use crate::fleet::checks::check_allowed_call;
use crate::fleet::sdk_sockets::SdkSockets;
use crate::fleet::{self, Fleet, LISTENER_LAG_MAX, LONG_RECOVERY, Violation, cache_files};

/// Outlasts the usual grace period, so that a provider that has not registered again leaves the lists within its step.
const RECOVERY: Duration = Duration::from_secs(50);
/// Outlasts the polls and heartbeats of every SDK.
const OBSERVATION: Duration = Duration::from_secs(20);
/// Long enough for every SDK to notice that a node is gone.
const DOWNTIME: Duration = Duration::from_secs(12);
/// The time for which restored publishers stay listed, and one poll of an HTTP SDK.
const REMOVAL_AFTER_RESTART: Duration = Duration::from_secs(40 + 15);
/// Outlasts the slowest refresh of an SDK, and the time for which a node keeps a list without subscribers.
const PUSH_STOP: Duration = Duration::from_secs(70);
const BOLT_CONNECTIONS: &str = r#"rollcall_connections_by_protocol{protocol="bolt"}"#;
const BALANCING_TIMEOUT: Duration = Duration::from_secs(150);
/// A request of the Rust SDK has no timeout. At a frozen node, a listen ends only with the HTTP/2
/// keepalive (360 s, and 20 s for the answer), and the next one follows 60 s later.
const RUST_STUCK_LISTEN_MAX: Duration = Duration::from_secs(360 + 20 + 60);
/// The Rust SDK warns of each service that needs no refresh.
const QUIET_WARNINGS_MAX: usize = 10;
/// Some SDKs repeat a denied registration every few seconds, and log each attempt.
const DENIED_WARNINGS_MAX: usize = 60;

#[test]
fn no_ordinary_event_breaks_an_application() {
    fleet::run(&[
        ("quiet", quiet),
        ("quick-restart", |fleet| restart_each_node(fleet, Duration::ZERO)),
        ("slow-restart", |fleet| restart_each_node(fleet, DOWNTIME)),
        ("stop-pushes", stop_pushes_while_providers_leave),
        ("balancing", balance_with_an_unreachable_node),
        ("first-key", add_the_first_key),
        ("rotation", rotate_the_keys),
        ("restore", restore_earlier_keys),
        ("kill", kill_the_leader),
        ("freeze", freeze_a_node),
        ("reject", reject_a_node),
        ("power-loss", lose_power),
        // SDKs repeat a denied registration for ever, which would add to the warnings of later steps.
        ("denied-call", deny_a_call),
    ]);
}

/// In the fleet, the registrations of other applications also replace such a list. Here nothing changes.
#[test]
fn a_consumer_with_the_cache_files_of_another_registry_takes_the_current_list() {
    const JAVA: ClientKind = ClientKind::Nacos("3.2.1");
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let mut provider = NacosGrpcClient::connect(node.nacos_grpc());
    let mut failed = Vec::new();
    for (index, kind) in cache_files::LOADING_SDKS.into_iter().chain([JAVA]).enumerate() {
        let service = format!("shop-{index}");
        let home = tempfile::tempdir().expect("a temporary folder");
        provider.register(&service, &json!({"ip": "127.1.0.1", "port": 80}));
        let loads_cache = ("JAVA_TOOL_OPTIONS".into(), "-DnamingLoadCacheAtStart=true".into());
        let mut consumer = SimClient::start_in(kind, [loads_cache], home.path(), Stdio::inherit());
        cache_files::write(&home.path().join(if kind == JAVA { "nacos" } else { "" }), &service);

        consumer.connect(node.nacos(), "DEFAULT_ZONE", None);
        // Python loads its files in the background.
        consumer.services();
        consumer.subscribe("list", service.as_str(), "dataCenter");

        let has_list = (0..50).any(|_| {
            let lists = consumer.lists_during("list", Duration::from_millis(200));
            lists.iter().any(|it| it.strings() == [Text::from("127.1.0.1:80")])
        });
        failed.extend((!has_list).then_some(kind));
        provider.register(&service, &json!({"ip": "127.1.0.2", "port": 80}));
        consumer.lists_until_strings("list", &["127.1.0.2:80"]);
    }
    assert!(failed.is_empty(), "these keep the cached list: {failed:?}");
}

fn quiet(fleet: &mut Fleet) {
    fleet.watch(OBSERVATION);
    fleet.report.limit_warnings(QUIET_WARNINGS_MAX);
    fleet.verify();
}

fn restart_each_node(fleet: &mut Fleet, downtime: Duration) {
    for index in 0..fleet.site.nodes.len() {
        fleet.report.note(&format!("stopping n{index}"));
        assert!(fleet.site.nodes[index].stop().success());
        fleet.watch(downtime);
        fleet.site.nodes[index].restart();
        fleet.site.wait_until_healthy();
        fleet.poll();
    }
    fleet.watch(LONG_RECOVERY);
    fleet.verify();
}

fn stop_pushes_while_providers_leave(fleet: &mut Fleet) {
    fleet.launch([&VICTIM]);
    fleet.site.admin("emergency stop-pushes").ok();
    // The other nodes apply the switch a moment later.
    fleet.watch(Duration::from_secs(1));
    fleet.kill(VICTIM.name);
    fleet.change_services();
    fleet.watch_unchanged_lists(PUSH_STOP);
    fleet.site.admin("emergency resume-pushes").ok();
    fleet.expect_removal(&VICTIM, OBSERVATION);
    fleet.check_round();
    fleet.watch(OBSERVATION);
    fleet.verify();
}

fn balance_with_an_unreachable_node(fleet: &mut Fleet) {
    const UNREACHABLE: usize = 2;
    fleet.site.contact = 0;
    assert!(fleet.site.nodes[UNREACHABLE].stop().success());
    fleet.site.block_clients(UNREACHABLE);
    fleet.site.nodes[UNREACHABLE].restart();
    let rounds_before = balancing_rounds(fleet);
    let has_balanced =
        fleet.watch_until(BALANCING_TIMEOUT, |it| balancing_rounds(it) > rounds_before);
    assert!(has_balanced, "no node tried to balance its clients");
    fleet.report.note("a node moves clients");
    fleet.watch(RECOVERY);
    fleet.verify();
    fleet.site.unblock_clients();
}

fn balancing_rounds(fleet: &Fleet) -> usize {
    let lines = fleet.site.nodes.iter().flat_map(|node| node.log());
    lines.filter(|line| line.contains("rebalancing clients:")).count()
}

fn add_the_first_key(fleet: &mut Fleet) {
    fleet.site.require_logins();
    fleet.watch(RECOVERY);
    fleet.verify();
}

/// The applications keep their password, so the overlap must outlast the drill. In `ended_secrets`, one ends.
fn rotate_the_keys(fleet: &mut Fleet) {
    fleet.site.require_logins();
    fleet.site.for_each_key("rotate-key --overlap 1h", "the-next-password");
    fleet.watch(OBSERVATION);
    fleet.verify();
}

/// The applications hold a password that the backup has too, so neither kind of restore may disturb them.
fn restore_earlier_keys(fleet: &mut Fleet) {
    fleet.site.require_logins();
    let site = &fleet.site;
    site.admin("access add-key retired --subscribe *").ok();
    site.with_backup("backup --without-configs");
    site.admin("access remove-key retired").ok();
    site.for_each_key("rotate-key --overlap 1h", "the-password-after-the-backup");
    for (line, is_revived) in [("restore", false), ("restore --revive", true)] {
        site.with_backup(line);
        assert_eq!(site.admin("access list").ok().contains("retired"), is_revived, "{line}");
    }
    fleet.watch(RECOVERY);
    fleet.verify();
}

fn kill_the_leader(fleet: &mut Fleet) {
    let index = leader(&fleet.site.nodes);
    verify_without_node(fleet, index, Rollcall::kill_now);
    fleet.site.nodes[index].restart();
    fleet.site.wait_until_healthy();
}

fn freeze_a_node(fleet: &mut Fleet) {
    let nodes = &fleet.site.nodes;
    // The SOFARegistry client has the shortest grace period, so take its node.
    let bolt_clients = |&index: &usize| nodes[index].metric(BOLT_CONNECTIONS);
    let index = (0..nodes.len()).max_by_key(bolt_clients).expect("a node");
    let pid = nodes[index].pid();
    let ip = nodes[index].nacos_grpc().ip();
    if SdkSockets::of(&fleet.applications).is_connected("rust", ip) {
        fleet.report.note("rust may send a listen to the frozen node");
        fleet.excuse_listener(ClientKind::NacosRust, RUST_STUCK_LISTEN_MAX);
    }
    // Java 1.4 repeats a long poll that has timed out at the same node.
    fleet.excuse_listener(ClientKind::Nacos("1.4.8"), LISTENER_LAG_MAX);
    verify_without_node(fleet, index, |node| freeze(node.pid()));
    signal(pid, "CONT");
    fleet.excuse_listener(ClientKind::NacosRust, Duration::ZERO);
    fleet.excuse_listener(ClientKind::Nacos("1.4.8"), Duration::ZERO);
    fleet.site.wait_until_healthy();
    fleet.verify();
}

/// The applications still reach the node, so only the node itself can make them move.
fn reject_a_node(fleet: &mut Fleet) {
    let nodes = &fleet.site.nodes;
    let connections = |&index: &usize| nodes[index].metric_sum("rollcall_connections");
    let index = (0..nodes.len()).max_by_key(connections).expect("a node");
    fleet.site.contact = (index + 1) % nodes.len();
    fleet.site.reject_between(index);
    fleet.report.note(&format!("firewalls reject the links of n{index}"));
    fleet.excuse_listener(ClientKind::NacosGo225, LISTENER_LAG_MAX);
    fleet.watch(LONG_RECOVERY);
    fleet.verify();
    fleet.site.end_cut();
    fleet.site.wait_until_healthy();
    fleet.verify();
}

fn verify_without_node(fleet: &mut Fleet, index: usize, fail: fn(&mut Rollcall)) {
    fleet.site.contact = (index + 1) % fleet.site.nodes.len();
    fleet.launch([&STRICT_GATEWAY]);
    fail(&mut fleet.site.nodes[index]);
    fleet.report.note(&format!("n{index} is down"));
    fleet.excuse_listener(ClientKind::NacosGo225, LISTENER_LAG_MAX);
    fleet.watch(LONG_RECOVERY);
    fleet.verify();
    fleet.kill(STRICT_GATEWAY.name);
}

fn lose_power(fleet: &mut Fleet) {
    fleet.launch([&VICTIM]);
    // The journal syncs once a second.
    fleet.watch(Duration::from_secs(2));
    fleet.site.cut_power();
    fleet.kill(VICTIM.name);
    restart_all(&mut fleet.site.nodes);
    fleet.report.note("the nodes are ready");
    fleet.excuse_listener(ClientKind::NacosGo225, LISTENER_LAG_MAX);
    fleet.expect_removal(&VICTIM, REMOVAL_AFTER_RESTART);
    fleet.watch(REMOVAL_AFTER_RESTART);
    fleet.verify();
}

fn deny_a_call(fleet: &mut Fleet) {
    fleet.site.require_logins();
    fleet.check_each(|application| {
        let sdk = application.sdk;
        if application.publish(FORBIDDEN_SERVICE).is_ok() && sdk.kind.is_nacos() {
            return Some(Violation::new(sdk, "was not refused", FORBIDDEN_SERVICE));
        }
        check_allowed_call(application)
    });
    fleet.watch(OBSERVATION);
    fleet.report.limit_warnings(DENIED_WARNINGS_MAX);
    fleet.verify();
}
