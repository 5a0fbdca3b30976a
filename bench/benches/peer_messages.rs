//! Benchmarks encoding and decoding peer messages: single registrations and one long list.

use std::hint::black_box;
use std::net::SocketAddr;
use std::sync::Arc;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rollcall_cluster::exchange::{ToData, ToSession, Token};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder, PeerMessage, PeerPayload};
use rollcall_cluster::slots::{Epoch, Slot, TableVersion};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, Incarnation, NodeId, RegisterId,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;

const PUBLISHERS: u64 = 10_000;
/// The size of each published value.
const TEXT_BYTES: usize = 200;
/// Registrations per frame on a busy link.
const PER_FRAME: usize = 64;

fn service(number: u64) -> DataInfoId {
    DataInfoId::new(&format!("com.example.Service{number}"), "", "")
}

fn publisher(number: u64) -> Arc<Publisher> {
    let text = format!("10.0.0.{}:12200?client={number:08}&", number % 250);
    Arc::new(Publisher {
        register_id: RegisterId::new(&format!("00000000-0000-4000-8000-{number:012x}")),
        holder: Holder {
            node: NodeId(0x1234_5678_9abc_def0),
            incarnation: 0x9e37_79b9_7f4a_7c15,
            connect_id: ConnectId { core: CoreId(0), slot: number as u32, generation: 1 },
        },
        precedence: Precedence {
            version: 1,
            timestamp: 1_800_000_000_000 + number as i64,
            stamp: (1_800_000_000_000 + number) << 16,
        },
        address: SocketAddr::from(([10, 0, 0, 7], 12_200)).into(),
        registered: Registered(1_800_000_000_000 + number),
        zone: "DEFAULT_ZONE".into(),
        app: "orders".into(),
        boxes: [&*format!("{text:x<TEXT_BYTES$}")].into_iter().collect(),
    })
}

fn peer_message(content: PeerPayload) -> PeerMessage {
    PeerMessage {
        incarnation: Incarnation(0x9e37_79b9_7f4a_7c15),
        table_version: TableVersion::default(),
        epoch: Epoch(3),
        slot: Slot(7),
        content,
    }
}

fn puts() -> Vec<PeerMessage> {
    let put = |number| ToData::Put {
        data_info_id: service(number),
        token: Token(number),
        publisher: publisher(number),
    };
    let puts = (0..PUBLISHERS).map(|number| peer_message(PeerPayload::ToData(put(number))));
    puts.collect()
}

fn list() -> Vec<PeerMessage> {
    let snapshot = ToSession::Snapshot {
        data_info_id: service(0),
        version: DatumVersion::UNKNOWN,
        publishers: (0..PUBLISHERS).map(publisher).collect(),
    };
    vec![peer_message(PeerPayload::ToSession(snapshot))]
}

fn frames(messages: &[PeerMessage]) -> Vec<Vec<u8>> {
    let mut encoder = PeerEncoder::default();
    let frame = |messages: &[PeerMessage]| {
        let mut frame = Vec::new();
        messages.iter().for_each(|it| encoder.encode(it, &mut frame));
        frame
    };
    messages.chunks(PER_FRAME).map(frame).collect()
}

fn encode_and_decode(c: &mut Criterion) {
    for (name, messages) in [("registrations", puts()), ("list", list())] {
        let frames = frames(&messages);
        let bytes: usize = frames.iter().map(Vec::len).sum();
        println!("{name}: {} bytes each", bytes / PUBLISHERS as usize);
        let mut group = c.benchmark_group(name);
        group.throughput(Throughput::Elements(PUBLISHERS));
        group.bench_function("encode", |b| {
            let (mut encoder, mut out) = (PeerEncoder::default(), Vec::new());
            b.iter(|| {
                for messages in messages.chunks(PER_FRAME) {
                    out.clear();
                    messages.iter().for_each(|it| encoder.encode(it, &mut out));
                    black_box(&out);
                }
            });
        });
        group.bench_function("decode", |b| {
            b.iter(|| {
                let mut decoder = PeerDecoder::default();
                for frame in &frames {
                    let read = decoder.decode(frame, |message| drop(black_box(message)));
                    read.expect("they were just encoded");
                }
            });
        });
        group.finish();
    }
}

criterion_group!(benches, encode_and_decode);
criterion_main!(benches);
