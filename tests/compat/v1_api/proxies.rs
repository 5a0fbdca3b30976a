//! Nodes behind nginx and HAProxy: with their default settings, and as trusted proxies.

use std::io::{BufRead, BufReader};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::process::{Child, Command, Stdio};

use rollcall_tests::addresses::free_port;
use rollcall_tests::events::values;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{
    Certificates, Cluster, Options, RawClient, Registration, Rollcall, eventually, http,
};
use tempfile::TempDir;

use super::{SHOP, put};

const TRUSTED: &str = "127.0.0.77";

/// A child process that is killed on drop.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A proxy process and the address at which it listens.
pub(crate) struct Proxy {
    pub(crate) address: SocketAddr,
    _process: Running,
    _directory: TempDir,
}

impl Proxy {
    /// A plain `proxy_pass`. `directives` are added to its location.
    fn nginx(node: SocketAddr, directives: &str) -> Self {
        Self::nginx_with("", &format!("proxy_pass http://{node}; {directives}"))
    }

    /// Sends each request to the console of the next node.
    pub(crate) fn balancing_nginx(nodes: &[Rollcall]) -> Self {
        let servers: Vec<_> =
            nodes.iter().map(|it| format!("server {};", it.addresses.session)).collect();
        let upstream = format!("upstream nodes {{ {} }}", servers.concat());
        Self::nginx_with(&upstream, "proxy_pass http://nodes; proxy_set_header Host $http_host;")
    }

    fn nginx_with(upstream: &str, location: &str) -> Self {
        let address = free_port(Ipv4Addr::LOCALHOST);
        let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
        let paths = kinds.map(|kind| format!("{kind}_temp_path temp;")).concat();
        let config = format!(
            "daemon off; master_process off; pid pid; error_log stderr; events {{}}
             http {{ access_log off; {paths} {upstream}
               server {{ listen {address}; location / {{ {location} }} }} }}"
        );
        let arguments = ["-p", ".", "-e", "stderr", "-c", "config"];
        Self::start("nginx", &arguments, &config, address)
    }

    /// A balancer that sends each request to the next node.
    fn haproxy(nodes: &[Rollcall]) -> Self {
        let address = free_port(Ipv4Addr::LOCALHOST);
        let mut config = format!(
            "listen registry\n mode http\n bind {address}\n balance roundrobin\n maxconn 100\n \
             timeout connect 150s\n timeout client 150s\n timeout server 150s\n"
        );
        for (index, node) in nodes.iter().enumerate() {
            config += &format!(" server n{index} {}\n", node.nacos());
        }
        Self::start("haproxy", &["-db", "-n", "100", "-f", "config"], &config, address)
    }

    /// HAProxy in front of one port. It connects from [`TRUSTED`].
    fn trusted_haproxy(port: SocketAddr, mode: &str, server_options: &str) -> Self {
        let address = free_port(Ipv4Addr::LOCALHOST);
        let config = format!(
            "listen registry\n mode {mode}\n bind {address}\n \
             timeout connect 150s\n timeout client 150s\n timeout server 150s\n \
             server node {port} source {TRUSTED} {server_options}\n"
        );
        Self::start("haproxy", &["-db", "-n", "100", "-f", "config"], &config, address)
    }

    /// Runs `program` in a directory that has `config` in a file of that name.
    pub(crate) fn start(
        program: &str,
        arguments: &[&str],
        config: &str,
        address: SocketAddr,
    ) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        std::fs::write(directory.path().join("config"), config).expect("a file");
        let mut command = Command::new(program);
        // Debian installs both where only root looks for programs.
        let path = std::env::var("PATH").unwrap_or_default() + ":/usr/sbin";
        command.env("PATH", path).current_dir(&directory);
        let process = command.args(arguments).spawn();
        let process = Running(process.unwrap_or_else(|error| panic!("{program}: {error}")));
        eventually("the proxy listens", || TcpStream::connect(address).is_ok());
        Self { address, _process: process, _directory: directory }
    }
}

fn listed(server: SocketAddr) -> Vec<String> {
    let list = http::get(server, SHOP).json();
    values(&list["providers"]).into_iter().map(Into::into).collect()
}

/// Sends a form as a browser does from a page at `origin`. The proxy has the name `ops.example`.
fn submit(proxy: &Proxy, origin: &str, cookie: &str, path: &str, form: &str) -> http::Reply {
    let (port, length) = (proxy.address.port(), form.len());
    let request = format!(
        "POST /console/{path} HTTP/1.1\r\nHost: ops.example:{port}\r\nOrigin: {origin}\r\nCookie: {cookie}\r\n\
         Content-Type: application/x-www-form-urlencoded\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{form}"
    );
    http::exchange(proxy.address, &request)
}

#[test]
fn the_forms_of_the_console_pass_nginx_and_those_of_other_pages_do_not() {
    const SIGN_IN: &str = "secret=nacos:the-password";
    let options = Options::cores(1).set("access.first_password", "the-password");
    let node = Rollcall::with(options.set("admin.host_names", "ops.example"));

    for (directives, namespace) in [
        ("", "id=a&name=a"),
        ("proxy_set_header Host $host;", "id=b&name=b"),
        ("proxy_set_header Host $http_host;", "id=c&name=c"),
        ("proxy_set_header Host $host:$proxy_port; proxy_http_version 1.0;", "id=d&name=d"),
    ] {
        let nginx = Proxy::nginx(node.addresses.session, directives);
        let own = format!("http://ops.example:{}", nginx.address.port());
        let signed_in = submit(&nginx, &own, "a=b", "sign-in", SIGN_IN);
        let cookie = signed_in.header("set-cookie").and_then(|it| it.split(';').next());
        let cookie = cookie.unwrap_or_else(|| panic!("{directives}: {signed_in:?}"));
        let forms = [("namespaces", namespace), ("clients/off", "ips=10.0.0.7"), ("sign-out", "")];

        assert_eq!(submit(&nginx, "http://other.example", "a=b", "sign-in", SIGN_IN).status, 403);
        let prepared = submit(&nginx, "http://ops.example:1", "a=b", "namespaces", "id=prepared");
        assert!(prepared.status != 303 && !prepared.body.contains("prepared"), "{prepared:?}");
        for (path, form) in forms {
            for other in
                ["http://other.example", "http://ops.example:1", "http://ops.example", "null"]
            {
                let reply = submit(&nginx, other, cookie, path, form);
                let is_refused = reply.status == 403 && reply.body.contains("cross-origin form");
                assert!(is_refused, "{directives} {other} {path}: {reply:?}");
            }
            let reply = submit(&nginx, &own, cookie, path, form);
            assert_eq!(reply.status, 303, "{directives} {path}: {reply:?}");
        }
    }
}

#[test]
fn events_pass_nginx_as_they_happen() {
    let node = Rollcall::with(Options::cores(2));
    let nginx = Proxy::nginx(node.addresses.session, "");
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--no-buffer", "--max-time", "150"]);
    curl.args(["--header", "Accept: text/event-stream"]);
    curl.arg(format!("{}{SHOP}", nginx.address));
    let mut curl = Running(curl.stdout(Stdio::piped()).spawn().expect("curl runs"));
    let output = BufReader::new(curl.0.stdout.take().expect("piped"));
    let mut lines = output.lines().map(|line| line.expect("text"));

    assert!(lines.any(|line| line == "event: list"));
    assert_eq!(put(nginx.address, "10.0.0.1:80", "ttl=600").status, 200);
    assert!(lines.any(|line| line.contains("10.0.0.1:80")));
}

#[test]
fn a_long_poll_waits_with_the_tag_that_nginx_made_weak() {
    let node = Rollcall::with(Options::cores(2));
    let compress = "proxy_set_header Accept-Encoding \"\"; gzip on; gzip_types application/json;";
    let nginx = Proxy::nginx(node.addresses.session, compress);
    let get = |wait: u32, headers: &str| {
        http::request_with(nginx.address, "GET", &format!("{SHOP}?wait={wait}"), headers)
    };
    assert_eq!(put(nginx.address, "10.0.0.1:80", "ttl=600").status, 200);
    eventually("the instance is listed", || !listed(nginx.address).is_empty());

    let packed = get(0, "Accept-Encoding: gzip\r\n");
    let tag = packed.header("etag").expect("an entity tag");
    assert!(tag.starts_with("W/"), "{packed:?}");
    let known = format!("If-None-Match: {tag}\r\n");
    assert_eq!(get(1, &known).status, 304);

    let next = std::thread::scope(|scope| {
        let waiting = scope.spawn(|| get(50, &known));
        assert_eq!(put(nginx.address, "10.0.0.2:80", "ttl=600").status, 200);
        waiting.join().expect("a response").json()
    });
    assert_eq!(values(&next["providers"]), ["10.0.0.1:80", "10.0.0.2:80"]);
}

#[test]
fn each_request_of_a_provider_may_reach_another_node_behind_haproxy() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let haproxy = Proxy::haproxy(&nodes);
    // A cluster that has just formed may ask a client to retry.
    let succeed = |method: &str, path: &str, body: &str, expected: &str| {
        eventually(path, || {
            let reply = http::send(haproxy.address, method, path, "", body);
            reply.status == 200 && reply.body.contains(expected)
        });
    };
    let lists_only = |expected: &[&str]| nodes.iter().all(|it| listed(it.nacos()) == expected);
    let provider = format!("{SHOP}/a?ttl=600");

    for value in ["first", "second", "third"] {
        succeed("PUT", &provider, value, "true");
    }
    eventually("one registration has the last value", || lists_only(&["third"]));
    assert_eq!(http::request(haproxy.address, "DELETE", &provider, None).status, 200);
    eventually("the instance is gone", || lists_only(&[]));

    let instance =
        "serviceName=shop&ip=10.0.0.1&port=80&metadata=preserved.ip.delete.timeout=600000";
    succeed("POST", "/nacos/v1/ns/instance", instance, "ok");
    for _ in &nodes {
        let beat = http::send(haproxy.address, "PUT", "/nacos/v1/ns/instance/beat", "", instance);
        assert_eq!(beat.json()["code"], 10_200, "{beat:?}");
    }
    succeed("DELETE", "/nacos/v1/ns/instance", instance, "ok");
    eventually("the instance is gone", || lists_only(&[]));
}

#[test]
fn trusted_proxies_name_the_client_on_every_port() {
    let certificates = Certificates::new();
    let options = Options::cores(2)
        .with_nacos()
        .set("access.trusted_proxies", TRUSTED)
        .set("access.open", "bolt,nacos");
    let node = Rollcall::with(certificates.with_client_tls(options));
    let identity = certificates.file("haproxy.pem");
    let parts = ["client.pem", "client.key"]
        .map(|it| std::fs::read(certificates.file(it)).expect("a file"));
    std::fs::write(&identity, parts.concat()).expect("a file");
    let over_tls =
        format!("send-proxy-v2 proxy-v2-options crc32c ssl verify none crt {}", identity.display());
    let mut services = (0..).map(|number| format!("s{number}"));
    let mut check = |proxy: Proxy, register: fn(SocketAddr, &str)| {
        let service = services.next().expect("a name");
        register(proxy.address, &service);
        let path = format!("/api/history?service={service}");
        let client =
            || http::get(node.addresses.session, &path).json()["entries"][0]["client"].clone();
        eventually("the history has the change", || client().is_string());
        assert_eq!(
            client().as_str().and_then(|it| it.split(':').next()),
            Some("127.0.0.1"),
            "{service}"
        );
    };

    for options in ["send-proxy", "send-proxy-v2", &over_tls] {
        let haproxy = |port| Proxy::trusted_haproxy(port, "tcp", options);
        check(haproxy(node.addresses.bolt), register_by_bolt);
        check(haproxy(node.nacos_grpc()), register_by_grpc);
        check(haproxy(node.nacos()), register_by_http);
        check(haproxy(node.addresses.session), register_by_http);
    }
    check(Proxy::trusted_haproxy(node.nacos(), "tcp", "send-proxy"), register_by_grpc);
    let forwarding =
        |port, options| Proxy::trusted_haproxy(port, "http\n option forwardfor", options);
    check(forwarding(node.nacos(), ""), register_by_http);
    let directives = format!(
        "proxy_bind {TRUSTED}; proxy_set_header X-Forwarded-For $proxy_add_x_forwarded_for;"
    );
    check(Proxy::nginx(node.nacos(), &directives), register_by_http);

    // In this mode HAProxy may put a call on a second connection, so the client only opens its stream.
    let haproxy = forwarding(node.nacos_grpc(), "proto h2");
    let listed =
        || node.addresses.connections("").into_iter().find(|it| it["clientVersion"] == "raw");
    eventually("the other clients have left", || listed().is_none());
    let _client = NacosGrpcClient::connect(haproxy.address);
    eventually("the client is listed", || listed().is_some());
    let address = listed().expect("a client")["address"].to_string();
    assert!(address.contains("127.0.0.1:"), "{address}");
}

/// The client claims another address, which must not count.
fn register_by_http(server: SocketAddr, service: &str) {
    let path = format!("/v1/services/{service}/a.invalid:80");
    let reply = http::request_with(server, "PUT", &path, "X-Forwarded-For: 192.0.2.9\r\n");
    assert_eq!(reply.status, 200, "{reply:?}");
}

fn register_by_grpc(server: SocketAddr, service: &str) {
    let instance = serde_json::json!({"ip": "a.invalid", "port": 80});
    let response = NacosGrpcClient::connect(server).register(service, &instance);
    assert_eq!(response["resultCode"], 200, "{service}: {response}");
}

fn register_by_bolt(server: SocketAddr, service: &str) {
    let publisher = Registration::new(service, "a").publish(Some(&["a.invalid:80".into()]));
    RawClient::connect(server).register_ok(&publisher);
}
