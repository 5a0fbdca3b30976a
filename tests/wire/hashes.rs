//! Golden values of the hashes that are sent or stored. A separate program computed them from the
//! definitions in `docs/architecture/formats.md`. Private hashes have such tests beside their code.

use rollcall_core::leases::homes::{HomeCandidate, Homes, LeaseSubject};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeCore, NodeId, RegisterId};
use rollcall_protocol::{dns, json};

/// For each of twelve ports, those of the nodes 1 to 5 that consider themselves its home.
fn homes(is_home: impl Fn(u16, NodeId) -> bool) -> Vec<u64> {
    let pairs = (80..92).flat_map(|port| (1..=5).map(move |node| (port, node)));
    let homes = pairs.filter(|&(port, node)| is_home(port, NodeId(node)));
    homes.map(|(_, node)| node).collect()
}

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

#[test]
fn the_home_of_a_lease_is_as_specified() {
    let found = homes(|port, node| {
        let nodes =
            (1..=5).map(NodeId).map(|node| HomeCandidate { node, ..HomeCandidate::default() });
        let (core, ip) = (CoreId(0), "10.0.0.7".into());
        let view = Homes::new(NodeCore { node, core }, 1, nodes.collect());
        view.place(&LeaseSubject::Instance { ip, port }).is_home
    });

    assert_eq!(found, [5, 4, 2, 4, 2, 1, 2, 1, 5, 5, 1, 4]);
}
