//! The rows of an entry's history say what was done.

use serde_json::json;

use super::visit::Visit;

#[test]
fn a_row_names_a_promotion_a_percentage_and_a_rollback_and_a_restored_entry_is_not_deleted() {
    let visit = &mut Visit::start();
    for (path, body) in [
        ("set?dataId=shop", json!({"content": "1"})),
        ("set?dataId=shop", json!({"content": "2", "grayPercent": 10})),
        ("gray/widen?dataId=shop&grayPercent=50", json!({})),
        ("gray/promote?dataId=shop&gray=traffic_percentage", json!({})),
        ("rollback?dataId=shop&version=1", json!({})),
        ("rollback?dataId=shop&version=6&before=true", json!({})),
        ("delete?dataId=shop", json!({})),
        ("set?dataId=cart", json!({"content": "1"})),
        ("delete?dataId=cart", json!({})),
    ] {
        visit.post(&format!("config/{path}"), &body);
    }
    visit.open("config/history?deleted=true&named=shop");
    visit.browser.click("Restore…");
    visit.browser.click("Roll back");
    visit.browser.wait_for("[role=status]", "Done.");

    visit.open("config/history?dataId=shop");
    visit.browser.screenshot("versions");
    let rows = "[...document.querySelectorAll('#versions tbody td:nth-child(2)')].map(it => it.textContent)";
    let expected = [
        "restore",
        "delete",
        "roll back to before version 6",
        "roll back to version 1",
        "promote 50% of the clients",
        "change clients 50% of the clients",
        "start 10% of the clients",
        "create",
    ];
    assert_eq!(visit.browser.evaluate(rows), json!(expected));
    assert_eq!(visit.browser.count("#versions .went", ""), 1);
    visit.open("config/history?deleted=true");
    assert_eq!(["shop", "cart"].map(|it| visit.browser.count("#versions tr", it)), [0, 1]);
}
