//! A node refuses a cluster that is older than 0.7.0, but a stray node of such a release stops nothing.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::SystemTime;
use std::{fs, thread};

use rollcall_cluster::link::{
    Advertised, DialTarget, Handshake, Hello, LinkPurpose, NodeIdentity, ProtocolRange, Roles,
    Secret,
};
use rollcall_protocol::model::names::NodeId;
use rollcall_tests::cluster::{SECRET, restart_all};
use rollcall_tests::program::{Addresses, wait};
use rollcall_tests::{Cluster, Options, Rollcall, WAIT_TIMEOUT, eventually, wait_for};

const UNAVAILABLE: i32 = 69;

fn wall_ms() -> u64 {
    let now = SystemTime::UNIX_EPOCH.elapsed().expect("a clock");
    u64::try_from(now.as_millis()).expect("a clock")
}

/// The hello of a node that runs 0.6.0.
fn old_hello(address: SocketAddr) -> Hello {
    let identity = NodeIdentity {
        cluster: "prod".into(),
        cluster_id: Some(7),
        generation: 0,
        node: NodeId(9),
        name: "old-node".into(),
        incarnation: 9,
        roles: Roles::ALL,
        protocols: ProtocolRange { lowest: 8, highest: 9 },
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

/// Accepts handshakes as an old node until the tests end.
fn listen_as_old_node(address: SocketAddr) {
    let listener = wait_for("the port is free", || TcpListener::bind(address).ok());
    thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            complete(stream, Handshake::accept(old_hello(address), secret(), [9; 32]), Vec::new());
        }
    });
}

fn dial_as_old_node(from: SocketAddr, to: SocketAddr) -> Option<()> {
    let mut out = Vec::new();
    let handshake = Handshake::dial(old_hello(from), secret(), [9; 32], &mut out);
    complete(TcpStream::connect(to).ok()?, handshake, out)
}

fn assert_start_is_refused(options: &Options, directory: &Path) {
    let mut process =
        options.command(&Addresses::free(), directory).spawn().expect("the binary runs");
    let status = wait(&mut process, WAIT_TIMEOUT);
    let errors = io::read_to_string(process.stderr.take().expect("it was piped")).expect("text");

    assert_eq!(status.code(), Some(UNAVAILABLE), "{errors}");
    assert!(errors.contains("old-node") && errors.contains("to Rollcall 0.7.0 first"), "{errors}");
}

fn wait_for_marker(node: &Rollcall) {
    eventually("the node has recorded its join", || {
        node.data_dir().join("protocol-10.checked").exists()
    });
}

/// When a path and everything below it were last modified.
fn modification_times(path: &Path) -> BTreeMap<PathBuf, SystemTime> {
    let modified = fs::metadata(path).and_then(|it| it.modified()).expect("the path exists");
    let children = fs::read_dir(path).into_iter().flatten().flatten();
    children
        .flat_map(|it| modification_times(&it.path()))
        .chain([(path.to_owned(), modified)])
        .collect()
}

#[test]
fn a_new_node_refuses_an_older_cluster_without_creating_its_directory() {
    let cluster = Cluster::new();
    listen_as_old_node(cluster.peer_addresses[1]);

    for options in [cluster.options(0), cluster.non_meta_options("guest")] {
        assert_start_is_refused(&options, &cluster.data_dir(0));

        assert!(!cluster.data_dir(0).exists());
    }
}

#[test]
fn the_only_meta_node_refuses_older_members_without_changing_its_directory() {
    let cluster = Cluster::new();
    let addresses = &cluster.peer_addresses;
    let options = cluster.options(0).set("cluster.meta", addresses[0]);
    let directory = cluster.data_dir(0);
    let mut meta = Rollcall::on(options.clone(), &directory);
    let mut guest = Rollcall::with(
        cluster
            .non_meta_options("guest")
            .set("cluster.meta", addresses[0])
            .set("cluster.listen", addresses[1]),
    );
    wait_for_marker(&meta);
    meta.kill_now();
    guest.kill_now();
    listen_as_old_node(addresses[1]);
    // An older release takes the lock after a rollback.
    fs::File::open(directory.join("lock"))
        .and_then(|lock| lock.set_modified(SystemTime::now()))
        .expect("a writable file");
    let before = modification_times(&directory);

    assert_start_is_refused(&options, &directory);

    assert_eq!(modification_times(&directory), before);
}

#[test]
fn a_start_that_reached_no_peer_does_not_end_the_checks() {
    let cluster = Cluster::new();
    let mut node = Rollcall::launch(cluster.options(0));
    eventually("the node has started", || !node.logged("starting in cluster mode").is_empty());
    node.kill_now();
    listen_as_old_node(cluster.peer_addresses[1]);

    assert_start_is_refused(&cluster.options(0), node.data_dir());
}

#[test]
fn a_stray_old_node_prevents_neither_a_restart_nor_a_join() {
    let cluster = Cluster::new();
    let addresses = &cluster.peer_addresses;
    let mut nodes = cluster.start_all();
    nodes.iter().for_each(wait_for_marker);
    nodes.iter_mut().for_each(Rollcall::kill_now);
    listen_as_old_node(addresses[2]);

    restart_all(&mut nodes[..2]);
    let _guest = Rollcall::with(cluster.non_meta_options("guest"));

    assert_eq!(dial_as_old_node(addresses[2], addresses[0]), None);
    eventually("the refused link names the release to pass through", || {
        nodes[0]
            .log()
            .iter()
            .any(|line| line.contains("to Rollcall 0.7.0 first") && line.contains("roll it back"))
    });
}
