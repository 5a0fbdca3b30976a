//! Benchmarks encoding and decoding peer messages: single registrations and one long list.

use std::hint::black_box;
use std::net::SocketAddr;
use std::sync::Arc;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rollcall_core::cluster::exchange::{ToData, ToSession, Token};
use rollcall_core::cluster::peer_message::{Content, Heard, Parcel, Told};
use rollcall_core::cluster::slots::{Counter, Epoch, Slot};
use rollcall_core::model::names::{ConnectId, CoreId, DataInfoId, Incarnation, NodeId, RegisterId};
use rollcall_core::model::publisher::{Holder, Order, Publisher};
use rollcall_core::model::version::DatumVersion;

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
            connect_id: ConnectId {
                core: CoreId(0),
                slot: number as u32,
                generation: 1,
            },
        },
        order: Order {
            version: 1,
            timestamp: 1_800_000_000_000 + number as i64,
            stamp: (1_800_000_000_000 + number) << 16,
        },
        address: SocketAddr::from(([10, 0, 0, 7], 12_200)).into(),
        registered_ms: 1_800_000_000_000 + number,
        zone: "DEFAULT_ZONE".into(),
        app: "orders".into(),
        boxes: [&*format!("{text:x<TEXT_BYTES$}")].into_iter().collect(),
    })
}

fn parcel(content: Content) -> Parcel {
    Parcel {
        incarnation: Incarnation(0x9e37_79b9_7f4a_7c15),
        epoch: Epoch::default(),
        counter: Counter(3),
        slot: Slot(7),
        content,
    }
}

fn puts() -> Vec<Parcel> {
    let put = |number| ToData::Put {
        data_info_id: service(number),
        token: Token(number),
        publisher: publisher(number),
    };
    let puts = (0..PUBLISHERS).map(|number| parcel(Content::ToData(put(number))));
    puts.collect()
}

fn list() -> Vec<Parcel> {
    let snapshot = ToSession::Snapshot {
        data_info_id: service(0),
        version: DatumVersion::NOTHING_KNOWN,
        publishers: (0..PUBLISHERS).map(publisher).collect(),
    };
    vec![parcel(Content::ToSession(snapshot))]
}

fn frames(parcels: &[Parcel]) -> Vec<Vec<u8>> {
    let mut told = Told::default();
    let frame = |parcels: &[Parcel]| {
        let mut frame = Vec::new();
        parcels.iter().for_each(|it| told.put(it, &mut frame));
        told.end(&mut frame);
        frame
    };
    parcels.chunks(PER_FRAME).map(frame).collect()
}

fn parcels(c: &mut Criterion) {
    for (name, parcels) in [("registrations", puts()), ("list", list())] {
        let frames = frames(&parcels);
        let bytes: usize = frames.iter().map(Vec::len).sum();
        println!("{name}: {} bytes each", bytes / PUBLISHERS as usize);
        let mut group = c.benchmark_group(name);
        group.throughput(Throughput::Elements(PUBLISHERS));
        group.bench_function("say", |b| {
            let (mut told, mut out) = (Told::default(), Vec::new());
            b.iter(|| {
                for parcels in parcels.chunks(PER_FRAME) {
                    out.clear();
                    parcels.iter().for_each(|it| told.put(it, &mut out));
                    told.end(&mut out);
                    black_box(&out);
                }
            });
        });
        group.bench_function("hear", |b| {
            b.iter(|| {
                let mut heard = Heard::default();
                for frame in &frames {
                    let read = heard.read(frame, |parcel| drop(black_box(parcel)));
                    read.expect("they were just said");
                }
            });
        });
        group.finish();
    }
}

criterion_group!(benches, parcels);
criterion_main!(benches);
