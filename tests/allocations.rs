//! Counts allocations. A push to 1,000 subscribers is encoded once and allocates nothing per
//! subscriber, and an empty service takes little memory.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;
use std::net::SocketAddr;

use rollcall_cluster::history::{BlockPool, Recorder};
use rollcall_core::data::Data;
use rollcall_core::data::journal::Journal;
use rollcall_core::engine::{ClientEffect, Engine, EngineOptions, NoObserver};
use rollcall_core::limits;
use rollcall_core::session::request::{ClientRequest, RegistrationInfo};
use rollcall_core::session::response::ReplyTo;
use rollcall_core::session::{Event, Session, SessionIdentity};
use rollcall_protocol::bolt::Protocol;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::lifetime::Lifetime;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, NodeCore, RegisterId, Scope};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::sofa::Boxes;
use rollcall_protocol::support::budget::MemoryBudget;
use rollcall_protocol::support::tables::Seed;

const SUBSCRIBERS: u32 = 1000;
/// Covers the publisher record, the notice, the push body and their containers. Nothing is
/// allocated per subscriber.
const ALLOCATIONS_PER_CHANGE_MAX: u64 = 40;

/// Includes the service's name of 55 bytes.
const SERVICE_BYTES_MAX: i64 = 400;

/// The system allocator, with counters.
struct CountingAllocator;

thread_local! {
    static ALLOCATIONS: Cell<u64> = const { Cell::new(0) };
    static BYTES: Cell<i64> = const { Cell::new(0) };
}

fn count_bytes(layout: Layout, sign: i64) {
    let len = i64::try_from(layout.size()).unwrap_or(i64::MAX);
    BYTES.with(|bytes| bytes.set(bytes.get() + sign * len));
}

#[expect(unsafe_code, reason = "only a global allocator sees every allocation")]
// SAFETY: every call is forwarded to the system allocator. Counting uses thread-local cells, which
// do not allocate.
unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATIONS.with(|count| count.set(count.get() + 1));
        count_bytes(layout, 1);
        // SAFETY: the caller upholds the contract of `GlobalAlloc`, which is the system allocator's
        // too.
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        count_bytes(layout, -1);
        // SAFETY: as above.
        unsafe { System.dealloc(pointer, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

fn allocations() -> u64 {
    ALLOCATIONS.with(Cell::get)
}

/// One engine and a driver that reuses its buffers, as the production worker does.
struct CountedNode {
    engine: Engine,
    bytes: Vec<u8>,
    pushed: Vec<(ConnectId, u32)>,
}

impl CountedNode {
    fn new() -> Self {
        let (me, seed) = (NodeCore::default(), Seed(1));
        let session = Session::new(SessionIdentity::new(me, 1, 1), seed);
        let data = Data::new(seed, DatumVersion::UNKNOWN, Journal::off());
        let now = Now { monotonic: Instant(1), wall_ms: 1_800_000_000_000 };
        let options = EngineOptions { me, cores: 1, seed };
        Self {
            engine: Engine::new(options, now, session, data, NoObserver),
            bytes: Vec::new(),
            pushed: Vec::new(),
        }
    }

    /// Runs turns until nothing is due.
    fn run(&mut self) {
        loop {
            self.engine.settle();
            let worked = self.engine.handle_due();
            self.write_pushes();
            if !worked {
                return;
            }
        }
    }

    fn write_pushes(&mut self) {
        let mut effects = std::mem::take(&mut self.engine.output.clients);
        for effect in effects.drain(..) {
            if let ClientEffect::Push { connect_id, request_id } = effect {
                self.bytes.clear();
                let session = self.engine.session();
                let written = session.write_push(connect_id, request_id, &mut self.bytes);
                assert!(written.is_some_and(|written| !written.body.is_empty()));
                self.pushed.push((connect_id, request_id));
            }
        }
        self.engine.output.clients = effects;
    }

    /// Sends and acknowledges all pushes. Returns their number.
    fn deliver(&mut self) -> usize {
        let mut delivered = 0;
        while !self.pushed.is_empty() {
            let mut pushed = std::mem::take(&mut self.pushed);
            delivered += pushed.len();
            for (connect_id, request_id) in pushed.drain(..) {
                self.engine.enqueue(Event::Sent { connect_id, request_id });
                self.engine.enqueue(Event::Acknowledged {
                    connect_id,
                    request_id,
                    is_delivered: true,
                });
            }
            if self.pushed.is_empty() {
                self.pushed = pushed;
            }
            self.run();
        }
        delivered
    }

    fn open(&mut self, slot: u32) -> ConnectId {
        let connect_id = ConnectId { core: CoreId(0), slot, generation: 1 };
        self.engine.enqueue(Event::Opened {
            connect_id,
            stamp: u64::from(slot),
            peer: SocketAddr::from(([127, 0, 0, 1], 1)),
            local: SocketAddr::from(([127, 0, 0, 1], 9600)),
        });
        connect_id
    }

    fn send_request(&mut self, connect_id: ConnectId, request: ClientRequest) {
        let reply_to = ReplyTo { protocol: Protocol::V1, codec: 1, request_id: 1, one_way: false };
        self.engine.enqueue(Event::Request { connect_id, reply_to, request });
        self.run();
    }

    fn set_publisher(&mut self, on: ConnectId, data_info_id: &DataInfoId, text: Option<&str>) {
        let request = ClientRequest::Publisher {
            info: RegistrationInfo {
                data_info_id: data_info_id.clone(),
                ..declared("6ed653d2-e57c-4947-a14d-f8d1319bf4d4", 1)
            },
            boxes: text.map(|text| [text].into_iter().collect()),
        };
        self.send_request(on, request);
    }

    fn publish(&mut self, on: ConnectId, version: i64) {
        let text: Vec<u16> = vec![u16::from(b'x'); 1024];
        let request = ClientRequest::Publisher {
            info: declared("6ed653d2-e57c-4947-a14d-f8d1319bf4d4", version),
            boxes: Some(Boxes::from_utf16([
                text.as_slice(),
                &[u16::try_from(version).expect("few")],
            ])),
        };
        self.send_request(on, request);
    }
}

fn declared(register_id: &str, version: i64) -> RegistrationInfo {
    RegistrationInfo {
        data_info_id: DataInfoId::new("service", "", ""),
        register_id: RegisterId::new(register_id),
        version,
        timestamp: 1,
        zone: "zone".into(),
        app: "app".into(),
        lifetime: Lifetime::Default,
    }
}

#[test]
fn a_change_pushed_to_a_thousand_subscribers_allocates_nothing_for_each() {
    let mut node = CountedNode::new();
    let pool = BlockPool::new(&MemoryBudget::new(usize::MAX), 1);
    node.engine.data_mut().record_history(Recorder::new(pool));
    let publisher = node.open(0);
    for slot in 1..=SUBSCRIBERS {
        let subscriber = node.open(slot);
        let register_id = format!("6ed653d2-e57c-4947-a14d-{slot:012x}");
        let request = ClientRequest::Subscriber {
            info: declared(&register_id, 1),
            scope: Scope::DataCenter,
            compression: None,
            registers: true,
        };
        node.send_request(subscriber, request);
    }
    node.deliver();
    for version in 1..=3 {
        node.publish(publisher, version);
        node.deliver();
    }
    let encoded = node.engine.session().refresh_stats().bodies_encoded;

    let before = allocations();
    node.publish(publisher, 4);
    let pushed = allocations() - before;
    let delivered = node.deliver();
    let acknowledged = allocations() - before - pushed;

    println!("allocations: {pushed} to push, {acknowledged} to take the acknowledgements");
    assert_eq!(delivered, SUBSCRIBERS as usize);
    assert_eq!(node.engine.session().refresh_stats().bodies_encoded, encoded + 1);
    assert!(pushed <= ALLOCATIONS_PER_CHANGE_MAX, "{pushed} allocations");
    assert_eq!(acknowledged, 0);
}

/// Once the tombstone of its last publisher has expired, a service keeps only its version.
#[test]
fn a_service_without_publishers_takes_little_memory() {
    const SERVICES: usize = 20_000;
    let mut node = CountedNode::new();
    let client = node.open(0);
    let service = |number: usize| {
        let name = format!("com.example.orders.OrderService{number:06}:1.0@DEFAULT");
        DataInfoId::new(&name, "", "")
    };

    let before = BYTES.with(Cell::get);
    for service in (0..SERVICES).map(service) {
        node.set_publisher(client, &service, Some("10.0.0.1:12200?weight=100"));
        node.set_publisher(client, &service, None);
    }
    let mut now = node.engine.now();
    now.monotonic = now.monotonic + 2 * limits::TOMBSTONE_TTL;
    node.engine.set_time(now);
    node.run();
    let bytes = (BYTES.with(Cell::get) - before) / i64::try_from(SERVICES).expect("few");

    println!("bytes of a service without publishers: {bytes}");
    assert_eq!(node.engine.data_mut().refresh_stats().datums, SERVICES as u64);
    assert!(bytes <= SERVICE_BYTES_MAX, "{bytes} bytes");
}
