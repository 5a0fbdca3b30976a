//! Users and roles, as `rollcall access` manages them.

mod lockouts;
pub(super) mod operator;

use rollcall_tests::access::{Key, add_key, run_access, run_access_ok};
use rollcall_tests::cluster::concurrently;
use rollcall_tests::{Cli, Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

use super::{ALL, grpc_client, listed, send};

fn access(node: &Rollcall, line: &str) -> Result<String, String> {
    let output = run_access(node, &Vec::from_iter(line.split(' ')));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).expect("text");
    if output.status.success() { Ok(text) } else { Err(text) }
}

#[track_caller]
fn ok(node: &Rollcall, line: &str) -> String {
    access(node, line).expect(line)
}

fn roles(node: &Rollcall) -> Json {
    serde_json::from_str(&run_access_ok(node, &["list-roles"])).expect("JSON")
}

fn may_publish(node: &Rollcall, key: &Key, service: &str) -> bool {
    let reply = send(node, key, "PUT", &format!("/v1/services/{service}/10.0.0.7:80?ttl=60"));
    assert!([200, 401, 403].contains(&reply.status), "{reply:?}");
    reply.status == 200
}

#[test]
fn a_change_of_a_role_names_and_reaches_the_clients_of_other_nodes() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    let observer = Key::add(&nodes[0], "observer", ALL);
    ok(&nodes[0], "add-role shop --permission rw:public:*:naming/cart*");
    let ann = Key::add_user(&nodes[1], "ann", &["--role", "shop"]);
    eventually("the user has its role", || roles(&nodes[2])[0]["members"] == json!(["ann"]));
    let mut client = grpc_client(&nodes[2], &ann);
    client.register("cart", &json!({"ip": "10.0.0.1", "port": 80}));
    eventually("the instance is listed", || listed(&nodes[0], &observer, "cart").len() == 1);

    let dry_run = ok(&nodes[0], "unbind ann shop --dry-run");
    assert!(dry_run.contains("would cut off 1 client") && dry_run.contains("key ann"), "{dry_run}");
    assert_eq!(listed(&nodes[0], &observer, "cart").len(), 1);
    let narrowed = ok(&nodes[0], "add-role shop --permission r:public:*:*");

    assert!(narrowed.contains("cuts off 1 client"), "{narrowed}");
    assert!(narrowed.contains("key ann had the permission to publish cart*"), "{narrowed}");
    eventually("the instance is removed", || listed(&nodes[0], &observer, "cart").is_empty());
}

#[test]
fn bindings_from_three_nodes_at_once_are_all_stored() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all();
    let names = Vec::from_iter((0..9).map(|number| format!("app-{number}")));
    names.iter().for_each(|name| drop(add_key(&nodes[0], name, &[])));
    ok(&nodes[0], "add-role shop");

    concurrently(nodes.iter().cycle().zip(&names), |(node, name)| {
        ok(node, &format!("bind {name} shop"))
    });

    eventually("all are members", || roles(&nodes[0])[0]["members"] == json!(names));
}

#[test]
fn add_key_keeps_the_roles_of_a_key_but_a_removed_key_leaves_none_behind() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    add_key(&node, "other", &[]);
    ok(&node, "add-role shop --publish cart");
    let key = Key::add(&node, "app", &[]);
    ok(&node, "bind app shop");

    add_key(&node, "app", &["--publish", "own"]);
    assert!(may_publish(&node, &key, "cart") && may_publish(&node, &key, "own"));

    ok(&node, "remove-key app");
    let key = Key::add(&node, "app", &[]);
    assert!(!may_publish(&node, &key, "cart"));
}

#[test]
fn the_last_administrator_stays_unless_its_removal_is_confirmed() {
    let node = Rollcall::start(1);
    add_key(&node, "app", &[]);
    ok(&node, "add-role admins --may administer");
    let ann = Key::add_user(&node, "ann", &["--role", "admins"]);
    Cli::line("access add-role made-by-ann").key(Some(&ann)).at(node.addresses.meta).ok();

    for line in [
        "remove-user ann",
        "remove-key ann",
        "unbind ann admins",
        "remove-role admins",
        "add-role admins",
    ] {
        let refusal = access(&node, line).expect_err(line);
        assert!(
            refusal.contains("last administrator") && refusal.contains("--anyway"),
            "{refusal}"
        );
    }
    ok(&node, "unbind ann admins --anyway");
    ok(&node, "bind ann admins");
    assert!(ok(&node, "remove-key ann --anyway").contains("no key is left with the admin role"));
}

#[test]
fn a_reset_ends_the_previous_password_and_its_tokens() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    ok(&node, "add-role shop --subscribe *");
    let ann = Key::add_user(&node, "ann", &["--role", "shop"]);
    let token = ann.log_in(&node).expect("a token");
    let list = format!("/nacos/v1/ns/instance/list?serviceName=cart&accessToken={token}");
    assert_eq!(http::get(node.nacos(), &list).status, 200);

    let path = "/api/access/users/password?name=ann";
    let reply = http::post(node.addresses.meta, path, r#"{"password":"another-password"}"#);

    assert_eq!(reply.json()["success"], true, "{reply:?}");
    assert_eq!(http::get(node.nacos(), &list).status, 403);
    assert_eq!(ann.log_in(&node), None);
    assert!(Key { secret: "another-password".to_owned(), ..ann }.log_in(&node).is_some());
}

#[test]
fn only_an_administrator_can_write_a_role_as_a_stored_value() {
    let node = Rollcall::start(1);
    let key = Key::add(&node, "ops", &["--may", "operate"]);
    let data = json!({"permissions": {"may": "administer"}, "members": ["ops"]}).to_string();
    let value = json!({"dataId": "a", "instanceId": "ROLE", "group": "ACCESS_KEY", "version": 5, "data": data});
    let headers = format!("{}Content-Type: application/json\r\n", key.bearer());

    let reply = http::send(
        node.addresses.meta,
        "POST",
        "/persistentData/put",
        &headers,
        &value.to_string(),
    );

    assert_eq!((reply.status, roles(&node)), (403, json!([])), "{reply:?}");
}

#[test]
fn a_backup_restores_roles_with_their_members() {
    let start = || Rollcall::with(Options::cores(1).with_nacos());
    let (node, fresh) = (start(), start());
    ok(&node, "add-role shop --permission rw:shop:*:* --publish cart");
    let ann = Key::add_user(&node, "ann", &["--role", "shop"]);
    add_key(&node, "other", &[]);
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("backup.json");
    Cli::line("backup").arg(&file).at(node.addresses.meta).ok();

    let dry_run = Cli::line("restore --dry-run").arg(&file).at(fresh.addresses.meta).ok();
    Cli::line("restore").arg(&file).at(fresh.addresses.meta).ok();

    assert!(dry_run.contains("role shop") && dry_run.contains("binds ann"), "{dry_run}");
    assert_eq!(roles(&fresh), roles(&node));
    assert!(may_publish(&fresh, &ann, "cart") && !may_publish(&fresh, &ann, "other"));
}

#[test]
fn a_restored_user_inherits_no_role_of_a_later_user_with_its_name() {
    let node = Rollcall::start(1);
    add_key(&node, "other", &["--may", "administer"]);
    ok(&node, "add-role shop");
    add_key(&node, "ann", &[]);
    ok(&node, "bind ann shop");
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("backup.json");
    Cli::line("backup").arg(&file).at(node.addresses.meta).ok();
    ok(&node, "remove-user ann");
    ok(&node, "add-role admins --may administer");
    Key::add_user(&node, "ann", &["--role", "admins", "--role", "shop"]);

    let restore = |line| Cli::line(line).arg(&file).at(node.addresses.meta).ok();
    let dry_run = restore("restore --revive --anyway --dry-run");
    restore("restore --revive --anyway");

    assert!(dry_run.contains("unbinds ann"), "{dry_run}");
    let members = [0, 1].map(|index| roles(&node)[index]["members"].take());
    assert_eq!(members, [json!([]), json!(["ann"])]);
}

#[test]
fn keys_of_one_role_can_be_removed_at_once() {
    let node = Rollcall::start(1);
    add_key(&node, "other", &[]);
    ok(&node, "add-role shop");
    let names = Vec::from_iter((0..6).map(|number| format!("app-{number}")));
    for name in &names {
        add_key(&node, name, &[]);
        ok(&node, &format!("bind {name} shop"));
    }

    let replies = concurrently(&names, |name| {
        http::post(node.addresses.meta, &format!("/api/access/remove?name={name}"), "").json()
    });

    assert!(replies.iter().all(|it| it["success"] == true), "{replies:?}");
    assert!(!http::get(node.addresses.meta, "/api/operators").body.contains("app-"));
}

#[test]
fn two_administrators_that_are_removed_at_once_leave_one() {
    let node = Rollcall::start(1);
    add_key(&node, "app", &[]);
    for _ in 0..3 {
        let names = ["ann", "bob"];
        names.iter().for_each(|name| drop(add_key(&node, name, &["--may", "administer"])));

        concurrently(names, |name| {
            http::post(node.addresses.meta, &format!("/api/access/users/remove?name={name}"), "")
        });

        assert!(run_access_ok(&node, &["list"]).contains("administer"));
    }
}

#[test]
fn only_a_role_that_may_publish_lets_its_members_take_each_others_instances_offline() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let (app, ann) = (Key::add(&node, "app", ALL), Key::add(&node, "ann", ALL));
    assert!(may_publish(&node, &app, "cart"));
    ok(&node, "add-role shop --subscribe * --publish other");
    ok(&node, "bind app shop");
    ok(&node, "bind ann shop");
    let take_offline = || {
        let headers = format!("{}Content-Type: application/json\r\n", ann.bearer());
        let path = "/v1/services/cart/10.0.0.7:80/override";
        http::send(node.nacos(), "PUT", path, &headers, r#"{"enabled":false}"#).status
    };
    eventually("the instance is listed", || listed(&node, &ann, "cart").len() == 1);
    assert_eq!(take_offline(), 403);

    ok(&node, "add-role shop --publish cart");

    assert_eq!(take_offline(), 200);
    eventually("the instance is offline", || listed(&node, &ann, "cart").is_empty());
}
