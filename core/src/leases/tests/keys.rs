//! What identifies a lease within its service.

use rollcall_protocol::json;
use rollcall_protocol::model::names::RegistrationOwner;
use rollcall_protocol::nacos::register_id_at;

use crate::leases::LeaseKey;

#[test]
fn a_key_omits_the_cluster_and_keeps_the_owner() {
    let id = register_id_at("10.0.0.7", 80, "east#1");
    let key = LeaseKey::of(&id);

    assert!(key.is_instance() && key.matches(&register_id_at("10.0.0.7", 80, "west")));
    assert!(!key.matches(&register_id_at("10.0.0.7", 8080, "east#1")));
    assert!(!key.matches(&id.scoped_to(Some(RegistrationOwner::new("shop", Some(1))))));
}

#[test]
fn the_key_of_a_provider_is_its_id() {
    let id = json::register_id("a#1#b");

    assert_eq!(LeaseKey::of(&id).0, id);
    assert!(!LeaseKey::of(&id).is_instance());
}
