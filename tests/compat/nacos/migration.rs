//! `rollcall import-nacos`, and running clients that move from Nacos to a cluster.

mod checks;
mod encrypted;
mod gray;
mod guides;
mod responder;
mod roles;
mod stand_in;

use std::process::{Child, Command};
use std::time::Duration;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::{
    Cli, ClientKind, Cluster, Relay, Rollcall, SimClient, WAIT_TIMEOUT, eventually, http, program,
};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

use responder::NacosRelease;
use stand_in::{PASSWORD, SIGNING_KEY, StandIn, TOKEN, USER};

const GROUP: &str = "DEFAULT_GROUP";
/// The two Java clients, and a provider that never moves.
const PROVIDERS: [&str; 3] = ["127.1.0.1:80", "127.1.0.2:80", "127.1.0.3:80"];
const ENTRIES: [&str; 4] = ["followed", "edited", "deleted", "dropped"];
const PERSISTENT: &str = "ns/instance?serviceName=db&ip=db.invalid&port=1&ephemeral=false";
const LONG_LIVED: &str =
    "metadata=preserved.heart.beat.timeout%3D900000,preserved.ip.delete.timeout%3D900000";

/// The command with `--follow`, which is killed on drop.
struct Follower(Child, NamedTempFile);

impl Follower {
    fn start(command: Cli, grace: &str, until: &str) -> Self {
        Self::spawn(command.args(["--follow", "--grace", grace]).command(), until)
    }

    fn spawn(mut command: Command, until: &str) -> Self {
        let log = NamedTempFile::new().expect("a temporary file");
        let file = || log.as_file().try_clone().expect("another descriptor");
        let child = command.stdout(file()).stderr(file()).spawn();
        let follower = Self(child.expect("the command starts"), log);
        eventually(until, || follower.log().contains(until));
        follower
    }

    /// Stops the command in order, and asserts that it succeeds.
    fn stop(mut self) {
        program::signal(self.0.id(), "TERM");
        assert!(program::wait(&mut self.0, WAIT_TIMEOUT).success());
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.1.path()).expect("the log is text")
    }
}

impl Drop for Follower {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
        eprintln!("{}", self.log());
    }
}

/// An application that provides and consumes the service, and listens to the entry.
fn application(version: &'static str, server: &Relay, address: &str) -> SimClient {
    let variables = [
        ("ACCESS_KEY", USER),
        ("SECRET_KEY", PASSWORD),
        ("JAVA_TOOL_OPTIONS", "-Dnacos.server.grpc.port.offset=0"),
    ];
    let mut client = SimClient::start_with_env(
        ClientKind::Nacos(version),
        variables.map(|(name, value)| (name.into(), value.into())),
    );
    client.connect(server.address, "DEFAULT_ZONE", None);
    client.publish("own", "shop", &[address.into()]);
    client.command(
        "connect_config",
        json!({"servers": server.address.to_string(), "user": USER, "password": PASSWORD}),
    );
    client.command("listen_config", json!({"dataId": "app"}));
    client
}

fn switch(address: &Relay, node: &Rollcall) {
    address.lead_to(node.nacos());
    address.close_connections();
}

/// The registrations of a service, or `None` during a failover.
fn instances(node: &Rollcall, service: &str) -> Option<Vec<Value>> {
    let listed = http::get(node.addresses.session, &format!("/api/instances?service={service}"));
    listed.json()["instances"].as_array().cloned()
}

fn wait_for_counts(node: &Rollcall, placeholders: usize, moved: usize) {
    eventually(&format!("{placeholders} placeholders and {moved} clients are listed"), || {
        instances(node, "shop").is_some_and(|all| {
            all.len() == placeholders + moved
                && all.iter().filter(|it| it["placeholder"].is_null()).count() == moved
        })
    });
}

fn config(node: &Rollcall, line: &str) -> Option<String> {
    Cli::line(&format!("config {line}")).at(node.addresses.meta).result().ok()
}

fn backup(node: &Rollcall) -> String {
    Cli::line("backup").at(node.addresses.meta).ok()
}

fn accept_tokens(node: &Rollcall, signing_key: &str) {
    let file = NamedTempFile::new().expect("a temporary file");
    std::fs::write(file.path(), signing_key).expect("a writable file");
    let path = file.path().to_string_lossy();
    run_access_ok(node, &["accept-nacos-tokens", "--until", "6h", "--key-file", &path]);
}

/// Sends a request for the first provider, with the token that it got from Nacos. Returns the status.
fn send_as_provider(node: &Rollcall, method: &str, parameters: &str) -> u16 {
    let path = format!(
        "/nacos/v1/ns/instance?accessToken={TOKEN}&serviceName=shop&ip=127.1.0.1&port=80&{parameters}"
    );
    http::request(node.nacos(), method, &path, None).status
}

fn wait_for_enabled(node: &Rollcall, is_enabled: bool) {
    eventually(&format!("the only provider has enabled={is_enabled}"), || {
        instances(node, "shop").is_some_and(|it| it.len() == 1 && it[0]["enabled"] == is_enabled)
    });
}

/// Asserts that the server's list, and every list that the client has received, has each provider once.
fn assert_whole_lists(client: &mut SimClient) {
    let queried = client.peek("all").into_values().flatten().collect();
    let received = client.lists_during("all", Duration::from_millis(100));
    for list in received.iter().map(|it| it.strings()).chain([queried]) {
        let mut addresses = Vec::from_iter(
            list.iter().filter_map(|it| Some(it.to_string().split('?').next()?.to_owned())),
        );
        addresses.sort();
        assert_eq!(addresses, PROVIDERS, "{:?}", client.kind);
    }
}

#[test]
fn running_java_clients_move_to_a_cluster_without_a_shorter_list_or_a_lost_change() {
    let (mut nacos, cluster) = (StandIn::start(NacosRelease::V2), Cluster::new());
    let mut nodes = cluster.start_all_with_nacos();
    nacos.publish(GROUP, "app", "first");
    nacos
        .change("POST", &format!("ns/instance?serviceName=shop&ip=127.1.0.3&port=80&{LONG_LIVED}"));
    let addresses = [nacos.address(), nacos.address()];
    let mut clients = [
        application("1.4.8", &addresses[0], PROVIDERS[0]),
        application("2.5.1", &addresses[1], PROVIDERS[1]),
    ];
    for client in &mut clients {
        client.subscribe("all", "shop", "global");
        client.config_until("app", Some("first"));
    }
    accept_tokens(&nodes[0], SIGNING_KEY);
    nacos.responder().stop_udp_pushes();
    let follower = Follower::start(nacos.import(&nodes), "5m", "you can switch the clients");
    wait_for_counts(&nodes[1], 3, 0);

    // One client moves while the other stays, and the node that the command uses fails.
    switch(&addresses[0], &nodes[1]);
    nacos.publish(GROUP, "app", "second");
    clients.iter_mut().for_each(|it| it.config_until("app", Some("second")));
    assert_whole_lists(&mut clients[0]);
    nodes[0].kill_now();
    nacos.publish(GROUP, "app", "third");
    clients.iter_mut().for_each(|it| it.config_until("app", Some("third")));
    wait_for_counts(&nodes[1], 2, 1);

    // The other moves while the command is down, and the address of Nacos leads to Rollcall.
    drop(follower);
    // The stand-in ignores the switch for UDP pushes, so it must not see the provider leave.
    nacos.node.kill_now();
    switch(&addresses[1], &nodes[2]);
    switch(&nacos.own_address, &nodes[2]);
    wait_for_counts(&nodes[1], 2, 2);
    assert!(config(&nodes[1], "set app fourth").is_some());
    for client in &mut clients {
        client.config_until("app", Some("fourth"));
        assert_whole_lists(client);
    }

    let follower = Follower::start(nacos.import(&nodes), "5s", "leads to Rollcall");
    clients[1].unregister("own");
    wait_for_counts(&nodes[1], 0, 1);
    clients[1].lists_until_strings("all", &PROVIDERS[..1]);
    follower.stop();
}

/// Stores some data of each kind.
fn fill(nacos: &StandIn) {
    ENTRIES.iter().for_each(|it| nacos.publish(GROUP, it, "old"));
    nacos.publish("mapping", "Echo", "a");
    nacos.change("POST", PERSISTENT);
    nacos.change("POST", "console/namespaces?customNamespaceId=prod&namespaceName=Production");
    nacos.change(
        "POST",
        &format!("ns/instance?serviceName=shop&ip=127.1.0.1&port=80&enabled=false&{LONG_LIVED}"),
    );
    nacos.change("PUT", "ns/service?serviceName=shop&protectThreshold=0.5");
    eventually("Nacos lists the instance", || {
        instances(&nacos.node, "db").is_some_and(|it| it.len() == 1)
    });
}

/// Asserts that the user has its password and only its namespace, and that its instance stays offline.
fn assert_user_registers_offline(node: &Rollcall) {
    let token = Key { name: USER.into(), secret: PASSWORD.into() }
        .log_in(node)
        .expect("the password works");
    let form = format!("accessToken={token}&serviceName=shop&ip=127.1.0.1&port=80");
    let register = |form: &str| http::post_form(node.nacos(), "/nacos/v1/ns/instance", form).status;
    assert_eq!([register(&form), register(&format!("{form}&namespaceId=prod"))], [200, 403]);
    assert_eq!(instances(node, "shop").expect("a list")[0]["enabled"], false);
}

#[test]
fn a_repeated_import_follows_nacos_1_and_keeps_what_changed_in_rollcall() {
    repeat_import(NacosRelease::V1);
}

#[test]
fn a_repeated_import_follows_nacos_2_and_keeps_what_changed_in_rollcall() {
    repeat_import(NacosRelease::V2);
}

#[test]
fn a_repeated_import_follows_nacos_3_and_keeps_what_changed_in_rollcall() {
    repeat_import(NacosRelease::V32);
}

fn repeat_import(release: NacosRelease) {
    let (nacos, node) = (StandIn::start(release), super::node(1));
    let import = || nacos.import(std::slice::from_ref(&node));
    fill(&nacos);
    let empty = backup(&node);
    assert!(import().arg("--dry-run").ok().contains("Config entries: 5 to copy"));
    assert_eq!(backup(&node), empty);

    let summary = import().ok();

    assert_eq!(summary.matches(": 1 copied").count(), 6, "{summary}");
    assert_eq!(import().ok(), summary.replace("copied", "unchanged"));
    assert_user_registers_offline(&node);
    eventually("the instance is listed", || instances(&node, "db").is_some_and(|it| it.len() == 1));

    for line in ["set edited mine", "delete deleted", "set Echo a,b --group mapping"] {
        assert!(config(&node, line).is_some(), "{line}");
    }
    ENTRIES.iter().for_each(|it| nacos.publish(GROUP, it, "new"));
    nacos.publish("mapping", "Echo", "a,c");
    nacos.change("DELETE", "cs/configs?group=DEFAULT_GROUP&dataId=dropped");
    nacos.change("DELETE", PERSISTENT);
    eventually("Nacos drops the instance", || instances(&nacos.node, "db") == Some(vec![]));
    let errors = import().result().expect_err("two entries conflict");

    assert_eq!(errors.matches("not copied: config entry").count(), 2, "{errors}");
    assert_eq!(
        ENTRIES.map(|it| config(&node, &format!("get {it}"))),
        [Some("new".into()), Some("mine".into()), None, None]
    );
    assert_eq!(config(&node, "get Echo --group mapping").as_deref(), Some("a,b,c"));
    eventually("the instance is gone", || instances(&node, "db") == Some(vec![]));
}
