//! Config entries and the nodes of earlier releases exclude each other.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rollcall_core::cluster::link::{
    Advertised, DialTarget, Handshake, HandshakeError, Hello, LinkFrame, LinkFrameKind,
    LinkPurpose, LinkRefusalReason, LinkTopic, NodeIdentity, ProtocolRange, Roles,
};
use rollcall_core::model::names::NodeId;
use rollcall_tests::addresses::free_port;
use rollcall_tests::cluster::restart_all;
use rollcall_tests::{Cluster, Options, Rollcall, eventually};

use super::{CONFLICT, content, set, try_set};

const OLD_PROTOCOL: u8 = 3;

fn wall_ms() -> u64 {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).expect("a clock");
    u64::try_from(now.as_millis()).expect("a clock")
}

/// Opens a link as a node of an earlier release.
fn link_as_old_node(to: SocketAddr) -> Result<TcpStream, HandshakeError> {
    let identity = NodeIdentity {
        cluster: "tests".into(),
        cluster_id: None,
        generation: 0,
        node: NodeId(9),
        name: "old-node".into(),
        incarnation: 9,
        roles: Roles { meta: false, ..Roles::ALL },
        protocols: ProtocolRange { lowest: 1, highest: OLD_PROTOCOL },
        advertised: Advertised {
            links: free_port(Ipv4Addr::LOCALHOST).to_string().into(),
            clients: None,
        },
    };
    let hello = Hello {
        identity,
        target: DialTarget::Address(to.to_string().into()),
        purpose: LinkPurpose::PRESENCE,
        highest_stamp: 0,
        wall_ms: wall_ms(),
    };
    let mut stream = TcpStream::connect(to).expect("the peer port");
    let (mut out, mut received) = (Vec::new(), Vec::new());
    let mut handshake = Handshake::dial(hello, None, [9; 32], &mut out);
    loop {
        let progress = handshake.receive(wall_ms(), &received, &mut out)?;
        stream.write_all(&std::mem::take(&mut out)).expect("an open connection");
        if progress.peer.is_some() {
            return Ok(stream);
        }
        received.drain(..progress.used);
        let mut chunk = [0; 4096];
        let length = stream.read(&mut chunk).expect("an open connection");
        assert!(length > 0, "closed without a reason");
        received.extend(&chunk[..length]);
    }
}

/// Sends heartbeats until the returned sender is dropped.
fn keep_alive(mut stream: TcpStream) -> mpsc::Sender<()> {
    let (sender, receiver) = mpsc::channel();
    let mut heartbeat = Vec::new();
    let frame = LinkFrame {
        version: OLD_PROTOCOL,
        kind: LinkFrameKind::Heartbeat,
        topic: LinkTopic::default(),
        number: 0,
        body: &[],
    };
    frame.encode(&mut heartbeat);
    thread::spawn(move || {
        let is_due =
            || receiver.recv_timeout(Duration::from_millis(50)) == Err(RecvTimeoutError::Timeout);
        while is_due() && stream.write_all(&heartbeat).is_ok() {}
    });
    sender
}

#[test]
fn an_old_node_blocks_the_first_write_and_is_refused_after_it() {
    let links = free_port(Ipv4Addr::new(127, 0, 0, 2));
    let options = Options::cores(1).set("cluster.name", "tests");
    let mut node = Rollcall::with(options.set("cluster.meta", links).set("cluster.listen", links));
    let old_node = keep_alive(link_as_old_node(links).expect("no entry exists"));
    eventually("the link is up", || !node.logged("link up").is_empty());

    let refused = try_set(&node, "a", "x");

    assert_eq!(refused.status, CONFLICT, "{refused:?}");
    assert!(
        refused.body.contains("old-node") && refused.body.contains("older release"),
        "{refused:?}"
    );
    drop(old_node);
    set(&node, "a", "x");
    let outdated = Some(HandshakeError::RefusedByPeer(LinkRefusalReason::Version));
    assert_eq!(link_as_old_node(links).err(), outdated);
    node.kill_now();
    node.restart();
    assert_eq!(link_as_old_node(links).err(), outdated);
    assert_eq!(content(&node, "a"), "x");
}

#[test]
fn a_voter_whose_release_is_unknown_blocks_the_first_write() {
    let cluster = Cluster::new();
    let mut nodes = cluster.start_all();

    nodes.iter_mut().for_each(Rollcall::kill_now);
    restart_all(&mut nodes[..2]);

    let missing = cluster.peer_addresses[2].to_string();
    eventually("the write is refused", || {
        let reply = try_set(&nodes[0], "a", "x");
        assert_ne!(reply.status, 200);
        reply.body.contains(&missing) && reply.body.contains("its release is unknown")
    });

    nodes[2].restart();
    set(&nodes[0], "a", "x");
}
