//! The Debian package on a systemd host: install, upgrade, remove and purge.

use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{RawClient, Registration, eventually, package};

const INSTANCE: &str = "rollcall@meta";
/// Starts an instance of the template as a cluster of one, on another address than the package's node.
const START_INSTANCE: &str = r#"
(umask 077; echo correct-horse-battery-staple > /etc/rollcall/secret)
sed 's/127.0.0.1:/127.0.0.2:/; s/^meta = .*/meta = ["127.0.0.2"]/; s/^roles = .*/roles = "data,meta"/' \
    /usr/share/rollcall/examples/meta.toml > /etc/rollcall/meta.toml
systemctl enable --now rollcall@meta
"#;
const SYNC: &str = "rollcall-config-sync";
const START_SYNC: &str = "
echo 'SYNC_OPTIONS=--from 127.0.0.2:9615 --namespace prod' > /etc/rollcall/config-sync
systemctl enable --now rollcall-config-sync
";

/// Runs the script that ends an upgrade, as dpkg does.
fn assert_upgrade_from_an_older_protocol_restarts_no_node(host: &SystemdHost) {
    let processes = || ["rollcall", INSTANCE].map(|unit| host.property_of(unit, "MainPID"));
    let before = processes();

    let output = host.shell("/var/lib/dpkg/info/rollcall.postinst configure 0.14.0 2>&1");

    assert!(output.expect("the script succeeds").contains("stop all nodes, and start them again"));
    assert_eq!(processes(), before);
}

#[test]
fn a_package_serves_once_installed_and_keeps_its_data_until_purged() {
    // Build first: booting the host moves this thread into a network without outside access.
    let made = package::debian();
    let host = SystemdHost::boot_on_overlay();
    let clients = "127.0.0.1:9600".parse().expect("an address");

    host.install_package(&made);

    let packed = host.run("dpkg", &["--contents", "/tmp/package.deb"]);
    let packed = packed.expect("dpkg succeeds");
    for told in ["changelog.gz", "docs/CHANGELOG.md", "rollcall.cdx.json"] {
        let path = format!("/usr/share/doc/rollcall/{told}\n");
        assert!(packed.contains(&path), "{told} is missing in\n{packed}");
    }
    assert_eq!(host.property("StatusText"), "serving");
    let mut publisher = RawClient::connect(clients);
    let service = Registration::new("service", "publisher");
    publisher.register_ok(&service.publish(Some(&["here".into()])));

    host.shell(START_INSTANCE).expect("the instance starts");
    host.shell(START_SYNC).expect("the sync starts");
    let before = [INSTANCE, SYNC].map(|it| host.property_of(it, "MainPID"));

    assert_upgrade_from_an_older_protocol_restarts_no_node(&host);

    // Reinstalling the package acts as an upgrade.
    host.install_package(&made);

    assert_eq!(host.property_of(INSTANCE, "StatusText"), "serving");
    for (unit, before) in [INSTANCE, SYNC].into_iter().zip(before) {
        assert!(![&before, "0"].contains(&&*host.property_of(unit, "MainPID")), "{unit}");
    }
    eventually("the node serves again", || host.property("StatusText") == "serving");
    let mut subscriber = RawClient::connect(clients);
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["here"]);

    let loaded = host.shell("rollcall-bench run --nodes 1 --clients 5 --services 2 --duration 1");
    assert!(loaded.expect("it starts the installed server").contains("every list was right"));

    let is_there = |path| host.path(path).exists();
    host.run("dpkg", &["--remove", "rollcall"]).expect("dpkg succeeds");
    assert!(!is_there("/usr/bin/rollcall"));
    assert_eq!(host.property_of(INSTANCE, "ActiveState"), "inactive");
    assert_eq!(host.property_of(SYNC, "ActiveState"), "inactive");
    assert!(is_there("/var/lib/private/rollcall-nodes/meta/raft.redb"));
    host.shell("rm /etc/rollcall/{secret,meta.toml,config-sync}").expect("the files were kept");
    assert!(is_there("/var/lib/private/rollcall") && is_there("/etc/rollcall/rollcall.toml"));
    host.run("dpkg", &["--purge", "rollcall"]).expect("the purge succeeds");
    assert!(!is_there("/var/lib/private/rollcall") && !is_there("/etc/rollcall"));
    assert!(!is_there("/var/lib/private/rollcall-nodes"));
    let enabled = "/etc/systemd/system/multi-user.target.wants/rollcall@meta.service";
    assert!(!host.path(enabled).is_symlink());
}
