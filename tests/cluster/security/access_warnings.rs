//! A change that leaves the registry more open says so: in the command, the API, the log and the console.

use rollcall_tests::access::run_access;
use rollcall_tests::{Cli, Rollcall, eventually, http};

/// The standard error of a `rollcall access` command that succeeds.
fn warnings(node: &Rollcall, line: &str) -> String {
    let output = run_access(node, &line.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{line}: {output:?}");
    String::from_utf8(output.stderr).expect("text")
}

#[test]
fn a_command_warns_exactly_when_it_widens_or_narrows_access() {
    let node = Rollcall::start(1);

    for (line, expected) in [
        ("add-key orders --publish orders.*", ""),
        ("add-key orders --publish orders.a", "key orders had the permission to publish orders.*"),
        ("add-key orders --publish orders.a", ""),
        ("add-key orders --publish orders.*", "key orders may now publish orders.*"),
        ("add-key orders --may read", "key orders now has the admin role read"),
        ("add-key anonymous --subscribe *", "even without a key, may subscribe to *"),
        ("remove-key anonymous", ""),
        ("remove-key orders", "the registry stays closed"),
    ] {
        let printed = warnings(&node, line);

        assert!(printed.contains(expected), "{line}: {printed}");
        assert_eq!(
            printed.starts_with("rollcall: warning: "),
            !expected.is_empty(),
            "{line}: {printed}"
        );
    }
    let page = http::get(node.addresses.meta, "/console/operators").body;
    assert!(
        page.contains("Warning: the last access key is gone")
            && !page.contains("The registry is open"),
        "{page}"
    );
    eventually("the warning is logged", || {
        node.log().iter().any(|line| line.contains("the last access key is gone"))
    });
}

#[test]
fn a_restore_warns_about_what_it_brings_back_and_only_about_that() {
    let (node, fresh) = (Rollcall::start(1), Rollcall::start(1));
    warnings(&node, "add-key billing --publish billing");
    warnings(&node, "add-key orders --publish orders");
    let backup = tempfile::NamedTempFile::new().expect("a temporary file");
    std::fs::write(&backup, http::get(node.addresses.meta, "/api/operators").body)
        .expect("a writable file");
    warnings(&node, "remove-key orders");
    let restore = |node: &Rollcall| {
        let restore = Cli::line("restore --revive").arg(backup.path());
        let output = restore.at(node.addresses.meta).output();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).expect("text")
    };

    let dry_run =
        Cli::line("restore --revive --dry-run").arg(backup.path()).at(node.addresses.meta).ok();
    assert!(dry_run.contains("access key  orders") && !dry_run.contains("billing"), "{dry_run}");
    assert_eq!(
        restore(&node),
        "rollcall: warning: key orders: the restore revives a key that was removed, with its secret or password\n\
         rollcall: warning: access is widened: key orders may now publish orders\n"
    );
    assert_eq!(restore(&node), "");
    // These keys close a registry that was open.
    assert!(restore(&fresh).contains("clients now need one"));
    warnings(&node, "remove-key orders");
    warnings(&node, "add-key orders --publish orders");
    assert!(restore(&node).contains("the secret of key orders has changed"));
    warnings(&node, "rotate-key orders --overlap 0");
    let warning = "rollcall: warning: key orders: the restore revives a secret or password";
    assert!(restore(&node).starts_with(warning));
}
