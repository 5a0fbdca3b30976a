//! A node that has lost `operators.redb` never serves clients without its access keys.

use std::fs;

use rollcall_tests::access::Key;
use rollcall_tests::cluster::{kill_together, restart_all};
use rollcall_tests::program::wait;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, WAIT_TIMEOUT, cpu, eventually, http};

const SERVICE: &str = "/v1/services/orders";

#[test]
fn a_single_node_refuses_to_start_until_its_directory_is_replaced() {
    let mut node = Rollcall::start(1);
    Key::add(&node, "orders", &["--subscribe", "*"]);
    node.stop();
    fs::remove_file(node.data_dir().join("operators.redb")).expect("the settings file");

    // The first refusal must not leave anything that lets the second start pass.
    for _ in 0..2 {
        let mut command = node.options.command(&node.addresses, node.data_dir());
        let mut process = command.spawn().expect("the binary runs");
        assert_eq!(wait(&mut process, WAIT_TIMEOUT).code(), Some(69));
        let error = std::io::read_to_string(process.stderr.expect("a pipe")).expect("text");
        assert!(
            error.contains("operators.redb is missing") && error.contains("restore"),
            "{error}"
        );
    }
    let checked = Cli::line("check-config --data-dir").arg(node.data_dir()).result();
    assert!(checked.expect_err("a missing file").contains("operators.redb is missing"));

    // These are also the files that a crash leaves before the first start has created the settings.
    let empty = tempfile::tempdir().expect("a temporary folder");
    for name in ["access.root", "lock"] {
        fs::copy(node.data_dir().join(name), empty.path().join(name)).expect("a file of the node");
    }
    let recovered = Rollcall::on(Options::cores(1), empty.path());
    assert_eq!(recovered.metric("rollcall_operators_lost"), 0);
}

#[test]
fn a_node_of_a_cluster_serves_nobody_until_it_has_the_keys_again() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    Key::add(&nodes[0], "orders", &["--subscribe", "*"]);
    // Only a node with a journal has saved data to serve.
    nodes.iter().for_each(Rollcall::wait_for_journal);
    kill_together(&mut nodes);
    let first = nodes.remove(0);
    let options = first.options.clone();
    drop(first);
    fs::remove_file(cluster.data_dir(0).join("operators.redb")).expect("the settings file");

    let alone = Rollcall::start_unjoined_on(options, &cluster.data_dir(0));

    let status = || http::anonymous(alone.addresses.session, "GET", SERVICE).status;
    let is_serving = || !alone.logged("ready").is_empty();
    // A node with its settings would serve its saved data after 12 s. The line comes every 2 s.
    cpu::release();
    eventually("the node has waited or serves", || {
        let lines = alone.log();
        lines.iter().filter(|it| it.contains("still waiting")).count() > 8 || is_serving()
    });
    assert!(!is_serving());
    assert_eq!(status(), 503);
    restart_all(&mut nodes);
    eventually("the node serves clients", || status() != 503);
    assert!(matches!(status(), 401 | 403));
    assert_eq!(alone.metric("rollcall_operators_lost"), 1);
}
