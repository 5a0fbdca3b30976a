//! Tests of the guard, and helpers for the tests of its neighbors.

mod endings;
mod logins;

use rollcall_cluster::link::Secret;
use rollcall_meta_core::MetaCommand;
use rollcall_meta_core::auth::{AccessKey, Pattern};
use rollcall_meta_core::centers::Center;
use rollcall_protocol::nacos::ServiceSettings;
use rollcall_protocol::sofa::Signer;

use super::*;
use crate::access::{KeyChange, Protocol};

const NOW_MS: u64 = 1_800_000_000_000;

fn root() -> Secret {
    Secret::new(b"what only the nodes know").expect("long enough")
}

pub(crate) fn key(publish: &[&str], subscribe: &[&str], born_ms: u64) -> AccessKey {
    let patterns = |texts: &[&str]| texts.iter().map(|&text| Pattern::from(text)).collect();
    let [publish, subscribe] = [publish, subscribe].map(patterns);
    AccessKey::new(publish, subscribe, AdminRole::Nothing, born_ms)
}

pub(crate) fn guard(keys: &[(&str, AccessKey)]) -> Guard {
    let mut settings = MetaState::default();
    for (name, key) in keys {
        let put =
            MetaCommand::Put { data_info_id: AccessKey::id(name), version: 1, value: key.value() };
        settings.apply(put).expect("there is room");
    }
    let empty = Guard::new(AccessKeys::new(Some(root())));
    let guard = empty.reloaded(&settings).unwrap_or(empty);
    assert!(guard.reloaded(&settings).is_none());
    guard
}

pub(crate) fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

pub(crate) fn caller(name: &str, born_ms: u64) -> Caller {
    let principal = Principal::key(name, born_ms);
    caller_of(Some(principal))
}

fn caller_of(principal: Option<Principal>) -> Caller {
    Caller::new(principal, ([10, 0, 0, 9], 5000).into(), Protocol::V1)
}

#[test]
fn a_refusal_names_the_admin_token_only_to_its_holder() {
    let guard = guard(&[("a", key(&["*"], &["*"], 1))]);

    for is_operator in [true, false] {
        let caller = Caller { is_operator, ..caller_of(None) };
        for permission in [Permission::Publish, Permission::Subscribe] {
            let refusal =
                guard.authorize(&caller, permission, &service("shop")).expect_err("no key");

            assert_eq!(refusal.message.contains("admin token"), is_operator, "{refusal}");
        }
    }
}

#[test]
fn grants_and_stored_ids_end_by_the_same_rule() {
    let (all, shop) = (key(&["*"], &[], 1), service("shop"));
    let before = guard(&[("a", all.clone()), ("b", all.clone())]);
    let callers = [caller("a", 1), caller_of(Some(Principal::certificate("a")))];
    let grant = |it| before.authorize(it, Permission::Publish, &shop);
    let grants = callers.each_ref().map(|it| grant(it).expect("allowed"));

    for (keys, stays) in [
        (vec![("a", key(&["shop"], &[], 1))], [true, true]),
        (vec![("a", key(&["pay"], &["*"], 1))], [false, false]),
        (vec![("a", key(&["*"], &[], 2))], [false, true]),
        (vec![("b", all.clone())], [false, false]),
        (vec![(ANONYMOUS, all)], [true, true]),
        (vec![], [true, true]),
    ] {
        let (before, after) = (before.clone(), guard(&keys));
        let change = KeyChange { before, after };
        for (grant, stays) in grants.iter().zip(stays) {
            let id = grant.scope(&RegisterId::new("p"));
            assert_eq!(change.after.still_allows(grant), stays, "{keys:?}");
            assert_eq!(change.ends_publisher(&id, &shop), !stays, "{keys:?}");
        }
    }
}

#[test]
fn the_first_key_ends_keyless_publishers_and_later_keys_do_not() {
    let (id, shop) = (RegisterId::new("p"), service("shop"));
    let all = key(&["*"], &[], 1);
    let first = guard(&[("a", all.clone())]);
    let second = guard(&[("a", all.clone()), ("b", all)]);
    let ends = |before, after| KeyChange { before, after }.ends_publisher(&id, &shop);

    assert!(ends(guard(&[]), first.clone()));
    assert!(!ends(first.clone(), second));
    assert!(first.still_allows(&Guard::grant_unowned(&caller_of(None), &shop)));
}

#[test]
fn every_credential_yields_the_generation_of_its_key_and_an_expired_one_is_no_guess() {
    let one = key(&["*"], &[], 7);
    let (secret, guard) = (one.secret(&root(), "one"), guard(&[("one", one)]));
    let born_ms = guard.keys().match_secret("one", &secret, NOW_MS).expect("right");
    let token = guard.keys().issue_token("one", born_ms, NOW_MS).expect("known");
    let (signer, forger) = (Signer::new("one", &secret), Signer::new("one", "guess"));
    let (signed, forged) = (signer.sign("", NOW_MS), forger.sign("", NOW_MS));
    let verify = |credential, now_ms| guard.verify(credential, now_ms).map(|it| it.principal);
    let (token, signed) = (Credential::Token(&token), Credential::Signature(&signed));

    for right in [Credential::Password("one", &secret), token, signed] {
        let holder = Principal::key("one", 7).with_proof(Proof::Secret(7));
        assert_eq!(verify(right, NOW_MS), Some(Some(holder)));
    }
    for wrong in [
        Credential::Password("one", "guess"),
        Credential::Password("two", &secret),
        Credential::Token("guess"),
        Credential::Token("one:9999999999999:guess"),
        Credential::Signature(&forged),
    ] {
        assert_eq!(verify(wrong, NOW_MS), Some(None));
    }
    for expired in [token, signed] {
        assert_eq!(verify(expired, NOW_MS + limits::TOKEN_TTL_MS), None);
    }
}

#[test]
fn each_part_of_a_service_name_has_the_same_limit() {
    let longest = "n".repeat(limits::NAME_BYTES_MAX);
    let over = format!("{longest}n");
    let (guard, caller) = (guard(&[]), caller_of(None));
    let refusal = |[name, namespace, group]: [&str; 3]| {
        let service = DataInfoId::new(name, namespace, group);
        let granted = guard.authorize(&caller, Permission::Publish, &service);
        granted.err().map(|refusal| refusal.kind)
    };

    assert_eq!(refusal([&*longest; 3]), None);
    for parts in [[&*over, "", ""], ["s", &over, ""], ["s", "", &over]] {
        assert_eq!(refusal(parts), Some(RefusalKind::Malformed));
    }
}

#[test]
fn a_listing_shows_only_what_the_caller_may_use() {
    let reader = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Read, 1);
    let guard = guard(&[("a", key(&["pay"], &["shop"], 1)), ("reader", reader)]);
    let visible =
        |it: Caller| ["pay", "shop", "other"].map(|name| guard.is_visible(&it, &service(name)));

    assert!(guard.authorize_listing(&caller("a", 1)).is_ok());
    assert!(guard.authorize_listing(&caller("a", 2)).is_err());
    assert!(guard.authorize_listing(&caller_of(None)).is_err());
    assert_eq!(visible(caller("a", 1)), [true, true, false]);
    assert_eq!(visible(caller("reader", 1)), [true; 3]);
}

#[test]
fn the_records_of_nodes_need_an_admin_role() {
    let reader = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Read, 1);
    let guard = guard(&[(ANONYMOUS, key(&[], &["*"], 1)), ("reader", reader)]);
    let (reader, shop) = (caller("reader", 1).principal, service("shop"));

    assert!(guard.allows_value(None, &shop));
    for id in [AccessKey::id("a"), Center::id("east"), ServiceSettings::id(&shop)] {
        assert!(!guard.allows_value(None, &id), "{id}");
        assert!(guard.allows_value(reader.as_ref(), &id), "{id}");
    }
}
