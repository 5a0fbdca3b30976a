//! The user that nodes create from their configuration, and the warning while logins are only asked for.

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::cluster::form;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};

use super::passwords::{user, with_file};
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

    run_access_ok(&node, &["remove-key", "nacos"]);
    node.stop();
    node.restart();
    assert_eq!(first.log_in(&node), None);
    assert_eq!(http::request(node.nacos(), "POST", WRITE, None).status, 403);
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
