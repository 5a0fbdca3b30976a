//! No client can remove or replace the registration of another key.

use rollcall_protocol::model::names::{RegisterId, RegistrationOwner};
use rollcall_tests::access::Key;
use rollcall_tests::{Options, Registration, Rollcall, eventually, http};
use serde_json::json;

use super::{ALL, grpc_client, listed, publish, send};

const UUID: &str = "6ed653d2-e57c-4947-a14d-f8d1319bf4d4";

/// The id under which the node stores the only publisher of `shop`.
fn stored_id(node: &Rollcall) -> String {
    let path =
        "/digest/pub/data/query?dataInfoId=shop%23%40%23DEFAULT_INSTANCE_ID%23%40%23DEFAULT_GROUP";
    let digest = http::get(node.addresses.session, path).json();
    let id = digest["PUB"][0]["registerId"].as_str();
    id.unwrap_or_else(|| panic!("no id in {digest}")).to_owned()
}

#[test]
fn a_bolt_client_cannot_name_the_publisher_of_another_key() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let [_, owner, other] = ["anonymous", "owner", "other"].map(|it| Key::add(&node, it, ALL));
    for id in [UUID, "10.0.0.1#80#DEFAULT"] {
        let (mut client, own) = (node.client(), Registration::new("shop", id).signed(&owner));
        let response = client.register(&own.publish(Some(&["10.0.0.1:80".into()])));
        assert_eq!(response.regist_id, Some(id.into()));
        let stored = stored_id(&node);
        let tag = RegistrationOwner::new("owner", None).tag();
        assert_eq!(RegisterId::new(&stored).owner_tag(), Some(tag));

        for named in [id, &stored] {
            let removal = Registration::new("shop", named).version(1_000);
            for removal in [removal.publish(None), removal.signed(&other).publish(None)] {
                let response = node.client().register(&removal);
                assert_eq!(response.regist_id, Some(named.into()));
            }
        }

        assert_eq!(stored_id(&node), stored);
        client.register_ok(&own.version(2).publish(None));
        eventually("the publisher is removed", || listed(&node, &owner, "shop").is_empty());
    }
}

#[test]
fn a_connection_that_changes_its_key_has_each_registration_once() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let [_, one, other] = ["anonymous", "one", "other"].map(|it| Key::add(&node, it, ALL));
    let (mut bolt, mut grpc) = (node.client(), grpc_client(&node, &one));
    bolt.register_ok(&Registration::new("shop", "p").publish(Some(&["10.0.0.1:0".into()])));
    let instance = json!({"ip": "10.0.0.1", "port": 2});
    assert_eq!(grpc.register("shop", &instance)["resultCode"], 200);

    publish(&mut bolt, &other, "shop", "10.0.0.1:1");
    grpc.token = other.log_in(&node);
    assert_eq!(grpc.register("shop", &instance)["resultCode"], 200);

    eventually("each address is listed once", || {
        listed(&node, &one, "shop") == ["10.0.0.1:1", "10.0.0.1:2"]
    });
}

#[test]
fn the_same_address_under_two_keys_is_two_registrations() {
    let node = Rollcall::with(Options::cores(2).with_nacos());
    let [one, other] = ["one", "other"].map(|it| Key::add(&node, it, ALL));
    let instance = "/nacos/v1/ns/instance?ip=mock.invalid&port=80&serviceName=";
    for (service, method, path) in [
        ("a", "POST", format!("{instance}a")),
        ("b", "POST", format!("{instance}b&ephemeral=false")),
        ("c", "PUT", "/v1/services/c/10.0.0.1:80".to_owned()),
    ] {
        for key in [&one, &other] {
            assert_eq!(send(&node, key, method, &path).status, 200, "{path}");
        }
        eventually("both instances are listed", || listed(&node, &one, service).len() == 2);

        for _ in 0..2 {
            send(&node, &other, "DELETE", &path);
        }

        eventually("one registration is left", || listed(&node, &one, service).len() == 1);
    }
}
