//! The properties of the DNS server and its names, for any input. Responses are decoded by another
//! implementation.

use std::net::SocketAddr;

use hickory_proto::op::{Message, ResponseCode};
use rollcall_core::dns::{DnsClient, DnsOptions, DnsServer};
use rollcall_core::limits;
use rollcall_protocol::dns::names::service_name;
use rollcall_protocol::dns::search::NameMatcher;
use rollcall_protocol::dns::target::DnsTarget;
use rollcall_protocol::dns::{Name, NetworkZones};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::tables::Seed;

const HEADER_BYTES: usize = 12;
/// The data id, group and number of providers of each service.
const SERVICES: [(&str, &str, usize); 5] =
    [("shop", "", 2), ("many", "", 40), ("empty", "", 0), ("hidden", "", 1), ("a.B:1", "g", 1)];

/// Checks the bytes as a query, and as the name of a service.
pub fn dns_question(bytes: &[u8]) {
    check_query(bytes);
    let text = String::from_utf8_lossy(bytes);
    let mut parts = text.splitn(3, '/');
    let [data_id, group, instance_id] = std::array::from_fn(|_| parts.next().unwrap_or_default());
    check_name(&DataInfoId::new(data_id, instance_id, group));
}

/// The DNS name of a service leads back to it, also after a resolver has changed its case.
pub fn check_name(service: &DataInfoId) {
    let name = service_name(service, &domain());
    let own_labels = || name.iter().take(name.iter().len() - 1);
    let changes = [<[u8]>::to_vec, <[u8]>::to_ascii_uppercase, <[u8]>::to_ascii_lowercase];
    for (index, change) in changes.into_iter().enumerate() {
        let labels: Vec<_> = own_labels().map(change).collect();
        let labels: Vec<_> = labels.iter().map(Vec::as_slice).collect();
        let DnsTarget::Services { readings, .. } = DnsTarget::parse(&labels) else {
            panic!("{name} names no service");
        };
        let reading = &readings[0];
        assert!(index > 0 || reading.is_hash || reading.spelled == *service, "{name}");
        let mut matcher = NameMatcher::new(&[reading.search()]);
        matcher.compare(service, true);
        assert!(matcher.finish()[0].services().eq([service]), "{name}");
        assert!(reading.admits(service) && !reading.is_parent, "{name}");
    }
}

/// Every query gets one response that parses, repeats the question and fits its size. The case of
/// the name makes no difference, and an address beyond its rate gets no more than it sent. Returns
/// the response over TCP.
pub fn check_query(query: &[u8]) -> Option<Message> {
    let options = DnsOptions {
        domain: domain(),
        ttl_s: 1,
        zones: NetworkZones::default(),
        own_zone_only: false,
        answers_per_second: 1,
    };
    let mut server = DnsServer::new(Seed(1), options);
    let [datagram, throttled, stream] =
        [false, false, true].map(|is_tcp| exchange(&mut server, is_tcp, query));
    if query.len() < HEADER_BYTES || query[2] & 0x80 != 0 {
        assert!(datagram.is_empty() && stream.is_empty());
        return None;
    }
    assert!(throttled.len() <= query.len(), "amplification");
    check_response(query, &throttled);
    let (short, whole) = (check_response(query, &datagram), check_response(query, &stream));
    let mut size_limit = limits::DNS_DATAGRAM_BYTES_MAX;
    if let Ok(parsed) = Message::from_vec(query) {
        size_limit = size_limit.min(parsed.max_payload().into());
        let is_malformed = whole.metadata.response_code == ResponseCode::FormErr;
        let is_query = query[2] & 0x78 == 0;
        assert!(is_malformed || !is_query || parsed.edns.is_some() == whole.edns.is_some());
    }
    assert!(datagram.len() <= size_limit && !whole.metadata.truncation);
    assert_eq!(short.metadata.truncation, short.answers.len() < whole.answers.len());
    assert!(short.answers.iter().all(|it| whole.answers.contains(it)));
    assert_eq!(short.answers.is_empty(), whole.answers.is_empty());
    if let Some(question) = whole.queries.first() {
        let mut other_case = query.to_vec();
        // Length bytes are below 64, so they are no letters.
        let name = other_case[HEADER_BYTES..].iter_mut().take(question.name.len());
        name.filter(|it| it.is_ascii_alphabetic()).for_each(|it| *it ^= 0x20);
        let other = check_response(&other_case, &exchange(&mut server, true, &other_case));
        assert_eq!(other.metadata.response_code, whole.metadata.response_code);
        assert_eq!(other.answers.len(), whole.answers.len());
    }
    Some(whole)
}

fn check_response(query: &[u8], bytes: &[u8]) -> Message {
    let response = Message::from_vec(bytes).expect("the response parses");
    assert_eq!(bytes[..2], query[..2], "the id is repeated");
    assert_eq!(bytes[2] & 0xF9, 0x80 | (query[2] & 0x79), "the opcode and RD are repeated");
    assert_eq!(bytes[3] & 0xE0, 0, "RA, Z and AD are clear");
    if let Some(question) = response.queries.first() {
        let end = HEADER_BYTES + question.name.iter().map(|it| it.len() + 1).sum::<usize>() + 5;
        assert_eq!(bytes[HEADER_BYTES..end], query[HEADER_BYTES..end]);
    }
    if let Some(edns) = &response.edns {
        assert_eq!((edns.version(), edns.flags().z), (0, 0));
        assert!(bytes.ends_with(&[0, 0]), "no option is repeated");
    }
    let is_answer =
        matches!(response.metadata.response_code, ResponseCode::NoError | ResponseCode::NXDomain);
    assert_eq!(response.metadata.authoritative, is_answer);
    assert!(is_answer || bytes.len() <= query.len(), "amplification");
    let needs_soa = is_answer && response.answers.is_empty() && !response.metadata.truncation;
    assert_eq!(response.authorities.len(), usize::from(needs_soa));
    response
}

/// Sends a query, and plays the registry until the server needs nothing more.
fn exchange(server: &mut DnsServer<()>, is_tcp: bool, query: &[u8]) -> Vec<u8> {
    let client = DnsClient {
        peer: SocketAddr::from(([192, 0, 2, 1], 1)),
        server: [192, 0, 2, 53].into(),
        is_tcp,
    };
    let services = SERVICES.map(|(name, group, count)| (DataInfoId::new(name, "", group), count));
    let (now, mut response) = (Instant::default(), Vec::new());
    server.on_query(now, &access, (client, query), || (), &mut response);
    loop {
        let output = server.take_output();
        for ((), deferred) in output.responses {
            assert!(std::mem::replace(&mut response, deferred).is_empty(), "one response");
        }
        if output.subscriptions.is_empty() && !server.has_searches() {
            return response;
        }
        for change in output.subscriptions {
            assert!(access(&change.service).is_ok());
            let known = services.iter().find(|(service, _)| *service == change.service);
            let version = known.map_or(DatumVersion::UNKNOWN, |_| DatumVersion::new(7));
            let json = list_of(known.map_or(0, |(_, count)| *count));
            server.on_list(now, &access, &change.id, version, json.into());
        }
        let searches = server.next_searches();
        let mut matcher = NameMatcher::new(&searches);
        services.iter().for_each(|(service, count)| matcher.compare(service, *count > 0));
        server.on_matches(now, &access, searches, Some(matcher.finish()));
    }
}

fn access(service: &DataInfoId) -> Result<(), Refusal> {
    match service.data_id().eq_ignore_ascii_case("hidden") {
        true => Err(Refusal::new(RefusalKind::Denied, "hidden")),
        false => Ok(()),
    }
}

fn list_of(providers: usize) -> String {
    let entry = |it| format!(r#"{{"value":"10.0.0.{it}:80","zone":"","app":""}}"#);
    let entries: Vec<_> = (0..providers).map(entry).collect();
    format!(r#"{{"providers":[{}]}}"#, entries.join(","))
}

fn domain() -> Name {
    Name::from_ascii("rollcall.").expect("a name")
}
