//! Every confirming form is refused if its object has changed since the form was shown.

use rollcall_tests::{Registration, Text};
use serde_json::{Value, json};

use super::SHOP;
use super::visit::Visit;

const CHANGED: &str = "since the page was shown";

/// All that a form can change.
fn state(visit: &Visit) -> [Value; 8] {
    let namespaces = visit.nacos("GET", "console/namespaces").into();
    let [a, b, c, d, e, f, g] = [
        "config/history?limit=500",
        "configs/drafts",
        "configs",
        "access",
        "access/roles",
        "instances/overrides",
        "operators",
    ]
    .map(|path| visit.get(path));
    [namespaces, a, b, c, d, e, f, g]
}

/// Makes the change while the browser shows a form, confirms the form, and expects the `refusal`.
#[track_caller]
fn assert_refused(visit: &mut Visit, button: &str, refusal: &str, change: impl FnOnce(&Visit)) {
    visit.browser.wait_for("main form button", button);
    let shown = state(visit);
    change(visit);
    let changed = state(visit);
    assert_ne!(shown, changed, "{button}");

    visit.browser.click(button);

    visit.browser.wait_for("main", refusal);
    assert_eq!(state(visit), changed, "{button}");
}

fn set(visit: &Visit, body: &Value) {
    visit.post("config/set?dataId=shop", body);
}

/// Replaces the beta with one that has the same content.
fn restart_beta(address: &str) -> impl FnOnce(&Visit) {
    move |visit| {
        visit.post("config/gray/stop?dataId=shop&gray=beta", &json!({}));
        set(visit, &json!({"content": "gray", "betaIps": address}));
    }
}

#[test]
fn the_forms_of_entries_and_gray_releases_act_only_on_what_they_showed() {
    let visit = &mut Visit::start();
    let edit = |content| move |visit: &Visit| set(visit, &json!({ "content": content }));
    edit("1")(visit);
    edit("2")(visit);

    visit.open("config/delete?dataId=shop");
    assert_refused(visit, "Delete entry", CHANGED, |visit| {
        set(visit, &json!({"content": "gray", "betaIps": "10.0.0.1"}));
    });
    visit.browser.screenshot("refused");
    visit.browser.click("Back to the entry");
    visit.browser.click("Undo…");
    assert_refused(visit, "Roll back", CHANGED, edit("3"));
    visit.open("config/purge?dataId=shop");
    assert_refused(visit, "Purge", CHANGED, edit("4"));
    visit.open("config/edit?dataId=shop");
    visit.browser.fill("Content", "mine");
    visit.browser.click("Review changes");
    assert_refused(visit, "Publish", "someone else has changed", edit("5"));
    visit.open("configs");
    visit.browser.check("Select shop");
    visit.browser.click("Delete selected…");
    assert_refused(visit, "Delete 1 entry", "since the preview", edit("6"));

    visit.open("config/gray/stop?dataId=shop&gray=beta");
    assert_refused(visit, "Stop gray release", CHANGED, restart_beta("10.0.0.2"));
    visit.open("config/gray/promote?dataId=shop&gray=beta");
    assert_refused(visit, "Promote", CHANGED, restart_beta("10.0.0.3"));
    visit.open("config/gray?dataId=shop&gray=beta");
    visit.browser.fill("Further addresses", "10.0.0.9");
    assert_refused(visit, "Widen", CHANGED, restart_beta("10.0.0.4"));
    set(visit, &json!({"content": "few", "grayPercent": 10}));
    visit.open("config/gray?dataId=shop&gray=traffic_percentage");
    visit.browser.fill("Higher percentage", "50");
    assert_refused(visit, "Raise", CHANGED, |visit| {
        set(visit, &json!({"content": "other", "grayPercent": 10}));
    });

    visit.post("config/gray/stop?dataId=shop&gray=traffic_percentage", &json!({}));
    visit.open("config?dataId=shop");
    visit.browser.click("Start again…");
    visit
        .browser
        .wait_for("[role=alert]", "This starts it again: 10% of the clients get this content");
    visit.browser.screenshot("gray-restart");
    assert_refused(visit, "Start the gray release again", "has changed", |visit| {
        set(visit, &json!({"content": "third", "grayPercent": 20}));
    });
    visit.post("config/gray/stop?dataId=shop&gray=traffic_percentage", &json!({}));
    visit.open("config?dataId=shop");
    visit.browser.click("Start again…");
    assert_refused(visit, "Start the gray release again", CHANGED, edit("7"));
}

#[test]
fn the_forms_of_namespaces_copies_imports_and_drafts_act_only_on_what_they_showed() {
    let visit = &mut Visit::start();
    let set_in_dev = |content| {
        move |visit: &Visit| {
            visit.post("config/set?namespace=dev&dataId=shop", &json!({ "content": content }))
        }
    };
    visit.nacos("POST", "console/namespaces?customNamespaceId=dev&namespaceName=one");
    set(visit, &json!({"content": "1"}));

    visit.open("namespace?id=dev");
    visit.browser.fill("Display name", "mine");
    assert_refused(visit, "Save", CHANGED, |visit| {
        visit.nacos("PUT", "console/namespaces?namespace=dev&namespaceShowName=two");
    });
    visit.open("namespace/delete?id=dev");
    assert_refused(visit, "Delete namespace", CHANGED, set_in_dev("2"));

    let preview_for_dev = |visit: &mut Visit, label| {
        visit.browser.choose(label, "dev");
        visit.browser.choose("If an entry exists", "overwrite");
        visit.browser.click("Preview");
    };
    visit.open("configs?namespace=public");
    visit.browser.check("Select shop");
    visit.browser.click("Copy selected…");
    preview_for_dev(visit, "Namespace");
    assert_refused(visit, "Copy 1 entry", "since the preview", set_in_dev("3"));
    let directory = tempfile::tempdir().expect("a temporary directory");
    std::fs::write(directory.path().join("shop"), "file").expect("a writable file");
    visit.open("configs/import");
    visit.browser.attach("Files", &[directory.path().join("shop")]);
    visit.browser.fill("Group", "DEFAULT_GROUP");
    preview_for_dev(visit, "Namespace");
    assert_refused(visit, "Import 1 entry", "since the preview", set_in_dev("4"));

    visit.run("access add-role authors --propose-config *");
    let ann = visit.add_user("ann", "authors");
    visit.propose(&ann, "dataId=shop", "first");
    for button in ["Approve for all clients", "Approve as gray release", "Reject", "Withdraw draft"]
    {
        visit.open("config/draft?dataId=shop&author=ann");
        visit
            .browser
            .evaluate("document.querySelectorAll('details').forEach(it => it.open = true)");
        visit.browser.fill("Comment", "seen");
        if button.ends_with("gray release") {
            visit.browser.fill("Percent of the clients", "10");
        }
        assert_refused(visit, button, "has changed", |visit| {
            drop(visit.propose(&ann, "dataId=shop", button))
        });
    }
    visit.open("namespace/delete?id=dev");
    assert_refused(visit, "Delete namespace", CHANGED, |visit| {
        drop(visit.propose(&ann, "namespace=dev&dataId=new", "1"))
    });
}

#[test]
fn the_forms_of_an_operator_act_only_on_what_they_showed() {
    let visit = &mut Visit::start();
    let (mut provider, values) = (visit.node.client(), [Text::from("10.0.0.1:80")]);
    provider.register_ok(&Registration::new("com.example.Shop", "serves").publish(Some(&values)));
    visit.open(&format!("service?id={SHOP}"));
    visit.browser.click("Take offline…");
    assert_refused(visit, "Take offline", CHANGED, |visit| {
        visit.run("instance offline com.example.Shop 10.0.0.1:80 --pin");
    });

    for (page, button, command) in [
        ("pushing/stop", "Stop pushes", "emergency stop-pushes"),
        ("pushing/resume", "Resume pushes", "emergency resume-pushes"),
        ("moves/pause", "Pause rebalancing", "moves pause"),
        ("moves/resume", "Resume rebalancing", "moves resume"),
        (
            "clients/off?ips=10.0.0.7",
            "Disable clients",
            "emergency disable-client 10.0.0.7 --anyway",
        ),
        ("clients/on?ips=10.0.0.7", "Enable clients", "emergency enable-client 10.0.0.7"),
    ] {
        visit.open(page);
        assert_refused(visit, button, CHANGED, |visit| drop(visit.run(command)));
    }
}

#[test]
fn the_forms_of_users_and_roles_act_only_on_what_they_showed() {
    let visit = &mut Visit::start();
    visit.run("access add-role shop --publish shop*");
    visit.add_user("ann", "shop");
    visit.nacos("POST", "auth/permissions?role=shop&resource=dev:*:*&action=r");
    let replace_user = |visit: &Visit| {
        visit.run("access remove-user ann");
        visit.add_user("ann", "shop");
    };
    let add_member = |name| move |visit: &Visit| drop(visit.add_user(name, "shop"));

    visit.open("users/remove?user=ann");
    assert_refused(visit, "Remove user", CHANGED, replace_user);
    visit.open("users/password?user=ann");
    visit.browser.fill("New password", "another");
    visit.browser.fill("Repeat the password", "another");
    assert_refused(visit, "Reset password", CHANGED, replace_user);
    for (link, button, member) in [
        ("Unbind…", "Unbind role", "bob"),
        ("Revoke…", "Revoke permission", "cid"),
        ("Remove…", "Remove pattern", "dan"),
        ("Change…", "Change admin role", "eve"),
        ("Remove role…", "Remove role", "fay"),
    ] {
        visit.open("role?role=shop");
        visit.browser.choose("Admin role", "read");
        visit.browser.click(link);
        assert_refused(visit, button, CHANGED, add_member(member));
    }
}
