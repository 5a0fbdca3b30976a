//! The user that nodes create from their configuration, and the warning while logins are only asked for.

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::cluster::form;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};

use super::passwords::{self, import, user, with_file};
use super::send;

const PASSWORD: &str = "the-first-password";
const WRITE: &str = "/nacos/v1/cs/configs?dataId=a&group=G&content=1";

fn assert_only_the_user_has_access(node: &Rollcall, key: &Key) {
    let token = key.log_in(node).expect("a ready node has the user");
    let write = |path: &str| http::request(node.nacos(), "POST", path, None).status;
    assert_eq!([write(WRITE), write(&format!("{WRITE}&accessToken={token}"))], [403, 200]);
    assert_eq!(send(node, key, "PUT", "/v1/services/shop/10.0.0.7:80?ttl=60").status, 200);
    let console = node.addresses.session;
    let headers =
        format!("Origin: http://{console}\r\nContent-Type: application/x-www-form-urlencoded\r\n");
    let form = format!("secret={}:{}", key.name, key.secret);
    let reply = http::send(console, "POST", "/console/sign-in", &headers, &form);
    assert!(reply.header("set-cookie").is_some(), "{reply:?}");
    assert!(!node.log().concat().contains(&key.secret));
}

#[test]
fn a_node_creates_the_first_user_once() {
    let options = Options::cores(1).with_nacos().set("access.open", "bolt,nacos");
    let mut node = Rollcall::with(options.set("access.first_password", PASSWORD));
    let (first, rotated) = (user("nacos", PASSWORD), user("nacos", "another"));
    assert_only_the_user_has_access(&node, &first);

    with_file(&rotated.secret, |file| {
        run_access_ok(&node, &["rotate-key", "nacos", "--overlap=0", "--password-file", file])
    });
    node.stop();
    node.restart();
    assert!(first.log_in(&node).is_none() && rotated.log_in(&node).is_some());

    run_access_ok(&node, &["remove-key", "nacos", "--anyway"]);
    node.stop();
    node.restart();
    assert_eq!(first.log_in(&node), None);
    assert_eq!(http::request(node.nacos(), "POST", WRITE, None).status, 403);
}

#[test]
fn an_administrator_of_nacos_is_imported_beside_a_first_user_with_its_name() {
    let options = Options::cores(1).with_nacos().set("access.first_user", "shop");
    let node = Rollcall::with(options.set("access.first_password", PASSWORD));
    let users = [user("shop", PASSWORD), user("shop", passwords::PASSWORD)];
    assert_eq!(import(&node, "shop", "nothing"), "kept");

    let outcomes = ["operate", "operate"].map(|role| import(&node, "shop", role));

    assert_eq!(outcomes, ["updated", "unchanged"]);
    for key in &users {
        assert_only_the_user_has_access(&node, key);
    }
    with_file(passwords::SIGNING_KEY, |file| {
        let accept = Cli::line("access accept-nacos-tokens --until 1h --key-file").arg(file);
        accept.key(Some(&users[0])).at(node.addresses.meta).ok()
    });
    assert!(passwords::accepts(&node, passwords::TOKENS[0]));
    run_access_ok(&node, &["rotate-key", "shop", "--overlap=0"]);
    assert_eq!(users.map(|it| it.log_in(&node)), [None, None]);
}

#[test]
fn the_first_user_outlasts_an_administrator_that_nacos_demotes_or_removes() {
    let options = Options::cores(1).with_nacos().set("access.first_user", "shop");
    let node = Rollcall::with(options.set("access.first_password", PASSWORD));
    let (own, imported) = (user("shop", PASSWORD), user("shop", passwords::PASSWORD));
    with_file(passwords::SIGNING_KEY, |file| {
        run_access_ok(&node, &["accept-nacos-tokens", "--until=1h", "--key-file", file])
    });
    let own_token = own.log_in(&node).expect("the first user");
    let remove = || {
        let body = r#"{"name":"shop","removed":true}"#;
        http::post(node.addresses.meta, "/api/access/import", body).json()["data"]["outcome"].take()
    };

    for is_removed in [false, true] {
        assert_eq!(import(&node, "shop", "operate"), "updated");
        let token = imported.log_in(&node).expect("a shared key");
        let accepted =
            || [&*own_token, &*token, passwords::TOKENS[0]].map(|it| passwords::accepts(&node, it));
        assert_eq!(accepted(), [true; 3]);

        let outcome = if is_removed { remove() } else { import(&node, "shop", "nothing") };

        assert_eq!(outcome, "unshared");
        assert_eq!(accepted(), [true, false, false]);
        assert_eq!(imported.log_in(&node), None);
        assert_eq!(remove(), "kept");
        assert_only_the_user_has_access(&node, &own);
    }
}

#[test]
fn a_restore_names_the_first_user_that_an_empty_disk_has_brought_back() {
    let start = || Rollcall::with(Options::cores(1).set("access.first_password", PASSWORD));
    let (lost, node) = (start(), start());
    Key::add(&lost, "orders", &[]);
    run_access_ok(&lost, &["remove-key", "nacos", "--anyway"]);
    let backup = Cli::line("backup").at(lost.addresses.meta).ok();
    Key::add(&node, "later", &[]);
    let named = |keys| format!("stay valid: key nacos (the first user), {keys};");
    let without_keys = r#"{"values":[],"clientsOff":[]}"#;

    for (backup, keys) in [(&*backup, "key later"), (without_keys, "key later, key orders")] {
        for line in ["restore --dry-run", "restore"] {
            let run = |file: &str| Cli::line(line).arg(file).at(node.addresses.meta).output();
            let output = with_file(backup, run);
            let warnings = String::from_utf8_lossy(&output.stderr);

            assert!(output.status.success(), "{output:?}");
            assert_eq!(warnings.matches(&named(keys)).count(), 1, "{line}: {warnings}");
        }
        for path in ["/api/operators/preview", "/api/operators"] {
            let warnings = http::post(node.addresses.meta, path, backup).json()["warnings"].take();

            assert!(warnings[0].to_string().contains(&named(keys)), "{path}: {warnings}");
        }
    }
}

#[test]
fn the_nodes_of_a_cluster_agree_on_the_first_user() {
    let cluster = Cluster::new().set("access.first_user", "admin");
    let cluster = cluster.set("access.first_password", PASSWORD);

    for node in &cluster.start_all_with_nacos() {
        assert_only_the_user_has_access(node, &user("admin", PASSWORD));
    }
}

#[test]
fn a_session_node_creates_the_first_user_from_a_file() {
    let cluster = Cluster::of(1);
    let tier = |role| cluster.non_meta_options(role).set("node.roles", role);

    let nodes = with_file(PASSWORD, |file| {
        let session = tier("session").with_nacos().set("access.first_password_file", file);
        form([cluster.options(0).set("node.roles", "meta"), tier("data"), session], Rollcall::with)
    });

    assert_only_the_user_has_access(&nodes[2], &user("nacos", PASSWORD));
}

#[test]
fn a_node_warns_while_logins_are_asked_for_and_no_request_creates_a_user() {
    let warning = "NACOS_AUTH_ENABLE asks for logins, but the client ports are open";
    let node = Rollcall::with(Options::cores(1).with_nacos().variable("NACOS_AUTH_ENABLE", true));
    let shown = || {
        let status = Cli::line("status").at(node.addresses.meta).ok();
        [status, http::get(node.addresses.session, "/console").body].map(|it| it.contains(warning))
    };

    for path in ["/v3/auth/user/admin", "/nacos/v3/auth/user/admin", "/nacos/v1/auth/users/admin"] {
        let reply = http::post_form(node.nacos(), path, "password=chosen");
        assert!(reply.status == 403 && reply.body.contains("first_password"), "{reply:?}");
    }

    for line in [warning, "NACOS_AUTH_ENABLE of the Nacos image is ignored"] {
        eventually(line, || node.log().concat().contains(line));
    }
    assert_eq!(shown(), [true; 2]);
    Key::add(&node, "anonymous", &["--read-config=*"]);
    Key::add(&node, "orders", &[]);
    assert_eq!(shown(), [true; 2]);
    run_access_ok(&node, &["remove-key", "anonymous"]);
    assert_eq!(shown(), [false; 2]);
}
