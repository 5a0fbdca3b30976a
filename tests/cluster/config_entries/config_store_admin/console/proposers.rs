//! The permission to propose, as commands and the console give, keep and take it.

use serde_json::json;

use super::*;

#[test]
fn a_key_keeps_the_permission_until_add_key_omits_it() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    let listed = || admin.json("access list")[0]["proposeConfig"].take();
    let granted = "may now propose drafts for the config entries shop*#@#dev";
    add_key(admin, "zed", "--may read");

    let line = "access add-key ann --propose-config shop*#@#dev --password-file INPUT";
    admin.warns(line, b"first-password", granted);
    admin.succeeds("access rotate-key ann --overlap 1h --password-file INPUT", b"second-password");
    admin.succeeds("access reset-password ann --password-file INPUT", b"third-password");

    assert_eq!(listed(), json!(["shop*#@#dev"]));
    assert_page(
        &admin.opens("/console/user?user=ann"),
        200,
        "May propose config</dt><dd><code>shop*",
    );
    assert_page(&admin.opens("/console/operators"), 200, "\"proposes\"><code>shop*");
    let ann = admin.with("ann:third-password");
    assert_eq!(ann.opens("/console/configs").status, 200);
    ann.fails("config set shop 1 --namespace dev", b"", 1, &["--write-config"]);
    ann.fails("config get shop --namespace dev", b"", 1, &["--read-config"]);
    admin.fails("access add-key anonymous --propose-config *", b"", 1, &["cannot propose"]);

    let backup = admin.succeeds("backup", b"");
    admin.warns("access add-key ann", b"", "had the permission to propose drafts");
    assert_eq!(listed(), json!(null));
    let preview = admin.succeeds("restore INPUT --dry-run", backup.as_bytes());
    assert!(preview.contains("grants the permission to propose drafts"), "{preview}");
    admin.succeeds("restore INPUT", backup.as_bytes());
    assert_eq!(listed(), json!(["shop*#@#dev"]));
}

#[test]
fn a_role_gets_the_permission_from_a_command_or_the_console() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    add_key(admin, "ann", "--may nothing");
    admin.succeeds("access add-role team --propose-config a --permission p:dev:*:*", b"");
    admin.warns("access bind ann team", b"", "propose drafts for the config entries a, *#@#dev");
    let grant = |kind: &str| {
        let fields = format!(
            "role=team&otherNamespace=shop&confirmedNamespace=shop&group=*&kind={kind}&name=*&access=p"
        );
        admin.submits("/console/roles/grant", &fields, &[])
    };

    assert_page(&grant("naming"), 400, "only config entries have drafts");
    let granted = grant("*");
    let result = admin.opens(granted.header("location").expect("a redirect"));
    assert_page(
        &result,
        200,
        "may now propose drafts for the config entries * (namespace shop, group *)",
    );

    assert_page(&admin.opens("/console/role?role=team"), 200, "<td>Propose drafts</td>");
    let page = admin.opens("/console/user?user=ann");
    for title in ["May publish", "May read config", "May write config"] {
        assert_page(&page, 200, &format!("{title}</dt><dd class=\"soft\">nothing"));
    }
    let revoked =
        admin.submits("/console/roles/revoke", "role=team&resource=dev:*:*&access=p", &[]);
    assert_page(
        &admin.opens(revoked.header("location").expect("a redirect")),
        200,
        "had the permission to propose drafts for the config entries * (namespace dev, group *)",
    );
    let role = admin.json("access list-roles")[0].take();
    assert_eq!(
        [&role["proposeConfig"], &role["permissions"]],
        [&json!(["a"]), &json!(["p:shop:*:*"])]
    );
}
