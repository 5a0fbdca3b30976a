//! Benchmarks the cost of one change for a `rollcall-client` subscriber, without socket I/O.

use std::hint::black_box;
use std::time::Duration;

use criterion::{Criterion, criterion_group, criterion_main};
use rollcall_client_core::{
    Change, ClientIdentity, ClientMachine, ProviderLists, RegistrationKey, ServerEvent,
};
use rollcall_protocol::bolt::{CODEC_HESSIAN, Frame, Kind, Protocol};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId, Scope};
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::sofa::received_data::{self, Prefix};

/// The number of separate clients. With this many, a client's memory has left the CPU cache before
/// its next push.
const CLIENTS: usize = 1_000;

struct BenchClient {
    client: ClientMachine,
    lists: ProviderLists,
}

impl BenchClient {
    fn new(id: u64, service: &DataInfoId) -> Self {
        let identity =
            ClientIdentity { id, app: "bench".into(), zone: "DEFAULT_ZONE".into(), key: None };
        let mut client = ClientMachine::new(identity, Duration::from_secs(15));
        let registration = RegistrationKey::Subscriber(service.clone(), Scope::DataCenter);
        client.register(Instant(0), registration, Boxes::default());
        let lists = ProviderLists::default();
        Self { client, lists }
    }

    fn on_push(&mut self, push: &[u8], out: &mut Vec<u8>) -> Change {
        let frame = Frame {
            protocol: Protocol::V1,
            kind: Kind::Request { timeout_ms: 10_000 },
            codec: CODEC_HESSIAN,
            request_id: 1,
            class: received_data::CLASS.as_bytes(),
            header: &[],
            content: push,
        };
        let received = self.client.on_frame(Instant(1), &frame, out);
        let Ok(Some(ServerEvent::List { data_center, version, zones, .. })) = received else {
            panic!("a list: {received:?}");
        };
        let before = self.lists.all().cloned().unwrap_or_default();
        let now = self.lists.apply(&data_center, version, &zones);
        Change::between(&before, now.expect("news").clone())
    }
}

/// Encodes a list whose first provider changes with every version.
fn push(service: &DataInfoId, providers: usize, version: i64) -> Vec<u8> {
    let texts = (0..providers).map(|number| match number {
        0 => format!("10.1.0.1:{version}"),
        _ => format!("10.0.{}.{}:12200", number / 250, number % 250),
    });
    let texts: Vec<_> = texts.collect();
    let boxes: Boxes = texts.iter().map(String::as_str).collect();
    let prefix = Prefix {
        data_info_id: service,
        segment: "DefaultDataCenter",
        scope: Scope::DataCenter,
        version,
        local_zone: "DEFAULT_ZONE",
    };
    let register_id = RegisterId::new("6ed653d2-e57c-4947-a14d-f8d1319bf4d4");
    let mut out = Vec::new();
    received_data::write_prefix(&mut out, &prefix, [register_id].iter());
    let zones = [("DEFAULT_ZONE", std::iter::once(&boxes))];
    out.extend(received_data::encode_body(zones.into_iter()));
    out
}

fn receive_changes(c: &mut Criterion) {
    let service = DataInfoId::new("com.example.Echo", "", "");
    for (name, providers, clients) in
        [("a change of one provider", 1, CLIENTS), ("a change in a list of 10,000", 10_000, 1)]
    {
        let ids = 0..clients as u64;
        let mut clients: Vec<_> = ids.map(|id| BenchClient::new(id, &service)).collect();
        let mut version = 1;
        let mut next = 0;
        let mut change = push(&service, providers, version);
        let mut out = Vec::new();
        c.bench_function(name, |b| {
            b.iter(|| {
                if next == clients.len() {
                    next = 0;
                    version += 1;
                    change = push(&service, providers, version);
                }
                out.clear();
                next += 1;
                black_box(clients[next - 1].on_push(&change, &mut out))
            });
        });
    }
}

criterion_group!(benches, receive_changes);
criterion_main!(benches);
