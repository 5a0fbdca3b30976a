//! Restores and their previews.

use rollcall_meta_core::auth::{
    ANONYMOUS, AccessKey, AdminRole, NacosTokens, PasswordHash, public_value,
};
use rollcall_meta_core::cluster_settings::nacos_tokens_id;
use rollcall_meta_core::{MetaCommand, Switch};
use rollcall_protocol::model::names::DataInfoId;

use super::*;

const RESTORE: &str = "/api/operators";
const PREVIEW: &str = "/api/operators/preview";
/// A time before that of the fake node.
const EARLIER_MS: u64 = 1_700_000_000_000;

fn value(id: &DataInfoId, data: &str) -> Value {
    json!({"dataId": id.data_id(), "instanceId": id.instance_id(), "group": id.group(), "data": data})
}

fn stored(name: &str, key: &AccessKey) -> Value {
    value(&AccessKey::id(name), &key.value())
}

/// The key as the backup of a reader has it.
fn hidden(name: &str, key: &AccessKey) -> Value {
    let id = AccessKey::id(name);
    value(&id, &public_value(&id, &key.value()).expect("a key"))
}

fn key(publish: &str) -> AccessKey {
    AccessKey::new(vec![publish.into()], Vec::new(), AdminRole::Nothing, EARLIER_MS)
}

/// The key after a rotation without an overlap, to a password or to a generated secret.
fn rotated(mut key: AccessKey, password: Option<&str>) -> AccessKey {
    let hash = password.and_then(|it| PasswordHash::parse(&format!("$2a$10${}", it.repeat(53))));
    key.rotate(hash, EARLIER_MS, EARLIER_MS).expect("room");
    key
}

fn post(node: &Rc<FakeNode>, path: &str, body: &Value) -> Value {
    let port = TestPort::of(node, META).with("content-type", "application/json");
    let response = port.post(path, &body.to_string());
    assert!(
        response.status == StatusCode::OK && response.json()["success"] != false,
        "{response:?}"
    );
    response.json()
}

fn node_with(values: &[Value]) -> Rc<FakeNode> {
    let node = empty();
    post(&node, RESTORE, &json!({ "values": values }));
    node
}

/// Each change as one line.
fn lines(preview: &Value) -> Vec<String> {
    let changes = preview["changes"].as_array().expect("a list").iter();
    let fields =
        changes.map(|it| ["action", "kind", "name", "details"].map(|name| it[name].to_string()));
    fields.map(|it| it.join(" ").replace('"', "")).collect()
}

#[test]
fn a_preview_names_each_change_and_makes_none() {
    let flag = DataInfoId::new("flag", "I", "G");
    let node = node_with(&[
        stored("same", &key("a")),
        stored("moved", &key("b")),
        stored("rotated", &rotated(key("a"), None)),
        stored("removed", &key("a")),
        value(&flag, "new"),
    ]);
    post(&node, RESTORE, &json!({"removedValues": [["removed", "", "ACCESS_KEY"]]}));
    let mut values =
        ["same", "moved", "rotated", "removed"].map(|it| stored(it, &key("a"))).to_vec();
    values.push(hidden("locked", &rotated(key("a"), Some("p"))));
    values.extend([value(&flag, "s3cret"), value(&Switch::StopPush.data_info_id(), "true")]);
    let client = json!({"ip": "10.0.0.7", "publishers": true, "subscribers": false, "app": "pay"});
    let (backup, before) =
        (json!({"values": values, "clientsOff": [client]}), node.meta.borrow().clone());

    let preview = post(&node, &format!("{PREVIEW}?revive=true"), &backup);

    assert!(*node.meta.borrow() == before);
    let expected = [
        "overwrite key moved [grants the permission to publish a,revokes the permission to publish b]",
        "overwrite key rotated [revives a secret or password that was rotated away,ends the current secret]",
        "create key removed [revives a key that was removed, with its secret or password,grants the permission to publish a]",
        "create key locked [creates it without a working password, because the backup lacks the hash,grants the permission to publish a]",
        "overwrite value flag#@#I#@#G []",
        "create switch session.stop.push.data.switch [sets it to true]",
        "create client 10.0.0.7 (app pay) [disables its publishers]",
    ];
    assert_eq!(lines(&preview), expected);
    assert_eq!(preview["warnings"].as_array().map(Vec::len), Some(3), "{preview}");
    post(&node, &format!("{RESTORE}?revive=true"), &backup);
    assert_eq!(post(&node, PREVIEW, &backup), json!({"changes": [], "warnings": []}));
}

#[test]
fn a_preview_never_names_the_temporary_key() {
    let node = empty();
    let backup = json!({"values": [stored("a", &key("a")), stored("b", &key("b"))]});

    let preview = post(&node, PREVIEW, &backup);
    assert_eq!(lines(&preview).len(), 2);
    assert!(preview["warnings"][0].to_string().contains("locks out"), "{preview}");

    post(&node, &format!("{RESTORE}?moreKeys=true"), &backup);
    assert!(AccessKey::find(&node.meta.borrow(), ANONYMOUS).is_some());
    assert_eq!(post(&node, PREVIEW, &backup), json!({"changes": [], "warnings": []}));
}

#[test]
fn a_restore_keeps_a_password_that_an_import_has_replaced() {
    let imported = |mut key: AccessKey, letter: &str| {
        let hash = PasswordHash::parse(&format!("$2a$10${}", letter.repeat(53)));
        key.import_password(None, hash.expect("a hash"));
        key
    };
    let saved = imported(key("a"), "p");
    let current = imported(saved.clone(), "q");
    let node = node_with(&[stored("ann", &current)]);

    let reply = post(&node, RESTORE, &json!({"values": [stored("ann", &saved)]}));

    assert!(reply["warnings"][0].to_string().contains("password of key ann;"), "{reply}");
    assert_eq!(AccessKey::find(&node.meta.borrow(), "ann"), Some(current));
}

#[test]
fn a_backup_with_hidden_hashes_changes_no_password() {
    let chosen = rotated(key("a"), Some("p"));
    let keys = [
        ("other", rotated(chosen.clone(), Some("q"))),
        ("generated", rotated(chosen.clone(), None)),
        ("first", chosen.clone()),
    ];
    let node = node_with(&keys.each_ref().map(|(name, key)| stored(name, key)));
    let before = AccessKey::all(&node.meta.borrow());
    let values =
        [hidden("other", &chosen), hidden("generated", &chosen), hidden("first", &key("a"))];

    post(&node, RESTORE, &json!({ "values": values }));
    post(&node, &format!("{RESTORE}?hidesHashes=true"), &json!({"values": [values[2]]}));

    assert_eq!(AccessKey::all(&node.meta.borrow()), before);
}

#[test]
fn the_restore_of_a_whole_backup_names_the_credentials_that_it_lacks() {
    let chosen = rotated(key("a"), Some("p"));
    let other = rotated(chosen.clone(), Some("q"));
    let node = node_with(&[
        stored("extra", &key("a")),
        stored("hidden", &other),
        stored("replaced", &other),
        stored("same", &chosen),
    ]);
    let tokens = NacosTokens::new(&"k".repeat(43), u64::MAX).expect("a signing key");
    let put =
        MetaCommand::Put { data_info_id: nacos_tokens_id(), version: 1, value: tokens.value() };
    node.meta.borrow_mut().apply(put).expect("room");
    let values = [hidden("hidden", &chosen), stored("replaced", &chosen), hidden("same", &chosen)];
    let named = "stay valid: key extra, a secret or password of key hidden, the tokens of Nacos;";

    for path in [PREVIEW, RESTORE].map(|it| format!("{it}?revive=true")) {
        let whole = post(&node, &path, &json!({"values": values, "clientsOff": []}));
        let part = post(&node, &path, &json!({ "values": values }));

        assert!(whole["warnings"][0].to_string().contains(named), "{whole}");
        assert!(!part["warnings"].to_string().contains("stay valid"), "{part}");
    }
}

#[test]
fn a_preview_refuses_configuration_entries_instead_of_ignoring_them() {
    let port = TestPort::of(&empty(), META).with("content-type", "application/json");

    let response = port.post(PREVIEW, r#"{"configs":[{"dataId":"a","content":"1"}]}"#);

    assert_eq!(response.status, StatusCode::BAD_REQUEST, "{response:?}");
}
