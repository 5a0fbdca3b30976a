//! `check-config` refuses what a start refuses, with the same error.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use super::{output, rollcall};

pub(super) const FREE_PORTS: [&str; 4] = [
    "--listen=127.0.0.1:0",
    "--session-http=127.0.0.1:0",
    "--meta-http=127.0.0.1:0",
    "--data-http=127.0.0.1:0",
];

fn command(name: &str, folder: &Path, settings: &[(&str, &str)]) -> Command {
    let mut command = rollcall(&[name, "--cores=1", "--log=off"]);
    command.current_dir(folder);
    for key in ["SESSION__LISTEN", "SESSION__HTTP", "META__HTTP", "DATA__HTTP"] {
        command.env(format!("ROLLCALL__{key}"), "127.0.0.1:0");
    }
    for key in ["NACOS__HTTP", "NACOS__GRPC", "DNS__LISTEN"] {
        command.env(format!("ROLLCALL__{key}"), "off");
    }
    command.envs(settings.iter().map(|(key, value)| (format!("ROLLCALL__{key}"), value)));
    command
}

#[track_caller]
fn assert_both_refuse(folder: &Path, settings: &[(&str, &str)], cause: &str) {
    let checked = output(&mut command("check-config", folder, settings));

    assert!(checked.0 == Some(69) && checked.2.contains(cause), "{cause}: {checked:?}");
    assert_eq!(output(&mut command("serve", folder, settings)), checked);
}

#[test]
fn tls_files_are_read_as_a_start_reads_them() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let folder = folder.path();
    let init = ["tls", "init", "--name=prod", "--hosts=localhost", "--folder=."];
    assert_eq!(output(rollcall(&init).current_dir(folder)).0, Some(0));
    let save = |from: &str, to: &str, change: fn(String) -> String| {
        let text = fs::read_to_string(folder.join(from)).expect("it was written");
        fs::write(folder.join(to), change(text)).expect("a file of ours");
    };
    save("node.key", "encrypted.key", |it| it.replace("PRIVATE", "ENCRYPTED PRIVATE"));
    for name in ["node.pem", "node.key", "nodes-ca.pem"] {
        save(name, name, |it| format!("\u{feff}{}", it.replace('\n', "\r\n")));
    }
    let files = [
        ("TLS__CERTIFICATE", "node.pem"),
        ("TLS__KEY", "node.key"),
        ("TLS__AUTHORITY", "nodes-ca.pem"),
    ];

    let (code, printed, stderr) =
        output(command("check-config", folder, &files).args(["--json", "--strict"]));

    assert_eq!((code, stderr.as_str()), (Some(0), ""));
    let settings: serde_json::Value = serde_json::from_str(&printed).expect("JSON");
    assert_eq!(settings["tls"]["key"], "node.key");
    assert!(!folder.join("rollcall.data").exists());
    for (key, file, cause) in [
        ("TLS__KEY", "missing.key", "missing.key: cannot be read"),
        ("TLS__KEY", "client.key", "is not the key of the first certificate"),
        ("TLS__KEY", "encrypted.key", "is encrypted"),
        ("TLS__KEY", "node.pem", "contains no private key"),
        ("TLS__AUTHORITY", "operator.toml", "not in PEM format"),
        ("TLS__CLIENT_AUTHORITY", "node.key", "holds no certificate"),
    ] {
        assert_both_refuse(folder, &[&files[..], &[(key, file)]].concat(), cause);
    }
}

#[test]
fn a_damaged_data_directory_is_refused() {
    for (file, cause) in [
        ("operators.redb", "rollcall.data/operators.redb: damaged"),
        ("access.root", "rollcall.data/access.root is damaged"),
        ("journal/current", "no journal generation exists"),
    ] {
        let folder = tempfile::tempdir().expect("a temporary directory");
        let file = folder.path().join("rollcall.data").join(file);
        fs::create_dir_all(file.parent().expect("a directory")).expect("a directory of ours");
        fs::write(&file, "garbage").expect("a file of ours");

        assert_both_refuse(folder.path(), &[], cause);
        let as_directory = [("NODE__DATA_DIR", file.to_str().expect("plain letters"))];
        assert_eq!(output(&mut command("check-config", folder.path(), &as_directory)).0, Some(69));
    }
}

#[test]
fn what_depends_on_the_host_is_an_error_only_with_strict() {
    let folder = tempfile::tempdir().expect("a temporary directory");
    let taken = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let taken = taken.local_addr().expect("it is bound").to_string();

    for (address, cause) in
        [(&*taken, "is in use"), ("192.0.2.1:9615", "not an address of this host")]
    {
        let check = || command("check-config", folder.path(), &[("META__HTTP", address)]);

        let (lenient, strict) = (output(&mut check()), output(check().arg("--strict")));

        assert_eq!((lenient.0, strict.0), (Some(0), Some(69)));
        assert!(lenient.2.contains(cause) && strict.2.contains(cause), "{lenient:?} {strict:?}");
    }
}
