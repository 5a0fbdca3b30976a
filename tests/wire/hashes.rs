//! Golden values of the hashes that are sent or stored. A separate program computed them from the
//! definitions in `docs/architecture/formats.md`. Private hashes have such tests beside their code.

use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::{dns, json};

#[test]
fn the_ring_hash_is_as_specified() {
    assert_eq!(DataInfoId::new("shop", "", "").ring_hash(), 0xb16a_d198_c29d_a722);
    assert_eq!(DataInfoId::new("订单", "prod", "SOFA").ring_hash(), 0x3b60_ffc8_e6d1_05fb);
}

#[test]
fn the_hash_of_a_registration_id_is_as_specified() {
    let hash = |id| RegisterId::new(id).alias().to_string();

    assert_eq!(hash("6ed653d2-e57c-4947-a14d-f8d1319bf4d4"), "ae5df1c3d32acc1a");
    assert_eq!(hash("6ED653D2-E57C-4947-A14D-F8D1319BF4D4"), "6836c848236e1e00");
    assert_eq!(hash("12345678"), "f0f5ab1c05eaaf80");
    assert_eq!(hash("echo"), "9baa8ccbdcfc5ba1");
}

#[test]
fn the_id_of_a_provider_and_the_dns_label_of_a_service_are_as_specified() {
    assert_eq!(json::register_id("echo").to_string(), "092c79e8-f80e-559e-404b-cf660c48f352");
    assert_eq!(
        dns::names::hash(&DataInfoId::new("shop", "prod", "SOFA")),
        "3e2e7224b5f7f9b6067faefc1c64cb0d"
    );
}
