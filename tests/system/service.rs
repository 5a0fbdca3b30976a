//! The shipped unit under a real systemd: it becomes active when the node is ready, restarts after
//! a kill, and stops gracefully.

use std::net::{Ipv4Addr, SocketAddr};

use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{Certificates, RawClient, Registration, eventually, http};

use crate::readme::Step;

const CLIENTS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9600);
const META: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9615);

#[test]
fn the_unit_serves_when_it_is_started_comes_back_and_ends_in_order() {
    let host = SystemdHost::boot();

    host.systemctl("start rollcall").expect("it starts");

    // No wait is needed, because the start completes only when the node is ready.
    let mut publisher = RawClient::connect(CLIENTS);
    let service = Registration::new("service", "publisher");
    publisher.register_ok(&service.publish(Some(&["here".into()])));
    assert_eq!(host.property("StatusText"), "serving");
    host.systemctl("reload rollcall").expect("it goes on");
    publisher.heartbeat();
    eventually("the journal is written", || {
        let metrics = http::get(META, "/metrics").body;
        metrics.contains("\nrollcall_journal_bytes{of=\"pending\"} 0\n")
    });

    host.systemctl("kill --kill-who=main --signal=KILL rollcall")
        .expect("it is there");

    eventually("it is started again", || {
        (host.property("NRestarts"), host.property("ActiveState"))
            == ("1".to_owned(), "active".to_owned())
    });
    let mut subscriber = RawClient::connect(CLIENTS);
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["here"]);
    subscriber.close();

    host.systemctl("stop rollcall").expect("it ends");
    let ended = ["ActiveState", "Result", "ExecMainStatus"].map(|name| host.property(name));
    assert_eq!(ended, ["inactive", "success", "0"]);

    host.write("/etc/rollcall/environment", "ROLLCALL__NODE__CORES=none\n");
    host.systemctl("start rollcall")
        .expect_err("it cannot start like that");
    let ended = ["ActiveState", "NRestarts", "ExecMainStatus"].map(|name| host.property(name));
    assert_eq!(ended, ["failed", "0", "64"], "another start mends nothing");

    host.write(
        "/etc/rollcall/environment",
        "ROLLCALL__CLUSTER__META=127.0.0.1\n",
    );
    host.systemctl("start rollcall").expect("a cluster of one");
    let cluster = http::get(META, "/api/cluster").json();
    assert_eq!(cluster["inStep"], true, "{cluster}");
}

#[test]
fn a_unit_is_handed_what_only_root_can_read() {
    let certificates = Certificates::new();
    let host = SystemdHost::boot();
    let mut unit = "[Service]\n".to_owned();
    for (file, key) in [("node.pem", "CERTIFICATE"), ("node.key", "KEY")] {
        let text = std::fs::read_to_string(certificates.file(file)).expect("it was made");
        host.write(&format!("/etc/rollcall/{file}"), &text);
        unit += &format!("LoadCredential={file}:/etc/rollcall/{file}\n");
        unit += &format!("Environment=ROLLCALL__TLS__{key}=%d/{file}\n");
    }
    host.write("/etc/systemd/system/rollcall.service.d/tls.conf", &unit);
    host.systemctl("daemon-reload").expect("it is up");

    host.systemctl("start rollcall").expect("it starts");

    let status = certificates.run_as_operator("operator", &["status"], META);
    assert!(status.status.success(), "{status:?}");
}

#[test]
fn the_cluster_secret_reaches_the_unit_as_documented() {
    let page = include_str!("../../docs/operations/clusters.md");
    let steps = Step::all_of(page);
    let host = SystemdHost::boot();
    let cluster = "ROLLCALL__CLUSTER__META=127.0.0.1\nROLLCALL__CLUSTER__NAME=prod\n";
    host.write("/etc/rollcall/environment", cluster);

    for marker in ["> /etc/rollcall/secret", "LoadCredential="] {
        let step = steps.iter().find(|step| step.script.contains(marker));
        // The page indents its blocks, which a reader does not see.
        let script = step.expect("the step").script.replace("\n   ", "\n");
        host.shell(&script).expect("the step succeeds");
    }

    host.systemctl("start rollcall").expect("it starts");
    assert!(
        host.property("Environment")
            .contains("SECRET_FILE=/run/credentials/")
    );
    assert_eq!(http::get(META, "/api/cluster").json()["cluster"], "prod");
}
