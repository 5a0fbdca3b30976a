//! Access keys and the permissions that they give clients and operators.

mod config_rights;
mod console_users;
mod first_user;
mod logins;
mod nacos_users;
mod ownership;
mod passwords;
mod recovery;
mod requirements;
mod revocation;
mod roles;
mod throttling;

use rollcall_tests::access::{Key, add_key};
use rollcall_tests::events::values;
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Options, RawClient, Registration, Rollcall, eventually, http};

/// The flags of a key that may publish and subscribe to everything.
const ALL: &[&str] = &["--publish", "*", "--subscribe", "*"];

/// Sends a request with a key to the clients' HTTP port.
fn send(node: &Rollcall, key: &Key, method: &str, path: &str) -> http::Reply {
    http::request_with(node.nacos(), method, path, &key.bearer())
}

/// The sorted providers of a service.
fn listed(node: &Rollcall, key: &Key, service: &str) -> Vec<String> {
    loop {
        let reply = send(node, key, "GET", &format!("/v1/services/{service}"));
        if reply.status != 503 {
            let list = reply.json();
            return values(&list["providers"]).into_iter().map(str::to_owned).collect();
        }
    }
}

/// Publishes over Bolt, with the registration id `p`.
fn publish(client: &mut RawClient, key: &Key, service: &str, address: &str) {
    let registration = Registration::new(service, "p").signed(key);
    client.register_ok(&registration.publish(Some(&[address.into()])));
}

fn grpc_client(node: &Rollcall, key: &Key) -> NacosGrpcClient {
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.token = key.log_in(node);
    client
}

#[test]
fn an_anonymous_client_can_reregister_an_address_that_a_key_also_registered() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    add_key(&node, "anonymous", &["--publish", "*"]);
    let secret = add_key(&node, "orders", &["--publish", "orders"]);
    let register = |service: &str, shown: &str| {
        let path = format!("/nacos/v1/ns/instance?serviceName={service}&ip=10.0.0.1&port=80");
        http::request(node.nacos(), "POST", &format!("{path}{shown}"), None).status
    };
    eventually("the keys apply", || register("shop", "") == 200);

    let shown = format!("&username=orders&password={secret}");
    assert_eq!(register("shop", &shown), 200);

    assert_eq!(register("shop", ""), 200);
}

#[test]
fn admin_commands_need_the_token_or_a_key_with_an_admin_role() {
    let options = Options::cores(1).set("admin.token", "the-first-of-all-tokens");
    let node = Rollcall::with(options);
    let ask = |path: &str, shown: &str| {
        let authorization = format!("Authorization: Bearer {shown}\r\n");
        http::request_with(node.addresses.meta, "POST", path, &authorization)
    };
    let read = |path| http::get(node.addresses.meta, path).status;
    let add = "/api/access/add?name=chief&may=administer";
    assert_eq!((ask(add, "guess").status, read("/api/access")), (401, 200));
    let secret = ask(add, "the-first-of-all-tokens").json()["data"]["secretKey"].take();
    let secret = secret.as_str().expect("a secret").to_owned();
    let by_key = format!("chief:{secret}");

    let made = ask("/api/access/add?name=clerk&publish=*", &by_key).json();
    let clerk = made["data"]["secretKey"].as_str().expect("a secret");

    // If clients need a key, reading their data needs one too. Probes and metrics scrapers need
    // none.
    assert_eq!(["/api/access", "/livez", "/metrics"].map(read), [401, 200, 200]);

    // A key that may only publish cannot run admin commands, and a key name with another key's
    // secret is rejected.
    for (wrong, status) in [
        (format!("clerk:{clerk}"), 403),
        (format!("chief:{clerk}"), 401),
        ("chief:".to_owned(), 401),
    ] {
        assert_eq!(ask(add, &wrong).status, status, "{wrong}");
    }
    // Changing a key's permissions keeps its secret.
    assert_eq!(ask(add, &by_key).json()["data"]["secretKey"], secret);
    assert_eq!(ask("/api/access/remove?name=chief&anyway=true", &by_key).status, 200);
    assert_eq!(ask(add, &by_key).status, 401);
}
