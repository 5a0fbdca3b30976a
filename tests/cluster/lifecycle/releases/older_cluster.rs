//! A node refuses the links of older releases and logs the remedy, but takes over their stores.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::time::SystemTime;
use std::{fs, thread};

use rollcall_cluster::link::{
    Advertised, DialTarget, Handshake, Hello, LinkPurpose, NodeIdentity, ProtocolRange, Roles,
    Secret,
};
use rollcall_protocol::model::names::NodeId;
use rollcall_tests::cluster::{SECRET, restart_all};
use rollcall_tests::{Cluster, Options, Rollcall, eventually, wait_for};

const REMEDY: &str = "stop all nodes, and then start the newer release on each";
/// The protocols of 0.1.0, 0.12.0 and 0.14.0. All releases have the same layout of the hello.
pub(super) const OLDER: [ProtocolRange; 3] = [
    ProtocolRange { lowest: 1, highest: 1 },
    ProtocolRange { lowest: 10, highest: 15 },
    ProtocolRange { lowest: 16, highest: 17 },
];

fn wall_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock");
    u64::try_from(now.as_millis()).expect("a clock")
}

fn old_hello(address: SocketAddr, protocols: ProtocolRange, roles: Roles) -> Hello {
    let identity = NodeIdentity {
        cluster: "prod".into(),
        cluster_id: Some(7),
        generation: 0,
        node: NodeId(9),
        name: "old-node".into(),
        incarnation: 9,
        roles,
        protocols,
        advertised: Advertised { links: address.to_string().into(), clients: None },
    };
    Hello {
        identity,
        target: DialTarget::Address("".into()),
        purpose: LinkPurpose::PRESENCE,
        highest_stamp: 0,
        wall_ms: wall_ms(),
    }
}

fn secret() -> Option<Secret> {
    Secret::new(SECRET.as_bytes()).ok()
}

/// Runs a handshake that begins by sending `out`. Returns `None` if it fails.
fn complete(mut stream: TcpStream, mut handshake: Handshake, mut out: Vec<u8>) -> Option<()> {
    let mut received = Vec::new();
    loop {
        let outcome = handshake.receive(wall_ms(), &received, &mut out);
        stream.write_all(&std::mem::take(&mut out)).ok()?;
        let progress = outcome.ok()?;
        if progress.peer.is_some() {
            return Some(());
        }
        received.drain(..progress.used);
        let mut chunk = [0; 4096];
        let length = stream.read(&mut chunk).ok().filter(|&length| length > 0)?;
        received.extend(&chunk[..length]);
    }
}

/// Accepts handshakes as an old meta node, until the result is dropped.
pub(super) fn listen_as_old_node(address: SocketAddr, protocols: ProtocolRange) -> Arc<()> {
    let listener = wait_for("the port is free", || TcpListener::bind(address).ok());
    let running = Arc::new(());
    let observed = Arc::downgrade(&running);
    thread::spawn(move || {
        for stream in listener.incoming().flatten().take_while(|_| observed.strong_count() > 0) {
            let hello = old_hello(address, protocols, Roles::ALL);
            complete(stream, Handshake::accept(hello, secret(), [9; 32]), Vec::new());
        }
    });
    running
}

/// Dials as an old session node.
pub(super) fn dial_as_old_node(
    from: SocketAddr,
    to: SocketAddr,
    protocols: ProtocolRange,
) -> Option<()> {
    let hello = old_hello(from, protocols, Roles { session: true, data: false, meta: false });
    let mut out = Vec::new();
    let handshake = Handshake::dial(hello, secret(), [9; 32], &mut out);
    complete(TcpStream::connect(to).ok()?, handshake, out)
}

/// The old nodes of these tests have no TLS, so only a node without the secret dials them.
pub(super) fn without_secret(mut options: Options) -> Options {
    options.settings.retain(|(key, _)| *key != "cluster.secret_file");
    options
}

fn wait_for_remedy(node: &Rollcall, cause: &str) {
    eventually("the node logs the remedy", || {
        node.log().iter().any(|line| line.contains(cause) && line.contains(REMEDY))
    });
}

#[test]
fn a_node_that_an_older_one_dials_logs_the_remedy() {
    for protocols in OLDER {
        let cluster = Cluster::new();
        let addresses = &cluster.peer_addresses;
        let node = Rollcall::with(cluster.options(0).set("cluster.meta", addresses[0]));

        assert_eq!(dial_as_old_node(addresses[1], addresses[0], protocols), None);

        wait_for_remedy(&node, &format!("the peer supports protocol versions {protocols}"));
    }
}

#[test]
fn a_node_that_dials_an_older_one_logs_the_remedy() {
    for protocols in OLDER {
        let cluster = Cluster::new();
        let _old = listen_as_old_node(cluster.peer_addresses[1], protocols);

        for options in [cluster.options(0), cluster.non_meta_options("guest")] {
            wait_for_remedy(
                &Rollcall::launch(without_secret(options)),
                "no protocol version in common",
            );
        }
    }
}

#[test]
fn a_majority_of_empty_nodes_founds_no_cluster_beside_an_older_node() {
    let cluster = Cluster::new();
    let older = cluster.peer_addresses[2];
    let _old = listen_as_old_node(older, OLDER[2]);

    let nodes = [0, 1].map(|index| Rollcall::launch(without_secret(cluster.options(index))));

    for node in &nodes {
        wait_for_remedy(node, "no protocol version in common");
        // The node has the response of the other empty one, and still waits.
        eventually("only the older node is missing", || {
            node.log().iter().any(|line| line.contains(&format!("no response from {older}\"")))
        });
        assert!(node.logged("bootstrapping a new cluster").is_empty());
    }
}

#[test]
fn a_stray_old_node_prevents_neither_a_restart_nor_a_join() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();
    nodes.iter_mut().for_each(Rollcall::kill_now);
    let _old = listen_as_old_node(cluster.peer_addresses[2], OLDER[2]);

    restart_all(&mut nodes[..2]);
    let _guest = Rollcall::with(cluster.non_meta_options("guest"));

    // A node with the secret never dials without TLS, so it cannot learn the versions of that node.
    eventually("the node logs the likely cause", || {
        nodes[0].log().iter().any(|line| line.contains("run release 0.13.0 or earlier"))
    });
}

#[test]
fn a_config_store_of_an_older_format_is_raised_without_a_write() {
    let cluster = Cluster::new();
    let member = cluster.options(0).set("cluster.meta", cluster.peer_addresses[0]);
    let recorded = Path::new(env!("CARGO_MANIFEST_DIR")).join("golden/gray/0.7.0/operators.redb");
    for options in [Options::cores(1), member] {
        let directory = tempfile::tempdir().expect("a temporary directory");
        fs::copy(&recorded, directory.path().join("operators.redb")).expect("a recorded file");

        let node = Rollcall::on(options, directory.path());

        eventually("the store has the current format", || {
            !node.logged("raised the format of the config store").is_empty()
        });
    }
}
