//! A restore brings back no key, secret or role that was ended after the backup, unless it is asked to.

use rollcall_core::limits;
use rollcall_tests::Rollcall;
use rollcall_tests::access::Key;
use serde_json::{Value as Json, json};

use super::super::passwords::accepts;
use super::super::roles::operator::{Operator, options};

#[test]
fn a_restore_skips_and_names_each_credential_that_has_ended() {
    let [node, fresh] = [(); 2].map(|()| Rollcall::with(options()));
    let operator = Operator(&node);
    operator.key("add-key anonymous --write-config *");
    let ended = [
        operator.key("add-key removed"),
        operator.key("add-key rotated --publish old"),
        operator.key("add-key twice"),
        operator.user("add-user again", "the-first-password"),
        operator.user("add-user reset", "the-first-password"),
    ];
    let backup = operator.backup();
    for name in ["anonymous", "removed", "again"] {
        operator.ok(&format!("access remove-key {name}"));
    }
    operator.key("add-key rotated --publish new");
    operator.key("rotate-key twice --overlap 0");
    let current = [
        operator.key("rotate-key rotated --overlap 0"),
        operator.key("rotate-key twice --overlap 1h"),
        operator.key("rotate-key twice --overlap 1h"),
        operator.user("add-user again", "the-second-password"),
        operator.user("reset-password reset", "the-second-password"),
    ];
    let valid = |keys: &[Key; 5]| keys.each_ref().map(|it| it.log_in(&node).is_some());
    let named = "after the backup: key again, key anonymous, key removed, the secret or password of key reset, \
                 the secret or password of key rotated, the secret or password of key twice;";

    let outputs = [
        operator.run("restore FILE --dry-run", &backup).expect("a dry run"),
        operator.run("restore FILE", &backup).expect("a restore"),
        operator.request("POST", "/api/operators/preview", &backup).to_string(),
        operator.request("POST", "/api/operators", &backup).to_string(),
    ];

    for output in outputs {
        assert_eq!(output.matches(named).count(), 1, "{output}");
    }
    assert_eq!((valid(&current), valid(&ended)), ([true; 5], [false; 5]));
    assert!(!operator.admits_anonymous_clients());
    assert_eq!(operator.keys()[2]["publish"], json!(["old"]));
    operator.run("restore FILE --revive", &backup).expect("a restore");
    assert_eq!(valid(&ended), [true; 5]);
    Operator(&fresh).run("restore FILE", &backup).expect("a restore");
    assert_eq!(Operator(&fresh).key_names(), operator.key_names());
}

#[test]
fn a_restore_revives_no_token_of_a_password_however_it_was_reset() {
    let node = Rollcall::with(options());
    let operator = Operator(&node);
    operator.user("add-key ann --subscribe *", "the-first-password");
    let ann = operator.user("reset-password ann", "the-leaked-password");
    let (backup, token) = (operator.backup(), ann.log_in(&node).expect("a token"));
    let resets = (0..=limits::KEY_ALIASES_MAX).map(|it| format!("password-number-{it}"));

    for passwords in [vec![ann.secret.clone()], resets.collect()] {
        passwords.iter().for_each(|it| drop(operator.user("reset-password ann", it)));
        operator.run("restore FILE", &backup).expect("a restore");

        assert!(!accepts(&node, &token));
    }
    assert_eq!(ann.log_in(&node), None);
}

#[test]
fn a_newer_backup_brings_its_secrets_to_a_cluster_that_has_an_older_one() {
    let [node, standby] = [(); 2].map(|()| Rollcall::with(options()));
    let operator = Operator(&node);
    operator.user("add-user ann", "the-first-password");

    for password in ["the-second-password", "the-third-password"] {
        let ann = operator.user("reset-password ann", password);
        Operator(&standby).run("restore FILE", &operator.backup()).expect("a restore");

        assert!(ann.log_in(&standby).is_some());
    }
}

#[test]
fn a_restore_gives_a_later_user_no_role_of_the_removed_one_and_brings_back_no_removed_role() {
    let node = Rollcall::with(options());
    let operator = Operator(&node);
    operator.ok("access add-role gone --publish *");
    // It fills a request of its own, apart from its members.
    let patterns = Vec::from_iter((0..1_000).map(|it| format!("{it:070}")));
    let role = json!({"permissions": {"patterns": {"publish": patterns}, "may": "nothing", "nacos": []}, "members": []});
    let role = json!({"dataId": "shop", "instanceId": "ROLE", "group": "ACCESS_KEY", "data": role.to_string()});
    operator.request("POST", "/api/operators", &json!({"values": [role]}).to_string());
    operator.user("add-user ann --role shop", "the-first-password");
    operator.user("add-user bob --role shop --role gone", "the-first-password");
    let backup = operator.backup();
    for line in ["remove-user ann", "remove-role gone", "unbind bob shop"] {
        operator.ok(&format!("access {line}"));
    }
    operator.user("add-user ann", "the-second-password");

    let output = operator.run("restore FILE", &backup).expect("a restore");

    assert!(output.contains("key ann;") && output.contains("role gone;"), "{output}");
    let roles = [0, 1].map(|index| operator.keys()[index]["roles"].take());
    assert_eq!(roles, [Json::Null, json!(["shop"])]);
}
