//! Logins from before their key, and keys that are created again or restored.

use rollcall_meta_core::auth::{LateLogins, LoginLink, PasswordHash, password_id};

use super::*;
use crate::limits;

fn hash(salt: &str, password: &str) -> PasswordHash {
    PasswordHash::parse(&format!("$2b$10${}{}", salt.repeat(22), password.repeat(31)))
        .expect("a hash")
}

/// A key whose hash has another salt, like an imported one.
fn foreign(salt: &str, born_ms: u64) -> AccessKey {
    let mut key = key(&["*"], &[], born_ms);
    key.password_hash = Some(hash(salt, "x"));
    key
}

fn created(password: &str) -> AccessKey {
    let mut key = key(&["*"], &[], NOW_MS);
    key.password_hash = Some(hash("s", password));
    key.identify_password(&root(), None, NOW_MS);
    key
}

fn rotated(before: &AccessKey, password: &str) -> AccessKey {
    let mut key = before.clone();
    key.rotate(Some(hash("s", password)), NOW_MS, NOW_MS).expect("room");
    key.identify_password(&root(), Some(before), NOW_MS);
    key
}

fn early_token(password: &str) -> String {
    let id = password_id(&root(), &hash("s", password));
    guard(&[]).keys().issue_provisional_token("a", id, NOW_MS).expect("a root secret")
}

/// What a request with this token may publish.
fn grant_of(guard: &Guard, token: &str) -> Option<Grant> {
    let checked = guard.verify(Credential::Token(token), NOW_MS);
    let caller = Caller {
        login: guard.provisional_login(token, NOW_MS).map(Arc::new),
        ..caller_of(checked.and_then(|it| it.principal))
    };
    guard.authorize(&caller, Permission::Publish, &service("shop")).ok()
}

/// Whether a registration made under `before` stays with this key, and whether its token works.
fn outcome(before: &Guard, token: &str, key: AccessKey) -> [bool; 2] {
    let (grant, after) = (grant_of(before, token).expect("allowed"), guard(&[("a", key)]));
    [after.still_allows(&grant), grant_of(&after, token).is_some()]
}

#[test]
fn a_late_login_is_linked_only_to_the_key_with_its_password() {
    let (open, mut logins) = (guard(&[]), LateLogins::default());
    let claim = open.keys().provisional_claim("a", "p").expect("a possible password");
    let id = logins.temporary_id(&claim, [7; 8]);
    assert_eq!(logins.temporary_id(&claim, [8; 8]), id);
    let token = open.keys().issue_provisional_token("a", id, NOW_MS).expect("a root secret");
    let links = |logins: &mut LateLogins, key: &AccessKey, intervals: u32| {
        let now = rollcall_protocol::machine::Instant::default()
            + limits::LOGIN_LINK_INTERVAL * intervals;
        logins.missing_links(&root(), |_| Some(key.clone()), now, NOW_MS)
    };
    let mut key = created("p");

    assert_eq!(links(&mut logins, &key, 0), [], "the hash is not known yet");
    logins.on_hashed(&claim, hash("s", "p"));
    assert_eq!(links(&mut logins, &created("q"), 0), []);
    let first = links(&mut logins, &key, 0);
    assert_eq!(links(&mut logins, &key, 0), [], "the commit is in progress");
    assert_eq!(links(&mut logins, &key, 1), first, "the commit has failed");

    assert_eq!(outcome(&open, &token, key.clone()), [false, false]);
    assert!(first[0].apply(&mut key, NOW_MS));
    assert_eq!(outcome(&open, &token, key.clone()), [true, true]);
    assert_eq!(links(&mut logins, &key, 2), []);
}

#[test]
fn the_temporary_ids_of_many_nodes_displace_no_earlier_link() {
    let mut key = created("p");
    let born_ms = key.born_ms;
    let link =
        |password_id| LoginLink { name: "a".to_owned(), born_ms, password_id, is_temporary: true };

    let linked = (1..=40).filter(|&id| link(id).apply(&mut key, NOW_MS)).count();

    assert_eq!(linked, limits::KEY_ALIASES_MAX);
    assert!(key.has_generation(1));
}

#[test]
fn linked_logins_leave_room_for_a_rotation() {
    let mut key = created("p");
    for id in 1..=5 {
        assert!(key.link_login(key.born_ms, id, NOW_MS));
    }

    assert!(key.rotate(Some(hash("s", "q")), NOW_MS, NOW_MS + 1_000).is_ok());
}

#[test]
fn an_early_login_holds_only_the_key_with_its_password() {
    let (open, token) = (guard(&[]), early_token("p"));
    assert_eq!(grant_of(&open, &token).expect("allowed").owner_tag(), None);

    for (key, expected) in [
        (created("p"), [true, true]),
        (created("q"), [false, false]),
        (rotated(&created("q"), "p"), [true, true]),
        (rotated(&created("p"), "q"), [false, false]),
        (rotated(&created("p"), "p"), [false, false]),
        (rotated(&rotated(&created("p"), "q"), "p"), [false, false]),
        (foreign("t", NOW_MS), [false, false]),
    ] {
        assert_eq!(outcome(&open, &token, key.clone()), expected, "{key:?}");
    }
    assert!(grant_of(&guard(&[("b", created("p"))]), &token).is_none());
}

#[test]
fn a_login_stands_behind_a_certificate_but_not_behind_another_key() {
    let (open, after) = (guard(&[]), guard(&[("a", created("p"))]));
    let login = Arc::new(Principal::key("a", created("p").generation()));

    for (holder, stays) in [(Principal::certificate("b"), true), (Principal::key("b", 1), false)] {
        let grant = open.authorize(&caller_of(Some(holder)), Permission::Publish, &service("shop"));
        let adopted = grant.expect("allowed").with_login(&after, &login);

        assert_eq!(adopted.is_some_and(|it| after.still_allows(&it)), stays);
    }
}

#[test]
fn a_publisher_without_an_owner_keeps_its_grace_period_if_a_key_has_a_password() {
    let (before, after) = (guard(&[]), guard(&[("a", created("p"))]));
    let change = KeyChange { before, after };

    assert!(!change.ends_publisher(&RegisterId::new("p"), &service("shop")));
}

#[test]
fn a_provisional_token_expires_and_cannot_be_altered() {
    let (open, token) = (guard(&[]), early_token("p"));

    assert!(AccessKeys::is_plausible(&token, NOW_MS));
    assert_eq!(open.provisional_login(&token, NOW_MS + limits::TOKEN_TTL_MS), None);
    for at in 0..token.len() {
        let mut altered = token.clone();
        altered.replace_range(at..=at, if &token[at..=at] == "4" { "8" } else { "4" });
        assert_eq!(open.provisional_login(&altered, NOW_MS), None);
        assert_eq!(open.provisional_login(&token[..at], NOW_MS), None);
    }
}

#[test]
fn a_link_gives_an_imported_key_its_early_logins() {
    let (mut key, id) = (foreign("t", NOW_MS), created("p").born_ms);

    assert!(!key.link_login(NOW_MS - 1, id, NOW_MS), "another secret");
    assert!(key.link_login(NOW_MS, id, NOW_MS));
    assert!(!key.link_login(NOW_MS, id, NOW_MS));

    assert_eq!(outcome(&guard(&[]), &early_token("p"), key.clone()), [true; 2]);
    assert_eq!(outcome(&guard(&[]), &early_token("q"), key), [false; 2]);
}

#[test]
fn a_restore_keeps_the_clients_of_a_key_unless_its_password_differs() {
    for (backup, existing, stays) in [
        (created("p"), created("p"), true),
        (rotated(&created("q"), "p"), created("p"), true),
        (created("p"), rotated(&created("q"), "p"), true),
        (foreign("t", 1), created("p"), true),
        (foreign("t", 1), foreign("u", 2), true),
        (created("q"), created("p"), false),
        (key(&["*"], &[], 1), key(&["*"], &[], 2), false),
    ] {
        let restored = backup.clone().restored_over(&existing, NOW_MS);

        assert_eq!(restored.password_hash, backup.password_hash);
        assert_eq!(backup.clone().restored_over(&restored, NOW_MS + 1), restored);
        for (key, stays) in [(existing, stays), (backup, true)] {
            let before = guard(&[("a", key.clone())]);
            let token = before.keys().issue_token("a", key.born_ms, NOW_MS).expect("its secret");
            let id = grant_of(&before, &token).expect("allowed").scope(&RegisterId::new("p"));
            assert_eq!(outcome(&before, &token, restored.clone()), [stays; 2], "{restored:?}");
            let after = guard(&[("a", restored.clone())]);
            assert_eq!(after.allows_publisher(&id, &service("shop")), stays);
        }
    }
}
