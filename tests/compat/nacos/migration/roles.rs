//! The roles of Nacos stay roles, also where an earlier import has put their permissions into the keys.

use std::slice;

use rollcall_tests::access::{Key, run_access_ok};
use rollcall_tests::{Rollcall, http};
use serde_json::json;

use super::responder::NacosRelease;
use super::stand_in::{PASSWORD, PASSWORD_HASH, StandIn, USER};

/// Whether the user may write the entries of the default namespace, and those of `prod`.
fn may_write(node: &Rollcall) -> [bool; 2] {
    let user = Key { name: USER.into(), secret: PASSWORD.into() }.bearer();
    ["", "prod"].map(|tenant| {
        let path = format!("/nacos/v1/cs/configs?dataId=a&group=G&content=1&tenant={tenant}");
        let status = http::request_with(node.nacos(), "POST", &path, &user).status;
        assert!([200, 403].contains(&status), "{status}");
        status == 200
    })
}

fn assert_conflict(nacos: &StandIn, node: &Rollcall) {
    let output = nacos.import(slice::from_ref(node)).output();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && errors.contains("not copied: role apps"), "{output:?}");
}

#[test]
fn a_role_takes_over_from_a_flattened_key_and_follows_nacos_until_an_operator_changes_it() {
    let (nacos, node) = (StandIn::start(NacosRelease::V2), crate::nacos::node(1));
    let import = || nacos.import(slice::from_ref(&node)).ok();
    let flattened =
        json!({"name": USER, "passwordHash": PASSWORD_HASH, "writeConfig": ["*#@#public"]});
    let reply = http::post(node.addresses.meta, "/api/access/import", &flattened.to_string());
    assert_eq!(reply.json()["data"]["outcome"], "created");

    assert!(import().contains("Roles: 1 copied"));
    assert_eq!(may_write(&node), [true, false]);
    assert!(import().contains("Roles: 1 unchanged"));
    assert!(!node.log().concat().contains("access is narrowed"));

    nacos.responder().set_role("other", Some("prod:*:*"));
    assert!(import().contains("Roles: 1 copied, 1 deleted"));
    assert_eq!(may_write(&node), [false, true]);
    nacos.responder().set_role("apps", None);
    import();
    nacos.responder().set_role("apps", Some("*:*:*"));
    import();
    assert_eq!(may_write(&node), [true, true]);

    run_access_ok(&node, &["add-role", "apps", "--permission=w:prod:*:*"]);
    assert_conflict(&nacos, &node);
    assert_eq!(may_write(&node), [false, true]);
    run_access_ok(&node, &["remove-role", "apps"]);
    assert!(import().contains("Roles: 1 kept"));
    assert_eq!(may_write(&node), [false, false]);
}

#[test]
fn a_user_keeps_its_permissions_and_gains_none_if_an_operator_has_made_a_role_of_the_same_name() {
    let (nacos, node) = (StandIn::start(NacosRelease::V2), crate::nacos::node(1));
    run_access_ok(&node, &["add-role", "apps", "--permission=w:prod:*:*"]);

    assert_conflict(&nacos, &node);

    assert_eq!(may_write(&node), [true, false]);
}
