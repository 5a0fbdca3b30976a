//! DNS queries sent by `dig`, and by the resolvers in the submodule.

mod resolvers;

use std::io::{Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpStream, UdpSocket};
use std::process::Command;
use std::time::Instant;

use rollcall_core::limits::DNS_WAIT_TIMEOUT;
use rollcall_tests::addresses::free_port;
use rollcall_tests::{
    Cli, Options, RawClient, Registration, Rollcall, Text, WAIT_TIMEOUT, eventually,
};

const ECHO: &str = "com.example.Echo";

/// Starts a node with DNS enabled and returns it with its DNS address.
fn serving(options: Options) -> (Rollcall, SocketAddr) {
    let at = free_port(Ipv4Addr::LOCALHOST);
    (Rollcall::with(options.set("dns.listen", at)), at)
}

fn publish(client: &mut RawClient, registration: &Registration, string: &str) {
    client.register_ok(&registration.publish(Some(&[Text::from(string)])));
}

/// Runs `dig` and returns its full output. It repeats a query that took so long that the server
/// may have failed it.
fn dig(server: SocketAddr, words: &[&str]) -> String {
    let (host, port) = (format!("@{}", server.ip()), server.port().to_string());
    let mut dig = Command::new("dig");
    dig.args([&host, "-p", &port, "+tries=3", "+time=10"]);
    dig.args(words);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let started_at = Instant::now();
        let output = dig.output().expect("dig is installed");
        assert!(output.status.success(), "{words:?}: {output:?}");
        if started_at.elapsed() < DNS_WAIT_TIMEOUT {
            return String::from_utf8(output.stdout).expect("text");
        }
        assert!(Instant::now() < deadline, "{words:?}: {output:?}");
    }
}

/// The data of the answer records, sorted.
fn answers(server: SocketAddr, words: &[&str]) -> Vec<String> {
    let text = dig(server, &[words, &["+short"]].concat());
    let mut lines: Vec<_> = text.lines().map(str::to_owned).collect();
    lines.sort();
    lines
}

fn status(server: SocketAddr, words: &[&str]) -> String {
    let text = dig(server, words);
    let status = text.split("status: ").nth(1).expect("a header");
    status.split(',').next().unwrap_or_default().to_owned()
}

fn a_provider_resolves_while_it_is_connected(cores: usize) {
    let (node, at) = serving(Options::cores(cores));
    let mut one = node.client();
    publish(&mut one, &Registration::new(ECHO, "one"), "10.0.0.1:12200?weight=2");
    let mut other = node.client();
    publish(&mut other, &Registration::new(ECHO, "other"), "bolt://[fd00::2]:12201");

    let name = "com.example.Echo.rollcall";
    assert_eq!(answers(at, &[name]), ["10.0.0.1"]);
    assert_eq!(answers(at, &[name, "AAAA"]), ["fd00::2"]);
    let places = ["0 10 12201 fd00--2--ip.rollcall.", "0 20 12200 10-0-0-1--ip.rollcall."];
    assert_eq!(answers(at, &[name, "SRV"]), places);
    assert_eq!(answers(at, &["10-0-0-1--ip.rollcall"]), ["10.0.0.1"]);
    let texts = ["\"10.0.0.1:12200?weight=2\"", "\"bolt://[fd00::2]:12201\""];
    assert_eq!(answers(at, &["+tcp", name, "TXT"]), texts);

    one.close();
    eventually("the closed provider is removed", || answers(at, &[name]).is_empty());
    assert_eq!(status(at, &[name]), "NOERROR");
    publish(&mut other, &Registration::new(ECHO, "third"), "10.0.0.3:80");
    eventually("the new provider resolves", || answers(at, &[name]) == ["10.0.0.3"]);
}
on_one_and_two_cores!(a_provider_resolves_while_it_is_connected);

fn a_name_resolves_to_exactly_one_service(cores: usize) {
    let (node, at) = serving(Options::cores(cores));
    let mut client = node.client();
    let grouped = |group: &str, id: &str| Registration {
        group: group.into(),
        ..Registration::new("com.example.Echo:1.0@DEFAULT", id)
    };
    publish(&mut client, &grouped("DEFAULT_GROUP", "one"), "10.0.0.1:80");
    publish(&mut client, &grouped("blue", "other"), "10.0.0.2:80");

    assert_eq!(answers(at, &["com.example.Echo--3a1.0--40DEFAULT.rollcall"]), ["10.0.0.1"]);
    assert_eq!(answers(at, &["com.example.Echo:1.0@DEFAULT._blue.rollcall"]), ["10.0.0.2"]);

    assert_eq!(status(at, &["nobody.rollcall"]), "NXDOMAIN");
    assert_eq!(status(at, &["example.com"]), "REFUSED");
    assert_eq!(status(at, &["rollcall", "NS"]), "NOERROR");
    assert_eq!(answers(at, &["rollcall", "NS"]), ["127-0-0-1--ip.rollcall."]);
}
on_one_and_two_cores!(a_name_resolves_to_exactly_one_service);

fn a_service_resolves_case_insensitively_and_by_its_hash(cores: usize) {
    let (node, at) = serving(Options::cores(cores));
    let mut client = node.client();
    publish(&mut client, &Registration::new(ECHO, "one"), "10.0.0.1:80");
    let long = format!("com.example.{}", "x".repeat(200));
    publish(&mut client, &Registration::new(&long, "long"), "10.0.0.2:80");

    assert_eq!(answers(at, &["com.example.echo.rollcall"]), ["10.0.0.1"]);
    assert_eq!(answers(at, &["COM.EXAMPLE.ECHO.ROLLCALL"]), ["10.0.0.1"]);
    // A resolver that queries label by label must not get NXDOMAIN for a parent name.
    assert_eq!(status(at, &["example.Echo.rollcall"]), "NOERROR");
    assert_eq!(status(at, &["xample.Echo.rollcall"]), "NXDOMAIN");
    let hash = "$(printf %s \"$0#@#DEFAULT_INSTANCE_ID#@#DEFAULT_GROUP\" | sha256sum | cut -c -32)";
    let mut name = Command::new("sh");
    let name = name.args(["-c", &format!("echo {hash}--hash.rollcall"), &long]).output();
    let name = String::from_utf8(name.expect("a shell").stdout).expect("text");
    assert_eq!(answers(at, &[name.trim()]), ["10.0.0.2"]);
}
on_one_and_two_cores!(a_service_resolves_case_insensitively_and_by_its_hash);

fn a_long_answer_is_truncated_over_udp_and_complete_over_tcp(cores: usize) {
    let (node, at) = serving(Options::cores(cores));
    let mut client = node.client();
    let service = Registration::new("many", "all");
    let strings: Vec<_> = (0..1_000)
        .map(|it| Text::from(format!("10.0.{}.{}:80", it / 250, it % 250).as_str()))
        .collect();
    client.register_ok(&service.publish(Some(&strings)));

    let cut = dig(at, &["+ignore", "many.rollcall"]);
    assert!(cut.contains(" tc ") && cut.contains("ANSWER: 74"), "{cut}");

    // `dig` retries over TCP on its own.
    assert_eq!(answers(at, &["many.rollcall"]).len(), 1_000);
}
on_one_and_two_cores!(a_long_answer_is_truncated_over_udp_and_complete_over_tcp);

#[test]
fn own_zone_only_prefers_the_providers_in_the_zone_of_the_client() {
    let options = Options::cores(1).set("dns.zones", "127.0.0.0/8=east");
    let (node, at) = serving(options.set("dns.own_zone_only", true));
    let mut client = node.client();
    publish(&mut client, &Registration::new("shop", "far").zone("west"), "10.0.0.1:80");
    assert_eq!(answers(at, &["shop.rollcall"]), ["10.0.0.1"]);

    publish(&mut client, &Registration::new("shop", "near").zone("east"), "10.0.0.2:80");

    eventually("the provider resolves", || answers(at, &["shop.rollcall"]) == ["10.0.0.2"]);
}

#[test]
fn queries_have_the_permissions_of_the_anonymous_key() {
    let (node, at) = serving(Options::cores(1));
    let mut client = node.client();
    for name in ["shop", "orders"] {
        publish(&mut client, &Registration::new(name, name), "10.0.0.1:80");
        assert_eq!(answers(at, &[&format!("{name}.rollcall")]), ["10.0.0.1"]);
    }

    Cli::line("access add-key anonymous --subscribe shop --publish *").at(node.addresses.meta).ok();

    eventually("the forbidden name is refused", || status(at, &["orders.rollcall"]) == "REFUSED");
    assert_eq!(answers(at, &["shop.rollcall"]), ["10.0.0.1"]);
}

/// The tests of RFC 8906, section 8: the options of `dig`, what it must print, and what not.
#[test]
fn the_server_passes_the_conformance_tests_for_dns_and_edns() {
    let (_node, at) = serving(Options::cores(1));
    let (answer, opt) = ("flags: qr aa; QUERY: 1, ANSWER: 1", "EDNS: version: 0, flags:;");
    let (badvers, with_do) = ("flags: qr; QUERY: 1, ANSWER: 0", "EDNS: version: 0, flags: do;");
    let cases: [(&str, &[&str], &[&str]); 19] = [
        ("+noedns soa", &["NOERROR", answer], &["OPT"]),
        ("+noedns type1000", &["NOERROR", "ANSWER: 0, AUTHORITY: 1"], &["OPT"]),
        ("+noedns +cd soa", &["NOERROR", "ANSWER: 1"], &[]),
        ("+noedns +ad soa", &["NOERROR", answer], &[]),
        ("+noedns +zflag soa", &["NOERROR", answer], &["MBZ"]),
        ("+noedns +rec soa", &["NOERROR", "flags: qr aa rd;"], &[]),
        ("+noedns +opcode=15 +header-only", &["RESERVED15, status: NOTIMP", "QUERY: 0"], &[" aa"]),
        ("+noedns +tcp soa", &["NOERROR", answer], &[]),
        ("+edns=0 soa", &["NOERROR", answer, opt, "udp: 1232"], &[]),
        ("+edns=1 +noednsneg soa", &["BADVERS", badvers, opt], &[]),
        ("+ednsopt=100 soa", &["NOERROR", answer, opt], &["OPT=100"]),
        ("+ednsflags=0x40 soa", &["NOERROR", answer, opt], &["MBZ"]),
        (
            "+edns=1 +noednsneg +ednsflags=0x40 +ednsopt=100 soa",
            &["BADVERS", badvers, opt],
            &["MBZ", "OPT=100"],
        ),
        ("+dnssec soa", &["NOERROR", answer, with_do], &[]),
        ("+edns=1 +noednsneg +dnssec soa", &["BADVERS", badvers, with_do], &[]),
        ("+cookie +nsid +expire +subnet=0.0.0.0/0 soa", &["NOERROR", answer, opt], &[]),
        ("+bufsize=0 soa", &["NOERROR", answer], &[]),
        ("ch txt", &["REFUSED", "QUERY: 1", opt], &[]),
        ("axfr", &["Transfer failed"], &["SOA"]),
    ];
    for (options, expected, unexpected) in cases {
        let words =
            ["+nocookie", "+noad", "+norec", "rollcall"].into_iter().chain(options.split(' '));
        let text = dig(at, &words.collect::<Vec<_>>());

        let is_right = expected.iter().all(|it| text.contains(it))
            && !unexpected.iter().any(|it| text.contains(it));
        assert!(is_right, "{options}: {text}");
    }
}

/// A complete DNS query for the A records of `shop.rollcall`.
fn question() -> Vec<u8> {
    let head = [0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    [&head[..], b"\x04shop\x08rollcall\0", &[0, 1, 0, 1]].concat()
}

#[test]
fn malformed_queries_do_not_block_valid_ones() {
    let (node, at) = serving(Options::cores(1));
    let socket = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    socket.connect(at).expect("an address");
    socket.set_read_timeout(Some(WAIT_TIMEOUT)).expect("a time");
    let question = question();
    for end in 0..question.len() {
        socket.send(&question[..end]).expect("a write");
        let mut longer = vec![0xC0; 2_000];
        longer[..end].copy_from_slice(&question[..end]);
        socket.send(&longer).expect("a write");
    }
    for place in 0..question.len() {
        for byte in [0, 0x3f, 0x80, 0xC0, 0xff] {
            let mut other = question.clone();
            other[place] = byte;
            socket.send(&other).expect("a write");
        }
    }
    // Names of services that will never exist.
    for number in 0..5_000_u32 {
        let mut other = question.clone();
        let digits = format!("{number:04}");
        other[13..17].copy_from_slice(digits.as_bytes());
        socket.send(&other).expect("a write");
    }
    let mut stream = TcpStream::connect(at).expect("an open port");
    stream.write_all(&[0xff; 64]).expect("a write");
    assert_eq!(
        stream.read(&mut [0; 9]).unwrap_or(0),
        0,
        "an oversized query closes the connection"
    );

    eventually("the name does not exist", || status(at, &["shop.rollcall"]) == "NXDOMAIN");
    assert!(node.metric("rollcall_dns_questions_total{answer=\"malformed\"}") > 0);
    let mut client = node.client();
    publish(&mut client, &Registration::new("shop", "one"), "10.0.0.1:80");
    eventually("the provider resolves", || answers(at, &["shop.rollcall"]) == ["10.0.0.1"]);
    assert!(node.metric("rollcall_dns_names") <= 4_096);
}
