//! What the command checks before a switch, and what it leaves behind.

use std::process::Command;
use std::slice;

use rollcall_tests::{Cli, Rollcall, eventually, http};
use serde_json::Value;

use super::responder::NacosRelease;
use super::stand_in::{SIGNING_KEY, StandIn, TOKEN};
use super::{
    Follower, LONG_LIVED, accept_tokens, backup, fill, instances, send_as_provider,
    wait_for_counts, wait_for_enabled,
};

const OTHER_SIGNING_KEY: &str = "YW5vdGhlciBrZXksIHdoaWNoIE5hY29zIGRvZXMgbm90IHVzZQ==";
const NO_PROBES: &str =
    "checkPort=80&useInstancePort4Check=true&healthChecker=%7B%22type%22:%22NONE%22%7D";

/// A filled Nacos and an empty node, after the guide's steps that precede `--follow`.
fn prepared() -> (StandIn, Rollcall) {
    let (nacos, node) = (StandIn::start(NacosRelease::V2), crate::nacos::node(1));
    fill(&nacos);
    // A failed probe would change the backup.
    nacos.change("PUT", &format!("ns/cluster?serviceName=db&clusterName=DEFAULT&{NO_PROBES}"));
    nacos.responder().stop_udp_pushes();
    accept_tokens(&node, SIGNING_KEY);
    (nacos, node)
}

fn start_following(nacos: &StandIn, node: &Rollcall) -> Follower {
    Follower::start(nacos.import(slice::from_ref(node)), "5m", "you can switch the clients")
}

/// Runs `--verify`, asserts its verdict and that it changes nothing, and returns the differences.
#[track_caller]
fn verify(nacos: &StandIn, node: &Rollcall, is_safe: bool) -> String {
    let before = backup(node);
    let output = nacos.import(slice::from_ref(node)).args(["--verify", "--json"]).output();

    assert_eq!(output.status.code(), Some(i32::from(!is_safe)), "{output:?}");
    assert_eq!(backup(node), before);
    let printed = String::from_utf8_lossy(&output.stdout);
    let mut events =
        printed.lines().map(|it| serde_json::from_str::<Value>(it).expect("a line of JSON"));
    let verdict = events.find(|it| it["event"] == "verified").expect("a verdict");
    assert_eq!(verdict["safe"], is_safe, "{verdict}");
    verdict["differences"].to_string()
}

#[test]
fn verify_succeeds_only_if_both_sides_agree_and_the_tokens_work() {
    let (nacos, node) = prepared();
    let differences = verify(&nacos, &node, false);
    for missing in ["followed", "127.1.0.1:80"] {
        assert!(differences.contains(missing), "{differences}");
    }

    // A running command could change the backup. Its placeholders stay for the grace period.
    start_following(&nacos, &node).stop();
    assert_eq!(verify(&nacos, &node, true), "[]");

    accept_tokens(&node, OTHER_SIGNING_KEY);
    let differences = verify(&nacos, &node, false);
    assert!(differences.contains("accept-nacos-tokens"), "{differences}");
}

#[test]
fn verify_names_what_nacos_3_has_and_rollcall_lacks() {
    let (nacos, node) = (StandIn::start(NacosRelease::V32), crate::nacos::node(1));
    let lock = r#"{"code":0,"data":{"1":{"metaInfo":{"clientIp":"127.1.0.9","labels":{"module":"lock"}}}}}"#;
    let list = r#"{"code":0,"data":{"totalCount":1,"pageItems":[{"promptKey":"greeting"}]}}"#;

    for (path, body, expected) in [
        ("loader/current", lock, "127.1.0.9 uses the distributed locks"),
        ("ai/skills/list", list, "Nacos has skills in the namespace public"),
        ("ai/prompt/list", list, "prompt public/greeting is missing"),
    ] {
        nacos.responder().garble(path, body);
        let differences = verify(&nacos, &node, false);
        assert!(differences.contains(expected), "{differences}");
    }
    Cli::line("config set greeting.json {} --group nacos-ai-prompt").at(node.addresses.meta).ok();
    assert!(!verify(&nacos, &node, false).contains("greeting"));
}

fn wait_until_unpinned(node: &Rollcall) {
    eventually("the offline state is not pinned", || {
        let listed = http::get(node.addresses.session, "/api/instances/overrides");
        listed.json()["overrides"][0]["pinned"] == false
    });
}

#[test]
fn a_moved_instance_stays_offline_until_its_owner_enables_it() {
    let (nacos, node) = prepared();
    let standby = format!("ns/instance?serviceName=standby&ip=127.1.0.2&port=80&{LONG_LIVED}");
    nacos.change("POST", &format!("{standby}&enabled=false"));
    let follower = start_following(&nacos, &node);
    wait_until_unpinned(&node);

    assert_eq!(send_as_provider(&node, "POST", LONG_LIVED), 200);
    wait_for_counts(&node, 0, 1);
    eventually("the command names it", || follower.log().contains("stays offline as in Nacos"));
    wait_for_enabled(&node, false);

    assert_eq!(send_as_provider(&node, "PUT", "enabled=true"), 200);
    wait_for_enabled(&node, true);

    // A provider that had disabled itself only has to register again, and keeps its weight.
    Cli::line("instance weight standby 127.1.0.2:80 3").at(node.addresses.session).ok();
    for is_enabled in [false, true] {
        let path = format!("/nacos/v1/{standby}&enabled={is_enabled}&accessToken={TOKEN}");
        assert_eq!(http::request(node.nacos(), "POST", &path, None).status, 200);
        eventually("only the weight is overridden", || {
            let path = "/api/instances/overrides?service=standby";
            let listed = http::get(node.addresses.session, path).json();
            listed["overrides"][0]["enabled"].is_null() && listed["overrides"][0]["weight"] == 3.0
        });
        eventually("the provider decides its state", || {
            instances(&node, "standby")
                .is_some_and(|it| it.len() == 1 && it[0]["enabled"] == is_enabled)
        });
    }

    // A rollback puts online what Nacos has offline, but sends nothing after a failed login.
    let script = nacos.import(slice::from_ref(&node)).arg("--rollback").ok();
    let run = || Command::new("sh").args(["-c", &script]).output().expect("sh starts");
    let output = run();
    assert!(output.status.success(), "{output:?}");
    wait_for_enabled(&nacos.node, true);
    nacos.responder().stop_udp_pushes();
    nacos.responder().garble("/login", "user not found!");
    assert_eq!(run().status.code(), Some(1));
    assert!(!nacos.responder().has_default_push_versions());
}

#[test]
fn a_garbled_response_fails_the_import_and_deletes_nothing() {
    let (nacos, node) = prepared();
    let import = || nacos.import(slice::from_ref(&node));
    import().ok();
    let copied = backup(&node);

    for (part, body) in [
        ("console/namespaces", "<html>"),
        ("/cs/", ""),
        ("show=all", ""),
        ("show=all", "{}"),
        ("catalog/services", "[{}]"),
        ("catalog/instances", r#"{"list":["#),
        ("auth/users?", r#"{"totalCount":1,"pageItems":[]}"#),
    ] {
        nacos.responder().garble(part, body);
        let output = import().output();

        assert_eq!(output.status.code(), Some(1), "{part}: {output:?}");
        assert_eq!(backup(&node), copied, "{part}");
        eventually("the persistent instance is listed", || {
            instances(&node, "db").is_some_and(|it| it.len() == 1)
        });
    }
}

#[test]
fn an_entry_of_a_tenant_named_like_the_default_one_does_not_replace_that_entry() {
    let (nacos, node) = (StandIn::start(NacosRelease::V2), crate::nacos::node(1));
    let own = r#"{"configs":[{"namespace":"null","dataId":"a","createdMs":1,"content":"own"}]}"#;
    assert_eq!(http::post(nacos.node.addresses.meta, "/api/configs/import", own).status, 200);
    nacos.publish(super::GROUP, "a", "default");
    super::config(&node, "set a default").expect("a stored entry");

    let output = nacos.import(slice::from_ref(&node)).output();

    assert!(output.status.success(), "{output:?}");
    let contents =
        ["public", "null"].map(|it| super::config(&node, &format!("get a --namespace {it}")));
    assert_eq!(contents.each_ref().map(Option::as_deref), [Some("default"), Some("own")]);
}
