//! A node that listens on all addresses needs `[access] open`, and `allow_unauthenticated_admin` keeps its meaning.
//!
//! All requests go over loopback. A request with `X-Forwarded-For` counts as remote.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::process::Child;

use rollcall_tests::addresses::free_port;
use rollcall_tests::program::{Addresses, wait};
use rollcall_tests::releases::rollcall;
use rollcall_tests::{RawClient, WAIT_TIMEOUT, eventually, http};
use serde_json::Value as Json;
use tempfile::TempDir;

const REMOTE: &str = "X-Forwarded-For: 10.0.0.9\r\n";
const TOKEN: &str = "a-token-nobody-guesses";
const OPEN_BOLT: &str = "access.open = [\"bolt\"]";
const DEPRECATED: &str = "allow_unauthenticated_admin is deprecated";

/// Where the addresses are set.
#[derive(Clone, Copy)]
enum Source {
    Flags,
    Variables,
    File,
}

/// A node whose Bolt and HTTP listeners are on a wildcard address.
struct Exposed {
    process: Child,
    addresses: Addresses,
    folder: TempDir,
}

impl Exposed {
    /// Starts the process without waiting for it. `more` is added to its configuration file.
    fn spawn(wildcard: &str, source: Source, more: &str) -> Self {
        let free =
            || SocketAddr::from((Ipv4Addr::LOCALHOST, free_port(Ipv4Addr::UNSPECIFIED).port()));
        let [bolt, session, meta, data] = std::array::from_fn(|_| free());
        let folder = tempfile::tempdir().expect("a temporary folder");
        let mut command = rollcall("--cores 1 --log-format json --config node.toml".split(' '));
        let mut file = format!("nacos.http = \"off\"\ndns.listen = \"off\"\n{more}\n");
        if !more.contains("nacos.grpc") {
            file += "nacos.grpc = \"off\"\n";
        }
        for (flag, key, address) in [
            ("--listen", "session.listen", bolt),
            ("--session-http", "session.http", session),
            ("--meta-http", "meta.http", meta),
            ("--data-http", "data.http", data),
        ] {
            let value = format!("{wildcard}:{}", address.port());
            let variable = format!("ROLLCALL__{}", key.replace('.', "__").to_uppercase());
            match source {
                Source::Flags => _ = command.args([flag, &value]),
                Source::Variables => _ = command.env(variable, value),
                Source::File => file += &format!("{key} = \"{value}\"\n"),
            }
        }
        fs::write(folder.path().join("node.toml"), file).expect("a writable folder");
        let log = File::create(folder.path().join("log")).expect("a writable folder");
        let process = command.current_dir(folder.path()).stderr(log).spawn();
        Self {
            process: process.expect("the program runs"),
            addresses: Addresses { bolt, session, meta, data },
            folder,
        }
    }

    fn start(wildcard: &str, source: Source, more: &str) -> Self {
        let node = Self::spawn(wildcard, source, &format!("{OPEN_BOLT}\n{more}"));
        eventually("the node is ready", || {
            let log = node.log();
            assert!(!log.lines().any(|it| it.starts_with("rollcall: ")), "{log}");
            node.logged("INFO").iter().any(|message| message == "ready")
        });
        node
    }

    fn log(&self) -> String {
        fs::read_to_string(self.folder.path().join("log")).expect("the log")
    }

    /// The messages logged at this level.
    fn logged(&self, level: &str) -> Vec<String> {
        let log = self.log();
        let lines = log.lines().filter_map(|it| serde_json::from_str::<Json>(it).ok());
        let lines = lines.filter(|line| line["level"] == level);
        lines.filter_map(|line| Some(line["message"].as_str()?.to_owned())).collect()
    }

    /// Checks that one warning with this text is in the log, and that the API, `status` and the console show it.
    fn assert_warns(&self, text: &str) {
        let logged = self.logged("WARN");
        assert_eq!(logged.iter().filter(|it| it.contains(text)).count(), 1, "{logged:?}");
        let meta = self.addresses.meta;
        let cluster = http::get(meta, "/api/cluster").json();
        let mut warnings = cluster["warnings"].as_array().expect("a list").iter();
        assert!(warnings.any(|it| it.as_str().is_some_and(|it| it.contains(text))), "{cluster}");
        // The exit code is not checked: a slow disk on the test host makes it 1.
        let status = rollcall(["status", "--http", &meta.to_string()]).output();
        let status = String::from_utf8(status.expect("the program runs").stdout).expect("UTF-8");
        assert!(status.contains(text), "{status}");
        let console = http::get(meta, "/console").body.replace("&quot;", "\"");
        assert!(console.contains(text), "{console}");
    }

    /// The status of an admin change with these headers.
    fn change(&self, headers: &str) -> u16 {
        http::request_with(self.addresses.meta, "GET", "/stopPushDataSwitch/close", headers).status
    }
}

impl Drop for Exposed {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

#[test]
fn a_wildcard_listen_serves_clients_only_with_open() {
    let services = ["com.example.Echo".to_owned()];
    for wildcard in ["0.0.0.0", "[::]"] {
        for source in [Source::Flags, Source::Variables, Source::File] {
            let mut refused = Exposed::spawn(wildcard, source, "");
            assert_eq!(wait(&mut refused.process, WAIT_TIMEOUT).code(), Some(64));
            assert!(refused.log().contains("[access] open"), "{}", refused.log());
            let node = Exposed::start(wildcard, source, "");

            let mut client = RawClient::connect(node.addresses.bolt);
            client.publish_all(&services, "provider", 1, "10.0.0.1:12200");
            client.subscribe_all(&services);

            client.list_of(&["10.0.0.1:12200"]);
            let servers =
                http::request_with(node.addresses.session, "GET", "/api/servers/query", REMOTE);
            assert_eq!(servers.body, node.addresses.bolt.to_string());
            assert_eq!((node.change(""), node.change(REMOTE)), (200, 403));
        }
    }
}

#[test]
fn remote_admin_changes_need_the_token() {
    let more = format!("admin.token = \"{TOKEN}\"\nadmin.allow_unauthenticated_admin = false");
    let node = Exposed::start("0.0.0.0", Source::Flags, &more);

    assert_eq!(node.change(REMOTE), 401);
    assert_eq!(node.change(&format!("{REMOTE}Authorization: Bearer {TOKEN}\r\n")), 200);
    assert!(node.logged("WARN").iter().any(|it| it.contains(DEPRECATED)));
}

#[test]
fn allow_unauthenticated_admin_accepts_remote_changes_with_a_deprecation_warning() {
    let node = Exposed::start("0.0.0.0", Source::File, "admin.allow_unauthenticated_admin = true");

    assert_eq!(node.change(REMOTE), 200);
    assert_eq!(node.change("Origin: https://example.org\r\n"), 403);
    node.assert_warns(DEPRECATED);
    let services = ["com.example.Echo".to_owned()];
    RawClient::connect(node.addresses.bolt).publish_all(&services, "provider", 1, "10.0.0.1:12200");
}

#[test]
fn an_exposed_nacos_port_and_bind_need_an_explicit_open() {
    let more = format!("{OPEN_BOLT}\nnacos.grpc = \"0.0.0.0:0\"");
    let mut node = Exposed::spawn("0.0.0.0", Source::Flags, &more);
    let mut bind = rollcall(["check-config", "--bind", "0.0.0.0"]);
    let bind = bind.output().expect("the program runs");

    assert_eq!(wait(&mut node.process, WAIT_TIMEOUT).code(), Some(64));
    assert!(node.log().contains("--open"), "{}", node.log());
    assert_eq!(bind.status.code(), Some(64));
    assert!(String::from_utf8_lossy(&bind.stderr).contains("--open"));
}
