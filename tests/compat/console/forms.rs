//! A form acts once, takes no namespace by mistake, and can do what the commands do.

use rollcall_tests::{Registration, Text};
use serde_json::json;

use super::SHOP;
use super::teams::sign_in;
use super::visit::Visit;

/// Clicks again while the node hashes the password, and reloads the result.
fn double_click_and_reload(visit: &mut Visit, button: &str) {
    let button = format!(
        "[...document.querySelectorAll('main button')].find(it => it.textContent == '{button}')"
    );
    visit.browser.evaluate(&format!(
        "{{ const it = {button}; it.click(); setTimeout(() => it.click(), 5); }}"
    ));
    visit.browser.wait_for("[role=status]", "Done.");
    visit.browser.evaluate("document.body.id = 'old'; location.reload()");
    visit.browser.wait_for("body:not(#old) [role=status]", "Done.");
    assert_eq!(visit.browser.take_errors(), [""; 0]);
}

#[test]
fn a_double_click_and_a_reload_send_a_form_once() {
    let visit = &mut Visit::start();
    visit.run("access add-role readers --read-config *");
    visit.add_user("bob", "readers");
    visit.open("users");
    visit.browser.fill("User name", "ann");
    visit.browser.fill("New password", "password-of-ann");
    visit.browser.fill("Repeat the password", "password-of-ann");
    visit.browser.choose("Role", "readers");
    double_click_and_reload(visit, "Create user");

    visit.browser.click("Sign out");
    visit.open("sign-in?next=/console/password");
    sign_in(&mut visit.browser, "ann");
    visit.browser.take_errors();
    visit.browser.fill("Current password", "password-of-ann");
    visit.browser.fill("New password", "another");
    visit.browser.fill("Repeat the password", "another");
    double_click_and_reload(visit, "Change password");
}

#[test]
fn a_namespace_is_chosen_from_a_list_and_a_new_id_is_confirmed() {
    let visit = &mut Visit::start();
    visit.nacos("POST", "console/namespaces?customNamespaceId=prod&namespaceName=Production");
    visit.run("access add-role shop");

    visit.open("config/edit");
    visit.browser.fill("Or a new id", "Production");
    visit.browser.fill("Name (dataId)", "shop");
    visit.browser.fill("Content", "1");
    visit.browser.click("Review changes");
    visit.browser.wait_for("#review [role=alert]", "It is the display name of the namespace prod");
    visit.browser.wait_for("button", "Publish anyway");
    visit.browser.screenshot("namespace-typo");
    visit.browser.fill("Or a new id", "");
    visit.browser.choose("Namespace", "prod");
    visit.open("config/edit");
    visit.browser.wait_for("#restored", "It is for the namespace prod");
    visit.browser.click("Review changes");
    visit.browser.click("Publish");
    visit.browser.wait_for("[role=status]", "Done.");
    assert_eq!(visit.get("config?namespace=prod&dataId=shop")["content"], "1");

    visit.open("role?role=shop");
    let form = "document.querySelector('form[action$=grant]')";
    visit.browser.evaluate(&format!("{form}.otherNamespace.value = 'prdo'"));
    visit.browser.click("Add permission");
    visit.browser.wait_for("[role=alert]", "No namespace has the id prdo yet");
    visit.browser.screenshot("permission-typo");
    assert!(!visit.get("access/roles").to_string().contains("prdo"));
    visit.browser.check("Use the new id prdo");
    visit.browser.click("Add permission");
    visit.browser.wait_for("tbody", "prdo");
}

#[test]
fn a_namespace_is_renamed_and_deleted_and_a_role_is_edited() {
    let visit = &mut Visit::start();
    visit.nacos("POST", "console/namespaces?customNamespaceId=prod&namespaceName=Production");
    visit.open("namespaces");
    visit.browser.click("Rename…");
    visit.browser.fill("Display name", "Live");
    visit.browser.click("Save");
    visit.browser.wait_for("tbody", "Live");

    visit.run("access add-role shop --publish old*");
    visit.open("role?role=shop");
    visit.browser.choose("Admin role", "operate");
    visit.browser.click("Change…");
    visit.browser.click("Change admin role");
    visit.browser.click("Remove…");
    visit.browser.click("Remove pattern");
    visit.browser.wait_for("[role=status]", "Done.");
    visit.browser.evaluate(
        "{ const form = document.querySelector('form[action$=add-pattern]'); form.closest('details').open = true;
        form.namespace.value = 'prod'; form.elements.name.value = 'new*'; form.permission.value = 'readConfig'; }",
    );
    visit.browser.click("Add pattern");
    visit.browser.wait_for("tbody", "new*");
    visit.browser.screenshot("role-edited");
    let roles = visit.get("access/roles").to_string();
    assert!(
        roles.contains(r#""readConfig":["new*#@#prod"]"#)
            && roles.contains("operate")
            && !roles.contains("old*"),
        "{roles}"
    );

    visit.open("namespaces");
    visit.browser.click("Delete…");
    visit.browser.click("Delete namespace");
    visit.browser.wait_for("[role=status]", "Done.");
    assert!(!visit.nacos("GET", "console/namespaces").contains("prod"));
    assert_eq!(visit.browser.take_errors(), [""; 0]);
}

#[test]
fn long_metadata_can_be_read_and_the_history_finds_a_part_of_a_name() {
    let visit = &mut Visit::start();
    let note = "n".repeat(300) + "end";
    let (mut provider, values) =
        (visit.node.client(), [Text::from(&*format!("10.0.0.1:80?note={note}"))]);
    for service in ["com.example.Shop", "com.example.Cart"] {
        provider.register_ok(&Registration::new(service, service).publish(Some(&values)));
    }

    visit.open(&format!("service?id={SHOP}"));
    visit.browser.click("Show all");
    visit.browser.wait_for("main", &note);

    visit.open("history");
    visit.browser.wait_for("#timeline", "Cart");
    visit.browser.fill("Service name contains", "shop");
    visit.browser.click("Search");
    visit.browser.wait_for("#timeline:not(:has-text('Cart'))", "com.example.Shop");
    assert_eq!(visit.get("history?service=shop")["entries"], json!([]));
}
