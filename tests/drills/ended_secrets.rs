//! Applications with the Java, Go and Python SDKs on three nodes, while their password is rotated and then reset.
//!
//! Each application is restarted with the next password during the overlap, and must stay listed beyond its end. A
//! straggler keeps the previous password, and shows that the overlap does end. After the reset, each SDK must be
//! unlisted and refused, and must keep the config that it has saved on disk.

use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::{Duration, Instant};

use rollcall_tests::access::Key;
use rollcall_tests::cluster::concurrently;
use rollcall_tests::events::SseStream;
use rollcall_tests::{
    Cli, ClientKind, Cluster, Rollcall, SimClient, Text, config_store, eventually, http, timing,
    wait_for,
};
use serde_json::json;
use tempfile::TempDir;

const SDKS: [ClientKind; 5] = [
    ClientKind::Nacos("1.4.8"),
    ClientKind::Nacos("2.5.1"),
    ClientKind::Nacos("3.2.1"),
    ClientKind::NacosGo,
    ClientKind::NacosPython,
];
const ADMIN_TOKEN: &str = "the-token-of-the-operator";
const EVERYTHING: &str = "--publish * --subscribe * --read-config * --write-config *";
const USER: &str = "shop";
const SERVICE: &str = "shop";
const ENTRY: &str = "settings";
const SAVED_CONTENT: &str = "the-content-before-the-reset";
/// Long enough for all applications to connect with the next password.
const OVERLAP: Duration = Duration::from_secs(40);
/// Outlasts the lease of an HTTP SDK, and the reconnect of the others.
const OBSERVATION: Duration = Duration::from_secs(35);
const END_LIMIT: Duration = Duration::from_secs(2);
/// The provider that shows that the observer has all earlier lists.
const MARKER: &str = "127.2.0.1:80";

struct Site {
    nodes: Vec<Rollcall>,
    /// The query parameter with the token of another key.
    observer: String,
    cluster: Cluster,
}

struct Application {
    client: SimClient,
    password: &'static str,
    address: String,
    home: TempDir,
}

#[test]
fn sdks_stay_listed_through_an_overlap_and_are_refused_after_a_reset() {
    let site = Site::start();
    site.set_password(&format!("add-key {EVERYTHING}"), "first");
    site.publish_config(SAVED_CONTENT);
    let [mut first, mut stragglers, mut next] =
        [("first", 0), ("first", 1), ("next", 0)].map(|(password, host)| launch(password, host));
    concurrently(first.iter_mut().chain(&mut stragglers), |it| it.connect(&site));
    let mut lists = site.observe();
    while lists.next().len() < first.len() + stragglers.len() {}

    let rotated_at = Instant::now();
    site.set_password(&format!("rotate-key --overlap {}s", OVERLAP.as_secs()), "next");
    let overlap_end = Instant::now() + OVERLAP;
    concurrently(&mut next, |it| it.connect(&site));
    drop(first);

    while count_listed(&next_list(&mut lists, &next), &stragglers) == SDKS.len() {}
    assert!(rotated_at.elapsed() >= OVERLAP, "a straggler was unlisted during the overlap");
    while count_listed(&lists.values, &stragglers) > 0 {
        next_list(&mut lists, &next);
    }
    timing::report("the end of an overlap unlists SDKs", overlap_end.elapsed(), END_LIMIT);
    drop(stragglers);
    std::thread::sleep(OBSERVATION);
    site.send("PUT", &format!("/v1/services/{SERVICE}/{MARKER}?ttl=3600"));
    while !next_list(&mut lists, &next).iter().any(|it| it == MARKER) {}
    concurrently(&mut next, Application::assert_served);

    site.set_password("reset-password", "after-the-leak");

    let reset_at = Instant::now();
    while lists.next() != [MARKER] {}
    timing::report("a reset unlists SDKs", reset_at.elapsed(), END_LIMIT);
    site.publish_config("the-content-after-the-reset");
    concurrently(&mut next, Application::assert_refused);
    std::thread::sleep(OBSERVATION);
    concurrently(&mut next, Application::assert_refused);
    assert_eq!(site.observe().next(), [MARKER]);
}

/// Starts the process of each SDK, which does not connect yet.
fn launch(password: &'static str, host: u8) -> Vec<Application> {
    concurrently(SDKS.into_iter().enumerate(), |(index, kind)| {
        let home = tempfile::tempdir().expect("a temporary folder");
        let variables = [("ACCESS_KEY", USER), ("SECRET_KEY", password)];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let client = SimClient::start_in(kind, variables, home.path(), Stdio::null());
        Application { client, password, address: format!("127.1.{host}.{}:80", index + 1), home }
    })
}

/// The next list, which must have all these applications.
fn next_list(lists: &mut SseStream, applications: &[Application]) -> Vec<String> {
    lists.next();
    assert_eq!(count_listed(&lists.values, applications), SDKS.len(), "{:?}", lists.values);
    lists.values.clone()
}

fn count_listed(list: &[String], applications: &[Application]) -> usize {
    let has = |address: &str| list.iter().any(|it| it.split('?').next() == Some(address));
    applications.iter().filter(|it| has(&it.address)).count()
}

impl Site {
    fn start() -> Self {
        // The drivers are built before any timer runs.
        SDKS.into_iter().for_each(|kind| drop(kind.command()));
        let cluster = Cluster::new().default_timers().set("admin.token", ADMIN_TOKEN);
        let nodes = cluster.start_all_with_nacos();
        let mut site = Self { nodes, observer: String::new(), cluster };
        let output = site.access(&format!("add-key observer {EVERYTHING}"));
        let secret = output.split_whitespace().last().expect("a secret");
        site.observer = format!("accessToken={}", site.log_in("observer", secret));
        site
    }

    fn access(&self, line: &str) -> String {
        let command = Cli::line(&format!("access {line}")).at(self.nodes[0].addresses.meta);
        command.token(Some(ADMIN_TOKEN)).ok()
    }

    fn set_password(&self, command: &str, password: &str) {
        let file = self.cluster.secret(password);
        self.access(&format!("{command} {USER} --password-file {}", file.display()));
        self.log_in(USER, password);
    }

    /// Waits until every node accepts the secret, and returns a token.
    fn log_in(&self, name: &str, secret: &str) -> String {
        let key = Key { name: name.into(), secret: secret.into() };
        let tokens = self.nodes.iter().map(|node| wait_for("the key logs in", || key.log_in(node)));
        Vec::from_iter(tokens).swap_remove(0)
    }

    fn observe(&self) -> SseStream {
        let path = format!("/v1/services/{SERVICE}?{}", self.observer);
        SseStream::subscribe(self.nodes[2].nacos(), &path)
    }

    fn publish_config(&self, content: &str) {
        let (path, group) = (config_store::V1, config_store::GROUP);
        self.send("POST", &format!("{path}?dataId={ENTRY}&group={group}&content={content}"));
    }

    fn send(&self, method: &str, path: &str) {
        let path = format!("{path}&{}", self.observer);
        let reply = http::request(self.nodes[0].nacos(), method, &path, None);
        assert_eq!(reply.status, 200, "{reply:?}");
    }
}

impl Application {
    fn connect(&mut self, site: &Site) {
        let servers = Vec::from_iter(site.nodes.iter().map(|it| it.nacos().to_string()));
        let fields = json!({
            "servers": servers.join(","), "instance": null, "user": USER, "password": self.password,
            "snapshots": true,
        });
        self.client.command("connect", fields.clone());
        self.client.command("connect_config", fields);
        eventually("the SDK registers", || self.register(SERVICE).is_ok());
        eventually("the SDK reads its config", || self.client.get_config(ENTRY).is_ok());
        self.client.command("listen_config", json!({"dataId": ENTRY}));
    }

    fn register(&mut self, service: &str) -> Result<(), String> {
        let fields = json!({"name": service, "dataId": service, "values": [self.address]});
        self.client.try_command("publish", fields)
    }

    fn write_config(&mut self) -> Result<(), String> {
        let fields = json!({"dataId": "scratch", "value": "written", "casMd5": null});
        self.client.try_command("publish_config", fields)
    }

    fn assert_served(&mut self) {
        let kind = self.client.kind;
        assert_eq!(self.client.get_config(ENTRY), Ok(Some(SAVED_CONTENT.into())), "{kind:?}");
        assert_eq!([self.write_config(), self.register("scratch")], [Ok(()), Ok(())], "{kind:?}");
        assert!(has_file_with(self.home.path(), SAVED_CONTENT), "{kind:?} has saved no config");
    }

    fn assert_refused(&mut self) {
        let (kind, saved) = (self.client.kind, Some(Text::from(SAVED_CONTENT)));
        // An SDK that is reconnecting may return what it has saved.
        eventually(&format!("{kind:?} cannot read"), || match self.client.get_config(ENTRY) {
            Ok(content) => {
                assert_eq!(content, saved, "{kind:?}");
                false
            }
            Err(_) => true,
        });
        assert!(self.write_config().is_err(), "{kind:?} writes");
        assert!(self.register("scratch").is_err(), "{kind:?} registers");
        let notified = self.client.received_configs(ENTRY);
        assert!(notified.iter().all(|it| *it == saved), "{kind:?} was notified of {notified:?}");
        assert!(has_file_with(self.home.path(), SAVED_CONTENT), "{kind:?} has erased its config");
    }
}

fn has_file_with(path: &Path, content: &str) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|it| has_file_with(&it.path(), content)),
        Err(_) => fs::read(path).is_ok_and(|it| it == content.as_bytes()),
    }
}
