//! The migration page, followed as written against the real SOFARegistry 5.4.2 of `bench/peers`.

use std::fs::File;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::process::{Child, Command, Stdio};

use rollcall_tests::manual::{Step, is_match};
use rollcall_tests::program::binary;
use rollcall_tests::{ClientKind, Network, RawClient, Registration, SimClient, eventually, http};
use serde_json::json;
use tempfile::TempDir;

const PAGE: &str = include_str!("../../docs/operations/migrating-from-sofaregistry.md");
const PEER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../bench/peers/sofaregistry.sh");
const JAVA: ClientKind = ClientKind::Java("5.4.2");
const SERVICE: &str = "com.example.Echo";
/// The values in the old registry: one that a client watches, and the one that the page names.
const VALUES: [(&str, &str); 2] =
    [("watched", "two\nlines, \"quotes\" and 你好"), ("com.example.Config", "hello")];
/// A version of SOFARegistry 6.x, which is far above the clock's milliseconds.
const VERSION: i64 = 8_162_287_130_705_920;
const BLACKLIST: &str = r#"{"FORBIDDEN_PUB":{"IP_FULL":["10.5.5.5"]}}"#;

fn at(address: &str) -> SocketAddr {
    address.parse().expect("an address")
}

/// A server process, which is killed on drop.
struct Server(Child);

impl Drop for Server {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// The operator's shell, in a directory that has the program.
struct Shell(TempDir);

impl Shell {
    fn new() -> Self {
        let directory = TempDir::new().expect("a temporary directory");
        symlink(binary(), directory.path().join("rollcall")).expect("a symlink");
        Self(directory)
    }

    fn command(&self, script: &str) -> Command {
        let (here, path) = (self.0.path(), std::env::var("PATH").unwrap_or_default());
        let mut command = Command::new("bash");
        command.args(["-e", "-o", "pipefail", "-c", script]);
        command.env("PATH", format!("{}:{path}", here.display()));
        command.current_dir(here).stdin(Stdio::null());
        command
    }

    fn run(&self, script: &str) -> String {
        let output = self.command(script).output().expect("bash starts");
        assert!(output.status.success(), "`{script}`: {output:?}");
        String::from_utf8_lossy(&output.stdout).into_owned()
    }

    fn start(&self, name: &str, script: &str) -> Server {
        let log = File::create(self.0.path().join(name)).expect("a log file");
        let mut command = self.command(script);
        command.stderr(log.try_clone().expect("a second descriptor"));
        Server(command.stdout(log).spawn().expect("bash starts"))
    }

    /// Starts SOFARegistry in its own network, and then gives that network the page's addresses.
    fn start_sofaregistry(&self) -> Server {
        self.run(&format!("{PEER} check"));
        let start = format!("JAVA_TOOL_OPTIONS=-XX:TieredStopAtLevel=1 exec {PEER} start 0 $PWD");
        let server = self.start("sofaregistry.log", &start);
        let (pid, servers) = (server.0.id(), "127.0.0.1:9603/api/servers/query");
        let there = format!("nsenter --target {pid} --net");
        eventually("SOFARegistry lists its session server", || {
            let listed = self.run(&format!("{there} curl -s -m 5 {servers} || true"));
            listed.ends_with(":9600")
        });
        self.run(&format!(
            "ip link add old type veth peer name new netns {pid}
             ip address add 10.9.0.254/24 dev old
             ip link set old up
             {there} ip address add 10.9.0.1/24 dev new
             {there} ip address add 10.9.0.2/24 dev new
             {there} ip link set new up
             ip route add 10.99.0.0/24 via 10.9.0.1"
        ));
        server
    }
}

/// Stores the values and the blacklist in the old registry. Returns its client, which provides the
/// service and watches one value.
fn fill_sofaregistry() -> RawClient {
    let meta = at("10.9.0.1:9615");
    for (id, data) in VALUES {
        let value = json!({
            "dataId": id, "group": "DEFAULT_GROUP", "instanceId": "DEFAULT_INSTANCE_ID", "version": VERSION, "data": data,
        });
        eventually("the value is stored", || {
            http::post(meta, "/persistentData/put", &value.to_string()).status == 200
        });
    }
    eventually("the blacklist is stored", || {
        http::post(meta, "/blacklist/update", BLACKLIST).status == 200
    });
    let mut client = RawClient::connect(at("10.9.0.1:9600"));
    client.register_ok(&Registration::new(SERVICE, "provider").publish(Some(&["old".into()])));
    client.register_ok(&Registration::new("watched", "watcher").version(0).configure());
    client
}

#[test]
fn the_migration_page_works_as_written_with_sofaregistry() {
    // Build the driver first, because the virtual network has no outside access.
    JAVA.command();
    let _network = Network::of(0);
    let shell = Shell::new();
    let _old = shell.start_sofaregistry();
    let provider = fill_sofaregistry();
    shell.run("ip address add 10.0.0.1/32 dev lo");
    let _new =
        shell.start("rollcall.log", "exec rollcall --cores 1 --bind 10.0.0.1 --open bolt,nacos");
    shell.run("rollcall status --wait 120 --http 10.0.0.1:9615");
    let [follow, copy, count, retire] = &Step::all_of(PAGE)[..] else {
        panic!("the page has four commands")
    };

    shell.run(follow.script);
    let restored = shell.run(copy.script);

    assert_eq!(restored, "Wrote old.json\nRestored 3 settings\n");
    let (meta, id) = (at("10.0.0.1:9615"), "watched%23@%23DEFAULT_INSTANCE_ID%23@%23DEFAULT_GROUP");
    let stored = http::get(meta, &format!("/persistentData/query?dataInfoId={id}")).json();
    assert!(stored["data"]["version"].as_i64() >= Some(VERSION), "{stored}");
    assert!(shell.run("rollcall backup --http 10.0.0.1:9615").contains("10.5.5.5"));
    let mut consumer = SimClient::start(JAVA);
    consumer.connect(at("10.0.0.1:9603"), "DEFAULT_ZONE", None);
    for (id, data) in VALUES {
        consumer.configure(id, id);
        consumer.config_until(id, Some(data));
    }
    consumer.subscribe("echo", SERVICE, "global");
    consumer.lists_until_strings("echo", &["old"]);
    eventually("the old data node is listed", || {
        let nodes = http::get(meta, "/digest/data/node/query").json();
        nodes["old"]["10.99.0.1"]["nodeStatus"] == "WORKING"
    });

    let mut moved = RawClient::connect(at("10.0.0.1:9600"));
    moved.register_ok(&Registration::new(SERVICE, "provider").publish(Some(&["new".into()])));
    provider.close();
    let shown = count.shown.expect("the page shows the counts");
    eventually("the old registry has no publisher", || is_match(&shell.run(count.script), shown));
    shell.run(retire.script);

    consumer.lists_until_strings("echo", &["new"]);
}
