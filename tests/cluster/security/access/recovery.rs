//! A cluster loses all disks, and a backup with keys is restored.

mod ended;
mod interrupted;
mod proxy;

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;
use std::thread::{self, JoinHandle};

use rollcall_core::limits;
use rollcall_tests::access::Key;
use rollcall_tests::cluster::{kill_together, restart_all};
use rollcall_tests::config_store::{self, GROUP, LISTENER, V1};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::manual::Step;
use rollcall_tests::program::binary;
use rollcall_tests::{
    CLOSE_TIMEOUT, Certificates, Cli, Cluster, Options, RawClient, Registration, Rollcall,
    eventually, http, wait_for,
};
use serde_json::{Value as Json, json};

use super::logins::{EVERYTHING, add, early_token};
use super::passwords::{PASSWORD, user, with_file};
use super::{listed, publish};

const PAGE: &str = include_str!("../../../../docs/operations/backup.md");
const ENTRY: &str = "orders.yaml";

/// The Bolt, Nacos HTTP and gRPC ports of a node, as a client reaches them.
#[derive(Clone, Copy)]
struct Ports {
    bolt: SocketAddr,
    http: SocketAddr,
    grpc: SocketAddr,
}

impl Ports {
    fn of(node: &Rollcall, certificates: Option<&Certificates>) -> Self {
        let [bolt, http, grpc] = [node.addresses.bolt, node.nacos(), node.nacos_grpc()]
            .map(|port| certificates.map_or(port, |it| proxy::start(port, it)));
        Self { bolt, http, grpc }
    }

    /// Subscribes without a signature, so that the connection outlives its publisher.
    fn register_bolt(self, service: &str, key: &Key) -> RawClient {
        let mut client = RawClient::connect(self.bolt);
        client.register_ok(&Registration::new("public", "s").subscribe("global"));
        publish(&mut client, key, service, "10.0.0.1:1");
        client
    }

    fn register_grpc(self, service: &str, token: &str) -> NacosGrpcClient {
        let mut client = NacosGrpcClient::connect(self.grpc);
        client.token = Some(token.to_owned());
        let instance = json!({"ip": "10.0.0.1", "port": 1});
        assert_eq!(client.register(service, &instance)["resultCode"], 200);
        assert_eq!(client.subscribe("public")["resultCode"], 200);
        client
    }

    fn register_http(self, service: &str, token: &str) -> u16 {
        let timers = "preserved.heart.beat.timeout=800000,preserved.ip.delete.timeout=900000";
        let form = format!(
            "serviceName={service}&ip=10.0.0.1&port=1&accessToken={token}&metadata={timers}"
        );
        http::post_form(self.http, "/nacos/v1/ns/instance", &form).status
    }

    fn register_v1(self, service: &str, key: &Key) -> u16 {
        let path = format!("/v1/services/{service}/10.0.0.1:1?ttl=3600");
        http::request_with(self.http, "PUT", &path, &key.bearer()).status
    }
}

/// The clients of one user, each of which provides a service of its own.
struct Application {
    name: String,
    ports: Ports,
    key: Key,
    /// The token from the lost cluster, and one from the empty cluster.
    tokens: [String; 2],
    _connections: (RawClient, [NacosGrpcClient; 2]),
}

impl Application {
    const CLIENTS: [&str; 6] = ["bolt", "grpc-old", "grpc-new", "http-new", "v1", "http-old"];

    fn start(name: String, ports: Ports, key: &Key, tokens: [String; 2]) -> Self {
        let [bolt, grpc_old, grpc_new, ..] = Self::CLIENTS.map(|it| format!("{name}-{it}"));
        let grpc = [(grpc_old, &tokens[0]), (grpc_new, &tokens[1])];
        let grpc = grpc.map(|(service, token)| ports.register_grpc(&service, token));
        let _connections = (ports.register_bolt(&bolt, key), grpc);
        let application = Self { name, ports, key: key.clone(), tokens, _connections };
        assert_eq!(application.register_over_http(), [200; 3]);
        application
    }

    fn register_over_http(&self) -> [u16; 3] {
        let Self { name, ports, key, tokens: [old, new], .. } = self;
        [
            ports.register_http(&format!("{name}-http-new"), new),
            ports.register_v1(&format!("{name}-v1"), key),
            ports.register_http(&format!("{name}-http-old"), old),
        ]
    }

    fn listed(&self, node: &Rollcall, reader: &Key) -> [usize; 6] {
        Self::CLIENTS.map(|it| listed(node, reader, &format!("{}-{it}", self.name)).len())
    }
}

#[test]
fn a_restore_keeps_the_clients_with_a_valid_key_that_have_reconnected_to_the_empty_cluster() {
    let (original, certificates) = (Cluster::of(1), Certificates::of("prod"));
    let lost = original.start_all_with_nacos().remove(0);
    let [generated, chosen] = [Key::add(&lost, "generated", EVERYTHING), user("chosen", PASSWORD)];
    add(&lost, &chosen);
    Key::add(&lost, "anonymous", &["--subscribe=public"]);
    let backup = Cli::line("backup").at(lost.addresses.meta).ok();
    let removed = Key::add(&lost, "removed", EVERYTHING);
    let wrong = user("generated", &removed.secret);
    let old_tokens = [&generated, &chosen, &removed].map(|it| it.log_in(&lost).expect("a token"));
    drop(lost);
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with(|_, it| certificates.with_client_tls(it.with_nacos()));
    // A password cannot sign, so the Bolt client of `chosen` has no valid key.
    let users = [(&generated, [1; 6]), (&chosen, [0, 1, 1, 1, 1, 1]), (&wrong, [0; 6])];
    let mut applications = Vec::new();
    for (node, certificate) in [(&nodes[1], None), (&nodes[2], Some(&certificates))] {
        let ports = Ports::of(node, certificate);
        for ((key, expected), old_token) in users.into_iter().zip(&old_tokens) {
            let tokens = [old_token.clone(), early_token(node, key)];
            let name = format!("app{}", applications.len());
            applications.push((Application::start(name, ports, key, tokens), expected));
        }
    }

    with_file(&backup, |file| Cli::line("restore").arg(file).at(nodes[0].addresses.meta).ok());

    for (application, expected) in &applications {
        // Nodes keep no token of an HTTP client, so one from the lost cluster counts with its next request.
        let mut idle = *expected;
        idle[5] = 0;
        let what = format!("{} has the providers {idle:?}", application.name);
        eventually(&what, || application.listed(&nodes[0], &generated) == idle);
    }
    for (application, expected) in &applications {
        let status = if expected[5] == 1 { 200 } else { 403 };
        assert_eq!(application.register_over_http(), [status; 3]);
        let what = format!("{} has the providers {expected:?}", application.name);
        eventually(&what, || application.listed(&nodes[0], &generated) == *expected);
    }
}

#[test]
fn a_connection_that_has_signed_with_two_missing_keys_is_made_to_register_again() {
    let clusters = [(); 2].map(|()| Cluster::of(1));
    let lost = clusters[0].start_all().remove(0);
    let keys = ["a", "b"].map(|name| Key::add(&lost, name, &["--publish", name]));
    let backup = Cli::line("backup").at(lost.addresses.meta).ok();
    drop(lost);
    let node = clusters[1].start_all().remove(0);
    let mut client = node.client();
    keys.iter().for_each(|key| publish(&mut client, key, &key.name, "10.0.0.1:1"));

    with_file(&backup, |file| Cli::line("restore").arg(file).at(node.addresses.meta).ok());

    client.until_closed(CLOSE_TIMEOUT);
    let mut client = node.client();
    keys.iter().for_each(|key| publish(&mut client, key, &key.name, "10.0.0.1:1"));
}

#[test]
fn a_bolt_client_that_was_blocked_for_its_missing_key_registers_right_after_the_restore() {
    let node = Rollcall::with(Options::cores(1).set("access.first_password", PASSWORD));
    let key = Key::add(&node, "orders", EVERYTHING);
    let backup = Cli::line("backup").at(node.addresses.meta).ok();
    Cli::line("access remove-key orders").at(node.addresses.meta).ok();
    let mut client = node.client();
    let mut register = |key: &Key| {
        let registration = Registration::new("shop", "p").signed(key);
        client.register(&registration.publish(Some(&["10.0.0.1:1".into()]))).success
    };
    assert!(!register(&key));
    // The signature of each retry differs, and counts as a guess like these.
    assert!((0..=limits::AUTH_FREE_ATTEMPTS).all(|it| !register(&user("orders", &it.to_string()))));

    with_file(&backup, |file| Cli::line("restore --revive").arg(file).at(node.addresses.meta).ok());

    assert!(register(&key));
}

/// Takes a port, a token and the MD5 of the content that the client has.
type Listen = fn(SocketAddr, &str, &str) -> Option<Json>;

/// Listens over gRPC until a node reports a change, and returns the content. It is null for a deletion.
fn next_content_over_grpc(server: SocketAddr, token: &str, md5: &str) -> Option<Json> {
    let mut client = NacosGrpcClient::try_connect(server)?;
    client.open_stream();
    client.set_up("orders");
    client.token = Some(token.to_owned());
    let mut held = config_store::name(ENTRY);
    held["md5"] = md5.into();
    let request = json!({"listen": true, "configListenContexts": [held]});
    let response = client.call("ConfigBatchListenRequest", &request);
    if response["changedConfigs"].as_array().filter(|_| response["resultCode"] == 200)?.is_empty() {
        client.next_notification()?;
    }
    Some(client.call("ConfigQueryRequest", &config_store::name(ENTRY))["content"].take())
}

/// The same with a long poll.
fn next_content_over_http(server: SocketAddr, token: &str, md5: &str) -> Option<Json> {
    let form = format!("Listening-Configs={ENTRY}%02{GROUP}%02{md5}%01");
    let request = format!(
        "POST {LISTENER}?accessToken={token} HTTP/1.1\r\nHost: {server}\r\nConnection: close\r\n\
         Long-Pulling-Timeout: 120000\r\nContent-Length: {}\r\n\r\n{form}",
        form.len()
    );
    let (mut socket, mut response) = (TcpStream::connect(server).ok()?, String::new());
    socket
        .write_all(request.as_bytes())
        .and_then(|()| socket.read_to_string(&mut response))
        .ok()?;
    let path = format!("{V1}?dataId={ENTRY}&group={GROUP}&accessToken={token}");
    let reply = response.contains(ENTRY).then(|| http::get(server, &path))?;
    Some(if reply.status == 200 { reply.body.into() } else { Json::Null })
}

/// Starts a listener for each protocol and node. Like an SDK, each reconnects until it has a change.
fn start_listeners(nodes: &[Rollcall], token: &str) -> Vec<JoinHandle<Json>> {
    let path = format!("{V1}?dataId={ENTRY}&group={GROUP}&accessToken={token}");
    let current = http::get(nodes[0].nacos(), &path);
    let md5 = current.header("content-md5").expect("an entry");
    let mut listeners = Vec::new();
    for node in nodes {
        eventually("the node has the entry", || {
            http::get(node.nacos(), &path).body == current.body
        });
        let over_grpc = next_content_over_grpc as Listen;
        for (next, server) in
            [(over_grpc, node.nacos_grpc()), (next_content_over_http as Listen, node.nacos())]
        {
            let (token, md5) = (token.to_owned(), md5.to_owned());
            listeners
                .push(thread::spawn(move || wait_for("a change", || next(server, &token, &md5))));
        }
    }
    listeners
}

fn wait_for_listeners(nodes: &[Rollcall]) {
    for node in nodes {
        eventually("both clients listen", || node.metric("rollcall_config_listeners") == 2);
    }
}

/// Runs the commands of a step in `folder`, with the variable that names the nodes.
fn follow(step: &Step, nodes: &[Rollcall], folder: &Path) {
    let addresses = Vec::from_iter(nodes.iter().map(|it| it.addresses.meta.to_string()));
    let script = format!("rollcall() {{ \"$0\" \"$@\"; }}\n{}", step.script);
    let mut command = Command::new("bash");
    command.args(["-e", "-c", &script]).arg(binary()).current_dir(folder);
    let output = command.env("ROLLCALL_HTTP", addresses.join(",")).output().expect("bash starts");
    assert!(output.status.success(), "{}: {output:?}", step.script);
}

#[test]
fn the_steps_for_the_loss_of_all_disks_tell_no_listener_of_a_deletion_or_an_older_content() {
    let (_, section) = PAGE.split_once("## Recover from the loss of all disks").expect("a section");
    let (section, _) = section.split_once("\n## ").expect("another section");
    let (_, settings) = section.split_once("```ini").expect("the settings of the first step");
    let settings = settings.split_whitespace().map_while(|line| line.split_once('='));
    let [restore, repeat, after_restart] = &Step::all_of(section)[..] else {
        panic!("the page has other steps");
    };
    let (cluster, folder) = (Cluster::new(), tempfile::tempdir().expect("a temporary directory"));
    let mut nodes = cluster.start_all_with_nacos();
    let token = Key::add(&nodes[0], "orders", EVERYTHING).log_in(&nodes[0]).expect("a token");
    let set = |node: &Rollcall, content: &str| {
        Cli::new(["config", "set", ENTRY, content]).at(node.addresses.meta).ok()
    };
    set(&nodes[0], "version: 1");
    follow(&Step::starting_with(PAGE, "rollcall backup"), &nodes, folder.path());
    set(&nodes[0], "version: 2");
    std::fs::write(folder.path().join(ENTRY), "version: 2").expect("a writable folder");
    let listeners = start_listeners(&nodes, &token);
    wait_for_listeners(&nodes);
    kill_together(&mut nodes);
    let usual = Vec::from_iter(nodes.iter().map(|it| it.options.clone()));

    for node in &mut nodes {
        std::fs::remove_dir_all(node.data_dir()).expect("a data directory");
        node.options.variables.extend(settings.clone().map(|(name, value)| (name, value.into())));
    }
    restart_all(&mut nodes);
    follow(restore, &nodes, folder.path());
    follow(repeat, &nodes, folder.path());
    for (index, options) in usual.into_iter().enumerate() {
        nodes[index].stop();
        nodes[index].options = options;
        nodes[index].restart();
        follow(after_restart, &nodes, folder.path());
    }

    let is_waiting = |it: &JoinHandle<Json>| !it.is_finished();
    assert!(listeners.iter().all(is_waiting), "a listener was told of a change");
    wait_for_listeners(&nodes);
    set(&nodes[0], "version: 3");
    for listener in listeners {
        assert_eq!(listener.join().expect("no panic"), "version: 3");
    }
}
