//! No change of keys locks the administrators out, or opens the registry, by accident.

use rollcall_tests::cluster::concurrently;
use rollcall_tests::{Cluster, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

use super::super::passwords::{SIGNING_KEY, user};
use super::super::publish;
use super::operator::{Operator, TOKEN, options};

fn stored(name: &str, group: &str) -> Json {
    json!({"dataId": name, "instanceId": "DEFAULT_INSTANCE_ID", "group": group, "version": 1_i64 << 50})
}

#[test]
fn every_way_to_remove_the_last_key_leaves_the_registry_closed() {
    let removed_values = json!({"removedValues": [["orders", "", "ACCESS_KEY"]]});
    for (path, body) in [
        ("/api/access/remove?name=orders", String::new()),
        ("/api/access/users/remove?name=orders", String::new()),
        ("/persistentData/remove", stored("orders", "ACCESS_KEY").to_string()),
        ("/api/operators", removed_values.to_string()),
    ] {
        let mut node = Rollcall::with(options());
        Operator(&node).key("add-key orders");

        let reply = Operator(&node).request("POST", path, &body);

        assert!(reply["warnings"].to_string().contains("add-key anonymous"), "{path}: {reply}");
        assert!(!Operator(&node).admits_anonymous_clients(), "{path}");
        node.stop();
        node.restart();
        assert!(!Operator(&node).admits_anonymous_clients(), "{path}");
        Operator(&node).key("add-key anonymous --write-config *");
        assert!(Operator(&node).admits_anonymous_clients(), "{path}");
    }
}

#[test]
fn a_backup_of_a_closed_registry_without_keys_closes_another() {
    let [node, fresh] = [(); 2].map(|()| Rollcall::with(options()));
    Operator(&node).key("add-key orders");
    Operator(&node).ok("access remove-key orders");

    Operator(&fresh).run("restore FILE", &Operator(&node).backup()).expect("a restore");

    assert!(!Operator(&fresh).admits_anonymous_clients());
}

#[test]
fn only_an_administrator_can_change_the_record_that_keeps_the_registry_closed() {
    let node = Rollcall::with(options());
    let key = Operator(&node).key("add-key ops --may operate");
    let headers = format!("{}Content-Type: application/json\r\n", key.bearer());
    let mut record = stored("access.closed", "CLUSTER_SETTING");
    record["data"] = "true".into();

    for path in ["/persistentData/put", "/persistentData/remove"] {
        let reply = http::send(node.addresses.meta, "POST", path, &headers, &record.to_string());

        assert_eq!(reply.status, 403, "{reply:?}");
    }
}

#[test]
fn a_change_that_gives_only_a_password_keeps_the_permissions() {
    let node = Rollcall::with(options().set("access.first_password", "the-first-password"));
    let operator = Operator(&node);
    let before = operator.keys();

    let second = operator.user("add-key nacos", "the-second-password");
    assert!(second.log_in(&node).is_some());
    operator.request("POST", "/api/access/add?name=nacos", r#"{"password":"the-third-password"}"#);

    assert_eq!((operator.keys(), second.log_in(&node)), (before, None));
    operator.user("add-key nacos --may nothing --anyway", "the-fourth-password");
    let key = &operator.keys()[0];
    assert_eq!((&key["may"], &key["publish"]), (&json!("nothing"), &json!([])));
}

#[test]
fn every_route_keeps_the_last_administrator_with_a_password() {
    let node = Rollcall::with(options());
    let operator = Operator(&node);
    operator.key("add-key app --may administer");
    let hash = format!("$2a$04${}", "a".repeat(53));
    let imported = |may| json!({"name": "ann", "passwordHash": hash, "may": may}).to_string();
    operator.request("POST", "/api/access/import", &imported("read"));
    let backup = operator.backup();
    operator.request("POST", "/api/access/import", &imported("administer"));
    let mut value = stored("ann", "ACCESS_KEY");
    value["data"] = r#"{"publish":[],"subscribe":[],"born_ms":1}"#.into();
    let (before, value) = (operator.keys(), value.to_string());

    for (path, body) in [
        ("/api/access/add?name=ann&may=operate", ""),
        ("/api/access/add/preview?name=ann", ""),
        ("/api/access/remove?name=ann", ""),
        ("/api/access/users/remove?name=ann", ""),
        ("/api/access/import", &imported("read")),
        ("/api/operators", &backup),
        ("/api/operators", r#"{"removedValues": [["ann", "", "ACCESS_KEY"]]}"#),
        ("/persistentData/put", &value),
        ("/persistentData/remove", &value),
    ] {
        let reply = operator.request("POST", path, body).to_string();

        assert!(reply.contains("last administrator with a password"), "{path}: {reply}");
        assert!(reply.contains("--anyway") && operator.keys() == before, "{path}: {reply}");
    }
    let refusal = operator.run("access remove-key ann", "").expect_err("the last administrator");
    assert!(refusal.contains("rotate-key"), "{refusal}");
    let dry_run = operator.run("restore FILE --dry-run", &backup).expect("a dry run");
    assert!(dry_run.contains("is refused: this would remove the last administrator"), "{dry_run}");
    operator.run("restore FILE --anyway", &backup).expect("a confirmed restore");
    assert_eq!(operator.keys()[0]["may"], "read");
}

#[test]
fn two_administrators_that_different_routes_and_nodes_demote_at_once_leave_one() {
    let cluster = Cluster::new().set("admin.token", TOKEN);
    let nodes = cluster.start_all();
    let operator = Operator(&nodes[0]);
    operator.key("add-key app --may administer");
    let paths = ["/api/access/remove?name=ann", "/api/access/add?name=bob&may=read"];
    for _ in 0..3 {
        operator.user("add-key ann --may administer", "the-password-of-ann");
        operator.user("add-key bob --may administer", "the-password-of-bob");

        let replies = concurrently(nodes[1..].iter().zip(paths), |(node, path)| {
            Operator(node).request("POST", path, "")
        });

        assert!(replies.iter().any(|it| it["success"] == false), "{replies:?}");
        eventually("a user administers", || {
            operator.keys().to_string().matches("administer").count() > 1
        });
    }
}

#[test]
fn a_name_may_have_the_shape_of_a_secret_but_must_not_be_one() {
    let id = "AAAAAAAAAAAAAAAAAAAAAIkzqFVrSaSaFHy782bbtaQ";
    let token = "BBBBBBBBBBBBBBBBBBBBBIkzqFVrSaSaFHy782bbtaQ";
    let node = Rollcall::with(options().set("admin.token", token));
    let headers = format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\n");
    let add = |route: &str, name: &str| {
        let path = format!("/api/access/{route}?name={name}");
        let body = if route == "add" { "" } else { r#"{"password":"any-password"}"# };
        http::send(node.addresses.meta, "POST", &path, &headers, body).json()
    };
    let secret = add("add", id)["data"]["secretKey"].as_str().expect("a secret").to_owned();
    let login = user(id, &secret).log_in(&node).expect("a token");
    assert_eq!(add("users/add", &id.replace('A', "C"))["success"], true);

    for name in [secret.clone(), format!("app-{secret}"), token.to_owned(), login] {
        let reply = add("users/add", &name).to_string();

        assert!(reply.contains("must not contain a secret"), "{reply}");
    }
}

#[test]
fn the_dry_run_of_a_rotation_names_the_clients_of_each_secret_that_it_ends() {
    let node = Rollcall::with(options());
    let operator = Operator(&node);
    let key = operator.key("add-key orders --publish *");
    let mut client = node.client();
    publish(&mut client, &key, "shop", "10.0.0.1:1");
    let dry_run =
        |overlap| operator.ok(&format!("access rotate-key orders --dry-run --overlap {overlap}"));

    assert!(dry_run("1h").contains("no connected client would be cut off"));
    assert!(dry_run("0").contains("would cut off 1 client"));
    assert!(key.log_in(&node).is_some());
    operator.key("rotate-key orders --overlap 1h");
    assert!(dry_run("0").contains("would cut off 1 client"));
}

#[test]
fn the_dry_run_of_refusing_the_tokens_of_nacos_keeps_the_signing_key() {
    let node = Rollcall::with(options());
    let operator = Operator(&node);
    let accept = "access accept-nacos-tokens --until 1h --key-file FILE";
    operator.run(accept, SIGNING_KEY).expect("a signing key");
    let is_accepted = || operator.request("GET", "/api/access/nacos-tokens", "")["accepted"].take();

    operator.ok("access refuse-nacos-tokens --dry-run");
    assert_eq!(is_accepted(), true);
    operator.ok("access refuse-nacos-tokens");
    assert_eq!(is_accepted(), false);
}
