//! Service discovery over DNS, with raw UDP and TCP queries.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::Duration;

use rollcall_tests::program::free_port;
use rollcall_tests::{Options, RawClient, Registration, Rollcall, Text, WAIT_TIMEOUT, eventually};

/// Starts a node with DNS enabled and returns it with its DNS address.
fn serving(options: Options) -> (Rollcall, SocketAddr) {
    let at = free_port(Ipv4Addr::LOCALHOST);
    (Rollcall::with(options.set("dns.listen", at)), at)
}

fn publish(client: &mut RawClient, registration: &Registration, string: &str) {
    client.register_ok(&registration.publish(Some(&[Text::from(string)])));
}

/// A complete DNS query for the A records of `shop.rollcall`.
fn question() -> Vec<u8> {
    let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    [&head[..], b"\x04shop\x08rollcall\0", &[0, 1, 0, 1]].concat()
}

#[test]
fn the_letters_of_a_question_come_back_as_they_were_written() {
    let (node, at) = serving(Options::cores(1));
    let mut client = node.client();
    publish(
        &mut client,
        &Registration::new("shop", "one"),
        "10.0.0.1:80",
    );
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.connect(at).expect("an address");
    socket
        .set_read_timeout(Some(Duration::from_secs(30)))
        .expect("a time");

    for name in [b"shop", b"sHOp", b"SHOP"] {
        let mut question = question();
        question[13..17].copy_from_slice(name);
        question[1] = name[1];
        socket.send(&question).expect("room");

        let mut answer = [0; 512];
        let length = socket.recv(&mut answer).expect("an answer");

        assert_eq!(answer[..2], question[..2]);
        assert_eq!(answer[12..question.len()], question[12..]);
        assert_eq!(answer[length - 4..length], [10, 0, 0, 1]);
    }
}

/// The response to `question()` over TCP.
fn ask_by_tcp(server: SocketAddr) -> Vec<u8> {
    let mut stream = TcpStream::connect(server).expect("it listens");
    stream.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time");
    let length = u16::try_from(question().len()).expect("a short query");
    let framed = [&length.to_be_bytes()[..], &question()].concat();
    stream.write_all(&framed).expect("room");
    let mut length = [0; 2];
    stream.read_exact(&mut length).expect("a length");
    let mut response = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut response).expect("a response");
    response
}

on_one_and_two_cores! {
    fn a_raw_query_over_tcp_finds_a_provider_while_it_is_connected(cores: usize) {
        let (node, at) = serving(Options::cores(cores));
        let mut client = node.client();
        publish(&mut client, &Registration::new("shop", "one"), "10.0.0.1:80");

        let response = ask_by_tcp(at);

        assert_eq!(response[6..8], [0, 1], "one answer: {response:?}");
        assert!(response.ends_with(&[10, 0, 0, 1]), "{response:?}");
        client.close();
        eventually("the response has no answer", || ask_by_tcp(at)[6..8] == [0, 0]);
    }
}
