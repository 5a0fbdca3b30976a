//! A namespace has one name everywhere, no option is ignored silently, and a command that matches
//! nothing names near matches.

use rollcall_tests::access::Key;
use rollcall_tests::{Cli, Rollcall, eventually, http};

/// Each command, its exit code, and how its standard error ends.
const MISTAKES: &str = "\
instance offline shop 127.0.0.7:80 --pin | 0 | near matches: shop --namespace prod
instance lift shop 127.0.0.7:80 --namespace prod | 0 | had no override
instance offline shop 127.0.0.7:81 --namespace prod | 1 | near matches: 127.0.0.7:80
instance overrides --namespace prod --json | 0 | near matches: --namespace public
instance list shpo --json | 0 | near matches: shop --namespace prod
subscribe cart --once --instance-id public | 0 | near matches: cart --namespace public
show cart --group east --json | 0 | near matches: cart --group DEFAULT_GROUP
list --namespace prd | 0 | near matches: --namespace prod, --namespace public
list --address 127.0.0.7 --namespace public | 0 | near matches: --namespace prod
history shop --namespace dev | 0 | near matches: shop --namespace prod
who 127.0.0.7 --namespace public | 0 | near matches: --namespace prod
config get orders.yaml | 1 | near matches: orders.yaml --namespace prod
config delete orders.yml | 1 | near matches: orders.yaml --namespace prod
config history orders.yaml | 0 | near matches: orders.yaml --namespace prod
config list ordrs | 0 | near matches: orders.yaml --namespace prod
access list | 0 | there are no access keys
publish a b --while true --zone east | 0 | in the zone of the node that they contact
status --node-name n2 | 0 | --http selects the node to contact";

fn register_services(node: &Rollcall, headers: &str) {
    for target in [
        "shop/127.0.0.7:80?namespace=prod",
        "cart/127.0.0.8:80?namespace=public",
        "card/127.0.0.9:80?namespace=",
    ] {
        let path = format!("/v1/services/{target}&ttl=600");
        let put = http::send(node.addresses.session, "PUT", &path, headers, "");
        assert_eq!((put.status, put.header("warning")), (200, None));
    }
    eventually("each service is in its namespace", || {
        Cli::line("list").at(node.addresses.session).ok() == "card\ncart\nshop --instance-id prod\n"
    });
}

#[track_caller]
fn assert_reports(command: Cli, code: &str, end: &str) {
    let line = format!("{command:?}");
    let output = command.output();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), code.parse().ok(), "{line}: {stderr}");
    assert!(stderr.lines().any(|it| it.ends_with(end)), "{line}: {stderr}");
}

#[test]
fn a_selection_takes_effect_or_is_reported() {
    let node = Rollcall::start(1);
    register_services(&node, "");
    let at = node.addresses.session;
    for (line, part) in [
        ("config set orders.yaml a:1 --namespace prod", "Stored"),
        ("subscribe shop --once --namespace prod", "127.0.0.7:80"),
        ("instance list cart --namespace public", "127.0.0.8:80"),
        ("instance weight cart 127.0.0.8:80 2 --pin --namespace=", "weight 2"),
        ("list --namespace prod", "shop\n"),
    ] {
        let output = Cli::line(line).at(at).output();
        let has_part = String::from_utf8_lossy(&output.stdout).contains(part);
        assert!(has_part && output.stderr.is_empty(), "{line}: {output:?}");
    }
    for case in MISTAKES.lines() {
        let parts: Vec<_> = case.split(" | ").collect();
        assert_reports(Cli::line(parts[0]).at(at), parts[1], parts[2]);
    }
    let pin = Cli::line("instance offline shop 127.0.0.7:80 --pin");
    assert_eq!(pin.at(at).ok(), "");
    for route in ["/v1/instances/shop?", "/v1/history/shop?", "/api/instances?service=shop&"] {
        for alias in ["namespaceId=prod", "tenant=prod"] {
            let path = format!("{route}{alias}");
            eventually(&path, || http::get(at, &path).body.contains("127.0.0.7:80"));
            let other_group = http::get(at, &format!("{path}&groupName=east"));
            assert!(other_group.status == 200 && !other_group.body.contains("127.0.0.7:80"));
            assert_eq!(other_group.header("warning"), None, "{path}");
        }
        let path = format!("{route}namespace=prod");
        eventually(&path, || http::get(at, &path).body.contains("127.0.0.7:80"));
        assert_eq!(http::get(at, &format!("{path}&instanceId=dev")).status, 400);
    }
    let names = http::get(at, "/v1/services?namespace=prod&zone=east&a%0Ab=1");
    assert_eq!(names.json(), serde_json::json!(["shop"]));
    let warning = names.header("warning").expect("a warning");
    assert!(warning.contains("ignored parameters: zone, a?b;"), "{warning}");
}

#[test]
fn a_pattern_covers_services_and_entries_alike_and_hints_stay_within_it() {
    let node = Rollcall::start(1);
    register_services(&node, &Key::add(&node, "provider", &["--publish", "*"]).bearer());
    let command = |line| Cli::line(line).at(node.addresses.session);
    command("config set cart 1").ok();
    command("config set card 2").ok();
    let pattern = "*t#@#public";
    let key = Key::add(&node, "orders", &["--subscribe", pattern, "--read-config", pattern]);
    let with_key = |line| command(line).key(Some(&key));

    assert_eq!(with_key("subscribe cart --once").ok(), "127.0.0.8:80\n");
    assert_eq!(with_key("config get cart").ok(), "1");
    assert_reports(with_key("subscribe cardt --once"), "0", "near matches: cart");
    assert_reports(with_key("config get cardt"), "1", "near matches: cart");
    assert_reports(command("access remove-key order"), "1", "near matches: orders");
}
