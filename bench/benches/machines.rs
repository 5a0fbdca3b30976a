//! Benchmarks of the state machines without I/O: storing a registration on one node and on three,
//! and delivering a change to 1,000 subscribers.

#[path = "machines/three_nodes.rs"]
mod three_nodes;

use std::hint::black_box;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::process::Command;
use std::sync::Arc;

use criterion::{BatchSize, Criterion, Throughput, criterion_group, criterion_main};
use rollcall_cluster::exchange::{ToData, Token};
use rollcall_cluster::history::{BlockPool, Recorder};
use rollcall_core::data::journal::Journal;
use rollcall_core::data::{self, Data};
use rollcall_core::engine::{ClientEffect, Engine, EngineOptions, NoObserver};
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::ReplyTo;
use rollcall_core::session::{self, Session, SessionIdentity};
use rollcall_protocol::bolt::{CODEC_HESSIAN, Protocol};
use rollcall_protocol::machine::{Instant, Machine, Now};
use rollcall_protocol::model::lifetime::{Lifetime, Registered};
use rollcall_protocol::model::names::{
    ConnectId, CoreId, DataInfoId, Name, NodeCore, NodeId, RegisterId, Scope,
};
use rollcall_protocol::model::publisher::{Holder, Precedence, Publisher};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::Seed;

const NODE: NodeId = NodeId(1);
const ME: NodeCore = NodeCore { node: NODE, core: CoreId(0) };
const SEED: Seed = Seed(7);
/// The number of registrations or deliveries that are counted together.
const BATCH: usize = 1_000;

fn now(ms: u64) -> Now {
    Now { monotonic: Instant(ms * 1_000_000), wall_ms: 1_795_322_736_982 + ms }
}

fn service(number: usize) -> DataInfoId {
    DataInfoId::new(&format!("com.example.Service{number}:1.0@DEFAULT"), "", "SOFA")
}

fn register_id(kind: u16, number: usize) -> RegisterId {
    RegisterId::new(&format!("00000000-0000-4000-{kind:04x}-{number:012x}"))
}

fn connection(slot: usize) -> ConnectId {
    ConnectId { core: ME.core, slot: u32::try_from(slot).expect("a handful"), generation: 1 }
}

fn boxes(change: u64) -> Boxes {
    // As long as a real address with its parameters.
    let text = format!("10.0.0.1:12200?change={change:020}&{}", "weight=100&".repeat(14));
    [text.as_str()].into_iter().collect()
}

/// Measures how long an owner takes to store a registration, by the number of publishers in the
/// service.
fn datum_put(c: &mut Criterion) {
    let mut group = c.benchmark_group("datum_put");
    for publishers in [10, 1_000, 10_000] {
        let mut data = Data::new(SEED, DatumVersion::UNKNOWN, Journal::off());
        let mut out = Vec::new();
        let mut put = |data: &mut Data, (version, event): (u64, data::Event)| {
            data.handle(now(version), event, &mut out);
            data.handle_timeout(now(version), &mut out);
            out.clear();
        };
        for number in 0..publishers {
            put(&mut data, (1, event(number, 1)));
        }
        let mut version = 1;
        let mut next = || {
            version += 1;
            let number = usize::try_from(version).expect("64 bits") % publishers;
            (version, event(number, version))
        };
        group.bench_function(publishers.to_string(), |b| {
            b.iter_batched(&mut next, |event| put(&mut data, event), BatchSize::SmallInput);
        });
    }
    group.finish();
}

fn event(number: usize, version: u64) -> data::Event {
    let publisher = Publisher {
        register_id: register_id(1, number),
        holder: Holder { node: NODE, incarnation: 1, connect_id: connection(number) },
        precedence: Precedence {
            version: i64::try_from(version).expect("a run ends"),
            stamp: 1,
            timestamp: 1,
        },
        zone: Name::from("DEFAULT_ZONE"),
        app: Name::from("bench"),
        address: address().into(),
        registered: Registered(1),
        boxes: boxes(version),
    };
    let message = ToData::Put {
        data_info_id: service(0),
        publisher: Arc::new(publisher),
        token: Token(version),
    };
    data::Event::FromSession { session: ME, message }
}

fn address() -> SocketAddr {
    SocketAddr::from((Ipv4Addr::LOCALHOST, 12_200))
}

/// One engine and its simulated clients.
struct BenchCore {
    engine: Engine,
    /// Swapped with the engine's client effects, so that both keep their capacity.
    effects: Vec<ClientEffect>,
    out: Vec<u8>,
    changes: u64,
}

impl BenchCore {
    fn on_node(node: NodeId) -> Self {
        let me = NodeCore { node, ..ME };
        let session = Session::new(SessionIdentity::new(me, 1, 1), SEED);
        let mut data = Data::new(SEED, DatumVersion::UNKNOWN, Journal::off());
        let pool = BlockPool::new(&MemoryBudget::new(usize::MAX), 1);
        data.record_history(Recorder::new(pool));
        let options = EngineOptions { me, cores: 1, seed: SEED };
        Self {
            engine: Engine::new(options, now(1), session, data, NoObserver),
            effects: Vec::new(),
            out: Vec::with_capacity(64 << 10),
            changes: 0,
        }
    }

    fn with_subscribers(count: usize) -> Self {
        let mut core = Self::on_node(NODE);
        (0..=count).for_each(|slot| core.open(slot));
        for slot in 1..=count {
            core.send_request(slot, subscription(registration(2, slot, 1)));
        }
        let pushes = core.turns();
        assert_eq!(pushes, count, "everyone gets a first push");
        core
    }

    fn open(&mut self, slot: usize) {
        self.engine.enqueue(session::Event::Opened {
            connect_id: connection(slot),
            stamp: slot as u64 + 1,
            peer: address(),
            local: address(),
        });
    }

    /// Opens connections for background publishers and returns their registrations: ten per
    /// connection, fifty per service.
    fn background_publishers(
        &mut self,
        numbers: Range<usize>,
        version: u8,
    ) -> Vec<(usize, RegistrationInfo, Boxes)> {
        let (like, boxes) = (registration(3, 0, version.into()), boxes(version.into()));
        let other = |number: usize| {
            let slot = 2 * BATCH + number / 10;
            if version == 1 && number.is_multiple_of(10) {
                self.open(slot);
            }
            let info = RegistrationInfo {
                data_info_id: service(1 + number / 50),
                register_id: register_id(3, number),
                ..like.clone()
            };
            (slot, info, boxes.clone())
        };
        numbers.map(other).collect()
    }

    fn publish(&mut self, others: Vec<(usize, RegistrationInfo, Boxes)>) {
        for (slot, info, boxes) in others {
            let boxes = Some(boxes);
            self.send_request(slot, ClientRequest::Publisher { info, boxes });
        }
        self.turns();
    }

    fn send_request(&mut self, slot: usize, request: ClientRequest) {
        let reply_to =
            ReplyTo { protocol: Protocol::V1, codec: CODEC_HESSIAN, request_id: 1, one_way: false };
        self.engine.enqueue(session::Event::Request {
            connect_id: connection(slot),
            reply_to,
            request,
        });
    }

    /// Publishes a change, which every subscriber receives and acknowledges. Returns the number of
    /// pushes.
    fn change(&mut self) -> usize {
        self.changes += 1;
        self.engine.set_time(now(1 + self.changes));
        let request = ClientRequest::Publisher {
            info: registration(1, 0, i64::try_from(self.changes).expect("a run ends")),
            boxes: Some(boxes(self.changes)),
        };
        self.send_request(0, request);
        self.turns()
    }

    /// Runs turns until nothing is left to do. Returns the number of pushes.
    fn turns(&mut self) -> usize {
        let mut pushes = 0;
        loop {
            self.engine.settle();
            let due_at = self.engine.data().history_due_at();
            if due_at.is_some_and(|at| at <= self.engine.now().monotonic)
                && let Some(history) = self.engine.data_mut().history()
            {
                history.take_blocks().for_each(drop);
            }
            if !self.engine.handle_due() && self.engine.output.clients.is_empty() {
                return pushes;
            }
            pushes += self.perform();
        }
    }

    /// Encodes all responses and pushes, then acknowledges the pushes. Returns their number.
    fn perform(&mut self) -> usize {
        let mut effects = std::mem::take(&mut self.effects);
        std::mem::swap(&mut effects, &mut self.engine.output.clients);
        for effect in &effects {
            self.out.clear();
            match *effect {
                ClientEffect::Push { connect_id, request_id } => {
                    let session = self.engine.session();
                    black_box(session.write_push(connect_id, request_id, &mut self.out));
                }
                ClientEffect::Response { reply_to, ref response, .. } => {
                    response.encode(reply_to, &mut self.out)
                }
                ClientEffect::Resume(_) | ClientEffect::Close(_) => {}
            }
        }
        let mut pushes = 0;
        for effect in effects.drain(..) {
            if let ClientEffect::Push { connect_id, request_id } = effect {
                pushes += 1;
                self.engine.enqueue(session::Event::Sent { connect_id, request_id });
                self.engine.enqueue(session::Event::Acknowledged {
                    connect_id,
                    request_id,
                    is_delivered: true,
                });
            }
        }
        self.effects = effects;
        pushes
    }
}

fn subscription(info: RegistrationInfo) -> ClientRequest {
    ClientRequest::Subscriber { info, scope: Scope::DataCenter, compression: None, registers: true }
}

fn registration(kind: u16, number: usize, version: i64) -> RegistrationInfo {
    RegistrationInfo {
        data_info_id: service(0),
        register_id: register_id(kind, number),
        version,
        timestamp: version,
        zone: Name::from("DEFAULT_ZONE"),
        app: Name::from("bench"),
        lifetime: Lifetime::Default,
    }
}

/// Measures a change for N subscribers: scheduling, one encoding, and a frame prefix and an
/// acknowledgement per subscriber.
fn fan_out(c: &mut Criterion) {
    let mut group = c.benchmark_group("change_for_subscribers");
    for subscribers in [1, 1_000] {
        let mut core = BenchCore::with_subscribers(subscribers);
        group.throughput(Throughput::Elements(subscribers as u64));
        group.bench_function(subscribers.to_string(), |b| {
            b.iter(|| assert_eq!(core.change(), subscribers));
        });
    }
    group.finish();
}

/// Measures a registration and a delivery on a core that holds many other publishers and
/// subscriptions. `bench/instructions` sets their numbers in `ROLLCALL_COUNTED_AT`.
fn among_others(c: &mut Criterion) {
    let counted_at = std::env::var("ROLLCALL_COUNTED_AT").ok();
    let mut core = BenchCore::with_subscribers(BATCH);
    let mut batches = (0..).map(|batch| batch * BATCH..(batch + 1) * BATCH).peekable();
    for held in counted_at.as_deref().unwrap_or("1000,100000").split(',') {
        let held: usize = held.parse().expect("numbers of publishers");
        while let Some(batch) = batches.next_if(|batch| batch.start < held) {
            let others = core.background_publishers(batch, 1);
            core.publish(others.clone());
            for (slot, info, _) in others {
                core.send_request(slot, subscription(info));
            }
            core.turns();
        }
        c.bench_function(&format!("among_others/{held}"), |b| {
            b.iter(|| assert_eq!(core.change(), BATCH))
        });
        let batch = batches.next().expect("there is no last");
        set_counting("on");
        for version in [1, 2] {
            let others = core.background_publishers(batch.clone(), version);
            counted(Box::new(|| core.publish(others)));
        }
        counted(Box::new(|| assert_eq!(core.change(), BATCH)));
        set_counting("off");
    }
}

/// Turns Callgrind's instrumentation `on` or `off`, if `bench/instructions` runs this.
fn set_counting(switch: &str) {
    if std::env::var_os("ROLLCALL_COUNTED_AT").is_some() {
        let this = format!("--pid={}", std::process::id());
        let status = Command::new("vgdb").args([&this, "instrumentation", switch]).status();
        assert!(status.is_ok_and(|it| it.success()), "valgrind runs this");
    }
}

/// Callgrind counts the instructions inside this function, which it finds by name.
#[inline(never)]
fn counted(work: Box<dyn FnOnce() + '_>) {
    work();
}

criterion_group!(benches, datum_put, fan_out, among_others, three_nodes::three_nodes);
criterion_main!(benches);
