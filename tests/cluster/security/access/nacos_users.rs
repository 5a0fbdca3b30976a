//! The routes of Nacos for users, roles and permissions.

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value, json};

use super::passwords::{self, user, with_file};

const PASSWORD: &str = "the-first-password";
const TOKEN: &str = "the-first-of-all-tokens";
const ADD_USER: &str = "POST v1/auth/users?username=eve&password=chosen";
const READ: &str = "GET v1/cs/configs?dataId=a&group=G&tenant=shop";

/// Sends `METHOD PATH` with these header lines.
fn call(node: &Rollcall, headers: &str, line: &str) -> http::Reply {
    let (method, path) = line.split_once(' ').expect("a method");
    http::request_with(node.nacos(), method, &format!("/nacos/{path}"), headers)
}

fn bearer(token: &str) -> String {
    format!("Authorization: Bearer {token}\r\n")
}

fn logged_in(node: &Rollcall, name: &str, password: &str) -> String {
    bearer(&user(name, password).log_in(node).expect("the right password"))
}

fn with_first_user() -> (Rollcall, String) {
    let node =
        Rollcall::with(Options::cores(1).with_nacos().set("access.first_password", PASSWORD));
    let admin = logged_in(&node, "nacos", PASSWORD);
    (node, admin)
}

#[test]
fn a_script_sets_up_a_team_through_a_different_node_for_each_call() {
    let cluster = Cluster::new().set("access.first_password", PASSWORD);
    let nodes = cluster.start_all_with_nacos();
    let admin = logged_in(&nodes[0], "nacos", PASSWORD);
    let mut turns = nodes.iter().cycle();
    let mut next = || turns.next().expect("a cycle");
    for tenant in ["shop", "payroll"] {
        let write = format!("POST v1/cs/configs?dataId=a&group=G&content=1&tenant={tenant}");
        assert_eq!(call(next(), &admin, &write).status, 200);
    }
    let grant = "permission?role=dev&resource=shop:*:*&action=r";

    for (line, text) in [
        ("v1/auth/users?username=ann&password=a-password-1", "create user ok!"),
        ("v1/auth/roles?username=ann&role=dev", "add role ok!"),
        (&format!("v3/auth/{grant}"), "add permission ok!"),
    ] {
        assert_eq!(call(next(), &admin, &format!("POST {line}")).json()["data"], text);
    }

    let ann = logged_in(next(), "ann", "a-password-1");
    for (line, status) in [(READ, 200), (&READ.replace("shop", "payroll"), 403)] {
        assert_eq!(call(next(), &ann, line).status, status, "{line}");
    }
    let mut get = |path: &str| call(next(), &admin, &format!("GET {path}")).json();
    let page = json!({"totalCount": 2, "pageNumber": 1, "pagesAvailable": 2,
        "pageItems": [{"username": "ann", "password": null}]});
    assert_eq!(get("v1/auth/users?search=accurate&pageNo=1&pageSize=1"), page);
    assert_eq!(
        get("v3/auth/role/list?search=blur&username=*a*")["data"]["pageItems"],
        json!([{"role": "ROLE_ADMIN", "username": "nacos"}, {"role": "dev", "username": "ann"}])
    );
    assert_eq!(
        get("v1/auth/permissions?search=accurate&role=dev")["pageItems"],
        json!([{"role": "dev", "resource": "shop:*:*", "action": "r"}])
    );
    assert_eq!(get("v1/auth/users/search?username=nn"), json!(["ann"]));
    assert_eq!(get(&format!("v3/auth/{grant}"))["data"], true);

    for _ in 0..2 {
        assert_eq!(call(next(), &admin, &format!("DELETE v3/auth/{grant}")).status, 200);
        assert_eq!(call(next(), &ann, READ).status, 403);
    }
    let log = || String::from_iter(nodes.iter().flat_map(Rollcall::log));
    eventually("the audit log has the user", || log().contains("add user"));
    assert!(!log().contains("a-password-1"));
}

#[test]
fn only_an_administrator_manages_users_and_the_first_key_is_not_created_this_way() {
    let options = Options::cores(1).with_nacos().set("admin.token", TOKEN);
    let node = Rollcall::with(options.set("admin.trust_loopback", true));
    let token = bearer(TOKEN);
    assert_eq!(["", &token].map(|it| call(&node, it, ADD_USER).status), [403; 2]);
    let everything = ["--publish=*", "--subscribe=*", "--read-config=*", "--write-config=*"];
    Key::add(&node, "anonymous", &everything);
    let operator = Key::add(&node, "operator", &["--may=operate"]);
    let chief = Key::add(&node, "chief", &["--may=administer"]);

    let from_page = format!("{token}Origin: http://shop.example\r\n");
    assert_eq!(call(&node, &from_page, ADD_USER).status, 403);
    for headers in ["", &operator.bearer()] {
        for line in
            [ADD_USER, "GET v3/auth/user/list", "POST v3/auth/role?role=r&username=operator"]
        {
            assert_eq!(call(&node, headers, line).status, 403, "{headers} {line}");
        }
    }

    // The passwords of the users are no wrong guesses, which would block the address.
    for (number, headers) in [token, chief.bearer()].iter().cycle().take(7).enumerate() {
        let line = format!("POST v1/auth/users?username=u{number}&password=p{number}");
        assert_eq!(call(&node, headers, &line).status, 200);
    }
    let is_admin = |key: &Key| -> Value {
        let form = format!("username={}&password={}", key.name, key.secret);
        http::post_form(node.nacos(), "/nacos/v1/auth/login", &form).json()["globalAdmin"].take()
    };
    assert_eq!([&chief, &operator].map(is_admin), [true, false]);
}

#[test]
fn a_wrong_change_is_refused_with_its_reason() {
    let (node, admin) = with_first_user();
    let bind = "POST v1/auth/roles?username=eve&role=dev";
    assert_eq!([ADD_USER, bind].map(|it| call(&node, &admin, it).status), [200; 2]);

    for (line, reason) in [
        (ADD_USER, "already exist"),
        (bind, "already"),
        ("POST v1/auth/users?username=bob", "password is missing"),
        ("POST v1/auth/roles?username=bob&role=dev", "bob"),
        ("POST v1/auth/roles?username=anonymous&role=dev", "without credentials"),
        ("POST v3/auth/role?username=eve&role=ROLE_ADMIN", "administer"),
        ("DELETE v3/auth/role?role=ROLE_ADMIN", "administer"),
        ("DELETE v1/auth/users?username=nacos", "cannot delete admin"),
        ("POST v1/auth/permissions?role=ops&resource=shop:*:*&action=r", "ops"),
        ("POST v1/auth/permissions?role=dev&resource=(a):*:*&action=r", "only the wildcard"),
    ] {
        let reply = call(&node, &admin, line);
        assert!(reply.status == 400 && reply.body.contains(reason), "{line}: {reply:?}");
    }
}

#[test]
fn a_user_changes_only_its_own_password_and_only_with_the_current_one() {
    let (node, admin) = with_first_user();
    let put = |headers: &str, name: &str| {
        call(&node, headers, &format!("PUT v1/auth/users?username={name}&newPassword=second"))
            .status
    };
    assert_eq!(call(&node, &admin, ADD_USER).status, 200);
    let eve = logged_in(&node, "eve", "chosen");
    assert_eq!([put(&eve, "nacos"), put("", "eve"), put(&eve, "eve")], [403, 403, 200]);
    assert_eq!(put(&eve, "eve"), 403, "the change has ended the token");

    let eve = logged_in(&node, "eve", "second");
    with_file("third", |file| {
        run_access_ok(&node, &["rotate-key", "eve", "--overlap=1h", "--password-file", file])
    });
    assert_eq!(put(&eve, "eve"), 403);
    assert_eq!(put(&Key::add(&node, "program", &[]).bearer(), "program"), 403);

    assert_eq!(passwords::import(&node, "shop", "nothing"), "created");
    with_file(passwords::SIGNING_KEY, |file| {
        run_access_ok(&node, &["accept-nacos-tokens", "--until=1h", "--key-file", file])
    });
    assert!(passwords::accepts(&node, passwords::TOKENS[0]));
    assert_eq!(put(&bearer(passwords::TOKENS[0]), "shop"), 403);
    run_access_ok(&node, &["add-role", "admins", "--may=administer"]);
    run_access_ok(&node, &["bind", "shop", "admins"]);
    assert_eq!(
        call(&node, &bearer(passwords::TOKENS[0]), "DELETE v1/auth/users?username=eve").status,
        403
    );
    assert_eq!(put(&logged_in(&node, "shop", passwords::PASSWORD), "shop"), 200);
    assert_eq!(put(&admin, "eve"), 200);
}

#[test]
fn an_imported_user_that_changes_its_password_still_follows_nacos() {
    let node = Rollcall::with(Options::cores(1).with_nacos());
    let put = |headers: &str| {
        call(&node, headers, "PUT v1/auth/users?username=shop&newPassword=chosen").status
    };
    assert_eq!(passwords::import(&node, "shop", "read"), "created");
    assert_eq!(put(&logged_in(&node, "shop", passwords::PASSWORD)), 200);

    assert_eq!(passwords::import(&node, "shop", "read"), "unchanged");
    assert_eq!(passwords::import(&node, "shop", "nothing"), "updated");
    let own = logged_in(&node, "shop", "chosen");

    // A reset in Nacos replaces that password, and an earlier token cannot undo it.
    let reset = json!({"name": "shop", "passwordHash": format!("$2a$04${}", "e".repeat(53))});
    let reply = http::post(node.addresses.meta, "/api/access/import", &reset.to_string());
    assert_eq!(reply.json()["data"]["outcome"], "updated", "{reply:?}");
    assert_eq!((user("shop", "chosen").log_in(&node), put(&own)), (None, 403));
}

#[test]
fn v3_removes_a_permission_of_the_default_namespace_that_v1_has_added() {
    let (node, admin) = with_first_user();
    run_access_ok(&node, &["add-role", "dev"]);

    for line in [
        "POST v1/auth/permissions?role=dev&resource=:*:*&action=r",
        "DELETE v3/auth/permission?role=dev&resource=public:*:*&action=r",
    ] {
        assert_eq!(call(&node, &admin, line).status, 200, "{line}");
    }

    let roles: Value = serde_json::from_str(&run_access_ok(&node, &["list-roles"])).expect("JSON");
    assert_eq!(roles[0]["permissions"], json!([]));
}

#[test]
fn a_login_in_the_parameters_is_never_taken_for_the_user_to_change() {
    let (node, admin) = with_first_user();
    for line in [
        "POST v1/auth/users?username=ann&password=a-password-1",
        "POST v1/auth/roles?username=ann&role=dev",
    ] {
        assert_eq!(call(&node, &admin, line).status, 200);
    }
    let login = format!("username=nacos&password={PASSWORD}");
    let send = |token: &str, method, path: &str, query: &str, form: &str| {
        let headers = format!("{token}Content-Type: application/x-www-form-urlencoded\r\n");
        http::send(node.nacos(), method, &format!("/nacos/{path}?{query}"), &headers, form)
    };

    for (method, item, fields) in [
        ("POST", "user", "username=eve&password=chosen"),
        ("POST", "user", "password=chosen"),
        ("PUT", "user", "username=ann&newPassword=chosen"),
        ("PUT", "user", "username=&newPassword=chosen"),
        ("DELETE", "user", "username=ann"),
        ("POST", "role", "username=ann&role=shop"),
        ("POST", "role", "role=shop"),
        ("DELETE", "role", "username=ann&role=dev"),
        ("DELETE", "role", "role=dev"),
    ] {
        for path in [format!("v1/auth/{item}s"), format!("v3/auth/{item}")] {
            let both = format!("{login}&{fields}");
            for (query, form) in [(&*login, fields), (fields, &*login), (&*both, "")] {
                for token in ["", &admin] {
                    let reply = send(token, method, &path, query, form);
                    let is_refused = reply.status == 400 && reply.body.contains("accessToken");
                    assert!(is_refused, "{method} {path}?{query} {form}: {reply:?}");
                }
            }
        }
    }

    assert!(user("ann", "a-password-1").log_in(&node).is_some());
    assert_eq!(call(&node, &admin, "GET v3/auth/role/list").json()["data"]["totalCount"], 2);
    let grant = "role=dev&resource=shop:*:*&action=r";
    assert_eq!(send("", "POST", "v1/auth/permissions", &login, grant).status, 200);
    assert_eq!(
        send("", "PUT", "v1/auth/users", &login, "username=nacos&newPassword=chosen").status,
        200
    );
}
