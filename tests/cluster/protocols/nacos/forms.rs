//! The forms in which Nacos accepts a request or a credential, and those that it refuses.

use rollcall_tests::access::Key;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, Rollcall, eventually, http};
use serde_json::json;

use super::client::HttpClient;
use super::node;
use super::raw_grpc::RawGrpc;

const INSTANCE: &str = "/nacos/v1/ns/instance";

#[test]
fn a_registration_is_accepted_in_every_form() {
    let node = node(1);
    let (at, client) = (node.nacos(), HttpClient::new(&node));
    let part = |(name, value)| {
        format!("--B\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let parts = [("serviceName", "shop"), ("ip", "a"), ("port", "1")].map(part);
    let multipart = "Content-Type: multipart/form-data; boundary=B\r\n";

    let replies = [
        http::send(at, "POST", INSTANCE, multipart, &(parts.concat() + "--B--\r\n")),
        client.send("POST", "v1/ns/instance/", "ip=a&port=2"),
        client.send("POST", "/v1//ns/instance", "ip=a&port=3"),
        client.send("POST", "v1/ns/instance", "ip=+a+&port=4&enabled=y&metadata=null"),
    ];

    assert!(replies.iter().all(|it| it.body == "ok"), "{replies:?}");
    eventually("all instances are listed", || client.ports() == [1, 2, 3, 4]);
}

#[test]
fn registrations_that_nacos_refuses_are_refused_unless_the_check_is_off() {
    let lenient = Options::cores(1).with_nacos();
    let lenient = Rollcall::with(lenient.set("nacos.check_names", false));
    let strict = node(1);
    let register = |node: &Rollcall, query: &str| {
        let path = format!("{INSTANCE}?{query}&serviceName=shop&ip=a.invalid&port=80");
        http::request(node.nacos(), "POST", &path, None).status
    };

    for query in [
        "clusterName=a,b",
        "clusterName=a_b&ephemeral=false",
        "namespaceId=a.b",
        "groupName=a/b",
        "serviceName=a+b",
        "serviceName=G@@a@@b",
        "metadata=preserved.heart.beat.interval=20000",
    ] {
        let statuses = [&strict, &lenient].map(|node| register(node, query));
        assert_eq!(statuses, [400, 200], "{query}");
    }
    for query in ["weight=-1", "weight=10001", "serviceName=@@shop"] {
        assert_eq!(register(&strict, query), 400, "{query}");
    }
    let beat = r#"beat={"ip":"a","port":80,"cluster":"a,b"}"#;
    assert_eq!(HttpClient::new(&strict).status("PUT", "instance/beat", beat), 400);
    let instance = json!({"ip": "a", "port": 80, "clusterName": "a,b"});
    let refused = NacosGrpcClient::connect(strict.nacos_grpc()).register("shop", &instance);
    assert_eq!(refused["errorCode"], 400);
    assert_eq!(strict.metric("rollcall_nacos_requests_refused_total"), 12);
}

#[test]
fn the_api_is_served_only_under_its_context_path() {
    for (setting, prefix) in [("/a/b/", "/a/b"), ("/", "")] {
        let options = Options::cores(1).with_nacos();
        let node = Rollcall::with(options.set("nacos.context_path", setting));
        let get = |path: &str| http::get(node.nacos(), path);
        let list = "/v1/ns/instance/list?serviceName=shop";

        assert_eq!(get(&format!("{prefix}{list}")).status, 200);
        assert_eq!(get(&format!("/nacos{list}")).status, 404);
        assert_eq!(get("/v1/services/shop").status, 200);
        assert_eq!(get(&format!("{prefix}/")).status, 200);
        let admin = get(&format!("{prefix}/v2/ns/client/list?a=b"));
        let location = admin.header("location").unwrap_or_default();
        assert!(location.ends_with("/nacos/v2/ns/client/list?a=b"), "{admin:?}");
        assert_eq!(http::get(node.addresses.session, list).status, 404);
    }
}

#[test]
fn a_token_or_a_password_is_accepted_wherever_nacos_accepts_it() {
    let node = node(1);
    let key = Key::add(&node, "shop", &["--publish", "shop", "--subscribe", "shop"]);
    let (at, secret) = (node.nacos(), &*key.secret);
    let password = format!("username=shop&password={secret}");
    let login = http::post_form(at, "/nacos/v1/auth/login", &password);
    let token = login.json()["accessToken"].take();
    let token = token.as_str().expect("a token");
    let bearer = format!("Bearer {token}");
    assert_eq!(login.header("authorization"), Some(&*bearer));
    let list = |query: &str, headers: &str| {
        let path = format!("{INSTANCE}/list?serviceName=shop&{query}");
        http::request_with(at, "GET", &path, headers).status
    };
    let reader = HttpClient::new(&node).with_key(&key);
    let mut clients = Vec::new();

    assert_eq!(list("", ""), 403);
    for (port, fields) in (1..).zip([
        &[("accessToken", token)][..],
        &[("Authorization", &bearer)],
        &[("username", "shop"), ("password", secret)],
    ]) {
        let pair = |(name, value): &(&str, &str)| format!("{name}={}&", value.replace(' ', "+"));
        let line = |(name, value): &(&str, &str)| format!("{name}: {value}\r\n");
        let [query, headers] =
            [fields.iter().map(pair).collect::<String>(), fields.iter().map(line).collect()];
        assert_eq!([list(&query, ""), list("", &headers)], [200; 2], "{query}");
        let mut grpc = RawGrpc::connect(&node);
        grpc.open_stream();
        grpc.register(&[port], fields);
        clients.push(grpc);
    }
    eventually("each gRPC client has registered", || reader.ports() == [1, 2, 3]);
}
