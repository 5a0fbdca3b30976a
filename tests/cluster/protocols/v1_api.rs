//! The `/v1` HTTP API and the shell commands that use it.

use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener};
use std::process::{Command, Stdio};

use rollcall_tests::addresses::own_ip;
use rollcall_tests::events::SseStream;
use rollcall_tests::program::signal;
use rollcall_tests::{Cli, Cluster, Options, Registration, Rollcall, cpu, eventually, http};

const SHOP: &str = "/v1/services/shop";

fn put(node: SocketAddr, provider: &str, more: &str) -> http::Reply {
    http::request(node, "PUT", &format!("{SHOP}/{provider}?{more}"), None)
}

fn http_clients_and_raw_bolt_clients_see_each_other(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).with_nacos());
    let mut bolt = node.client();
    bolt.register_ok(&Registration::new("shop", "s").subscribe("dataCenter"));
    let mut stream = SseStream::subscribe(node.addresses.session, SHOP);
    assert_eq!(stream.next(), [""; 0]);

    assert_eq!(put(node.nacos(), "10.0.0.1:80", "ttl=600").status, 200);

    bolt.list_of(&["10.0.0.1:80"]);
    assert_eq!(stream.next(), ["10.0.0.1:80"]);
    bolt.register_ok(&Registration::new("shop", "p").publish(Some(&["10.0.0.2:80".into()])));
    assert_eq!(stream.next(), ["10.0.0.1:80", "10.0.0.2:80"]);
    let gone = http::request(node.nacos(), "DELETE", &format!("{SHOP}/10.0.0.1:80"), None);
    assert_eq!(gone.status, 200);
    bolt.list_of(&["10.0.0.2:80"]);
}
on_one_and_two_cores!(http_clients_and_raw_bolt_clients_see_each_other);

fn a_provider_is_removed_when_its_ttl_expires(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).with_nacos());
    let mut stream = SseStream::subscribe(node.nacos(), SHOP);
    stream.next();

    assert_eq!(put(node.nacos(), "10.0.0.1:80", "ttl=600").status, 200);
    assert_eq!(stream.next(), ["10.0.0.1:80"]);
    // The short time starts only now, or the arrival and the removal could merge into one push.
    assert_eq!(put(node.nacos(), "10.0.0.1:80", "ttl=1").status, 200);

    assert_eq!(stream.next(), [""; 0]);
    assert_eq!(put(node.nacos(), "10.0.0.1:80", "ttl=0").status, 400);
    assert_eq!(put(node.nacos(), "a/b", "").status, 404);
}
on_one_and_two_cores!(a_provider_is_removed_when_its_ttl_expires);

fn rollcall(node: &Rollcall, words: &[&str]) -> Command {
    Cli::new(words).at(node.nacos()).command()
}

#[test]
fn publish_registers_while_its_command_runs_and_other_commands_show_the_provider() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let mut watch = rollcall(&node, &["subscribe", "shop"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("it runs");
    let said = BufReader::new(watch.stdout.take().expect("piped"));
    let mut said = said.lines().map(|line| line.expect("text"));

    let until_told = "read line; exit 3";
    let mut provide = rollcall(&node, &["publish", "shop", "10.0.0.1:80", "--while", until_told]);
    let mut provide = provide.stdin(Stdio::piped()).spawn().expect("it runs");
    assert_eq!(said.next().as_deref(), Some("+ 10.0.0.1:80"));
    let names = rollcall(&node, &["list"]).output().expect("it runs");
    assert_eq!(String::from_utf8_lossy(&names.stdout), "shop\n");

    let tables = |words: &[&str]| Cli::new(words).at(node.addresses.session).ok();
    let who_does = tables(&["show", "shop"]);
    assert!(who_does.contains("publisher") && who_does.contains("10.0.0.1:80"), "{who_does}");
    assert!(tables(&["clients"]).lines().count() > 1);
    let does_what = tables(&["who", "127.0.0.1"]);
    assert!(does_what.contains("shop (DEFAULT_GROUP)"), "{does_what}");

    drop(provide.stdin.take());
    assert_eq!(provide.wait().expect("it exits").code(), Some(3));
    assert_eq!(said.next().as_deref(), Some("- 10.0.0.1:80"));

    // Without `--while`, the provider stays registered until the command gets a signal.
    let mut provide = rollcall(&node, &["publish", "shop", "10.0.0.2:80"]);
    let mut provide = provide.spawn().expect("it runs");
    assert_eq!(said.next().as_deref(), Some("+ 10.0.0.2:80"));
    signal(provide.id(), "TERM");
    assert_eq!(provide.wait().expect("it exits").code(), Some(0));
    assert_eq!(said.next().as_deref(), Some("- 10.0.0.2:80"));
    watch.kill().expect("it runs");
    watch.wait().expect("it exits");
}

#[test]
fn shell_commands_survive_a_restart_of_their_node() {
    let mut node = Rollcall::with(Options::cores(1).with_nacos());
    let mut watch = rollcall(&node, &["subscribe", "shop"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("it runs");
    let said = BufReader::new(watch.stdout.take().expect("piped"));
    let mut said = said.lines().map(|line| line.expect("text"));
    let mut provide = rollcall(&node, &["publish", "shop", "10.0.0.1:80", "--while", "read line"]);
    let mut provide = provide.stdin(Stdio::piped()).spawn().expect("it runs");
    assert_eq!(said.next().as_deref(), Some("+ 10.0.0.1:80"));

    node.stop();
    provide.stdin.take().expect("piped").write_all(b"end\n").expect("a write");
    assert_eq!(provide.wait().expect("it exits").code(), Some(0));

    node.restart();
    eventually("the node serves", || put(node.nacos(), "10.0.0.2:80", "ttl=600").status == 200);
    assert!(said.any(|line| line == "+ 10.0.0.2:80"));
    watch.kill().expect("it runs");
    watch.wait().expect("it exits");
}

#[test]
fn the_demo_prints_new_providers_and_exits_on_sigint() {
    cpu::claim();
    // The demo uses the default ports.
    let at = own_ip(1).to_string();
    let mut demo = Cli::line("demo --nodes 3 --bind").arg(&at).command();
    demo.env("ROLLCALL__SESSION__HTTP", "127.0.0.1:0");
    demo.env("ROLLCALL_CONFIG", "missing.toml");
    for port in [9603, 8848, 9848, 9614] {
        let other = TcpListener::bind((own_ip(2), port)).expect("a free port");
        other.set_nonblocking(true).expect("a socket of ours");
        let refused = demo.output().expect("it runs");
        let error = String::from_utf8_lossy(&refused.stderr);
        assert!(error.contains(&format!(":{port} is in use")), "{error}");
        assert_eq!(refused.status.code(), Some(1));
        assert!(other.accept().is_err(), "the demo connected to {port}");
    }
    let mut demo = demo.stdout(Stdio::piped()).spawn().expect("it runs");
    let said = BufReader::new(demo.stdout.take().expect("piped"));
    let mut said = said.lines().map(|line| line.expect("text"));

    let token = said.find(|line| line.contains("admin token")).and(said.nth(1));
    let form = format!("secret={}", token.expect("a token").trim());
    let console: SocketAddr = format!("{at}:9603").parse().expect("an address");
    let headers =
        format!("Origin: http://{console}\r\nContent-Type: application/x-www-form-urlencoded\r\n");
    let signed_in = http::send(console, "POST", "/console/sign-in", &headers, &form);
    assert!(signed_in.header("set-cookie").is_some(), "{signed_in:?}");
    let seen = said.find(|line| line.contains("subscribers receive"));
    assert!(seen.is_some_and(|line| line.contains("+ 127.0.0.1:")));
    let entry = Cli::line("config get orders.yaml").at(console).ok();
    assert!(entry.starts_with("timeout-ms: "), "{entry}");
    let instances = Cli::line("instance list com.example.Orders --json").at(console).ok();
    assert!(instances.contains(r#""track":"stable""#), "{instances}");

    signal(demo.id(), "INT");
    assert_eq!(demo.wait().expect("it exits").code(), Some(0));
}

#[test]
fn a_provider_registered_on_one_node_is_streamed_by_another() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let mut stream = SseStream::subscribe(nodes[1].nacos(), SHOP);
    stream.next();

    eventually("the provider is accepted", || {
        put(nodes[0].nacos(), "10.0.0.1:80", "").status == 200
    });

    // A slot that moves may give the empty list a new version first.
    while stream.next().is_empty() {}
    assert_eq!(stream.values, ["10.0.0.1:80"]);
}
