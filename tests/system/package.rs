//! The Debian package on a systemd host: install, upgrade, remove and purge.

use std::fs;

use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{RawClient, Registration, eventually, package};

#[test]
fn a_package_serves_once_it_is_installed_and_keeps_what_it_knows_until_it_is_purged() {
    // Build first: booting the host moves this thread into a network without outside access.
    let made = package::debian();
    let host = SystemdHost::boot_on_overlay();
    fs::copy(made, host.path("/tmp/rollcall.deb")).expect("a host of ours");
    let install = || host.run("dpkg", &["--install", "/tmp/rollcall.deb"]);
    let clients = "127.0.0.1:9600".parse().expect("an address");

    install().expect("nothing is missing");

    let packed = host.run("dpkg", &["--contents", "/tmp/rollcall.deb"]);
    let packed = packed.expect("it is there");
    for told in ["changelog.gz", "rollcall.cdx.json"] {
        let path = format!("/usr/share/doc/rollcall/{told}\n");
        assert!(packed.contains(&path), "{told} is missing in\n{packed}");
    }
    assert_eq!(host.property("StatusText"), "serving");
    let mut publisher = RawClient::connect(clients);
    let service = Registration::new("service", "publisher");
    publisher.register_ok(&service.publish(Some(&["here".into()])));

    // Reinstalling the package acts as an upgrade.
    install().expect("it is there");

    eventually("it serves again", || {
        host.property("StatusText") == "serving"
    });
    let mut subscriber = RawClient::connect(clients);
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["here"]);

    let is_there = |path| host.path(path).exists();
    host.run("dpkg", &["--remove", "rollcall"])
        .expect("it is there");
    assert!(!is_there("/usr/bin/rollcall"));
    assert!(is_there("/var/lib/private/rollcall") && is_there("/etc/rollcall/rollcall.toml"));
    host.run("dpkg", &["--purge", "rollcall"])
        .expect("some of it is there");
    assert!(!is_there("/var/lib/private/rollcall") && !is_there("/etc/rollcall"));
}
