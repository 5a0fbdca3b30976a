//! The shipped unit under a real systemd: it becomes active when the node is ready, restarts after
//! a kill, and stops gracefully.

use std::net::{Ipv4Addr, SocketAddr};

use rollcall_tests::manual::Step;
use rollcall_tests::systemd::SystemdHost;
use rollcall_tests::{Certificates, RawClient, Registration, eventually, http};

const UNIT: &str = include_str!("../../tuning/systemd/rollcall.service");
const SYNC_UNIT: &str = include_str!("../../tuning/systemd/rollcall-config-sync.service");
const TOKEN: &str = "a-token-nobody-guesses";
const CLIENTS: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9600);
const META: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 9615);

#[test]
fn the_unit_serves_once_started_restarts_after_a_kill_and_stops_gracefully() {
    let host = SystemdHost::boot();

    host.systemctl("start rollcall").expect("it starts");

    // No wait is needed, because the start completes only when the node is ready.
    let mut publisher = RawClient::connect(CLIENTS);
    let service = Registration::new("service", "publisher");
    publisher.register_ok(&service.publish(Some(&["here".into()])));
    assert_eq!(host.property("StatusText"), "serving");
    // A minimal system has no procps, which provides this program.
    host.shell("[ ! -e /bin/kill ] || mount --bind /dev/null /bin/kill").expect("it is hidden");
    host.systemctl("reload rollcall").expect("the unit reloads");
    publisher.heartbeat();
    eventually("the journal is written", || {
        let metrics = http::get(META, "/metrics").body;
        metrics.contains("\nrollcall_journal_bytes{of=\"pending\"} 0\n")
    });

    host.systemctl("kill --kill-who=main --signal=KILL rollcall").expect("a running unit");

    eventually("the unit restarts", || {
        (host.property("NRestarts"), host.property("ActiveState"))
            == ("1".to_owned(), "active".to_owned())
    });
    let mut subscriber = RawClient::connect(CLIENTS);
    subscriber.register_ok(&Registration::new("service", "subscriber").subscribe("global"));
    subscriber.list_of(&["here"]);
    subscriber.close();

    host.systemctl("stop rollcall").expect("the unit stops");
    let ended = ["ActiveState", "Result", "ExecMainStatus"].map(|name| host.property(name));
    assert_eq!(ended, ["inactive", "success", "0"]);

    host.write("/etc/rollcall/environment", "ROLLCALL__NODE__CORES=none\n");
    host.systemctl("start rollcall").expect_err("an invalid setting");
    let ended = ["ActiveState", "NRestarts", "ExecMainStatus"].map(|name| host.property(name));
    assert_eq!(ended, ["failed", "0", "64"], "a usage error is not retried");

    host.write("/etc/rollcall/environment", "ROLLCALL__CLUSTER__META=127.0.0.1\n");
    host.systemctl("start rollcall").expect("a cluster of one");
    let cluster = http::get(META, "/api/cluster").json();
    assert_eq!(cluster["inStep"], true, "{cluster}");
}

#[test]
fn only_root_and_the_service_find_the_local_token() {
    let host = SystemdHost::boot();
    let variables = "ROLLCALL__ACCESS__FIRST_PASSWORD=the-first-password\n";
    host.write("/etc/rollcall/environment", variables);
    let list = |user: u32| host.shell(&format!("setpriv --reuid {user} /opt/rollcall access list"));

    host.systemctl("start rollcall").expect("it starts");

    assert!(list(0).expect("root may read the token").contains("nacos"));
    assert!(list(65534).expect_err("another user may not").contains("sudo"));

    // As for an instance of the template, only the process shows where this directory is.
    let moved = "[Service]\nStateDirectory=\nStateDirectory=rollcall-nodes/a\n";
    host.write("/etc/systemd/system/rollcall.service.d/moved.conf", moved);
    let directory = "ROLLCALL__NODE__DATA_DIR=/var/lib/rollcall-nodes/a\n";
    host.write("/etc/rollcall/environment", &format!("{variables}{directory}"));
    host.systemctl("daemon-reload").expect("systemd reloads");
    host.systemctl("restart rollcall").expect("it starts");
    assert!(list(0).expect("root may inspect the process").contains("nacos"));
}

#[test]
fn the_unit_loads_root_only_tls_files_as_credentials() {
    let certificates = Certificates::new();
    let host = SystemdHost::boot();
    let mut unit = "[Service]\n".to_owned();
    for (file, key) in [("node.pem", "CERTIFICATE"), ("node.key", "KEY")] {
        let text = std::fs::read_to_string(certificates.file(file)).expect("it exists");
        host.write(&format!("/etc/rollcall/{file}"), &text);
        unit += &format!("LoadCredential={file}:/etc/rollcall/{file}\n");
        unit += &format!("Environment=ROLLCALL__TLS__{key}=/run/credentials/%n/{file}\n");
    }
    host.write("/etc/systemd/system/rollcall.service.d/tls.conf", &unit);
    host.systemctl("daemon-reload").expect("systemd reloads");

    host.systemctl("start rollcall").expect("it starts");

    let status = certificates.run_as_operator("operator", &["status"], META);
    assert!(status.status.success(), "{status:?}");
}

#[test]
fn the_cluster_secret_reaches_the_unit_as_documented() {
    let page = concat!(
        include_str!("../../docs/operations/clusters.md"),
        include_str!("../../docs/operations/installing.md")
    );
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
    assert!(host.property("Environment").contains("SECRET_FILE=/run/credentials/"));
    assert_eq!(http::get(META, "/api/cluster").json()["cluster"], "prod");
}

#[test]
fn the_encryption_key_is_installed_changed_and_removed_as_documented() {
    let steps = Step::all_of(include_str!("../../docs/operations/secrets.md"));
    let host = SystemdHost::boot();
    let run = |script: &str| host.shell(&format!("cd /root\n{script}")).expect(script);
    let follow = |marker: &str| {
        run(steps.iter().find(|step| step.script.contains(marker)).expect(marker).script)
    };
    let is_plain = || host.shell("grep -rq marked-password /var/lib/rollcall/").is_ok();
    run("mkdir -p /etc/rollcall; systemctl start rollcall");
    run("/opt/rollcall config set db marked-password");
    assert!(is_plain());

    for _ in ["turn it on", "change the key"] {
        for marker in ["openssl rand", "sudo install", "sudo mv"] {
            follow(marker);
        }
        assert!(!is_plain() && run("/opt/rollcall status").contains("DISK KEY"));
        assert_eq!(run("/opt/rollcall config get db"), "marked-password");
    }

    run("systemctl restart rollcall; rm /etc/rollcall/previous-encryption.key");
    run("systemctl restart rollcall");
    assert!(is_plain());
}

/// A cluster of one whose token, secret and key are outside its configuration file.
const SECURED_NODE: &str = r#"
umask 022
/opt/rollcall tls init --name prod --hosts 127.0.0.2 --folder /etc/rollcall
cd /etc/rollcall
chmod 644 /etc/systemd/system/rollcall.service
printf '%s\n' '[node]' 'bind = "127.0.0.2"' 'cores = 1' '[cluster]' 'name = "prod"' 'meta = ["127.0.0.2"]' \
    'copies = 1' '[access]' 'open = []' '[tls]' 'http = "require"' 'certificate = "node.pem"' \
    'authority = "nodes-ca.pem"' 'client_authority = "clients-ca.pem"' > rollcall.toml
printf '%s\n' '[Service]' LoadCredential={secret:$PWD/secret,key:$PWD/node.key} \
    Environment=ROLLCALL__{CLUSTER__SECRET_FILE=/run/credentials/%n/secret,TLS__KEY=%d/key} \
    > /etc/systemd/system/rollcall.service.d/secrets.conf
umask 077
echo correct-horse-battery-staple > secret
printf '%s\n' ROLLCALL_CONFIG=$PWD/rollcall.toml ROLLCALL__ADMIN__TOKEN=a-token-nobody-guesses > environment
systemctl daemon-reload
systemctl start rollcall
"#;

#[test]
fn commands_accept_the_file_of_a_secured_unit() {
    let host = SystemdHost::boot();
    host.shell(SECURED_NODE).expect("the node starts");
    let run = |user: u32, line: &str| {
        host.shell(&format!(
            "setpriv --reuid {user} /opt/rollcall {line} --config /etc/rollcall/rollcall.toml"
        ))
    };

    let settings = run(0, "check-config").expect("valid settings");

    for line in [
        r#"secret_file = "/etc/rollcall/secret""#,
        r#"data_dir = "/var/lib/rollcall""#,
        r#"token = "***""#,
    ] {
        assert!(settings.contains(line), "{line}: {settings}");
    }
    run(0, "status --wait 20").expect("root has the credentials");
    run(1000, "check-config").expect("any user can check the file");
    let refused = run(1000, "status").expect_err("another user has no credentials");
    assert!(refused.contains("Permission denied"), "{refused}");
}

#[test]
fn the_data_moves_to_another_disk_as_documented() {
    let steps = Step::all_of(include_str!("../../docs/operations/installing.md"));
    let step = steps.iter().find(|it| it.script.contains("ReadWritePaths"));
    let host = SystemdHost::boot();
    host.systemctl("start rollcall").expect("it starts");
    let root_secret = |directory| std::fs::read(host.path(directory).join("access.root")).ok();
    let before = root_secret("/var/lib/private/rollcall");
    assert!(before.is_some());

    host.write("/etc/rollcall/environment", "ROLLCALL_CONFIG=/etc/rollcall/rollcall.toml\n");
    host.shell("echo \"node.data_dir = '/mnt/fast/rollcall'\" > /etc/rollcall/rollcall.toml")
        .expect("writable");
    host.systemctl("restart rollcall").expect("it starts where its data is");
    let is_ignored =
        || http::get(META, "/api/cluster").body.contains("/mnt/fast/rollcall is ignored");
    assert!(is_ignored());

    host.shell(step.expect("the page has it").script).expect("the steps work");

    assert!(!is_ignored());
    assert_eq!(root_secret("/mnt/fast/rollcall"), before);
    assert_eq!(root_secret("/var/lib/private/rollcall"), None);
}

#[test]
fn the_sync_unit_has_every_restriction_of_the_unit() {
    let (_, restrictions) = UNIT.split_once("DynamicUser=yes").expect("the first restriction");
    // The command stores nothing, and needs fewer sockets and system calls.
    let own = ["#", "StateDirectory", "RestrictAddressFamilies=", "SystemCallFilter=io_uring"];

    for line in restrictions.lines().filter(|line| !own.iter().any(|it| line.starts_with(it))) {
        assert!(SYNC_UNIT.lines().any(|it| it == line), "{line}");
    }
}

#[test]
fn the_sync_unit_copies_entries_as_documented_and_stops_gracefully() {
    let steps = Step::all_of(include_str!("../../docs/operations/config-sync.md"));
    let step = steps.iter().find(|step| step.script.contains("SYNC_OPTIONS")).expect("the step");
    let script = step.script.replace("10.1.0.1,10.1.0.2", "127.0.0.2");
    let script = script.replace("10.0.0.1,10.0.0.2", "127.0.0.1").replace("NAME:SECRET", TOKEN);
    let host = SystemdHost::boot();
    let unit = SYNC_UNIT.replace("/usr/bin/rollcall", "/opt/rollcall");
    host.write("/etc/systemd/system/rollcall-config-sync.service", &unit);
    host.write("/etc/rollcall/environment", &format!("ROLLCALL__ADMIN__TOKEN={TOKEN}\n"));
    let source = "systemd-run -p Type=notify -p EnvironmentFile=/etc/rollcall/environment \
        /opt/rollcall serve --bind 127.0.0.2 --cores 1 --data-dir /tmp/source";
    host.shell(&format!("systemctl start rollcall; {source}")).expect("both nodes start");
    let config = |line: &str| {
        host.shell(&format!(
            "ROLLCALL__ADMIN__TOKEN={TOKEN} /opt/rollcall config {line} --namespace prod"
        ))
    };

    host.shell(&script).expect("the step succeeds");

    config("set a 1 --http 127.0.0.2").expect("the source stores it");
    eventually("the entry is copied", || config("get a").is_ok_and(|it| it == "1"));
    host.systemctl("stop rollcall-config-sync").expect("the unit stops");
    let ended = ["Result", "NRestarts"].map(|it| host.property_of("rollcall-config-sync", it));
    assert_eq!(ended, ["success", "0"]);
}
