//! Two teams and their administrator, on three nodes behind nginx.

use std::net::SocketAddr;

use rollcall_tests::access::Key;
use rollcall_tests::browser::Browser;
use rollcall_tests::{ClientKind, Cluster, Rollcall, SimClient, eventually, http};
use serde_json::json;

use crate::v1_api::proxies::Proxy;

/// The namespace and role of each team, and its member.
const TEAMS: [(&str, &str); 2] = [("payroll", "bob"), ("shop", "ann")];
const ADMIN: &str = "nacos";

fn password(user: &str) -> String {
    format!("password-of-{user}")
}

pub(super) fn sign_in(browser: &mut Browser, user: &str) {
    browser.fill("Name", user);
    browser.fill("Password", &password(user));
    browser.click("Sign in");
    browser.wait_for("#account", user);
}

/// Publishes an entry and registers an instance, as an application of the team does.
fn deploy(node: &Rollcall, team: &str, user: &str, instance: SocketAddr) {
    let key = Key { name: user.to_owned(), secret: password(user) };
    let (ip, port) = (instance.ip(), instance.port());
    for path in [
        format!("cs/configs?tenant={team}&group=DEFAULT_GROUP&dataId={team}-entry&content=first"),
        format!(
            "ns/instance?namespaceId={team}&serviceName={team}-service&ip={ip}&port={port}&ephemeral=false"
        ),
    ] {
        let path = format!("/nacos/v1/{path}");
        eventually(&path, || {
            http::request_with(node.nacos(), "POST", &path, &key.bearer()).status == 200
        });
    }
}

#[test]
fn two_teams_work_in_their_own_namespaces_and_a_change_of_a_role_takes_effect() {
    let (mut admin, mut member) = (Browser::start(), Browser::start());
    let mut sdk = SimClient::start(ClientKind::Nacos("2.5.1"));
    let cluster = Cluster::new().set("access.first_password", password(ADMIN));
    let nodes = cluster.start_all_with_nacos();
    let nginx = Proxy::balancing_nginx(&nodes);
    let console = format!("http://{}/console", nginx.address);

    admin.open(&format!("{console}/roles"));
    admin.screenshot("sign-in");
    sign_in(&mut admin, ADMIN);
    for (team, user) in TEAMS {
        create_team(&mut admin, &console, team, user);
        // Nodes probe a persistent instance, so it needs a port that is open.
        deploy(&nodes[0], team, user, nginx.address);
    }
    let servers = nodes[2].nacos().to_string();
    sdk.command(
        "connect_config",
        json!({"servers": servers, "instance": "shop", "user": "ann", "password": password("ann")}),
    );
    sdk.command("listen_config", json!({"dataId": "shop-entry"}));
    sdk.config_until("shop-entry", Some("first"));

    for ((team, user), (other, _)) in TEAMS.into_iter().zip(TEAMS.into_iter().rev()) {
        if team != TEAMS[0].0 {
            member.click("Sign out");
            member.wait_for("h1", "Sign in");
        }
        member.open(&format!("{console}/configs"));
        sign_in(&mut member, user);
        work(&mut member, &console, team, other);
    }
    sdk.config_until("shop-entry", Some("edited by shop"));
    assert_eq!([admin.take_errors(), member.take_errors()], [[""; 0]; 2]);

    admin.open(&format!("{console}/role?role=shop"));
    admin.click("Revoke…");
    admin.wait_for(".warnings", "key ann");
    admin.screenshot("role-revocation");
    admin.click("Revoke permission");
    member.wait_for("body", "permission denied");
    member.screenshot("service-denied");
    assert_eq!(member.count("#live .facts", "publisher"), 0);
    eventually("the SDK is refused", || sdk.get_config("shop-entry").is_err());

    admin.open(&format!("{console}/role?role=shop"));
    grant(&mut admin, "shop", false);
    member.wait_for("#live .facts", "publisher");
    eventually("the SDK reads again", || sdk.get_config("shop-entry").is_ok());
    change_password(&mut member, "ann");
}

/// Starts on the page of a role.
fn grant(admin: &mut Browser, namespace: &str, is_new: bool) {
    admin.fill("Or a new id", namespace);
    admin.choose("Access", "rw");
    admin.click("Add permission");
    if is_new {
        admin.check("Use the new id");
        assert!(admin.take_errors().iter().all(|it| it.contains("400")));
        admin.click("Add permission");
    }
    admin.wait_for("[role=status]", "Done.");
}

fn create_team(admin: &mut Browser, console: &str, team: &str, user: &str) {
    admin.open(&format!("{console}/roles"));
    admin.screenshot("roles");
    admin.fill("Role name", team);
    admin.click("Create role");
    grant(admin, team, true);
    admin.screenshot("role");
    admin.open(&format!("{console}/users"));
    admin.screenshot("users");
    admin.fill("User name", user);
    admin.fill("New password", &password(user));
    admin.fill("Repeat the password", &password(user));
    admin.choose("Role", team);
    admin.click("Create user");

    admin.wait_for("tbody", team);
    admin.screenshot("user");
}

/// Starts on the list of entries, and ends on the page of the team's service.
fn work(member: &mut Browser, console: &str, team: &str, other: &str) {
    member.wait_for("tbody", &format!("{team}-entry"));
    assert_eq!([member.count("body", other), member.count("header a", "Users")], [0; 2]);
    member.click(&format!("{team}-entry"));
    member.click("Edit…");
    member.fill("Content", &format!("edited by {team}"));
    member.click("Review changes");
    member.click("Publish");
    member.wait_for("[role=status]", "Done.");

    member.open(&format!("{console}/services"));
    member.wait_for("tbody", &format!("{team}-service"));
    assert_eq!(member.count("body", other), 0);
    member.choose("Namespace", team);
    member.click("Search");
    member.wait_for("select:has(option[selected])", team);
    member.open(&format!("{console}/history"));
    member.wait_for("select:has(option[selected])", team);
    member.click(&format!("{team}-service"));
    member.click("Take offline…");
    member.wait_for("h1", "Take instance offline?");
    member.click("Take offline");
    member.wait_for("#instances .badge", "offline");
    member.screenshot("member-service");
}

fn change_password(member: &mut Browser, user: &str) {
    member.click(user);
    member.fill("Current password", &password(user));
    member.fill("New password", "another");
    member.fill("Repeat the password", "another");
    member.click("Change password");
    member.wait_for("[role=status]", "Done.");
    member.screenshot("password");
}
