//! Chosen passwords, rotation, and the users and tokens of Nacos.

use rollcall_tests::access::{Key, run_access, run_access_ok};
use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value as Json, json};
use tempfile::NamedTempFile;

use super::{ALL, listed, publish, send};

const LIST: &str = "/nacos/v1/ns/instance/list?serviceName=shop";
pub(super) const PASSWORD: &str = "Old@pass 1";
/// Made by libxcrypt.
const HASH: &str = "$2a$04$abcdefghijklmnopqrstuuRCbdbuszg4YM67xsflzenRy8d.UQYNq";
pub(super) const SIGNING_KEY: &str = "dGhlIHNpZ25pbmcga2V5IG9mIHRoZSBOYWNvcyBpbiB0aGVzZSB0ZXN0cw==";
/// For `shop` until 2100, with HS256, HS384 and HS512.
pub(super) const TOKENS: [&str; 3] = [
    "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.3EJiiyaLWJSOd2myxyMt3LWF0Yertb3dJvTLS9tSmGw",
    "eyJhbGciOiJIUzM4NCJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.7VIQBlFxV5-u3ezh4JQwhd1vq5CODgCPRfcvp7bZKFvE3d0YD_GtESXsPtIxh8Dt",
    "eyJhbGciOiJIUzUxMiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ._gmsPPFUuBG-Kdhomj5MQQA9nt0HDJxXyE7PZRKIhJWVNGhrc1XBVOsopf8swcIomG33A8iOxQx7C9VvZp7kiw",
];
/// Expired, for the key `native`, and signed with another key.
const REFUSED_TOKENS: [&str; 3] = [
    "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjoxNzAwMDAwMDAwfQ.xDeabLa5mo7uroAAEQ1vyhRsdvC1YSFgrgitxpVW0OU",
    "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJuYXRpdmUiLCJleHAiOjQxMDI0NDQ4MDB9.IlD0vzIvPeUQQ6q4jRzKYIhW_YQE_FtJY2Za6ywNAhc",
    "eyJhbGciOiJIUzI1NiJ9.eyJzdWIiOiJzaG9wIiwiZXhwIjo0MTAyNDQ0ODAwfQ.uvddcJpA_frElllLPgnaD3gyoH0ajsx0vc791gx3ev8",
];

pub(super) fn user(name: &str, password: &str) -> Key {
    Key { name: name.to_owned(), secret: password.to_owned() }
}

/// Calls `run` with the path of a file that has this line.
pub(super) fn with_file<T>(line: &str, run: impl FnOnce(&str) -> T) -> T {
    let file = NamedTempFile::new().expect("a temporary file");
    std::fs::write(&file, format!("{line}\n")).expect("a file of ours");
    run(file.path().to_str().expect("text"))
}

pub(super) fn import(node: &Rollcall, name: &str, may: &str) -> Json {
    let body = json!({"name": name, "passwordHash": HASH, "subscribe": ["*"], "may": may});
    let reply = http::post(node.addresses.meta, "/api/access/import", &body.to_string());
    reply.json()["data"]["outcome"].clone()
}

/// Whether HTTP accepts the token. It must not be throttled, and gRPC must agree.
pub(super) fn accepts(node: &Rollcall, token: &str) -> bool {
    let status = http::get(node.nacos(), &format!("{LIST}&accessToken={token}")).status;
    let mut client = NacosGrpcClient::connect(node.nacos_grpc());
    client.token = Some(token.to_owned());
    let is_subscribed = client.subscribe("shop")["resultCode"] == 200;
    assert_eq!(status, if is_subscribed { 200 } else { 403 });
    is_subscribed
}

#[test]
fn a_fleet_logs_in_with_one_password_and_a_guesser_does_not_end_its_tokens() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let shop = user("shop", " ends in a space ");
    let add = |file: &str| {
        run_access_ok(&node, &["add-key", "shop", "--subscribe", "*", "--password-file", file])
    };
    with_file(&shop.secret, add);

    let tokens = std::thread::scope(|scope| {
        let logins = [(); 200].map(|()| scope.spawn(|| shop.log_in(&node)));
        logins.map(|it| it.join().expect("no panic").expect("a token"))
    });

    let again = with_file(&format!("\u{feff}{}\r\n", shop.secret), |file| {
        run_access(&node, &["add-key", "shop", "--subscribe", "*", "--password-file", file])
    });
    assert!(again.status.success(), "{again:?}");
    let guess = |number: usize| send(&node, &user("shop", &number.to_string()), "GET", LIST).status;
    assert_eq!(guess(0), 403);
    assert!((1..40).any(|number| guess(number) == 429));
    assert!(accepts(&node, &tokens[0]));
}

#[test]
fn an_import_can_be_repeated_and_keeps_what_an_operator_changed() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let name = "订单 a:b";
    assert_eq!(import(&node, name, "nothing"), "created");
    let token = user(name, PASSWORD).log_in(&node).expect("a token");

    assert_eq!(import(&node, name, "nothing"), "unchanged");
    assert_eq!(import(&node, name, "read"), "updated");
    Key::add(&node, name, ALL);
    assert_eq!(import(&node, name, "read"), "kept");
    assert_eq!(import(&node, "anonymous", "read"), Json::Null);

    assert!(accepts(&node, &token));
    run_access_ok(&node, &["remove-key", name]);
}

#[test]
fn only_the_backup_of_an_administrator_has_hashes_and_it_restores_them_anywhere() {
    let [node, fresh] = [(); 2].map(|()| Rollcall::with(Options::cores(1).with_nacos()));
    import(&node, "shop", "read");
    let shop = user("shop", PASSWORD);
    let read = |path| http::request_with(node.addresses.meta, "GET", path, &shop.bearer()).body;
    let record =
        read("/persistentData/query?dataInfoId=shop%23@%23DEFAULT_INSTANCE_ID%23@%23ACCESS_KEY");
    let partial = read("/api/operators");
    for text in [&record, &partial] {
        assert!(text.contains("born_ms") && !text.contains(HASH), "{text}");
    }

    for backup in [Cli::line("backup").at(node.addresses.meta).ok(), partial] {
        with_file(&backup, |file| Cli::line("restore").arg(file).at(fresh.addresses.meta).ok());
        assert_eq!(send(&fresh, &shop, "GET", "/v1/services").status, 200);
    }
    assert!(![node.log(), fresh.log()].concat().concat().contains(HASH));
}

#[test]
fn a_rotation_keeps_registrations_during_its_overlap_and_stale_tokens_are_no_guesses() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let old = Key::add(&node, "shop", ALL);
    let mut provider = node.client();
    publish(&mut provider, &old, "shop", "10.0.0.1:80");
    let rotate = |flags: &[&str]| {
        run_access_ok(&node, &[&["rotate-key", "shop", "--overlap"], flags].concat())
    };

    with_file(PASSWORD, |file| rotate(&["1h", "--password-file", file]));
    let keys = [old, user("shop", PASSWORD)];
    let logins = keys.iter().cycle().take(10).filter_map(|key| key.log_in(&node));
    let tokens: Vec<_> = logins.filter(|token| accepts(&node, token)).collect();
    assert_eq!(tokens.len(), 10);
    assert_eq!(listed(&node, &keys[1], "shop"), ["10.0.0.1:80"]);
    let output = rotate(&["0"]);

    assert!(!tokens.iter().any(|token| accepts(&node, token)));
    assert_eq!(keys.map(|key| key.log_in(&node)), [None, None]);
    let new = user("shop", output.split_whitespace().last().expect("a secret"));
    eventually("the provider has ended with its secret", || listed(&node, &new, "shop").is_empty());
}

#[test]
fn every_node_accepts_the_nacos_tokens_of_imported_users_only_while_asked_to() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let first = &nodes[0];
    import(first, "shop", "nothing");
    Key::add(first, "native", ALL);
    let enable = |file: &str| {
        run_access(first, &["accept-nacos-tokens", "--until", "6h", "--key-file", file]).status
    };
    assert!(!with_file("VGhpc0lzTXlDdXN0b21TZWNyZXRLZXkwMTIzNDU2Nzg=", enable).success());
    assert!(!accepts(first, TOKENS[0]));

    assert!(with_file(SIGNING_KEY, enable).success());

    for node in &nodes {
        // This read returns when the node has applied every earlier change.
        let backup = http::get(node.addresses.meta, "/api/operators").body;
        assert!(backup.contains("native") && !backup.contains("until_ms"));
        let bearer = format!("Authorization: Bearer {}\r\n", TOKENS[0]);
        eventually("the token is accepted", || {
            http::request_with(node.nacos(), "GET", LIST, &bearer).status == 200
        });
        assert_eq!(REFUSED_TOKENS.map(|it| accepts(node, it)), [false; 3]);
        assert_eq!(TOKENS.map(|it| accepts(node, it)), [true; 3]);
    }
    run_access_ok(first, &["refuse-nacos-tokens"]);
    assert!(!accepts(first, TOKENS[0]));
    assert!(!first.log().concat().contains(SIGNING_KEY));
}
