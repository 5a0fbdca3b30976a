//! Service discovery over DNS, with raw UDP and TCP queries.

use std::collections::BTreeSet;
use std::io::Write;
use std::net::{Ipv4Addr, Shutdown, SocketAddr, UdpSocket};

use rollcall_core::limits;
use rollcall_tests::access::add_key;
use rollcall_tests::addresses::free_port;
use rollcall_tests::dns::RecordType::{A, NS, SRV, TXT};
use rollcall_tests::dns::ResponseCode::{NXDomain, NoError, Refused};
use rollcall_tests::dns::{DnsPort, DnsStream, decode, encode_query, sorted_answers, with_edns};
use rollcall_tests::{Cluster, Options, RawClient, Registration, Rollcall, Text, eventually, http};

fn publish(client: &mut RawClient, service: &str, values: &[impl AsRef<str>]) {
    let values: Vec<_> = values.iter().map(|it| Text::from(it.as_ref())).collect();
    client.register_ok(&Registration::new(service, service).publish(Some(&values)));
}

fn addresses(count: usize) -> Vec<String> {
    let address = |it| format!("10.0.{}.{}:80", it / 256, it % 256);
    (0..count).map(address).collect()
}

fn refusals(node: &Rollcall, kind: &str) -> u64 {
    node.metric(&format!("rollcall_requests_refused_total{{protocol=\"dns\",kind=\"{kind}\"}}"))
}

#[test]
fn a_response_preserves_the_case_of_the_question() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    publish(&mut client, "shop", &["10.0.0.1:80"]);

    for name in ["SHOP.rollcall", "sHOp.RollCall", "10-0-0-1--IP.rollcall", "10-0-0-1--ip.rollcall"]
    {
        let query = encode_query(name, A);

        let response = dns.exchange(&query);

        assert_eq!(response[12..query.len()], query[12..]);
        assert_eq!(sorted_answers(&decode(&response)), ["10.0.0.1"], "{name}");
    }
}

fn a_raw_query_over_tcp_finds_a_provider_while_it_is_connected(cores: usize) {
    let (node, dns) = DnsPort::start(Options::cores(cores));
    let mut client = node.client();
    publish(&mut client, "shop", &["10.0.0.1:80"]);
    let records = || sorted_answers(&dns.ask_over_tcp("shop.rollcall", A));

    assert_eq!(records(), ["10.0.0.1"]);
    client.close();
    eventually("the response has no answer", || records().is_empty());
}
on_one_and_two_cores!(a_raw_query_over_tcp_finds_a_provider_while_it_is_connected);

#[test]
fn a_cluster_resolves_every_spelling_and_keeps_similar_names_apart() {
    let cluster = Cluster::new();
    let dns = DnsPort(free_port(Ipv4Addr::LOCALHOST));
    let nodes = cluster.start_all_with(|index, options| match index {
        0 => options.set("dns.listen", dns.0),
        _ => options,
    });
    let mut client = nodes[1].client();
    publish(&mut client, "com.example.Echo", &["10.0.0.1:80"]);
    publish(&mut client, "com.example.echo", &["10.0.0.2:80"]);

    for (name, address) in [
        ("com.example.Echo.rollcall", "10.0.0.1"),
        ("com.example.echo.rollcall", "10.0.0.2"),
        ("COM.EXAMPLE.--45CHO.rollcall", "10.0.0.1"),
        ("COM.EXAMPLE.--65CHO.rollcall", "10.0.0.2"),
        ("COM.EXAMPLE.ECHO.rollcall", "10.0.0.2"),
    ] {
        eventually(name, || dns.records(name, A) == [address]);
    }
    eventually("the ancestor exists", || dns.code("EXAMPLE.echo.rollcall") == NoError);
    eventually("another name does not exist", || dns.code("xample.echo.rollcall") == NXDomain);
}

#[test]
fn srv_names_resolve_and_carry_the_addresses_of_their_targets() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    publish(&mut client, "shop", &["10.0.0.1:8080?weight=2"]);

    for name in ["_shop._tcp", "_shop._tcp.service", "_http._tcp.shop"] {
        let response = dns.ask(&format!("{name}.rollcall"), SRV);

        assert_eq!(sorted_answers(&response), ["0 20 8080 10-0-0-1--ip.rollcall."], "{name}");
        assert_eq!(response.additionals[0].data.to_string(), "10.0.0.1");
    }
    assert_eq!(dns.code("_other._tcp.rollcall"), NXDomain);
}

#[test]
fn truncated_answers_are_full_and_reach_every_provider() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    publish(&mut client, "shop", &addresses(100));

    for (kind, size, count) in [(A, 512, 29), (A, 8_192, 74), (SRV, 8_192, 28)] {
        let mut seen = BTreeSet::new();
        for _ in 0..100 {
            let response =
                decode(&dns.exchange(&with_edns(encode_query("shop.rollcall", kind), size)));

            assert!(
                response.metadata.truncation && response.answers.len() >= count,
                "{response:?}"
            );
            seen.extend(sorted_answers(&response));
        }
        assert_eq!(seen.len(), 100);
    }
}

#[test]
fn the_name_server_of_a_wildcard_listener_is_the_queried_address() {
    for wildcard in ["0.0.0.0", "[::]"] {
        let port = free_port(Ipv4Addr::UNSPECIFIED).port();
        let listen = format!("{wildcard}:{port}");
        let _node =
            Rollcall::with(Options::cores(1).set("dns.listen", listen).set("access.open", "dns"));
        let dns = DnsPort(SocketAddr::from(([127, 0, 0, 9], port)));

        for response in [dns.ask("rollcall", NS), dns.ask_over_tcp("rollcall", NS)] {
            assert_eq!(sorted_answers(&response), ["127-0-0-9--ip.rollcall."]);
            assert_eq!(response.additionals[0].data.to_string(), "127.0.0.9");
        }
    }
}

#[test]
fn pipelined_queries_are_all_answered_after_the_client_stops_sending() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    publish(&mut client, "shop", &["10.0.0.1:80"]);
    let name = |id: u8| match id % 3 {
        0 => "shop.rollcall".to_owned(),
        1 => format!("other{id}.rollcall"),
        _ => "outside.example".to_owned(),
    };
    let query = |id| [&[0, id][..], &encode_query(&name(id), A)[2..]].concat();
    let mut stream = dns.connect();

    stream.send(&(0..200).map(query).collect::<Vec<_>>());
    stream.0.shutdown(Shutdown::Write).expect("an open connection");

    let responses = std::iter::from_fn(|| stream.receive());
    assert!(responses.map(|it| it.metadata.id).eq(0..200));
}

#[test]
fn a_name_stops_resolving_without_permission_and_hidden_services_do_not_leak() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    for service in ["shop", "com.example.Echo", "hidden.end"] {
        publish(&mut client, service, &["10.0.0.1:80"]);
    }
    let names = ["shop.rollcall", "SHOP.rollcall", "_shop._tcp.rollcall"];
    assert_eq!(names.map(|it| dns.records(it, A).len()), [1; 3]);
    let allow = |patterns: &str| {
        add_key(&node, "anonymous", &["--subscribe", patterns, "--publish", "*"]);
    };

    allow("com.*,end");

    assert_eq!(names.map(|it| dns.code(it)), [Refused; 3]);
    eventually("the refusals are counted", || refusals(&node, "denied") >= 3);
    assert_eq!(dns.code("missing.rollcall"), Refused);
    assert_eq!(dns.code("end.rollcall"), NXDomain);
    assert_eq!(dns.code("echo.rollcall"), NoError);
    assert_eq!(dns.records("com.example.echo.rollcall", A), ["10.0.0.1"]);
    let update = Registration::new("shop", "other").publish(Some(&[Text::from("10.0.0.2:80")]));
    client.register_ok(&update);

    allow("*");

    for name in names {
        eventually(name, || dns.records(name, A) == ["10.0.0.1", "10.0.0.2"]);
    }
}

#[test]
fn answers_obey_overrides_weights_and_the_protect_threshold() {
    let (node, dns) = DnsPort::start(Options::cores(1).with_nacos());
    let mut client = node.client();
    publish(
        &mut client,
        "shop",
        &["10.0.0.1:80", "10.0.0.2:80", "10.0.0.3:80?nacos.healthy=false"],
    );
    let put = |path: &str| {
        let reply = http::request(
            node.nacos(),
            "PUT",
            &format!("/nacos/v1/ns/{path}&serviceName=shop"),
            None,
        );
        assert_eq!(reply.status, 200, "{reply:?}");
    };
    let expect = |kind, records: &[&str]| {
        eventually(&format!("{records:?}"), || dns.records("shop.rollcall", kind) == records);
    };
    expect(A, &["10.0.0.1", "10.0.0.2"]);

    put("instance?ip=10.0.0.1&port=80&enabled=false");
    put("instance?ip=10.0.0.2&port=80&weight=3");
    expect(SRV, &["0 30 80 10-0-0-2--ip.rollcall."]);
    put("service?protectThreshold=0.9");
    expect(A, &["10.0.0.2", "10.0.0.3"]);
    put("instance?ip=10.0.0.2&port=80&weight=0");
    expect(A, &["10.0.0.3"]);
}

#[test]
fn a_flood_of_unknown_names_does_not_block_other_queries() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    let flooder = UdpSocket::bind("127.0.0.1:0").expect("a free port");
    for round in 0..5 {
        publish(&mut client, &format!("Shop{round}"), &["10.0.0.1:80"]);
        for number in 0..1_500 {
            let query = encode_query(&format!("a{round}x{number}.rollcall"), A);
            flooder.send_to(&query, dns.0).expect("the query is sent");
        }

        assert_eq!(dns.records(&format!("shop{round}.rollcall"), A), ["10.0.0.1"]);
    }
    assert!(node.metric("rollcall_dns_names") <= limits::DNS_UNKNOWN_NAMES_MAX as u64 + 5);
}

#[test]
fn clients_that_do_not_read_use_little_memory_and_block_no_others() {
    let (node, dns) = DnsPort::start(Options::cores(1));
    let mut client = node.client();
    let values: Vec<_> = (0..100).map(|it| format!("{it:01000}")).collect();
    publish(&mut client, "large", &values);
    assert!(dns.ask_over_tcp("large.rollcall", TXT).answers.len() > 60);
    let before_kib = node.resident_kib();

    // Each of the first connections asks for 65 MB.
    let queries = vec![encode_query("large.rollcall", TXT); 1_000];
    let mut streams: Vec<_> = (0..limits::DNS_STREAMS_MAX).map(|_| dns.connect()).collect();
    streams[..20].iter_mut().for_each(|it| it.send(&queries));

    assert_eq!(dns.ask_over_tcp("rollcall", NS).answers.len(), 1);
    assert!(node.resident_kib() < before_kib + (64 << 10));
}

#[test]
fn connections_and_queries_beyond_a_limit_are_refused_and_counted() {
    let (node, dns) = DnsPort::start(Options::cores(1).set("session.connections_max", 2));
    let query = encode_query("rollcall", NS);
    let is_served = |stream: &mut DnsStream| {
        stream.send(std::slice::from_ref(&query));
        stream.receive().is_some()
    };
    let mut streams = Vec::new();
    let served = [(); 3].map(|()| {
        streams.push(dns.connect());
        streams.last_mut().is_some_and(is_served)
    });
    assert_eq!(served, [true, true, false]);
    assert_eq!(refusals(&node, "busy"), 1);

    streams[1].0.write_all(&[0xFF; 2]).expect("an open connection");
    assert!(streams[1].receive().is_none());
    assert_eq!(refusals(&node, "too_large"), 1);
    eventually("the connection is free again", || is_served(&mut dns.connect()));

    let padded = [&query[..], &[0; 2_000]].concat();
    assert_eq!(dns.exchange(&padded)[3], 1, "FORMERR");
    eventually("the refusal is counted", || refusals(&node, "malformed") > 0);
}
