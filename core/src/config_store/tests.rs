//! Tests of the checks of requests, and helpers for the tests of the listeners.

use rollcall_meta_core::auth::{ANONYMOUS, AccessKey, AdminRole, Permission};
use rollcall_meta_core::config_store::DEFAULT_NAMESPACE;

use super::*;
use crate::access::tests::{caller, guard, key};
use crate::access::{Caller, Guard};
use crate::limits;

pub(super) fn name(data_id: &str, tenant: &str) -> ConfigName {
    ConfigName { data_id: data_id.to_owned(), group: "G".to_owned(), tenant: tenant.to_owned() }
}

pub(super) fn reader(pattern: &str) -> AccessKey {
    key(&[], &[], 1).with_config(vec![pattern.into()], Vec::new())
}

pub(super) fn put(data_id: &str, content: &str, kind: &str) -> Result<ConfigCommand, Refusal> {
    let publish = ConfigPublish {
        content: content.to_owned(),
        kind: kind.to_owned(),
        ..ConfigPublish::default()
    };
    put_command(key_of(&name(data_id, ""))?, publish, 1)
}

#[test]
fn blank_and_large_entries_are_refused() {
    let kind = |data_id, content: &str| put(data_id, content, "").err().map(|it| it.kind);
    let largest = "x".repeat(limits::CONFIG_CONTENT_BYTES_MAX);

    assert_eq!(kind("a", " \r\n"), Some(RefusalKind::Malformed));
    assert_eq!(kind("cipher-aes-a", "x"), None);
    assert_eq!(kind("a", &largest), None);
    assert_eq!(kind("a", &(largest + "x")), Some(RefusalKind::TooLarge));
}

#[test]
fn an_unknown_format_is_stored_as_text() {
    for (given, stored) in [("yaml", "yaml"), ("", "text"), ("yml", "text")] {
        let Ok(ConfigCommand::Put { entry, .. }) = put("a", "x", given) else { panic!("{given}") };
        assert_eq!(entry.kind(), stored);
    }
}

fn may_read(guard: &Guard, caller: &Caller, tenant: &str) -> bool {
    let key = key_of(&name("app.yml", tenant)).expect("a valid name");
    guard.covers_config(&guard.config_grant(caller), Permission::ReadConfig, &key)
}

#[test]
fn only_a_pattern_or_the_highest_role_allows_reading() {
    let role = |role| AccessKey::new(Vec::new(), Vec::new(), role, 1);
    let guard = guard(&[
        ("services", key(&["*"], &["*"], 1)),
        ("default", reader("app.*#@#public")),
        ("operate", role(AdminRole::Operate)),
        ("administer", role(AdminRole::Administer)),
    ]);
    let operator = |name| Caller { is_operator: true, ..caller(name, 1) };
    let token = Caller { principal: None, ..operator("") };

    assert!(!may_read(&guard, &caller("services", 1), ""));
    assert!(may_read(&guard, &caller("default", 1), ""));
    assert!(!may_read(&guard, &caller("default", 1), "dev"));
    assert!(!may_read(&guard, &caller("default", 2), ""));
    assert!(!may_read(&guard, &operator("operate"), ""));
    assert!(may_read(&guard, &operator("administer"), "dev"));
    assert!(may_read(&guard, &token, "dev"));
}

#[test]
fn a_local_program_loses_its_grant_with_the_first_key() {
    let local = Caller { principal: None, is_operator: true, ..caller("", 1) };
    let key = key_of(&name("app.yml", "")).expect("a valid name");
    let grant = guard(&[]).config_grant(&local);

    let covers = |guard: Guard| guard.covers_config(&grant, Permission::ReadConfig, &key);
    assert!(covers(guard(&[])) && covers(guard(&[(ANONYMOUS, reader("*"))])));
    assert!(!covers(guard(&[("other", reader("*"))])));
}

#[test]
fn the_default_namespace_has_several_spellings_unless_one_has_entries() {
    let key = key_of(&name("a", "Public")).expect("a valid name");
    let entry = ConfigEntry::new(key, "x".into(), ConfigAttributes::default(), 1);
    let store: ConfigStore = [Arc::new(entry.expect("a small entry"))].into_iter().collect();

    for given in ["", "public", "PUBLIC", "pUblic", "null", "NulL", "Public", "dev"] {
        let listened = ListenKey::of(&store, &name("a", given)).expect("a valid name");

        let is_default = listened.key.namespace() == DEFAULT_NAMESPACE;
        assert_eq!(is_default, !["Public", "dev"].contains(&given), "{given}");
        assert_eq!(listened.name(), name("a", given));
    }
}
