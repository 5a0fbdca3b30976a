//! Tests of keys, their secrets and their passwords.

use rollcall_protocol::sofa::Signer;
use std::borrow::Cow;

use super::*;
use crate::MetaCommand;

const NOW: u64 = 1_800_000_000_000;

fn root() -> Secret {
    Secret::new(b"what only the nodes know").expect("long enough")
}

fn key(publish: &[&str], subscribe: &[&str], born_ms: u64) -> AccessKey {
    let patterns = |texts: &[&str]| texts.iter().map(|&text| Pattern::from(text)).collect();
    let [publish, subscribe] = [publish, subscribe].map(patterns);
    AccessKey::new(publish, subscribe, AdminRole::Nothing, born_ms)
}

fn keys(all: &[(&str, &AccessKey)]) -> AccessKeys {
    let mut settings = MetaState::default();
    for (name, key) in all {
        let put =
            MetaCommand::Put { data_info_id: AccessKey::id(name), version: 1, value: key.value() };
        settings.apply(put).expect("there is room");
        assert_eq!(AccessKey::find(&settings, name).as_ref(), Some(*key));
    }
    let mut keys = AccessKeys::new(Some(root()));
    keys.reload(&settings);
    keys
}

fn service(name: &str) -> DataInfoId {
    DataInfoId::new(name, "", "")
}

fn signed(name: &str, secret: &str, at_ms: u64) -> Credentials<'static> {
    let signer = Signer::new(name, secret);
    let credentials = signer.sign("instance", at_ms);
    Credentials {
        access_key: credentials.access_key.into_owned().into(),
        instance_id: "instance".into(),
        signature: credentials.signature.into_owned().into(),
        timestamp: credentials.timestamp.into_owned().into(),
    }
}

#[test]
fn everything_is_allowed_until_a_key_exists() {
    let (orders, shop) = (service("com.example.orders.Pay"), service("shop"));
    assert!(AccessKeys::new(None).allows(None, Permission::Publish, &shop));
    assert!(!AccessKeys::required(None).allows(None, Permission::Publish, &shop));
    let of_orders = key(&["com.example.orders.*"], &["*"], 1);

    let keys = keys(&[("orders", &of_orders)]);

    let may = |key_name, permission, service| keys.allows(key_name, permission, service);
    assert!(may(Some("orders"), Permission::Publish, &orders));
    assert!(!may(Some("orders"), Permission::Publish, &shop));
    assert!(may(Some("orders"), Permission::Subscribe, &shop));
    for unknown in [None, Some("others"), Some("")] {
        assert!(!may(unknown, Permission::Publish, &orders));
        assert!(!may(unknown, Permission::Subscribe, &orders));
    }
}

#[test]
fn keys_include_the_anonymous_permissions() {
    let (anonymous, one) = (key(&[], &["shop"], 1), key(&["shop"], &[], 1));
    let keys = keys(&[(ANONYMOUS, &anonymous), ("one", &one)]);

    assert!(keys.allows(None, Permission::Subscribe, &service("shop")));
    assert!(!keys.allows(None, Permission::Publish, &service("shop")));
    assert!(keys.allows(Some("one"), Permission::Subscribe, &service("shop")));
}

#[test]
fn config_permissions_are_separate_and_an_older_key_has_none() {
    let stored =
        r#"{"publish":["*"],"subscribe":["*"],"power":"nothing","operates":false,"born_ms":1}"#;
    let older: AccessKey = serde_json::from_str(stored).expect("a key");
    let reader = key(&[], &[], 1).with_config(vec!["*".into()], Vec::new());
    let keys = keys(&[("older", &older), ("reader", &reader)]);

    let may = |name, permission| keys.allows(Some(name), permission, &service("app.yml"));
    assert!(!may("older", Permission::ReadConfig) && !may("older", Permission::WriteConfig));
    assert!(may("reader", Permission::ReadConfig) && !may("reader", Permission::WriteConfig));
    assert!(!may("reader", Permission::Subscribe));
    assert_eq!(&*older.value(), stored);
}

#[test]
fn a_legacy_operator_key_has_the_highest_role() {
    let read = |json: &str| serde_json::from_str::<AccessKey>(json).expect("a key");
    let old = r#"{"publish":[],"subscribe":[],"operates":true,"born_ms":1}"#;

    assert_eq!(read(old).power(), AdminRole::Administer);
    assert_eq!(read(&old.replace("true", "false")).power(), AdminRole::Nothing);
    for power in AdminRole::ALL {
        let key = AccessKey::new(Vec::new(), Vec::new(), power, 1);
        assert_eq!(read(&key.value()).power(), power);
    }
}

#[test]
fn a_signature_is_valid_only_for_its_key_and_time() {
    let (one, other) = (key(&["*"], &[], 1), key(&["*"], &[], 2));
    let keys = keys(&[("one", &one), ("other", &other)]);
    let secret = one.secret(&root(), "one");
    let good = signed("one", &secret, NOW);
    assert_eq!(keys.authenticate(&good, NOW).unwrap().0, "one");

    // Clients sign for the current five-minute window, and clocks differ.
    for (now, is_good) in [
        (NOW + 9 * 60_000, true),
        (NOW + 10 * 60_000, false),
        (NOW - 5 * 60_000, true),
        (NOW - 5 * 60_000 - 1, false),
    ] {
        assert_eq!(keys.authenticate(&good, now).is_some(), is_good, "{now}");
    }
    let changed = |change: fn(&mut Credentials<'_>)| {
        let mut credentials = good.clone();
        change(&mut credentials);
        keys.authenticate(&credentials, NOW)
    };
    assert_eq!(changed(|it| it.access_key = "other".into()), None);
    assert_eq!(changed(|it| it.instance_id = "another".into()), None);
    assert_eq!(changed(|it| it.timestamp = (NOW + 1).to_string().into()), None);
    assert_eq!(changed(|it| it.signature = Cow::Borrowed("")), None);
    assert_eq!(changed(|it| it.signature = Cow::Borrowed("no base64!")), None);
    // A recreated key has a different secret.
    let stale = other.secret(&root(), "one");
    assert_eq!(keys.authenticate(&signed("one", &stale, NOW), NOW), None);
}

#[test]
fn a_password_yields_a_token_that_expires() {
    let one = key(&["*"], &[], 1);
    let keys = keys(&[("one", &one), (ANONYMOUS, &key(&[], &["*"], 1))]);
    let secret = one.secret(&root(), "one");
    assert_eq!(keys.log_in("one", "guess", NOW), None);
    assert_eq!(keys.log_in("two", &secret, NOW), None);

    let token = keys.log_in("one", &secret, NOW).expect("the right one");

    assert_eq!(keys.verify_token(&token, NOW).unwrap().0, "one");
    assert_eq!(keys.verify_token(&token, NOW + limits::TOKEN_TTL_MS), None);
    for forged in [
        token.replace("one", ANONYMOUS),
        token.replace(":1800", ":1900"),
        token[..token.len() - 1].to_owned(),
        "one".to_owned(),
        String::new(),
    ] {
        assert_eq!(keys.verify_token(&forged, NOW), None, "{forged}");
    }
    assert!(!format!("{keys:?}").contains(&secret));
}

#[test]
fn secrets_and_tokens_are_as_specified() {
    let shop = key(&["*"], &[], 7);
    let token = "shop:1800000001000:7kCzBzvqBrU_tlMz6JbuoobRWq3rtEYf7A7mdY2_js8";

    assert_eq!(shop.secret(&root(), "shop"), "HrVqTeEfaCj8rhnPDTb_ZyJ0y-R8_IDt-hkHGQlVpiQ");
    assert_eq!(
        shop.secret(&root().hardened("prod"), "shop"),
        "FRLLDWTDQTIQ602zWiRI9p_BA4cZkhCEXheY5AtkviQ"
    );
    assert_eq!(keys(&[("shop", &shop)]).verify_token(token, NOW).unwrap().0, "shop");
}

fn hash(digit: &str) -> PasswordHash {
    PasswordHash::parse(&format!("$2a$10${}", digit.repeat(53))).expect("well formed")
}

fn with_password() -> AccessKey {
    AccessKey {
        password_hash: Some(hash("a")),
        imported: Some(ImportState::Unchanged),
        ..key(&["*"], &[], 1)
    }
}

fn claim(password: &str) -> PasswordClaim {
    with_password().password_claim(&root(), "one", password, NOW).expect("it has a password")
}

#[test]
fn a_replaced_secret_and_its_tokens_end_with_the_overlap() {
    let mut one = with_password();
    let old = one.secret(&root(), "one");
    let before = keys(&[("one", &one)]).log_in("one", &old, NOW).expect("right");
    one.rotate(None, NOW, NOW + 10).expect("room");
    // A later rotation neither ends nor extends it.
    one.rotate(None, NOW, NOW + 99).expect("room");
    let keys = keys(&[("one", &one)]);
    let during = keys.log_in("one", &old, NOW).expect("right");

    for (now, is_valid) in [(NOW + 9, true), (NOW + 10, false)] {
        let accepted = [
            keys.verify_token(&before, now).is_some(),
            keys.verify_token(&during, now).is_some(),
            keys.log_in("one", &old, now).is_some(),
            keys.authenticate(&signed("one", &old, NOW), now).is_some(),
            keys.password_claim("one", "chosen", now).is_some(),
            one.has_imported_secret(now),
        ];
        assert_eq!(accepted, [is_valid; 6]);
        assert!(keys.log_in("one", &one.secret(&root(), "one"), now).is_some());
    }
    assert_eq!(one.generation(), 1);
    assert!(AccessKeys::is_plausible(&before, NOW + 10));
    one.rotate(None, NOW, NOW + 99).expect("room");
    assert!(one.rotate(None, NOW, NOW + 99).is_err());
    one.rotate(None, NOW, NOW).expect("no overlap");
    assert_eq!(one.overlap_until_ms(NOW), None);
}

#[test]
fn a_public_value_has_no_hash_and_restoring_it_loses_none() {
    let (id, mut one) = (AccessKey::id("one"), with_password());
    one.rotate(Some(hash("b")), NOW, NOW + 1).expect("room");

    let public = public_value(&id, &one.value()).expect("a key");

    assert!(!format!("{public}{one:?}").contains("$2a$"));
    let mut restored = AccessKey::from_stored(&id, &public).expect("a key");
    assert!(restored.lacks_hash());
    restored.fill_hashes(&one);
    assert_eq!(restored, one);
    assert_eq!(public_value(&nacos_tokens_id(), &public), None);
}

/// The key after a rotation to a password or to a generated secret.
fn rotated(key: &AccessKey, password: Option<&str>, overlap_ms: u64) -> AccessKey {
    let mut after = key.clone();
    after.rotate(password.map(hash), NOW, NOW + overlap_ms).expect("room");
    after.identify_password(&root(), Some(key), NOW);
    after.imported = after.imported.and(Some(ImportState::Changed));
    after
}

#[test]
fn a_hidden_hash_restores_the_permissions_and_changes_no_secret() {
    let one = with_password();
    let mut backup = AccessKey { subscribe: vec!["shop".into()], ..one.clone() };
    backup.hide_hashes();

    for existing in [
        one.clone(),
        rotated(&one, Some("b"), 0),
        rotated(&one, Some("b"), 10),
        rotated(&one, None, 0),
        rotated(&one, None, 10),
        key(&["*"], &[], NOW),
    ] {
        let restored = backup.clone().restored_over(&existing, NOW);

        assert_eq!(restored, AccessKey { subscribe: backup.subscribe.clone(), ..existing });
    }
}

#[test]
fn only_a_backup_with_hashes_replaces_a_password_with_a_generated_secret() {
    let backup = key(&["*"], &[], NOW - 1);
    let [with_password, without] = [Some("b"), None].map(|it| rotated(&backup, it, 0));

    assert_eq!(backup.clone().restored_without_hashes_over(&with_password, NOW), with_password);
    assert_eq!(backup.clone().restored_over(&with_password, NOW).password_hash, None);
    assert_eq!(backup.clone().restored_without_hashes_over(&without, NOW).born_ms, backup.born_ms);
}

#[test]
fn a_restore_reports_each_secret_that_it_revives_or_ends() {
    use SecretChange::{Added, OverlapEnded, PasswordEnded, Revived, SecretEnded};
    let (plain, chosen) = (key(&["*"], &[], NOW - 1), with_password());
    let second = rotated(&plain, None, 0);
    let hidden = AccessKey { password_hash: Some(PasswordHash::hidden()), ..chosen.clone() };
    let cases: [(&AccessKey, AccessKey, &[SecretChange]); 13] = [
        (&plain, plain.clone(), &[]),
        (&plain, second.clone(), &[Revived, SecretEnded]),
        (&plain, rotated(&plain, None, 10), &[Revived, SecretEnded]),
        (&plain, rotated(&second, None, 10), &[Revived, SecretEnded, OverlapEnded]),
        (&plain, key(&["*"], &[], NOW), &[Added, SecretEnded]),
        (&second, plain.clone(), &[Added, SecretEnded]),
        (&second, rotated(&second, None, 0), &[Revived, SecretEnded]),
        (&second, rotated(&second, Some("b"), 0), &[Revived, PasswordEnded]),
        (&rotated(&plain, None, 10), second.clone(), &[]),
        (&chosen, rotated(&chosen, Some("b"), 0), &[Revived, PasswordEnded]),
        (&chosen, rotated(&chosen, Some("a"), 0), &[]),
        (&chosen, hidden.clone(), &[Added]),
        (&hidden, rotated(&chosen, Some("b"), 10), &[]),
    ];

    for (number, (backup, existing, expected)) in cases.into_iter().enumerate() {
        let restored = backup.clone().restored_over(&existing, NOW);

        assert_eq!(SecretChange::between(&existing, &restored, NOW), expected, "case {number}");
    }
}

#[test]
fn a_known_password_decides_all_claims_on_its_hash() {
    let (mut cache, right) = (PasswordCache::default(), "r".repeat(72));
    cache.insert(&claim("wrong"), hash("a"), false);
    assert_eq!(cache.find(&claim("wrong")), PasswordMatch::Wrong);
    assert_eq!(cache.find(&claim("r\0r")), PasswordMatch::Wrong);
    assert_eq!(cache.find(&claim(&right)), PasswordMatch::Unknown(hash("a")));

    cache.insert(&claim(&format!("{right}ignored")), hash("a"), true);

    assert_eq!(cache.find(&claim(&right)), PasswordMatch::Right(1));
    assert_eq!(cache.find(&claim("other")), PasswordMatch::Wrong);
    assert_eq!(PasswordHash::parse(&hash("a").reveal().replace("10", "31")), None);
}

#[test]
fn a_fleet_shares_one_password_job_which_overtakes_a_guesser() {
    let mut queue = PasswordQueue::<()>::default();
    let mut join = |password: &str, host, bytes| {
        queue.join(claim(password), [10_u8, 0, 0, host].into(), bytes).is_some()
    };
    assert_eq!((0..100).filter(|it| join(&it.to_string(), 0, 0)).count(), 6);
    assert!((1..=255).all(|host| join("right", host, 1)));
    assert!(!join("right", 1, limits::PASSWORD_WAITING_BYTES_MAX));

    for password in ["0", "right", "1", "2", "3", "4", "5"] {
        assert_eq!(queue.start_next().map(|job| job.claim), Some(claim(password)));
        queue.remove(&claim(password));
    }
    assert!(queue.start_next().is_none());
}

#[test]
fn a_password_job_goes_to_one_thread_and_can_be_joined_while_it_runs() {
    let mut queue = PasswordQueue::<()>::default();

    for (password, started) in [("a", Some("a")), ("b", Some("b")), ("a", None)] {
        assert!(queue.join(claim(password), [10_u8, 0, 0, 1].into(), 0).is_some());
        assert_eq!(queue.start_next().map(|job| job.claim), started.map(claim));
    }
}
