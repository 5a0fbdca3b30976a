//! Entries that an encryption plugin of Nacos decrypts on all paths but those for SDKs.

use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::{io, slice, thread};

use rollcall_tests::http;

use super::responder::NacosRelease;
use super::stand_in::StandIn;

/// A stand-in whose gRPC port is where SDKs expect it.
fn with_grpc_port(release: NacosRelease) -> StandIn {
    let started = std::iter::repeat_with(|| StandIn::start(release)).take(20).find_map(|nacos| {
        let http = nacos.own_address.address;
        let grpc = SocketAddr::new(http.ip(), http.port().checked_add(1_000)?);
        Some((nacos, TcpListener::bind(grpc).ok()?))
    });
    let (nacos, listener) = started.expect("two ports are free");
    let grpc = nacos.node.nacos_grpc();
    thread::spawn(move || -> io::Result<()> {
        loop {
            let (client, server) = (listener.accept()?.0, TcpStream::connect(grpc)?);
            for (mut from, mut to) in [(client.try_clone()?, server.try_clone()?), (server, client)]
            {
                thread::spawn(move || (io::copy(&mut from, &mut to), to.shutdown(Shutdown::Both)));
            }
        }
    });
    nacos
}

#[test]
fn encrypted_versions_are_copied_with_their_ciphertext_and_data_key() {
    for release in [NacosRelease::V2, NacosRelease::V3] {
        let (nacos, node) = (with_grpc_port(release), crate::nacos::node(1));
        let versions = [
            ("all", "", ""),
            ("few", "betaIps=127.1.0.1", "beta"),
            ("blue", "tag=blue", "tag_blue"),
        ];
        for (name, rule, _) in versions {
            let content = format!("content=sealed-{name}&encryptedDataKey=key-{name}");
            nacos.change("POST", &format!("cs/configs?group=G&dataId=cipher-a&{content}&{rule}"));
        }
        let import = || nacos.import(slice::from_ref(&node)).ok();

        import();

        for (name, _, gray) in versions {
            let path = format!("/api/config?group=G&dataId=cipher-a&gray={gray}");
            let copy = http::get(node.addresses.session, path.trim_end_matches("&gray=")).json();
            assert_eq!(copy["content"], format!("sealed-{name}"), "{release:?}");
            assert_eq!(copy["encryptedDataKey"], format!("key-{name}"), "{release:?}");
        }
        assert!(import().contains("Gray versions: 2 unchanged"));
    }
}
