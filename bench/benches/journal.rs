//! Benchmarks the journal: the cost per record written and per publisher replayed, including
//! checksums.
//!
//! The data set has 100,000 publishers in 1,000 services. Values are 200 bytes long, like an
//! address with its parameters.

use std::hint::black_box;
use std::net::SocketAddr;

use criterion::{Criterion, Throughput, criterion_group, criterion_main};
use rollcall_core::data::journal::record::{BatchEncoder, JournalEntry, Record};
use rollcall_core::data::journal::replay::{Replay, Replayed};
use rollcall_core::data::journal::segment::{
    BLOCK_BYTES, ExpectedSegment, Scanned, Scanner, SegmentHeader, SegmentWriter,
};
use rollcall_protocol::model::lifetime::Registered;
use rollcall_protocol::model::names::{DataInfoId, Interner, RegisterId};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

/// Clients that keep republishing, each to its own service, in batches of `RUN` registrations.
const CLIENTS: usize = 2;
const RUN: usize = 32;
/// The size of one journal write.
const WRITE_BYTES: usize = 256 << 10;

const SEED: Seed = Seed(7);
const SERVICES: usize = 1_000;
const PUBLISHERS: usize = 100_000;
/// The size of one read by the I/O layer.
const READ_BYTES: usize = 32 * BLOCK_BYTES;

fn service(number: usize) -> DataInfoId {
    DataInfoId::new(&format!("com.example.Service{number}:1.0@DEFAULT"), "", "SOFA")
}

fn publisher(number: usize, names: &mut Interner) -> Publisher {
    let client = number / RUN;
    let address = [10, 0, (client >> 8) as u8, client as u8];
    let mut text = format!("{address:?}:{number}?appName=bench");
    text.extend(std::iter::repeat_n('x', 200 - text.len()));
    Publisher {
        register_id: RegisterId::new(&format!("6ed653d2-e57c-4947-a14d-{number:012x}")),
        holder: Holder::RESTORED,
        precedence: Precedence { version: 1, stamp: 0, timestamp: 1_795_322_736_982 },
        zone: names.intern("DEFAULT_ZONE"),
        app: names.intern("bench"),
        address: SocketAddr::from((address, 12_200)).into(),
        registered: Registered(1_795_322_736_990),
        boxes: [text.as_str()].into_iter().collect(),
    }
}

fn version(number: usize) -> DatumVersion {
    DatumVersion::new((1 << 53) + number as u64 * 8)
}

fn put<'a>(
    data_info_id: &'a DataInfoId,
    publisher: &'a Publisher,
    number: usize,
) -> JournalEntry<'a> {
    JournalEntry::put(data_info_id, publisher, version(number))
}

fn writer(out: &mut Vec<u8>) -> SegmentWriter {
    let header = SegmentHeader { cluster: 1, shard: 0, segment: 1, salt: 0x5a17, boot_id: [0; 16] };
    SegmentWriter::new(&header, out)
}

/// Builds a segment with all publishers: grouped by service as in a snapshot, or with services
/// interleaved.
fn segment(services: &[DataInfoId], is_snapshot: bool) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut writer = writer(&mut bytes);
    let mut names = Interner::new(SEED);
    for number in 0..PUBLISHERS {
        let service =
            if is_snapshot { number / (PUBLISHERS / SERVICES) } else { number % SERVICES };
        let publisher = publisher(number, &mut names);
        writer.append(&put(&services[service], &publisher, number), &mut bytes);
    }
    writer.close(&mut bytes);
    bytes
}

fn scan(segment: &[u8], mut take: impl FnMut(&Record<'_>)) {
    let expected = ExpectedSegment { segment: 1, ..ExpectedSegment::default() };
    let mut scanner = Scanner::new(expected);
    for chunk in segment.chunks(READ_BYTES) {
        let read = scanner.scan(chunk, |found| match found {
            Scanned::Record { record, .. } => take(&record),
            damage @ Scanned::Damage { .. } => panic!("{damage:?}"),
        });
        read.expect("a sound header");
    }
}

fn replay(segment: &[u8]) -> Replayed {
    let mut names = Interner::new(SEED);
    let mut replay = Replay::new(SEED);
    scan(segment, |record| replay.add(record, &mut names, |_| true));
    replay.finish()
}

fn append(c: &mut Criterion) {
    let services: Vec<_> = (0..CLIENTS).map(service).collect();
    let mut names = Interner::new(SEED);
    let publishers: Vec<_> =
        (0..CLIENTS * RUN).map(|number| publisher(number, &mut names)).collect();
    let entry = put(&services[0], &publishers[0], 1);
    let mut out = Vec::with_capacity(1 << 20);
    let mut writer = writer(&mut out);
    let mut group = c.benchmark_group("journal_write");
    group.throughput(Throughput::Elements(1));
    let mut number = 0;
    group.bench_function("append", |b| {
        b.iter(|| {
            if out.len() > WRITE_BYTES {
                writer.close(&mut out);
                out.clear();
            }
            number += 1;
            let client = number / RUN % CLIENTS;
            let publisher = &publishers[number % publishers.len()];
            writer.append(&put(&services[client], publisher, number), &mut out);
        });
    });
    group.bench_function("encode", |b| {
        b.iter(|| {
            out.clear();
            black_box(entry).encode(&mut BatchEncoder::default(), &mut out);
        });
    });
    group.finish();
}

fn read(c: &mut Criterion) {
    let services: Vec<_> = (0..SERVICES).map(service).collect();
    let mut group = c.benchmark_group("journal_read_100000_publishers");
    group.throughput(Throughput::Elements(PUBLISHERS as u64));
    group.sample_size(20);
    for (order, is_snapshot) in [("snapshot", true), ("mixed", false)] {
        let segment = segment(&services, is_snapshot);
        group.bench_function(format!("scan_{order}"), |b| {
            b.iter(|| {
                let mut records = 0;
                scan(&segment, |record| {
                    records += usize::from(black_box(record).version().is_some())
                });
                assert_eq!(records, PUBLISHERS);
            });
        });
        group.bench_function(format!("replay_{order}"), |b| {
            // Exclude the drop: a real startup keeps the replayed state.
            b.iter_with_large_drop(|| {
                let replayed = replay(&segment);
                assert_eq!(replayed.services.len(), SERVICES);
                replayed
            });
        });
    }
    group.finish();
}

criterion_group!(benches, append, read);
criterion_main!(benches);
