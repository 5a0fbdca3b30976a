//! Tests the server against a model of the registry. Responses are decoded by another
//! implementation.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use bytes::Bytes;
use hickory_proto::op::Message;
use hickory_proto::op::ResponseCode::{self, NXDomain, NoError, Refused, ServFail};
use hickory_proto::rr::Record;
use hickory_proto::rr::RecordType::{self, A, AAAA, ANY, MX, NS, SOA, SRV, TXT};
use rollcall_protocol::dns::names::hash;
use rollcall_protocol::dns::search::NameMatcher;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::tables::Seed;
use serde_json::json;

use super::*;
use crate::limits;

/// A server, and the registry and the client around it.
struct World {
    server: DnsServer<()>,
    now: Instant,
    client: DnsClient,
    /// The JSON list of each service, and whether it has publishers.
    services: BTreeMap<DataInfoId, (Bytes, bool)>,
    /// Clients may see the services whose data id this accepts.
    is_visible: fn(&str) -> bool,
    subscriptions: BTreeMap<RegisterId, DataInfoId>,
    subscribed_count: usize,
    search_count: usize,
    does_search_fail: bool,
    responses: Vec<Vec<u8>>,
    refusals: Vec<RefusalKind>,
}

fn access(is_visible: fn(&str) -> bool) -> impl Fn(&DataInfoId) -> Result<(), Refusal> {
    move |service| match is_visible(service.data_id()) {
        true => Ok(()),
        false => Err(Refusal::new(RefusalKind::Denied, "denied")),
    }
}

fn named(data_id: &str) -> DataInfoId {
    DataInfoId::new(data_id, "", "")
}

/// A query for `name` in the domain, without EDNS.
fn query(name: &str, kind: RecordType) -> Vec<u8> {
    let mut bytes = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.').filter(|it| !it.is_empty()).chain(["rollcall", ""]) {
        bytes.push(label.len() as u8);
        bytes.extend(label.bytes());
    }
    bytes.extend([u16::from(kind), 1].map(u16::to_be_bytes).as_flattened());
    bytes
}

fn with_edns(mut query: Vec<u8>, size: u16) -> Vec<u8> {
    let [high, low] = size.to_be_bytes();
    query[11] += 1;
    query.extend([0, 0, 41, high, low, 0, 0, 0, 0, 0, 0]);
    query
}

fn texts(records: &[Record]) -> Vec<String> {
    records.iter().map(|it| it.data.to_string()).collect()
}

fn addresses(count: usize) -> Vec<String> {
    let address = |it| format!("10.0.{}.{}:80", it / 256, it % 256);
    (0..count).map(address).collect()
}

impl World {
    fn new() -> Self {
        Self::with(|_| {})
    }

    fn with(change: impl FnOnce(&mut DnsOptions)) -> Self {
        let mut options = DnsOptions {
            domain: Name::from_ascii("rollcall.").unwrap(),
            ttl_s: 3,
            zones: NetworkZones::default(),
            own_zone_only: false,
            answers_per_second: 0,
        };
        change(&mut options);
        Self {
            server: DnsServer::new(Seed(1), options),
            now: Instant::default() + Duration::from_secs(100),
            client: DnsClient {
                peer: SocketAddr::from(([192, 0, 2, 1], 1)),
                server: [192, 0, 2, 53].into(),
                is_tcp: false,
            },
            services: BTreeMap::new(),
            is_visible: |_| true,
            subscriptions: BTreeMap::new(),
            subscribed_count: 0,
            search_count: 0,
            does_search_fail: false,
            responses: Vec::new(),
            refusals: Vec::new(),
        }
    }

    /// Sets the providers of a service. A value may be preceded by its zone and a space.
    fn publish(&mut self, service: DataInfoId, values: &[impl AsRef<str>]) {
        let entries = values.iter().map(|value| {
            let (zone, value) = value.as_ref().split_once(' ').unwrap_or(("", value.as_ref()));
            json!({"value": value, "zone": zone, "app": ""})
        });
        let list = json!({"version": "7", "providers": entries.collect::<Vec<_>>()});
        self.set_list(service, list.to_string().into(), !values.is_empty());
    }

    fn set_list(&mut self, service: DataInfoId, json: Bytes, has_publishers: bool) {
        self.services.insert(service.clone(), (json, has_publishers));
        for (id, _) in self.subscriptions.clone().iter().filter(|it| *it.1 == service) {
            self.push(id, &service);
        }
    }

    fn push(&mut self, id: &RegisterId, service: &DataInfoId) {
        let (version, json) = match self.services.get(service) {
            Some((json, _)) => (DatumVersion::new(7), json.clone()),
            None => (DatumVersion::UNKNOWN, Bytes::new()),
        };
        self.server.on_list(self.now, &access(self.is_visible), id, version, json);
    }

    /// Performs the server's output until there is none. Searches stay pending.
    fn deliver_lists(&mut self) {
        loop {
            let output = self.server.take_output();
            self.responses.extend(output.responses.into_iter().map(|it| it.1));
            self.refusals.extend(output.refusals.iter().map(|it| it.1.kind));
            if output.subscriptions.is_empty() {
                return;
            }
            for change in output.subscriptions {
                if change.is_subscribed {
                    self.subscribed_count += 1;
                    self.push(&change.id, &change.service);
                    self.subscriptions.insert(change.id, change.service);
                } else {
                    self.subscriptions.remove(&change.id).unwrap();
                }
            }
        }
    }

    /// Runs one batch of searches, if there is one.
    fn search(&mut self) {
        self.deliver_lists();
        if !self.server.has_searches() {
            return;
        }
        let searches = self.server.next_searches();
        let mut matcher = NameMatcher::new(&searches);
        // Hidden services are not skipped, as on a node that has yet to learn of a change of keys.
        for (service, (_, has_publishers)) in &self.services {
            matcher.compare(service, *has_publishers);
        }
        self.search_count += 1;
        let found = (!self.does_search_fail).then(|| matcher.finish());
        self.server.on_matches(self.now, &access(self.is_visible), searches, found);
        self.deliver_lists();
    }

    fn advance(&mut self, time: Duration) {
        self.now = self.now + time;
        self.server.on_timeout(self.now);
        self.deliver_lists();
    }

    fn send(&mut self, query: &[u8]) {
        let (access, mut out) = (access(self.is_visible), Vec::new());
        self.server.on_query(self.now, &access, (self.client, query), || (), &mut out);
        self.responses.extend((!out.is_empty()).then_some(out));
    }

    fn exchange(&mut self, query: &[u8]) -> Vec<u8> {
        self.responses.clear();
        self.send(query);
        (0..3).for_each(|_| self.search());
        assert_eq!(self.responses.len(), 1);
        self.responses.remove(0)
    }

    fn ask(&mut self, name: &str, kind: RecordType) -> Message {
        Message::from_vec(&self.exchange(&query(name, kind))).unwrap()
    }

    fn sorted(&mut self, name: &str, kind: RecordType) -> Vec<String> {
        let mut records = texts(&self.ask(name, kind).answers);
        records.sort();
        records
    }

    /// The code of a response that must have no answers.
    fn negative(&mut self, name: &str) -> ResponseCode {
        let response = self.ask(name, A);
        assert!(response.answers.is_empty(), "{name}");
        response.metadata.response_code
    }
}

#[test]
fn each_record_type_lists_the_providers_once() {
    let mut world = World::new();
    let values = [
        "10.0.0.1:80?a=b&weight=2",
        "10.0.0.2:80",
        "east 10.0.0.2:80",
        "10.0.0.2:81",
        "bolt://[fd00::1]:80/x",
        "10.0.0.9:80?weight=0",
        "Host.example:80",
        ".:80",
        "über",
        "",
    ];
    world.publish(named("shop"), &values);

    assert_eq!(world.sorted("shop", A), ["10.0.0.1", "10.0.0.2"]);
    assert_eq!(world.sorted("shop", AAAA), ["fd00::1"]);
    let srv_records = [
        "0 10 80 10-0-0-2--ip.rollcall.",
        "0 10 80 fd00--1--ip.rollcall.",
        "0 10 80 host.example.",
        "0 10 81 10-0-0-2--ip.rollcall.",
        "0 20 80 10-0-0-1--ip.rollcall.",
    ];
    assert_eq!(world.sorted("shop", SRV), srv_records);
    let additionals = world.ask("shop", SRV).additionals;
    let hosts: BTreeSet<_> =
        additionals.iter().map(|it| format!("{} {}", it.name, it.data)).collect();
    assert_eq!(additionals.len(), 3);
    assert!(hosts.contains("10-0-0-2--ip.rollcall. 10.0.0.2"), "{hosts:?}");
    assert_eq!(world.sorted("shop", TXT).len(), 7);
    assert_eq!(world.sorted("shop", ANY), ["RFC8482 "]);
    assert!(world.sorted("shop", MX).is_empty());
}

#[test]
fn the_own_zone_comes_first_or_alone() {
    for own_zone_only in [false, true] {
        let mut world = World::with(|options| {
            options.zones = NetworkZones::parse(["192.0.2.0/24=west"].into_iter()).unwrap();
            options.own_zone_only = own_zone_only;
        });
        world.publish(named("shop"), &["east 10.0.0.1:80", "west 10.0.0.2:80"]);
        world.publish(named("far"), &["east 10.0.0.1:80"]);

        let count = if own_zone_only { 1 } else { 2 };
        for _ in 0..3 {
            let records = texts(&world.ask("shop", A).answers);
            assert_eq!(records, ["10.0.0.2", "10.0.0.1"][..count]);
        }
        let srv_records = ["0 10 80 10-0-0-2--ip.rollcall.", "1 10 80 10-0-0-1--ip.rollcall."];
        assert_eq!(world.sorted("shop", SRV), srv_records[..count]);
        assert_eq!(world.sorted("far", A), ["10.0.0.1"]);
    }
}

#[test]
fn no_spelling_spoils_a_name_for_another() {
    let long = named(&"x".repeat(70));
    let names = [
        "com.example.Echo".to_owned(),
        "shop._Blue._Staging".to_owned(),
        hash(&long) + "--hash",
        "10-0-0-1--ip".to_owned(),
    ];
    for name in names {
        let mut spellings = [name.to_uppercase(), name.to_lowercase(), name];
        for _ in 0..spellings.len() {
            spellings.rotate_left(1);
            let mut world = World::new();
            let grouped = DataInfoId::new("shop", "Staging", "Blue");
            for service in [named("com.example.Echo"), grouped, long.clone()] {
                world.publish(service, &["10.0.0.1:80"]);
            }

            for spelling in spellings.iter().cycle().take(9) {
                assert_eq!(world.sorted(spelling, A), ["10.0.0.1"], "{spelling}");
                world.advance(Duration::from_secs(20));
            }
        }
    }
}

#[test]
fn services_that_differ_only_in_case_stay_reachable() {
    let mut world = World::new();
    world.publish(named("Shopping"), &["10.0.0.1:80"]);
    assert_eq!(world.sorted("SHOPPING", A), ["10.0.0.1"]);
    world.publish(named("shopping"), &["10.0.0.2:80"]);

    assert_eq!(world.sorted("shopping", A), ["10.0.0.2"]);
    assert_eq!(world.sorted("Shopping", A), ["10.0.0.1"]);
    world.advance(limits::DNS_SEARCH_RETRY);
    assert_eq!(world.sorted("--53HOPPING", A), ["10.0.0.1"]);
    assert_eq!(world.sorted("--73HOPPING", A), ["10.0.0.2"]);
    assert_eq!(world.sorted("SHOPPING", A), ["10.0.0.2"]);
    assert_eq!(world.negative("s--48opping"), NXDomain);
}

#[test]
fn another_spelling_does_not_stand_in_for_a_service_whose_providers_are_disabled() {
    let mut world = World::new();
    world.publish(named("shop"), &["10.0.0.1:80"]);
    world.ask("SHOP", A);
    world.advance(limits::DNS_SEARCH_RETRY);

    world.set_list(named("Shop"), r#"{"providers":[]}"#.into(), true);

    assert_eq!(world.negative("Shop"), NoError);
}

#[test]
fn random_case_costs_one_search_and_few_subscriptions() {
    let mut world = World::new();
    world.publish(named("abcdefghij"), &["10.0.0.1:80"]);

    for bits in 1..1_000 {
        let letters = (b'a'..=b'j').enumerate();
        let name = letters.map(|(at, it)| char::from(it ^ (((bits >> at) & 1) << 5) as u8));
        assert_eq!(world.sorted(&name.collect::<String>(), A), ["10.0.0.1"]);
    }

    assert_eq!(world.search_count, 1);
    assert_eq!(world.subscribed_count, 2 + limits::DNS_NEW_SPELLINGS_MAX as usize);
}

#[test]
fn a_service_appears_and_empties_in_every_spelling() {
    let mut world = World::new();
    assert_eq!(["shop", "SHOP"].map(|it| world.negative(it)), [NXDomain; 2]);

    world.publish(named("shop"), &["10.0.0.1:80"]);
    assert_eq!(world.sorted("shop", A), ["10.0.0.1"]);
    world.advance(limits::DNS_SEARCH_RETRY);
    assert_eq!(world.sorted("SHOP", A), ["10.0.0.1"]);

    world.publish(named("shop"), &[""; 0]);
    world.publish(named("unasked"), &[""; 0]);
    world.advance(limits::DNS_SEARCH_RETRY);
    assert_eq!(["shop", "SHOP", "UNASKED"].map(|it| world.negative(it)), [NoError; 3]);
    world.publish(named("shop"), &["10.0.0.2:80"]);
    assert_eq!(world.sorted("SHOP", A), ["10.0.0.2"]);
}

#[test]
fn every_srv_name_resolves_and_all_its_ancestors_exist() {
    let names = [
        ("_shop._tcp", "shop", ""),
        ("_SHOP._UDP", "shop", ""),
        ("_shop._tcp.service", "shop", ""),
        ("_http._tcp.shop", "shop", ""),
        ("_shop._tcp._blue", "shop", "blue"),
        ("_http._tcp.shop._blue", "shop", "blue"),
        ("_com.example.Echo._tcp", "com.example.Echo", ""),
        ("_com.example.echo._tcp.service", "com.example.Echo", ""),
        ("_grpc._tcp.com.example.Echo", "com.example.Echo", ""),
        ("_http._tcp.service", "service", ""),
        ("_tcp._tcp", "tcp", ""),
        // Plain names that look like SRV names.
        ("_http._tcp.shop", "_http._tcp.shop", ""),
        ("shop._tcp", "shop", "tcp"),
    ];
    for (name, data_id, group) in names {
        let mut world = World::new();
        world.publish(DataInfoId::new(data_id, "", group), &["10.0.0.1:80"]);

        for (dot, _) in name.rmatch_indices('.') {
            let code = world.ask(&name[dot..], A).metadata.response_code;
            assert_eq!(code, NoError, "{name} from {dot}");
        }
        assert_eq!(world.sorted(name, SRV), ["0 10 80 10-0-0-1--ip.rollcall."], "{name}");
    }
    let mut world = World::new();
    world.publish(named("shop"), &["10.0.0.1:80"]);
    assert_eq!(world.negative("_tcp.shop"), NoError);
    for name in ["_other._tcp", "_http._tcp.other", "_tcp.other", "x.shop", "hop"] {
        assert_eq!(world.negative(name), NXDomain, "{name}");
    }
}

#[test]
fn the_zone_has_a_name_server_and_negative_answers_have_its_soa() {
    let mut world = World::new();
    world.publish(named("a.b"), &["10.0.0.1:80"]);
    let soa = "192-0-2-53--ip.rollcall. hostmaster.rollcall. 1 3600 600 86400 3";

    assert_eq!(world.sorted("", SOA), [soa]);
    let servers = world.ask("", NS);
    assert_eq!(texts(&servers.answers), ["192-0-2-53--ip.rollcall."]);
    assert_eq!(texts(&servers.additionals), ["192.0.2.53"]);
    assert_eq!(world.sorted("192-0-2-53--ip", A), ["192.0.2.53"]);
    let longest = ["x".repeat(60).as_str(); 4].join(".");
    for (name, kind, code) in [
        ("", A, NoError),
        ("a.b", AAAA, NoError),
        ("a.b", NS, NoError),
        ("b", ANY, NoError),
        ("_group", A, NoError),
        ("10-0-0-1--ip", SRV, NoError),
        ("10-0-0--ip", A, NXDomain),
        ("--ff", A, NXDomain),
        (&longest, A, NXDomain),
    ] {
        let response = world.ask(name, kind);
        assert_eq!(response.metadata.response_code, code, "{name}");
        assert!(response.metadata.authoritative && response.answers.is_empty());
        assert_eq!(texts(&response.authorities), [soa], "{name}");
        assert_eq!(response.authorities[0].name.to_ascii(), "rollcall.");
    }
}

#[test]
fn a_truncated_answer_is_full_and_every_provider_has_the_same_share() {
    let mut world = World::new();
    world.publish(named("shop"), &addresses(100));
    for (size, limit) in [(0, 512), (700, 700), (8_192, 1_232)] {
        let mut counts = BTreeMap::<_, usize>::new();
        for round in 0..100 {
            let bytes = world.exchange(&with_edns(query("shop", A), size));

            let response = Message::from_vec(&bytes).unwrap();
            assert!(response.metadata.truncation);
            assert!((limit - 15..=limit).contains(&bytes.len()));
            for record in texts(&response.answers) {
                *counts.entry(record).or_default() += 1;
            }
            assert!(round < 5 || counts.len() == 100, "few answers cover all providers");
        }
        assert_eq!(counts.values().min(), counts.values().max());
    }
    world.client.is_tcp = true;
    assert_eq!(world.sorted("shop", A).len(), 100);
}

#[test]
fn a_long_text_or_missing_additional_records_do_not_empty_an_answer() {
    let mut world = World::new();
    world.publish(named("texts"), &["x".repeat(600), "short".into()]);
    world.publish(named("shop"), &addresses(10));

    for _ in 0..2 {
        assert_eq!(world.sorted("texts", TXT), ["short"]);
    }
    let response = world.ask("shop", SRV);
    assert!(!response.metadata.truncation && response.additionals.is_empty());
    assert_eq!(response.answers.len(), 10);
}

#[test]
fn an_address_beyond_its_rate_gets_no_more_than_it_sent() {
    let mut world = World::with(|options| options.answers_per_second = 1);
    world.publish(named("shop"), &addresses(100));
    assert!(!world.sorted("shop", A).is_empty());

    for (name, kind) in [("shop", A), ("SHOP", SRV), ("other", A), ("", NS), ("", ANY)] {
        let query = with_edns(query(name, kind), 1_232);
        let response = world.exchange(&query);
        assert_eq!(response.len(), query.len());
        assert!(Message::from_vec(&response).unwrap().metadata.truncation);
    }

    assert_eq!(world.refusals, [RefusalKind::Throttled; 5]);
    world.client.is_tcp = true;
    assert_eq!(world.sorted("shop", A).len(), 100);
}

#[test]
fn an_invalid_query_gets_the_specified_error() {
    let valid = with_edns(query("shop", A), 1_232);
    let (kind, opt) = (valid.len() - 14, valid.len() - 11);
    let changed = |at: usize, byte: u8| {
        let mut query = valid.clone();
        query[at] = byte;
        query
    };
    let outside = changed(kind - 4, b'x');
    // The query, the code, and whether the question and an OPT record come back.
    let cases = [
        (changed(2, 0x28), 4, true, true),
        (vec![0, 7, 0x78, 0, 0, 0, 0, 0, 0, 0, 0, 0], 4, false, false),
        (changed(opt + 6, 1), 16, true, true),
        (with_edns(valid.clone(), 512), 1, true, true),
        (changed(opt + 10, 1), 1, true, true),
        ([&changed(opt + 10, 3)[..], &[0, 10, 0]].concat(), 1, true, true),
        (with_edns(vec![0, 7, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0], 512), 1, false, true),
        (changed(7, 1), 1, true, true),
        (valid[..20].to_vec(), 1, false, false),
        (changed(12, 0xC0), 1, false, false),
        (changed(kind + 2, 3), 5, true, true),
        (changed(kind, 41), 1, true, true),
        (changed(kind, 251), 5, true, true),
        (changed(kind, 252), 5, true, true),
        (changed(kind, 253), 4, true, true),
        (outside, 5, true, true),
    ];
    let mut world = World::new();
    for (query, code, has_question, has_opt) in &cases {
        let bytes = world.exchange(query);

        let response = Message::from_vec(&bytes).unwrap();
        let seen = (
            u16::from(response.metadata.response_code),
            response.queries.len() == 1,
            response.edns.is_some(),
        );
        assert_eq!(seen, (*code, *has_question, *has_opt), "{query:?}");
        assert!(bytes.len() <= query.len() && !response.metadata.authoritative);
        assert_eq!(bytes[2] & 0x78, query[2] & 0x78);
    }
    assert_eq!(world.refusals.len(), cases.len());
    world.send(&changed(2, 0x80));
    world.send(&valid[..11]);
    assert!(world.responses.is_empty());
}

#[test]
fn hidden_services_look_like_missing_ones() {
    let names = ["hidden", "HIDDEN", "end", "_hidden._tcp", "_tcp.hidden", "hidden._tcp"];
    let names = names.map(str::to_owned);
    let names = [&names[..], &[hash(&named("hidden")) + "--hash"]].concat();
    let responses = [false, true].map(|exists| {
        let mut world = World::new();
        world.is_visible = |name| !name.starts_with("hidden");
        for name in ["hidden", "hidden.end"].into_iter().filter(|_| exists) {
            world.publish(named(name), &["10.0.0.1:80"]);
        }
        let responses = names.iter().map(|name| world.exchange(&query(name, A)));
        responses.collect::<Vec<_>>()
    });

    assert_eq!(responses[0], responses[1]);
}

#[test]
fn a_lost_permission_takes_effect_at_once_in_every_spelling() {
    let mut world = World::new();
    for name in ["shop", "com.example.Echo"] {
        world.publish(named(name), &["10.0.0.1:80"]);
    }
    let names = ["shop", "SHOP", "_shop._tcp"];
    assert_eq!(names.map(|it| world.sorted(it, A).len()), [1; 3]);

    world.is_visible = |name| name == "com.example.Echo";

    assert_eq!(names.map(|it| world.negative(it)), [Refused; 3]);
    assert_eq!(world.refusals, [RefusalKind::Denied; 3]);
    assert_eq!(world.negative("example.echo"), NoError);
    assert_eq!(world.sorted("com.example.echo", A), ["10.0.0.1"]);

    world.server.on_subscriptions_closed(world.now, &access(world.is_visible));
    world.subscriptions.clear();
    world.publish(named("shop"), &["10.0.0.2:80"]);
    world.is_visible = |_| true;
    assert_eq!(names.map(|it| world.sorted(it, A)), [["10.0.0.2"]; 3]);
}

#[test]
fn a_flood_of_unknown_names_neither_delays_nor_evicts_other_names() {
    let mut world = World::new();
    for name in ["old", "New", "exact"] {
        world.publish(named(name), &["10.0.0.1:80"]);
    }
    world.ask("OLD", A);
    let flooder = world.client.peer;
    let flood = |world: &mut World, round: usize| {
        world.client.peer = flooder;
        (0..3_000).for_each(|it| world.send(&query(&format!("a{round}x{it}"), A)));
        world.deliver_lists();
    };
    for round in 0..20 {
        flood(&mut world, round);
        world.search();
        world.advance(Duration::from_secs(1));
    }
    flood(&mut world, 20);
    world.responses.clear();

    world.client.peer.set_port(2);
    world.send(&query("OLD", A));
    assert_eq!(world.responses.len(), 1, "the name is still cached");
    world.client.peer = SocketAddr::from(([192, 0, 2, 2], 1));
    world.send(&query("exact", A));
    world.deliver_lists();
    assert_eq!(world.responses.len(), 2, "another address may still subscribe");
    world.client.peer = SocketAddr::new(flooder.ip(), 2);
    world.send(&query("new", A));
    world.search();

    let answered = world.responses.iter().filter(|it| it.ends_with(&[10, 0, 0, 1]));
    assert_eq!(answered.count(), 3, "the next search includes the name");
    assert!(world.subscriptions.len() <= limits::DNS_UNKNOWN_NAMES_MAX + 3);
}

#[test]
fn a_failing_search_fails_only_names_that_are_not_known_to_exist() {
    let mut world = World::new();
    world.publish(named("shop"), &["10.0.0.1:80"]);
    world.publish(named("empty"), &[""; 0]);
    world.ask("SHOP", A);
    world.does_search_fail = true;
    world.advance(limits::DNS_MATCH_REFRESH);

    assert_eq!(world.sorted("sHOP", A), ["10.0.0.1"]);
    assert_eq!(world.negative("empty"), NoError);
    world.send(&with_edns(query("other", A), 512));
    world.search();
    assert!(world.responses.is_empty());
    world.advance(limits::DNS_WAIT_TIMEOUT);
    let response = Message::from_vec(&world.responses[0]).unwrap();
    assert_eq!(response.metadata.response_code, ServFail);
    assert!(response.queries.len() == 1 && response.edns.is_some());
}

#[test]
fn a_huge_list_is_sampled_and_one_beyond_the_limit_fails() {
    let mut world = World::new();
    world.client.is_tcp = true;
    let mut values = addresses(20_000);
    values.extend((0..20).map(|it| format!("{it:060000}")));
    values.push("x".repeat(70_000));
    world.publish(named("huge"), &values);
    world.set_list(named("beyond"), Bytes::new(), true);

    for kind in [A, SRV, TXT] {
        let response = world.ask("huge", kind);
        assert!(!response.metadata.truncation && response.answers.len() > 100);
    }
    let json_bytes = world.services[&named("huge")].0.len();
    assert!(world.server.resolver.lists.heap_bytes() < json_bytes + (5 << 20));
    assert_eq!(world.negative("beyond"), ServFail);
    assert_eq!(world.refusals, [RefusalKind::TooLarge]);
}

#[test]
fn large_lists_are_released_without_being_fetched_for_every_query() {
    let mut world = World::new();
    world.publish(named("small"), &["10.0.0.1:80"]);
    let app = "x".repeat(limits::DNS_LISTS_BYTES_MAX / 2);
    let list = format!(r#"{{"providers":[{{"value":"10.0.0.1:80","zone":"","app":"{app}"}}]}}"#);
    let list = Bytes::from(list);
    for name in ["a", "b"] {
        world.set_list(named(name), list.clone(), true);
    }

    for name in ["small", "a", "b"].into_iter().cycle().take(9) {
        assert_eq!(world.sorted(name, A), ["10.0.0.1"]);
    }

    assert_eq!((world.subscribed_count, world.subscriptions.len()), (3, 2));
    assert!(world.subscriptions.values().any(|it| *it == named("small")));
    world.advance(limits::DNS_DETACHED_TTL);
    for name in ["a", "b"] {
        world.publish(named(name), &["10.0.0.2:80"]);
        assert_eq!(world.sorted(name, A), ["10.0.0.2"]);
    }
    world.advance(limits::DNS_NAME_TTL);
    assert!(world.subscriptions.is_empty() && world.server.next_timeout().is_none());
    assert_eq!(world.server.resolver.lists.heap_bytes(), 0);
}

#[test]
fn the_number_and_the_memory_of_cached_services_are_bounded() {
    let mut world = World::new();
    let list =
        format!(r#"{{"providers":[{{"value":"{}","zone":"","app":""}}]}}"#, "x".repeat(60_000));
    let (large, small) = (Bytes::from(list), r#"{"providers":[{"value":"x","zone":"","app":""}]}"#);
    for number in 0..limits::DNS_NAMES_MAX + 100 {
        let name = format!("s{number}");
        let list = if number < 600 { large.clone() } else { small.into() };
        world.set_list(named(&name), list, true);
        world.now = world.now + Duration::from_millis(5);

        world.ask(&name, A);

        let limit = limits::DNS_LISTS_BYTES_MAX + limits::DNS_DECODED_BYTES_MAX;
        assert!(world.server.resolver.lists.heap_bytes() <= limit);
    }
    assert_eq!(world.server.resolver.lists.len(), limits::DNS_NAMES_MAX);
}

#[test]
fn pipelined_queries_share_one_search() {
    let mut world = World::new();
    let names = ["a", "b", "c"];
    // The connection announces its queue whenever a query has to wait.
    for _ in 0..2 {
        for query in names.map(|name| query(name, A)) {
            let access = access(world.is_visible);
            world.server.prefetch(world.now, &access, world.client, &query);
        }
        world.deliver_lists();
    }

    assert_eq!(names.map(|it| world.negative(it)), [NXDomain; 3]);
    assert_eq!(world.search_count, 1);
}
