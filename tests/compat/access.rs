//! Access keys, with third-party clients.

use rollcall_tests::access::{add_key, run_access, run_access_ok};
use rollcall_tests::{ClientKind, Options, Rollcall, SimClient, eventually, http};

/// The clients that accept a user name and a password.
const WITH_PASSWORD: [ClientKind; 5] = [
    ClientKind::Nacos("3.2.1"),
    ClientKind::Nacos("1.4.8"),
    ClientKind::NacosPython,
    ClientKind::NacosGo,
    ClientKind::NacosNode,
];

/// Starts a client with an access key.
fn client(kind: ClientKind, node: &Rollcall, name: &str, secret: &str) -> SimClient {
    let shown = [("ACCESS_KEY", name), ("SECRET_KEY", secret)];
    let mut client =
        SimClient::start_with_env(kind, shown.map(|(key, value)| (key.into(), value.into())));
    let endpoint = match kind.is_nacos() {
        true => node.nacos(),
        false => node.addresses.session,
    };
    client.connect(endpoint, "DEFAULT_ZONE", None);
    client
}

fn clients_publish_and_subscribe_as_their_keys_allow(cores: usize) {
    let node = Rollcall::with(Options::cores(cores).with_nacos());
    let mut stranger = SimClient::connected_to(ClientKind::Java("6.5.6"), &node);
    stranger.subscribe("sees", "orders", "dataCenter");

    eventually("the anonymous client connects", || node.metric("rollcall_connections") == 1);

    // The first key would lock out anonymous clients, so the command refuses to do that by
    // accident.
    let refused = run_access(&node, &["add-key", "orders", "--publish", "orders*"]);
    let why = String::from_utf8_lossy(&refused.stderr);
    assert!(!refused.status.success() && why.contains("anonymous"), "{why}");
    add_key(&node, "anonymous", &["--subscribe", "*"]);
    let secret = add_key(&node, "orders", &["--publish", "orders*"]);

    let mut provider = client(ClientKind::Java("5.4.2"), &node, "orders", &secret);
    provider.publish("serves", "orders", &["10.0.0.1:80".into()]);
    stranger.lists_until_strings("sees", &["10.0.0.1:80"]);
    stranger.publish("pretends", "orders", &["10.0.0.66:80".into()]);
    eventually("the anonymous client is refused", || {
        node.metric("rollcall_registrations_denied_total") > 0
    });
    let denied = node.metric("rollcall_registrations_denied_total");
    provider.publish("oversteps", "shop", &["10.0.0.1:81".into()]);
    eventually("the provider is refused", || {
        node.metric("rollcall_registrations_denied_total") > denied
    });

    let mut of_nacos = Vec::new();
    let mut all = vec!["10.0.0.1:80".to_owned()];
    for (number, kind) in (2..).zip(WITH_PASSWORD) {
        let mut client = client(kind, &node, "orders", &secret);
        client.publish("serves", "orders", &[format!("10.0.0.{number}:80").into()]);
        all.push(format!("10.0.0.{number}:80"));
        of_nacos.push(client);
    }
    stranger.lists_until_strings("sees", &all);
    let instance = "/nacos/v1/ns/instance?serviceName=orders&ip=10.0.0.66&port=80";
    assert_eq!(http::request(node.nacos(), "POST", instance, None).status, 403);
    assert_eq!(
        http::request(node.nacos(), "POST", &format!("{instance}&rollcall.who=orders"), None)
            .status,
        403
    );

    run_access_ok(&node, &["remove-key", "orders"]);
    stranger.lists_until("sees", |seen| seen.strings().is_empty());
}
on_one_and_two_cores!(clients_publish_and_subscribe_as_their_keys_allow);
