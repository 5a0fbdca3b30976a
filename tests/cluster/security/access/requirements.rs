//! A demand for TLS, keys or a known host name holds on every port that offers the same operation.

use rollcall_tests::access::Key;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Certificates, Options, Registration, Rollcall, eventually, http};
use serde_json::json;

use super::{ALL, grpc_client, publish, send};

/// Makes a request count as one from another host.
const REMOTE: &str = "X-Forwarded-For: 10.0.0.9\r\n";

#[test]
fn if_clients_need_tls_no_other_port_serves_their_data_in_plaintext() {
    let certificates = Certificates::new();
    for (setting, local_status) in [("tls.nacos", 403), ("tls.http", 403), ("tls.bolt", 200)] {
        let options = Options::cores(1).with_nacos().set(setting, "require");
        let options = options.set("access.open", "bolt,nacos");
        let node = Rollcall::with(certificates.with_client_tls(options));
        let port = match setting {
            "tls.http" => node.nacos(),
            _ => node.addresses.session,
        };
        let status = |method, path, headers| http::request_with(port, method, path, headers).status;

        for (method, path) in [("PUT", "/v1/services/pay/10.0.0.1:80"), ("GET", "/v1/services")] {
            let statuses = ["", REMOTE].map(|headers| status(method, path, headers));
            assert_eq!(statuses, [local_status, 403], "{setting} {path}");
        }
        if setting != "tls.http" {
            assert_eq!(status("GET", "/digest/getDataInfoIdList", REMOTE), 403);
            assert_eq!(status("GET", "/livez", REMOTE), 200);
        }
    }
}

#[test]
fn a_browser_needs_a_known_host_name_on_every_port_and_a_program_does_not() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    for (port, path) in [
        (node.addresses.session, "/v1/services"),
        (node.nacos(), "/v1/services"),
        (node.nacos(), "/nacos/v1/ns/instance/list?serviceName=shop"),
    ] {
        let status = |(host, agent)| {
            let head = format!("Host: {host}\r\nUser-Agent: {agent}\r\nConnection: close");
            http::exchange(port, &format!("GET {path} HTTP/1.1\r\n{head}\r\n\r\n")).status
        };
        let requests = [
            ("rebound.invalid", "Mozilla/5.0"),
            ("localhost", "Mozilla/5.0"),
            ("registry.invalid", "curl/8.5.0"),
        ];

        assert_eq!(requests.map(status), [421, 200, 200], "{path}");
    }
}

#[test]
fn a_service_list_shows_only_what_the_caller_may_use() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let wide = Key::add(&node, "wide", ALL);
    let narrow = Key::add(&node, "narrow", &["--subscribe", "shop"]);
    let mut client = node.client();
    for service in ["pay", "shop"] {
        publish(&mut client, &wide, service, "10.0.0.1:80");
    }
    let (v1, nacos) = ("/v1/services", "/nacos/v1/ns/service/list?pageNo=1&pageSize=9");
    eventually("both services are listed", || {
        send(&node, &wide, "GET", v1).json() == json!(["pay", "shop"])
    });
    let page = json!({"pageNo": 1, "pageSize": 9});

    assert_eq!(send(&node, &narrow, "GET", v1).json(), json!(["shop"]));
    assert_eq!(send(&node, &narrow, "GET", nacos).json(), json!({"count": 1, "doms": ["shop"]}));
    let by_grpc = grpc_client(&node, &narrow).call("ServiceListRequest", &page);
    assert_eq!(by_grpc["serviceNames"], json!(["shop"]));

    for (port, path) in [(node.addresses.session, v1), (node.nacos(), v1), (node.nacos(), nacos)] {
        let status = http::get(port, path).status;
        assert!([401, 403].contains(&status), "{path}: {status}");
    }
    let keyless = NacosGrpcClient::connect(node.nacos_grpc()).call("ServiceListRequest", &page);
    assert_eq!(keyless["errorCode"], 403);
}

#[test]
fn a_configurator_needs_an_admin_role_to_read_the_access_keys() {
    let node = Rollcall::with(Options::cores(1));
    let client = Key::add(&node, "client", ALL);
    let reader = Key::add(&node, "reader", &["--subscribe", "*", "--may", "read"]);
    let reads = |key| {
        let mut value = Registration::new("reader", "c").signed(key);
        value.group = "ACCESS_KEY".into();
        node.client().register(&value.configure()).success
    };

    assert_eq!([reads(&client), reads(&reader)], [false, true]);
}
