//! The applications of a world that do not speak Bolt. Each provides one instance and consumes
//! lists through a model of its SDK, against the production virtual connections.

mod admission;
mod checks;
mod degraded;
mod drills;
mod excuses;
mod frontend;
mod full_budget;
mod go;
mod grpc;
mod guests;
mod http;
mod last_node;
mod lists;
mod overrides;
mod persistent;
mod provider;
mod python;
mod queriers;
mod refusals;
mod releases;
mod renewers;
mod settings;
mod skewed_move;

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_core::virtual_connections::CallResult;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::NacosService;
use rollcall_protocol::nacos::sdk::{Sdk as ReportedSdk, SdkVersion};

use crate::random::Random;
use crate::world::cores::ClientInput;
use crate::world::faults::omissions::OmittedRule;
use crate::world::nodes::SimWorld;
use checks::FleetChecks;
use frontend::Request;
use grpc::GrpcState;
use guests::Guests;
use http::HttpState;
use lists::{Consumer, InstanceList};
use persistent::ProbedServices;
use provider::{Intent, Provider};
use queriers::Queriers;
use settings::SettingsWriter;

pub(crate) use drills::run_drills;
pub(in crate::world) use frontend::{FrontendInput, SimFrontend, VirtualSockets};
pub(crate) use full_budget::run_full_budget;
pub(crate) use last_node::run_last_node;
pub(crate) use overrides::run_override_ends;
pub(crate) use refusals::{run_batch_faults, run_partial_refusals, run_refusals};
pub(in crate::world) use releases::config_key;
pub(crate) use renewers::{LeaseStep, run_lease_faults, run_lease_schedule};
pub(crate) use skewed_move::run_skewed_move;

const SERVICES: usize = 3;
/// The application whose instance an operator takes offline and back.
const OVERRIDDEN: usize = 0;
/// This one and the later ones never stop, so that every fault meets instances that must stay.
const FIRST_STEADY: usize = 6;
/// In a drill, a script changes the instance of this Nacos 1.x application, so its heartbeats have an earlier weight.
const SCRIPTED: usize = 8;
const SDKS: [Sdk; 14] = [
    Sdk::Java2,
    Sdk::Java2,
    Sdk::Go,
    Sdk::Java1,
    Sdk::V1(20),
    Sdk::Persistent,
    Sdk::Java2,
    Sdk::Java1,
    Sdk::Java1,
    Sdk::V1(20),
    Sdk::V1(90),
    Sdk::Persistent,
    Sdk::Go22,
    Sdk::Python,
];

/// How an application talks to the registry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sdk {
    /// Nacos Java 2.x, over gRPC.
    Java2,
    /// Nacos Go 2.3, over gRPC, with its periodic refresh.
    Go,
    /// Nacos Go 2.2, over gRPC.
    Go22,
    /// Nacos Python 2.0 and 3.0, over gRPC.
    Python,
    /// Nacos Java 1.4, with HTTP heartbeats, polls and UDP pushes.
    Java1,
    /// The `/v1` API, with this TTL in seconds.
    V1(u64),
    /// Not at all: its instance is stored.
    Persistent,
}

impl Sdk {
    /// What it names in its setup request.
    fn reported(self) -> ReportedSdk {
        match self {
            Self::Java2 => ReportedSdk::Java(SdkVersion(2, 5)),
            Self::Go => ReportedSdk::Go(SdkVersion(2, 3)),
            Self::Go22 => ReportedSdk::Go(SdkVersion(2, 2)),
            Self::Python => ReportedSdk::Python,
            Self::Java1 | Self::V1(_) | Self::Persistent => ReportedSdk::Unknown,
        }
    }

    fn is_grpc(self) -> bool {
        self.reported() != ReportedSdk::Unknown
    }

    fn is_go(self) -> bool {
        matches!(self, Self::Go | Self::Go22)
    }

    /// Whether it takes only a list with a higher `lastRefTime`.
    fn orders_lists(self) -> bool {
        self.is_go() || self == Self::Python
    }
}

/// A core of one run of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Target {
    node: usize,
    process: u64,
    core: CoreId,
}

/// What a client finds when it sends to a target.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reach {
    Answers,
    Resets,
    Silent,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CallKind {
    /// Registers or deregisters this revision of the instance.
    Write(u32),
    Heartbeat,
    /// Its response is stored in the cache.
    Subscribe,
    /// After a reconnect. Java discards its response.
    Resubscribe,
    /// A query whose response is stored.
    Refresh,
    Query,
    /// A query right after the write of this revision.
    Verify(u32),
    Poll,
    Watch,
}

#[derive(Clone, Copy, Debug)]
struct OpenCall {
    app: usize,
    kind: CallKind,
    service: usize,
    target: Target,
    connection: Option<ConnectId>,
    sent_at: Instant,
}

/// What a node sends to a client.
enum Delivery {
    /// With the version of its list, if it has one.
    Response(u64, CallResult, DatumVersion),
    Push(usize, Target, ConnectId, InstanceList),
    Closed(usize, Target, ConnectId),
    /// A response for the queriers.
    Queried(u64, CallResult),
    /// A request to reconnect to the node with this index.
    Redirect(usize, Target, ConnectId, usize),
    /// The content of the config entry, or `None` for a notification.
    Config(usize, Target, Option<(u64, String)>),
}

struct App {
    sdk: Sdk,
    provider: Provider,
    consumer: Consumer,
    grpc: GrpcState,
    http: HttpState,
}

/// It has no applications in a world with only Bolt clients.
pub(in crate::world) struct Fleet {
    random: Random,
    apps: Vec<App>,
    pub(in crate::world) services: Vec<DataInfoId>,
    /// The calls that have no response yet, also those that their client has given up.
    calls: BTreeMap<u64, OpenCall>,
    last_ticket: u64,
    inbox: Vec<Delivery>,
    /// The clients that are behind with their pushes, and until when.
    blocked: Vec<(Instant, Target, ConnectId)>,
    guests: Guests,
    renewers: renewers::Renewers,
    queriers: Queriers,
    settings: SettingsWriter,
    probed: ProbedServices,
    checks: FleetChecks,
}

fn service(number: usize) -> NacosService {
    NacosService {
        namespace: String::new(),
        group: "G".to_owned(),
        name: format!("fleet-{number}"),
    }
}

impl Fleet {
    pub(in crate::world) fn new(seed: u64, is_used: bool, now: Instant) -> Self {
        let mut random = Random::new(seed ^ 0x000f_1ee7);
        let sdks = SDKS.into_iter().enumerate().filter(|_| is_used);
        let apps = sdks.map(|(number, sdk)| App {
            sdk,
            provider: Provider::new(number, &mut random, now),
            consumer: Consumer::default(),
            grpc: GrpcState::new(&mut random),
            http: HttpState::default(),
        });
        Self {
            apps: apps.collect(),
            random,
            services: (0..SERVICES).map(|it| service(it).id()).collect(),
            calls: BTreeMap::new(),
            last_ticket: 0,
            inbox: Vec::new(),
            blocked: Vec::new(),
            guests: Guests::default(),
            renewers: renewers::Renewers::default(),
            queriers: Queriers::default(),
            settings: SettingsWriter::default(),
            probed: ProbedServices::new(now),
            checks: FleetChecks::default(),
        }
    }

    fn delay(&mut self, up_to_ms: u64) -> Duration {
        Duration::from_millis(self.random.below(up_to_ms))
    }
}

impl SimWorld {
    /// One tick of all SDKs.
    pub(in crate::world) fn run_fleet(&mut self) {
        if !self.scenario.has_fleet {
            return;
        }
        self.note_disturbances();
        self.flush_deliveries();
        self.write_settings();
        self.run_guests();
        self.run_queriers();
        while let Some(index) = self.fleet.blocked.iter().position(|it| it.0 <= self.now.monotonic)
        {
            let (_, target, id) = self.fleet.blocked.remove(index);
            self.send_to(target, FrontendInput::Writable(id));
        }
        for (app, sdk) in SDKS.into_iter().enumerate() {
            match sdk {
                Sdk::Java2 | Sdk::Go | Sdk::Go22 | Sdk::Python => self.run_grpc(app),
                Sdk::Java1 | Sdk::V1(_) => self.run_http(app),
                Sdk::Persistent => {}
            }
        }
        self.check_fleet();
    }

    /// Lets an application or the operator do something, with this chance in 1,000.
    pub(in crate::world) fn act_in_fleet(&mut self, per_mille: u64) {
        if !self.scenario.has_fleet || !self.fleet.random.chance(per_mille) {
            return;
        }
        let (now, app) = (self.now.monotonic, self.fleet.random.index(SDKS.len()));
        let may_stop = (OVERRIDDEN + 1..FIRST_STEADY).contains(&app);
        let provider = &mut self.fleet.apps[app].provider;
        let intent = match self.fleet.random.below(10) {
            0..3 => return self.look_up(app),
            3 => return self.fleet.settings.change_config(now),
            4..7 if app == OVERRIDDEN => return provider.toggle_override(now),
            _ if !provider.is_written => return,
            4..7 if may_stop => Intent::Deregistered,
            7 if may_stop && matches!(SDKS[app], Sdk::Java1 | Sdk::V1(_)) => Intent::Silent,
            _ => Intent::Registered,
        };
        if intent == Intent::Registered || provider.intent == Intent::Registered {
            provider.change(now, intent);
            self.log(|| format!("a{app} wants {:?}", self.fleet.apps[app].provider));
        }
    }

    /// Changes the instances of the gRPC clients, which shows whether their subscribers still get pushes.
    pub(in crate::world) fn change_grpc_instances(&mut self) {
        for app in self.fleet.apps.iter_mut().filter(|it| it.sdk.is_grpc()) {
            app.provider.change(self.now.monotonic, Intent::Registered);
        }
    }

    fn flush_deliveries(&mut self) {
        for delivery in std::mem::take(&mut self.fleet.inbox) {
            self.deliver_to_app(delivery);
        }
    }

    fn deliver_to_app(&mut self, delivery: Delivery) {
        match delivery {
            Delivery::Response(ticket, result, version) => {
                let Some(call) = self.fleet.calls.remove(&ticket) else {
                    return self.report(format!("call {ticket} is answered twice"));
                };
                let list = InstanceList::of_response(&result, version);
                self.log(|| match &list {
                    Some(list) => format!("a{} gets {list:?} for {call:?}", call.app),
                    None => format!("a{} gets {result:?} for {call:?}", call.app),
                });
                if let Some(list) = &list {
                    self.check_response(call, list);
                }
                self.check_lease_is_known(call, &result);
                self.check_read_has_memory(call, &result);
                self.note_confirmation(call, &result);
                if result.is_ok() {
                    self.note_success(call);
                }
                match SDKS[call.app] {
                    sdk if sdk.is_grpc() => {
                        self.on_grpc_response(call, result.err().map(|it| it.kind), list)
                    }
                    _ => self.on_http_response(ticket, call, &result, list),
                }
            }
            Delivery::Push(app, target, id, list) => {
                self.log(|| format!("a{app} is pushed {list:?} by {target:?}"));
                let one = &self.fleet.apps[app];
                let is_open =
                    one.sdk == Sdk::Java1 || one.grpc.wire.or(one.http.watch) == Some((target, id));
                let is_dropped =
                    self.omitted == Some(OmittedRule::PushesRepeated) && one.grpc.is_repeat(&list);
                if is_open && !is_dropped {
                    self.check_step(app, target, &list);
                    if self.fleet.apps[app].grpc.on_push(&list) {
                        self.forget_same_millisecond(app, &list);
                    }
                    self.store_list(app, list);
                }
            }
            Delivery::Closed(app, target, id) => {
                let one = &mut self.fleet.apps[app];
                one.grpc.wire.take_if(|it| *it == (target, id));
                one.http.watch.take_if(|it| *it == (target, id));
            }
            Delivery::Queried(ticket, result) => self.on_querier_response(ticket, &result),
            Delivery::Redirect(app, target, id, to) => self.on_redirect(app, target, id, to),
            Delivery::Config(app, target, content) => self.on_config(app, target, content),
        }
    }

    /// Opens a TCP connection, which any core may accept.
    fn dial_node(&mut self, node: usize) -> Result<Target, Reach> {
        let Some(process) = self.processes[node].as_ref().filter(|it| it.accepts_clients()) else {
            return Err(self.reach_of_host(node));
        };
        let core = process.accepting_core(self.fleet.random.next());
        Ok(Target { node, process: process.number, core })
    }

    /// Clients do not wait for a node without the session role, because their server list lacks it.
    fn reach_of_host(&self, node: usize) -> Reach {
        match &self.down[node] {
            Some(down) if !down.is_host_up && self.scenario.roles_of(node).session => Reach::Silent,
            _ => Reach::Resets,
        }
    }

    fn is_alive(&self, target: Target) -> bool {
        let process = self.processes[target.node].as_ref();
        process
            .is_some_and(|it| it.number == target.process && target.core.index() < it.workers.len())
    }

    fn reach(&self, target: Target) -> Reach {
        if !self.is_alive(target) {
            return self.reach_of_host(target.node);
        }
        self.paused_since(target.node, target.core).map_or(Reach::Answers, |_| Reach::Silent)
    }

    fn send_to(&mut self, target: Target, input: FrontendInput) {
        if self.is_alive(target) {
            self.post(target.node, target.core, ClientInput::Frontend(Box::new(input)));
        }
    }

    /// Sends a call, and returns its ticket.
    fn call(
        &mut self,
        app: usize,
        kind: CallKind,
        service: usize,
        (target, connection): (Target, Option<ConnectId>),
        request: Request,
    ) -> u64 {
        self.fleet.last_ticket += 1;
        let (ticket, sent_at) = (self.fleet.last_ticket, self.now.monotonic);
        let call = OpenCall { app, kind, service, target, connection, sent_at };
        self.log(|| format!("a{app} sends {request:?} as {call:?}"));
        self.fleet.calls.insert(ticket, call);
        let service = self.fleet.services[service].clone();
        self.send_to(target, FrontendInput::Call { ticket, app, connection, service, request });
        ticket
    }
}
