//! The HTTP/2 server against h2spec, the conformance suite for RFC 7540 and RFC 7541, and behind
//! proxies.

use std::net::{Ipv4Addr, SocketAddr};

use rollcall_tests::addresses::free_port;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Rollcall, drivers};
use serde_json::json;

use crate::v1_api::proxies::Proxy;

/// The number of cases, including the one that only strict mode runs.
const CASES: usize = 146;

/// Runs all cases with requests for `path`. Returns the names of those that fail or are skipped.
fn failures(server: SocketAddr, path: &str) -> Vec<String> {
    let (host, port) = (server.ip().to_string(), server.port().to_string());
    let mut h2spec = drivers::h2spec();
    // A case that passes never waits for the timeout.
    h2spec.args(["--strict", "--timeout", "60", "--host", &host, "--port", &port, "--path", path]);
    let output = h2spec.output().expect("h2spec runs");
    let report = String::from_utf8_lossy(&output.stdout);
    println!("{report}");
    let (cases, _) = report.split_once("Failures:").unwrap_or((&report, ""));
    let failed = cases.lines().filter_map(|line| line.split_once("× "));
    let failed: Vec<_> = failed.map(|(_, name)| name.trim().to_owned()).collect();
    let (passed, failures) = (CASES - failed.len(), failed.len());
    assert!(
        report.contains(&format!("{CASES} tests, {passed} passed, 0 skipped, {failures} failed"))
    );
    failed
}

#[test]
fn the_grpc_port_passes_every_case_of_h2spec() {
    let node = Rollcall::with(Options::cores(1).with_nacos());

    for path in ["/", "/Request/request"] {
        assert_eq!(failures(node.nacos_grpc(), path), [""; 0], "{path}");
    }
}

#[test]
fn the_http_port_passes_every_case_of_h2spec_that_starts_with_the_preface() {
    let node = Rollcall::with(Options::cores(2).with_nacos());

    let mut failed = failures(node.nacos(), "/");

    // This port takes anything but the preface for HTTP/1.1, and answers 400 before it closes.
    // h2spec reads that as a truncated frame, unless a reset overtakes it.
    failed.retain(|name| name != "2: Sends invalid connection preface");
    assert_eq!(failed, [""; 0]);
}

#[test]
fn clients_register_and_receive_pushes_behind_haproxy() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let (address, server) = (free_port(Ipv4Addr::LOCALHOST), node.nacos_grpc());
    let config = format!(
        "listen grpc\n mode tcp\n bind {address}\n server node {server}\n \
         timeout connect 150s\n timeout client 150s\n timeout server 150s\n"
    );
    let arguments = ["-db", "-n", "100", "-f", "config"];
    let haproxy = Proxy::start("haproxy", &arguments, &config, address);
    let [mut provider, mut consumer] = [haproxy.address; 2].map(NacosGrpcClient::connect);
    assert_eq!(consumer.subscribe("shop")["resultCode"], 200);
    let wait_for = |instances: usize| {
        let mut pushes = std::iter::from_fn(|| consumer.next_push());
        assert!(pushes.any(|list| list["hosts"].as_array().map(Vec::len) == Some(instances)));
    };

    let response = provider.register("shop", &json!({"ip": "10.0.0.1", "port": 80}));

    assert_eq!(response["resultCode"], 200, "{response}");
    wait_for(1);
    provider.deregister("shop", &json!({"ip": "10.0.0.1", "port": 80}));
    wait_for(0);
}

#[test]
fn a_registration_fails_clearly_behind_nginx_which_gives_each_call_its_own_connection() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let (address, server) = (free_port(Ipv4Addr::LOCALHOST), node.nacos_grpc());
    let kinds = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = kinds.map(|kind| format!("{kind}_temp_path temp;")).concat();
    let config = format!(
        "daemon off; master_process off; pid pid; error_log stderr; events {{}}
         http {{ access_log off; {paths}
           server {{ listen {address} http2; location / {{ grpc_pass grpc://{server}; }} }} }}"
    );
    let arguments = ["-p", ".", "-e", "stderr", "-c", "config"];
    let nginx = Proxy::start("nginx", &arguments, &config, address);
    let mut client = NacosGrpcClient::connect(nginx.address);

    let response = client.register("shop", &json!({"ip": "10.0.0.1", "port": 80}));

    assert_eq!(response["errorCode"], 301, "{response}");
}
