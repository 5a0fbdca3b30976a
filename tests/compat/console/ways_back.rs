//! A page that refuses, or whose object is gone, says so in the console's words and leads on.

use rollcall_tests::browser::Browser;
use serde_json::json;

use super::SHOP;
use super::teams::sign_in;
use super::visit::Visit;

fn signed_in(visit: &Visit, user: &str) -> Browser {
    let mut browser = Browser::start();
    browser.open(&visit.url("sign-in?next=/console/password"));
    sign_in(&mut browser, user);
    browser
}

#[test]
fn a_user_without_permissions_reads_no_flag_and_can_sign_out() {
    let visit = Visit::start();
    visit.run("access add-role readers --read-config *");
    visit.add_user("ann", "readers");
    let mut ann = signed_in(&visit, "ann");
    visit.run("access remove-role readers");

    for page in [
        "services",
        &format!("service?id={SHOP}"),
        "configs",
        "config?dataId=a",
        "users",
        "operators",
    ] {
        ann.open(&visit.url(page));
        ann.wait_for("button", "Sign out");
        let text = ann.evaluate("document.querySelector('main').textContent").to_string();
        assert!(text.contains("administrator"), "{page}: {text}");
        assert!(!["--", "#@#", "earer"].iter().any(|it| text.contains(it)), "{page}: {text}");
    }
    ann.screenshot("no-permission");
    ann.click("Sign out");
    ann.wait_for("h1", "Sign in");
}

#[test]
fn an_author_is_told_what_became_of_each_draft() {
    let visit = Visit::start();
    visit.run("access add-role authors --propose-config * --read-config *");
    let author = visit.add_user("ann", "authors");
    for (action, comment) in [("approve", ""), ("reject", "&comment=no"), ("withdraw", "")] {
        let revision = visit.propose(&author, &format!("dataId={action}"), "1");
        let draft = format!("dataId={action}&author=ann&revision={revision}{comment}");
        visit.post(&format!("config/draft/{action}?{draft}"), &json!({}));
    }
    visit.propose(&author, "dataId=late", "1");
    visit.post("config/set?dataId=late", &json!({"content": "2"}));
    let mut ann = signed_in(&visit, "ann");

    ann.open(&visit.url("configs"));
    for count in ["1 approved", "1 rejected", "1 withdrawn", "1 outdated"] {
        ann.wait_for("main a", count);
    }
    ann.click("Your drafts");
    ann.wait_for("tr:has-text('late')", "outdated");
    ann.screenshot("drafts-ended");
    for (entry, news) in [("approve", "Approved by"), ("withdraw", "Withdrawn by")] {
        ann.wait_for("main", news);
        ann.open(&visit.url(&format!("config/draft?dataId={entry}&author=ann")));
        ann.wait_for("main", news);
        ann.screenshot("draft-gone");
        ann.click("Drafts");
    }
    assert_eq!(ann.take_errors(), [""; 0]);
}

#[test]
fn an_author_who_may_not_read_follows_a_draft_until_its_namespace_is_deleted() {
    let visit = Visit::start();
    visit.run("access add-role authors --propose-config *");
    let (author, entry) = (visit.add_user("ann", "authors"), "namespace=dev&dataId=shop");
    let mut ann = signed_in(&visit, "ann");
    let mut assert_shown = |text| {
        ann.open(&visit.url(&format!("config/draft?{entry}")));
        ann.wait_for("main", text);
        assert_eq!(ann.count("main", "hunter2"), 0);
    };
    let revision = visit.propose(&author, entry, "1");
    visit.post(&format!("config/draft/approve?{entry}&author=ann&revision={revision}"), &json!({}));
    assert_shown("Approved by");

    visit.post(&format!("config/set?{entry}"), &json!({"content": "hunter2"}));
    visit.propose(&author, entry, "2");
    assert_shown("waiting");
    visit.nacos("DELETE", "console/namespaces?namespaceId=dev");
    assert_shown("Withdrawn by");
}
