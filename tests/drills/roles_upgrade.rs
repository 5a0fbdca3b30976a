//! Roles and release 0.7.0: a cluster with one of its nodes refuses roles, and one with roles refuses its nodes.

use rollcall_tests::access::{Key, run_access, run_access_ok};
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::{Cluster, Rollcall, eventually, http, previous_release, program};

const ADD_ROLE: [&str; 4] = ["add-role", "shop", "--permission", "rw:shop:*:*"];

fn may_read(node: &Rollcall, key: &Key, namespace: &str) -> bool {
    let path = format!("/nacos/v1/ns/instance/list?serviceName=a&namespaceId={namespace}");
    http::request_with(node.nacos(), "GET", &path, &key.bearer()).status == 200
}

fn replace(nodes: &mut [Rollcall], index: usize, binary: &std::path::Path) {
    assert!(nodes[index].stop().success());
    nodes[index].restart_with_binary(binary);
    wait_until_healthy(nodes);
}

#[test]
fn roles_wait_for_the_last_node_and_a_rollback_waits_for_their_removal() {
    let (previous, current) = (previous_release::binary_0_7(), program::binary());
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all_with(|_, options| options.with_nacos().with_binary(previous));
    let app = Key::add(&nodes[0], "app", &["--subscribe", "*#@#own"]);

    for index in 0..2 {
        replace(&mut nodes, index, current);
    }
    let refusal = String::from_utf8(run_access(&nodes[0], &ADD_ROLE).stderr).expect("text");
    assert!(refusal.contains("need 0.10.0") && refusal.contains("runs 0.7.0"), "{refusal}");
    let ann = Key::add_user(&nodes[0], "ann", &[]);
    eventually("the older node knows the user", || ann.log_in(&nodes[2]).is_some());

    replace(&mut nodes, 2, current);
    run_access_ok(&nodes[0], &ADD_ROLE);
    run_access_ok(&nodes[1], &["bind", "app", "shop"]);
    for node in &nodes {
        eventually("the role applies", || may_read(node, &app, "shop"));
        assert!(may_read(node, &app, "own") && !may_read(node, &app, "payroll"));
    }

    let guest = Rollcall::launch(cluster.non_meta_options("old-guest").with_binary(previous));
    eventually("the guest logs why it cannot join", || {
        guest.log().iter().any(|line| line.contains("upgrade the older node"))
    });
    assert!(guest.logged("ready").is_empty());
    drop(guest);

    run_access_ok(&nodes[0], &["remove-role", "shop"]);
    for index in 0..3 {
        replace(&mut nodes, index, previous);
    }
    assert!(nodes.iter().all(|it| may_read(it, &app, "own") && !may_read(it, &app, "shop")));
}
