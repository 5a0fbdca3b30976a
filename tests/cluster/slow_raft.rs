//! With the default configuration, Raft elects a leader and commits over slow links and on slow disks.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_tests::cluster::leader;
use rollcall_tests::preload::FaultyDisk;
use rollcall_tests::{Cluster, Rollcall, cpu, eventually, http};

/// Half of a round trip of 300 ms.
const LINK_DELAY: Duration = Duration::from_millis(150);

/// Starts a relay to a peer port and returns its address. It delays all bytes while `is_slow` is set.
fn start_relay(to: SocketAddr, is_slow: &Arc<AtomicBool>) -> String {
    let listener = TcpListener::bind((to.ip(), 0)).expect("a free port");
    let (address, is_slow) = (
        listener.local_addr().expect("a bound socket"),
        Arc::clone(is_slow),
    );
    thread::spawn(move || {
        for client in listener.incoming().map_while(Result::ok) {
            if let Ok(server) = TcpStream::connect(to) {
                forward(&client, &server, Arc::clone(&is_slow));
                forward(&server, &client, Arc::clone(&is_slow));
            }
        }
    });
    address.to_string()
}

fn forward(from: &TcpStream, to: &TcpStream, is_slow: Arc<AtomicBool>) {
    let [mut from, mut to] = [from, to].map(|it| it.try_clone().expect("a descriptor"));
    let _ = to.set_nodelay(true);
    let (sender, receiver) = mpsc::sync_channel(1_024);
    thread::spawn(move || {
        let mut chunk = vec![0; 64 << 10];
        while let Ok(length @ 1..) = from.read(&mut chunk) {
            let due = Instant::now() + LINK_DELAY * u32::from(is_slow.load(Ordering::SeqCst));
            if sender.send((due, chunk[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, bytes) in receiver {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&bytes).is_err() {
                break;
            }
        }
        let _ = to.shutdown(Shutdown::Both);
    });
}

/// Kills the leader. The others must elect a new one and commit an operator's change.
fn fail_over_and_commit(mut nodes: Vec<Rollcall>, slow_down: impl FnOnce()) {
    let leader = leader(&nodes);
    slow_down();
    drop(nodes.remove(leader));
    cpu::release();

    eventually("the change is committed", || {
        http::get(nodes[0].addresses.meta, "/stopPushDataSwitch/open").status == 200
    });
    eventually("the other node has the change", || {
        http::get(nodes[1].addresses.meta, "/digest/pushSwitch")
            .body
            .contains("closed")
    });
}

#[test]
fn a_leader_is_elected_and_commits_with_a_round_trip_of_300_ms() {
    let (cluster, is_slow) = (Cluster::new(), Arc::<AtomicBool>::default());
    let peers = cluster.peer_addresses.iter();
    let relays: Vec<_> = peers.map(|to| start_relay(*to, &is_slow)).collect();
    let nodes = cluster.start_all_with(|index, options| {
        let options = options.set("cluster.meta", relays.join(","));
        options.set("cluster.advertise", &relays[index])
    });

    fail_over_and_commit(nodes, || is_slow.store(true, Ordering::SeqCst));
}

#[test]
fn a_leader_is_elected_and_commits_with_fsyncs_of_500_ms() {
    let (cluster, disk) = (Cluster::new(), FaultyDisk::build());
    let nodes = cluster.start_all_with(|_, options| disk.attach(options));

    fail_over_and_commit(nodes, || disk.slow_down());
}
