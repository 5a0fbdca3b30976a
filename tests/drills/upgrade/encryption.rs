//! A cluster that the previous release has filled loses every trace of a password.

use rollcall_tests::secrets::{KeyFiles, MARKER, Wiretap, contains, traces, use_marker};
use rollcall_tests::{Cli, Cluster, Rollcall, eventually, previous_release, program};

const TOKEN: &str = "a-token-of-sixteen-characters";

fn run(node: &Rollcall, line: &str) -> String {
    Cli::line(line).at(node.addresses.meta).token(Some(TOKEN)).ok()
}

#[test]
fn an_upgrade_with_keys_leaves_no_plain_text_and_ends_plaintext_links() {
    let (mut cluster, keys, tap) = (
        Cluster::new().full_size().set("admin.token", TOKEN),
        KeyFiles::default(),
        Wiretap::default(),
    );
    let (mut nodes, _relays) =
        tap.start(&mut cluster, |_| false, |_, it| it.with_binary(previous_release::binary()));
    use_marker(&nodes, Some(TOKEN));
    assert!(contains(&tap.take(), MARKER) && !traces(&nodes, MARKER).is_empty());

    for (index, node) in nodes.iter_mut().enumerate() {
        assert!(node.stop().success());
        keys.set(&mut node.options, Some(index), None);
        node.restart_with_binary(program::binary());
        run(node, "status --wait 120");
        run(node, &format!("config set mixed{index} password:{MARKER}"));
    }
    eventually("the upgrade has ended", || {
        nodes.iter().all(|it| !it.logged("links without encryption are refused").is_empty())
    });
    tap.take();
    use_marker(&nodes, Some(TOKEN));

    assert!(
        nodes.iter().all(|it| run(it, "config diff mixed0").contains(MARKER)
            && !run(it, "backup").contains(MARKER))
    );
    assert_eq!(traces(&nodes, MARKER), [""; 0]);
    let late = Rollcall::start_unjoined(
        cluster.non_meta_options("late").with_binary(previous_release::binary()),
    );
    eventually("the previous release is refused", || {
        nodes
            .iter()
            .flat_map(Rollcall::log)
            .any(|it| it.contains("runs release 0.13.0, which does not encrypt"))
    });
    drop(late);
    assert!(!contains(&tap.take(), MARKER));
}
