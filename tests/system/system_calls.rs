//! The seccomp profile and the filters of the systemd units allow every system call of a cluster node.
//!
//! A run under a filter would not show that, because a node ignores the errors of some calls. So strace lists them.

use std::collections::BTreeSet;
use std::fs;
use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use hickory_proto::rr::RecordType;
use rollcall_tests::addresses::free_port;
use rollcall_tests::dns::DnsPort;
use rollcall_tests::program::{binary, signal};
use rollcall_tests::tls::Certificates;
use rollcall_tests::{Cluster, Options, config_store, eventually, http};
use serde_json::Value as Json;

const TRACED: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/system/traced");
const PROFILE: &str = include_str!("../../tuning/container/seccomp.json");
const UNIT: &str = include_str!("../../tuning/systemd/rollcall.service");
const TEMPLATE: &str = include_str!("../../tuning/systemd/rollcall@.service");

type Calls = BTreeSet<String>;

fn allowed_by_profile() -> Calls {
    let profile: Json = serde_json::from_str(PROFILE).expect("JSON");
    let rules = profile["syscalls"].as_array().expect("a list of rules").iter();
    let allowing = rules.filter(|it| it["action"] == "SCMP_ACT_ALLOW");
    let names = allowing.flat_map(|it| it["names"].as_array().expect("a list of names"));
    names.map(|it| it.as_str().expect("a name").to_owned()).collect()
}

fn allowed_by_unit(unit: &str) -> Calls {
    let filters = unit.lines().filter_map(|it| it.strip_prefix("SystemCallFilter="));
    filters.fold(Calls::new(), |allowed, filter| {
        let named = filter.trim_start_matches('~').split(' ').flat_map(expand).collect();
        if filter.starts_with('~') { &allowed - &named } else { &allowed | &named }
    })
}

/// Resolves a group of systemd, such as `@system-service`. Any other name is a system call.
fn expand(name: &str) -> Calls {
    if !name.starts_with('@') {
        return [name.to_owned()].into();
    }
    let group = output_of(Command::new("systemd-analyze").args(["syscall-filter", name]));
    group
        .lines()
        .skip(1)
        .map(str::trim)
        .filter(|it| !it.starts_with('#'))
        .flat_map(expand)
        .collect()
}

fn output_of(command: &mut Command) -> String {
    let output = command.output().expect("the program is installed");
    assert!(output.status.success(), "{command:?}: {output:?}");
    String::from_utf8(output.stdout).expect("text")
}

/// Reads lines such as `4711 close(0x3) = 0`.
fn traced_calls(traces: &Path) -> Calls {
    let mut calls = Calls::new();
    for file in fs::read_dir(traces).expect("our folder").flatten() {
        let trace = fs::read_to_string(file.path()).expect("a trace");
        let parts = trace.lines().filter_map(|it| it.split_whitespace().nth(1)?.split_once('('));
        // strace cannot name the call of a thread that is being killed.
        let is_named = |name: &&str| *name != "???" && !name.starts_with("syscall_0x");
        calls.extend(parts.map(|(name, _)| name).filter(is_named).map(str::to_owned));
    }
    calls
}

/// Takes one node of each runtime and transport through a start, requests and a reload, and one of them through a
/// crash, a check of its data and a stop.
fn trace_cluster(traces: &Path) {
    let (cluster, certificates) = (Cluster::new(), Certificates::of("prod"));
    let dns = [(); 3].map(|()| free_port(Ipv4Addr::LOCALHOST));
    let traced = |index: usize, options: Options| {
        let (key, value) =
            [("node.transport", "ring"), ("node.transport", "plain"), ("node.runtime", "epoll")]
                [index];
        certificates
            .with_peer_tls("node", options.with_nacos().on_localhost())
            .set(key, value)
            .set("dns.listen", dns[index])
            .with_binary(Path::new(TRACED))
            .variable("TRACED_PROGRAM", binary().display())
            .variable("TRACE_FOLDER", traces.display())
    };
    let mut nodes = cluster.start_all_with(traced);
    for (index, node) in nodes.iter().enumerate() {
        let services = [format!("shop{index}")];
        let (mut provider, mut consumer) = (node.client(), node.client());
        consumer.subscribe_all(&services);
        provider.publish_all(&services, "p", 1, "10.0.0.7:80");
        consumer.list_of(&["10.0.0.7:80"]);
        config_store::publish(node, &services[0], "a=1");
        DnsPort(dns[index]).ask("shop.rollcall", RecordType::A);
        assert_eq!(http::get(node.addresses.data, "/metrics").status, 200);
        signal(node.pid(), "HUP");
    }
    let node = &mut nodes[0];
    node.kill();
    let serve = traced(0, cluster.options(0)).command(&node.addresses, node.data_dir());
    let variables = serve.get_envs().filter_map(|(key, it)| Some((key, it?)));
    output_of(Command::new(TRACED).arg("check-config").args(serve.get_args()).envs(variables));
    node.restart();
    assert!(node.stop().success());
}

#[test]
fn the_shipped_filters_allow_each_system_call_of_a_cluster_node() {
    let traces = tempfile::tempdir().expect("a temporary folder");

    trace_cluster(traces.path());

    let expected =
        ["io_uring_enter", "utimensat", "recvmmsg", "exit_group"].map(str::to_owned).into();
    eventually("the traces cover all threads", || {
        traced_calls(traces.path()).is_superset(&expected)
    });
    let calls = traced_calls(traces.path());
    let missing = [
        ("seccomp.json", &calls - &allowed_by_profile()),
        ("rollcall.service", &calls - &allowed_by_unit(UNIT)),
        ("rollcall@.service", &calls - &allowed_by_unit(TEMPLATE)),
    ];
    assert!(missing.iter().all(|(_, it)| it.is_empty()), "not allowed: {missing:?}");
}
