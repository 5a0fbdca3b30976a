//! Searches of content, and deletions of selected entries.

use super::*;

const DELETE: &str = "/console/configs/delete";

/// The selection, with the checksums in its preview.
fn with_checksums(selection: &str, preview: &Reply) -> String {
    let values = preview.body.split("name=\"seen\" value=\"").skip(1);
    let seen = values.filter_map(|it| it.split('"').next()).map(config_store::encode);
    seen.fold(selection.to_owned(), |fields, it| format!("{fields}&seen={it}"))
}

#[test]
fn a_search_finds_only_content_that_the_user_may_read() {
    let node = start();
    let admin = Operator::of(&node).with(TOKEN);
    admin.succeeds("config set shop", b"a: 1\nurl: <MySQL>://shop\nb: 2");
    admin.succeeds("config set pay", b"url: mysql://hunter2");
    admin.succeeds("config set cart oracle", b"");
    admin.succeeds("config gray start cart mysql --tag t", b"");
    let reader = add_key(admin, "reader", "--may read --read-config shop");
    let found = |user: Operator<'_>, query: &str| {
        let page = user.opens(&format!("/console/configs?containing={query}")).body;
        let (_, rows) = page.split_once("<tbody>").unwrap_or_default();
        ["cart", "pay", "shop"].map(|it| rows.contains(&format!(">{it}</a>")))
    };

    assert_eq!(found(admin, "mysql"), [true; 3]);
    assert_eq!(found(admin, "mysql&named=s"), [false, false, true]);
    assert_eq!(found(admin, "hunter2"), [false, true, false]);
    assert_eq!(found(admin.with(&reader), "mysql"), [false, false, true]);
    assert_eq!(found(admin.with(&reader), "hunter2"), [false; 3]);
    let page = admin.opens("/console/configs?containing=mysql");
    assert_page(&page, 200, "<code>url: &lt;<mark>MySQL</mark>&gt;://shop</code>");
    let long = format!("/console/configs?containing={}", "x".repeat(2_000));
    assert_page(&admin.opens(&long), 400, "too long");
}

#[test]
fn a_deletion_removes_only_what_was_previewed_and_can_be_rolled_back() {
    let node = Rollcall::with(Options::cores(1).with_nacos().set("admin.token", TOKEN));
    let admin = Operator::of(&node).with(TOKEN);
    let names = ["a", "b", "c", "d", "e", "kept"];
    names.iter().for_each(|it| drop(admin.succeeds(&format!("config set {it} old"), b"")));
    admin.succeeds("config gray start a gray --tag t", b"");
    let _listener = config_store::gray_listener(&node, "a", "10.0.0.7", "");
    let writer =
        add_key(admin, "writer", "--may read --read-config * --write-config a,b,c,d,e --anyway");
    let writer = admin.with(&writer);
    let selection = names.map(|it| format!("entry=public/DEFAULT_GROUP/{it}")).join("&");

    let preview = writer.previews(DELETE, &selection, &[]);
    for text in ["Delete 5 entries", "tag_t", "10.0.0.7", "you may not delete it"] {
        assert_page(&preview, 200, text);
    }
    let fields = with_checksums(&selection, &preview);
    assert_page(&writer.submits(DELETE, &selection, &[]), 400, "preview the entries");
    let forbidden = format!("{fields}&seen=0+public/DEFAULT_GROUP/kept");
    assert_page(&writer.submits(DELETE, &forbidden, &[]), 403, "the permission to write");
    admin.succeeds("config set c new", b"");
    admin.succeeds("config set d old --description theirs", b"");
    admin.succeeds("config gray start e gray --tag t", b"");

    let result = writer.submits(DELETE, &fields, &[]);

    assert_page(&result, 409, "Deleted 2 of 5 entries");
    assert_page(&result, 409, "not deleted</h3><ul><li>public/DEFAULT_GROUP/c</li>");
    assert_eq!(admin.names(""), ["c", "d", "e", "kept"].map(|it| format!("DEFAULT_GROUP/{it}")));
    let done = writer.submits(DELETE, &with_checksums(&selection, &result), &[]);
    assert!(done.header("location").is_some_and(|it| it.ends_with("deleted=3")), "{done:?}");
    assert_eq!(admin.names(""), ["DEFAULT_GROUP/kept"]);
    for (name, content) in [("a", "old"), ("c", "new")] {
        assert!(admin.succeeds(&format!("config history {name}"), b"").contains("writer"));
        admin.succeeds(&format!("config rollback {name}"), b"");
        assert_eq!(admin.succeeds(&format!("config get {name}"), b""), content);
    }
}
