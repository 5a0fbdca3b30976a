//! Two of five nodes lose the majority. They still reach each other, but can commit nothing.

use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::thread;
use std::time::Duration;

use rollcall_tests::cluster::{kill_together, leader};
use rollcall_tests::cluster_checks::{publisher, services};
use rollcall_tests::health::{has_leader, is_ready};
use rollcall_tests::program::freeze;
use rollcall_tests::{Cluster, cpu, eventually, http};

/// Outlasts the interval at which an unready node asks its clients to move, and the time that it takes to close their connections.
const OBSERVATION: Duration = Duration::from_secs(8);

#[test]
fn both_survivors_of_five_nodes_report_no_leader_and_serve_their_clients() {
    let cluster = Cluster::of(5);
    let mut nodes = cluster.start_all();
    let leader = leader(&nodes);
    nodes.swap(0, leader);
    let (survivors, victims) = nodes.split_at_mut(2);
    let mut clients = [publisher(&survivors[0], "leader"), publisher(&survivors[1], "follower")];

    kill_together(victims);

    for node in &*survivors {
        eventually("the survivor is unready and reports no leader", || {
            !is_ready(node) && !has_leader(node)
        });
    }
    for (index, client) in clients.iter_mut().enumerate() {
        let name = format!("added-{index}");
        client.publish_all(&services(), &name, 1, &name);
    }
    cpu::release();
    thread::sleep(OBSERVATION);
    for (node, client) in survivors.iter().zip(&mut clients) {
        // A raw client does not reconnect, so this fails if the node has closed the connection.
        client.heartbeat();
        assert!(!has_leader(node));
    }
}

/// Whether the server closes a new connection that has sent the first byte of its protocol.
fn is_refused((server, first_byte): (SocketAddr, u8)) -> bool {
    let mut socket = TcpStream::connect(server).expect("the port is open");
    socket.set_read_timeout(Some(Duration::from_millis(500))).expect("a socket");
    socket.write_all(&[first_byte]).is_err()
        || !socket.read_to_end(&mut Vec::new()).is_err_and(|it| it.kind() == ErrorKind::WouldBlock)
}

#[test]
fn two_nodes_that_are_cut_off_pass_connections_on_for_a_time_and_answer_every_lookup() {
    let cluster = Cluster::of(5);
    let nodes = cluster.start_all_with_nacos();
    let (minority, majority) = nodes.split_at(2);
    let nacos = minority[0].nacos();
    let instance = "/nacos/v1/ns/instance?serviceName=shop&ip=10.0.0.8&port=80&ephemeral=false";
    assert_eq!(http::request(nacos, "POST", instance, None).status, 200);
    let look_up = || {
        let list = "/nacos/v1/ns/instance/list?serviceName=shop";
        assert_eq!(http::request(nacos, "GET", list, None).status, 200);
    };
    look_up();

    majority.iter().for_each(|node| freeze(node.pid()));
    cpu::release();

    let ports = Vec::from_iter(
        minority.iter().flat_map(|it| [(it.addresses.bolt, 1), (it.nacos_grpc(), b'P')]),
    );
    for (what, expected) in [("connections are refused", true), ("they are accepted again", false)]
    {
        eventually(what, || {
            look_up();
            ports.iter().all(|&port| is_refused(port) == expected)
        });
    }
}
