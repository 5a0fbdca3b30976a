//! Tests of a table with the engine of a single node.

mod emergency;
mod pacing;
mod ref_times;
mod refusals;
mod reregistration;
mod sdks;
mod updates;

use std::time::Duration;

use rollcall_meta_core::auth::Permission;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Precedence;
use rollcall_protocol::nacos::{Instance, InstanceFilter, ref_time, service_info};

use super::*;
use crate::access::{Caller, Grant, Protocol};
use crate::engine::tests::fixture::{TestEngine, TestSetup, run_engine};
use crate::leases::{LeaseReply, LeaseRequest};
use crate::session::RefusalReason;
use crate::session::core_message::BarrierResult;

const PEER: SocketAddr = SocketAddr::new(IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), 7);

struct Host {
    has_room: bool,
}

impl TableHost for Host {
    type Call = &'static str;
    type Permit = ();

    fn admit(&self, _: Option<IpAddr>, _: bool) -> Result<(), String> {
        Ok(())
    }

    fn is_waiting(&self, _: &Self::Call) -> bool {
        true
    }

    fn has_room_for_response(&self, _: ConnectId) -> bool {
        true
    }

    fn has_room_for_push(&self, _: ConnectId) -> bool {
        self.has_room
    }
}

struct Node {
    table: VirtualConnections<Host>,
    engine: TestEngine,
    /// Read barriers get no result, as if the owner were down.
    loses_barriers: bool,
    /// While it is set, pushes collect here, as if their lists were not known.
    withheld: Option<Vec<ClientEffect>>,
    /// Clients read their pushes, but do not respond.
    omits_acknowledgements: bool,
    /// The `lastRefTime` of each list that was sent.
    ref_times: Vec<u64>,
}

fn caller() -> Caller {
    Caller::anonymous(PEER, Protocol::NacosGrpc)
}

fn grant(permission: Permission, service: &str) -> Grant {
    Guard::default().authorize(&caller(), permission, &DataInfoId::new(service, "", "")).unwrap()
}

fn read(service: &str) -> Grant {
    grant(Permission::Subscribe, service)
}

fn all() -> InstanceFilter {
    InstanceFilter { clusters: "".into(), only_healthy: false, is_grouped: false }
}

fn instance(host: &str) -> Instance {
    Instance::parse(&format!("{host}:1")).unwrap()
}

fn hosts(list: &bytes::Bytes) -> String {
    if let Some(list) = rollcall_protocol::json::JsonList::decode(list) {
        return list.providers.iter().filter_map(|it| it.value.split(':').next()).collect();
    }
    let list: serde_json::Value = serde_json::from_slice(&service_info::standalone(list)).unwrap();
    list["hosts"].as_array().unwrap().iter().map(|it| it["ip"].as_str().unwrap()).collect()
}

impl Node {
    fn new() -> Self {
        Self::with_setup(&TestSetup::default())
    }

    fn with_setup(setup: &TestSetup) -> Self {
        let now = Now { monotonic: Instant(1), wall_ms: 1_800_000_000_000 };
        let mut engine = setup.engine(NodeId::default(), 0);
        engine.set_time(now);
        let options = TableOptions {
            core: engine.me().core,
            seed: Seed(1),
            zone: "zone".into(),
            visibility: Visibility::default(),
            guard: Guard::default(),
            memory: MemoryBudget::new(usize::MAX),
        };
        Self {
            table: VirtualConnections::new(now, Host { has_room: true }, options),
            engine,
            loses_barriers: false,
            withheld: None,
            omits_acknowledgements: false,
            ref_times: Vec::new(),
        }
    }

    /// Connects a client that has registered `host` for the service `a`.
    fn provider(&mut self, host: &str) -> ConnectId {
        let id = self.table.open_grpc(PEER, PEER);
        self.table.set_instances(id, &grant(Permission::Publish, "a"), &[instance(host)], "set");
        assert_eq!(self.run(50), ["set Done"]);
        id
    }

    /// Runs for this time, and describes what the clients get, in alphabetical order.
    fn run(&mut self, ms: u64) -> Vec<String> {
        let mut seen = Vec::new();
        for _ in 0..ms / 10 {
            let Now { monotonic, wall_ms } = self.engine.now();
            let now =
                Now { monotonic: monotonic + Duration::from_millis(10), wall_ms: wall_ms + 10 };
            self.engine.set_time(now);
            self.table.set_time(now);
            self.table.handle_timeout();
            self.table.feed(&mut self.engine, || wall_ms << 16);
            run_engine(&mut self.engine);
            let output = std::mem::take(&mut self.engine.output);
            for (number, result) in output.barriers {
                if !self.loses_barriers || matches!(result, BarrierResult::LookedUp(_)) {
                    self.table.on_barrier(number, result);
                }
            }
            for effect in output.clients {
                match (&effect, &mut self.withheld) {
                    (ClientEffect::Push { .. }, Some(withheld)) => withheld.push(effect),
                    _ => self.table.on_effect(effect, self.engine.session()),
                }
            }
            while let Some(effect) = self.table.next_effect() {
                seen.extend(self.perform(effect));
            }
        }
        seen.sort();
        seen
    }

    fn perform(&mut self, effect: TableEffect<&str>) -> Option<String> {
        Some(match effect {
            TableEffect::Respond(call, Ok(Reply::Redated(list, time))) => {
                self.ref_times.push(time);
                format!("{call} [{}]", hosts(&list))
            }
            TableEffect::Respond(call, Ok(Reply::List(list))) => {
                self.ref_times.extend(ref_time::read(&list));
                format!("{call} [{}]", hosts(&list))
            }
            TableEffect::Respond(call, Ok(Reply::Lease(LeaseReply::Registered { .. }))) => {
                call.to_owned()
            }
            TableEffect::Respond(call, Ok(reply)) => format!("{call} {reply:?}"),
            TableEffect::Respond(call, Err(refusal)) => format!("{call}: {refusal}"),
            TableEffect::Push(id, list) => {
                self.table.on_sent(id, list.number);
                if !self.omits_acknowledgements {
                    self.table.on_acknowledged(id, list.number, true);
                }
                self.ref_times.extend(list.ref_time.or(ref_time::read(&list.json)));
                format!("push [{}]", hosts(&list.json))
            }
            TableEffect::Probe(_) => "probe".to_owned(),
            TableEffect::Close(id, ended_by) => {
                self.table.on_closed(id, ended_by);
                format!("close {ended_by:?}")
            }
            TableEffect::Ended(_) => return None,
        })
    }
}

#[test]
fn each_overlapping_call_gets_one_list_of_its_own_service() {
    let mut node = Node::new();
    let id = node.provider("x");

    for service in ["a", "b", "a"] {
        node.table.subscribe(id, &read(service), all(), service);
    }

    assert_eq!(node.run(5_000), ["a [x]", "a [x]", "b []", "push []", "push [x]"]);
}

#[test]
fn a_query_gets_no_push_and_a_poll_only_the_later_lists() {
    let mut node = Node::new();
    let (id, poller) =
        (node.provider("x"), node.table.open(ClientKind::Poller, PEER, PEER).unwrap());

    node.table.query(id, &read("a"), all(), "query");
    node.table.poll(poller, &read("a"), all(), "poll");
    assert_eq!(node.run(100), ["poll [x]", "query [x]"]);

    node.table.set_instances(id, &grant(Permission::Publish, "a"), &[instance("y")], "set");
    assert_eq!(node.run(100), ["push [y]", "set Done"]);
}

#[test]
fn a_query_needs_no_subscription_until_the_list_changes() {
    let mut node = Node::new();
    let id = node.provider("x");
    let query = |node: &mut Node, hosts| {
        let before = node.engine.session().refresh_stats().responses_success;
        node.table.mark_active(id);
        node.table.query(id, &read("a"), all(), "query");
        assert_eq!(node.run(5_000), [format!("query [{hosts}]")]);
        node.engine.session().refresh_stats().responses_success - before
    };

    for _ in 0..limits::IDLE_INTEREST_TTL.as_secs() / 5 + 3 {
        assert_eq!(query(&mut node, "x"), 0);
    }
    node.provider("y");
    assert_ne!(query(&mut node, "xy"), 0);
    assert_eq!(query(&mut node, "xy"), 0);
}

#[test]
fn a_subscription_is_answered_although_an_overlapping_call_unsubscribes() {
    let mut node = Node::new();
    let id = node.provider("x");

    node.table.subscribe(id, &read("a"), all(), "a");
    node.table.unsubscribe(id, read("a").service(), "");

    assert_eq!(node.run(5_000), ["a [x]"]);
}

#[test]
fn a_registration_that_loses_against_a_removal_waits_for_the_call_that_overlaps_it() {
    let mut node = Node::new();
    let (id, publish) = (node.provider("y"), grant(Permission::Publish, "b"));
    node.table.set_instances(id, &publish, &[instance("x")], "first");
    let (number, Pending::Write(call, publication)) = node.table.pending.drain().next().unwrap()
    else {
        panic!("the registration waits for its response");
    };
    node.table.set_instances(id, &publish, &[instance("x")], "second");

    let lost = Err(RefusalReason::Superseded { by: Precedence::LOWEST });
    node.table.on_written(id, number, call, publication, lost);

    assert!(node.table.next_effect().is_none(), "nothing is stored yet");
    assert_eq!(node.run(50), ["first Done", "second Done"]);
}

#[test]
fn a_push_follows_the_response_to_a_subscription_that_was_ended_and_repeated() {
    let mut node = Node::new();
    let id = node.provider("x");

    node.table.subscribe(id, &read("a"), all(), "first");
    node.table.unsubscribe(id, read("a").service(), "");
    node.table.subscribe(id, &read("a"), all(), "second");

    assert_eq!(node.run(100), ["first [x]", "push [x]", "second [x]"]);
    assert_eq!(node.run(5_000), ["push [x]", "push [x]"]);
}

#[test]
fn a_client_that_is_behind_with_its_pushes_gets_its_responses() {
    let mut node = Node::new();
    let id = node.provider("x");
    node.table.host.has_room = false;

    node.table.subscribe(id, &read("a"), all(), "a");
    assert_eq!(node.run(100), ["a [x]"]);
    node.table.query(id, &read("a"), all(), "query");
    assert_eq!(node.run(100), ["query [x]"]);

    node.table.host.has_room = true;
    node.table.on_writable(id);
    assert_eq!(node.run(100), ["push [x]"]);
}

#[test]
fn a_query_gets_the_last_known_list_if_the_owner_does_not_answer() {
    let mut node = Node::new();
    let id = node.provider("x");
    node.table.query(id, &read("a"), all(), "first");
    assert_eq!(node.run(100), ["first [x]"]);
    node.loses_barriers = true;

    node.table.query(id, &read("a"), all(), "query");

    assert!(node.run(1_900).is_empty());
    assert_eq!(node.run(300), ["query [x]"]);
}

#[test]
fn the_calls_of_a_closed_connection_are_answered_and_leave_nothing_behind() {
    let mut node = Node::new();
    let id = node.provider("x");
    node.table.query(id, &read("a"), all(), "early");
    node.table.set_instances(
        id,
        &grant(Permission::Publish, "a"),
        &[instance("y"), instance("z")],
        "set",
    );

    node.table.on_closed(id, SocketEndedBy::Peer);
    node.table.query(id, &read("a"), all(), "late");

    assert_eq!(
        node.run(100),
        ["early: the connection is closed", "late: the connection is closed", "set Done"]
    );
    assert!(node.table.pending.is_empty() && node.table.next_timeout().is_none());
}

#[test]
fn a_deregistration_on_a_new_connection_ends_a_grace_period_but_no_live_registration() {
    let mut node = Node::new();
    let (lost, live) = (node.provider("x"), node.provider("y"));
    node.table.on_closed(lost, SocketEndedBy::Operator);
    let new = node.table.open_grpc(PEER, PEER);

    for host in ["x", "y"] {
        node.table.deregister(new, &grant(Permission::Publish, "a"), &instance(host), host);
    }

    assert_eq!(node.run(50), ["x Done", "y Done"]);
    node.table.query(live, &read("a"), all(), "query");
    assert_eq!(node.run(50), ["query [y]"]);
}

#[test]
fn a_deregistration_over_http_ends_the_grace_period_of_a_connection() {
    let mut node = Node::new();
    let (service, lost) = (|| read("a").service().clone(), node.provider("x"));
    node.table.on_closed(lost, SocketEndedBy::Operator);
    node.run(50);

    node.table.lease(&caller(), LeaseRequest::end_instance(service(), &instance("x")), "end");

    assert_eq!(node.run(50), ["end Lease(Unknown)"]);
    let id = node.provider("y");
    node.table.query(id, &read("a"), all(), "query");
    assert_eq!(node.run(50), ["query [y]"]);
}

#[test]
fn an_idle_client_is_probed_and_closed_unless_it_answers() {
    let mut node = Node::new();
    let id = node.provider("x");

    assert_eq!(node.run(22_000), ["probe"]);
    node.table.mark_active(id);
    assert_eq!(node.run(22_000), ["probe"]);
    assert_eq!(node.run(3_000), ["close Silent"]);
}

#[test]
fn a_probe_waits_for_unread_input_but_not_for_ever() {
    for (lag_s, extension_ms) in [(10, 10_000), (1_000, 60_000)] {
        let mut node = Node::new();
        node.provider("x");
        node.table.set_grpc_input_lag(Duration::from_secs(lag_s));

        assert_eq!(node.run(22_000 + extension_ms), ["probe"]);
        assert_eq!(node.run(3_000), ["close Silent"]);
    }
}

#[test]
fn a_call_without_a_list_is_refused_in_time_although_its_checks_are_late() {
    let mut node = Node::new();
    let id = node.provider("x");
    node.withheld = Some(Vec::new());
    node.table.subscribe(id, &read("a"), all(), "call");
    assert!(node.run(50).is_empty());

    let seen = [(); 3].map(|()| {
        let mut now = node.engine.now();
        now.monotonic = now.monotonic + Duration::from_millis(850);
        node.engine.set_time(now);
        node.run(10).concat()
    });

    assert_eq!(seen, ["", "", "call: instance list not available yet; retry"]);
}

#[test]
fn a_node_that_is_cut_off_returns_a_list_again_only_to_a_poller_that_retries() {
    let mut node = Node::new();
    let first = node.provider("x");
    let id = node.table.open(ClientKind::Poller, PEER, PEER).unwrap();
    let is_served = |node: &mut Node, pause_ms| {
        node.run(pause_ms);
        node.table.poll(id, &read("a"), all(), "poll");
        node.run(50)[0].starts_with("poll [x")
    };
    assert!(is_served(&mut node, 0) && is_served(&mut node, 6_000));

    node.table.set_cut_off(true);

    let provider = node.table.open_grpc(PEER, PEER);
    let change = |node: &mut Node, host| {
        node.table.set_instances(
            provider,
            &grant(Permission::Publish, "a"),
            &[instance(host)],
            "set",
        );
        node.run(50).iter().any(|it| it.starts_with("push"))
    };
    assert!(!is_served(&mut node, 1_000));
    assert!(!change(&mut node, "y"));
    assert!(!is_served(&mut node, 10_000), "the client has polled elsewhere");

    assert!(is_served(&mut node, 500));
    assert!(change(&mut node, "z"));
    node.table.mark_active(first);
    assert!(is_served(&mut node, 10_000));
}

#[test]
fn a_node_that_is_cut_off_serves_a_poller_that_never_retries_once_for_a_change() {
    let mut node = Node::new();
    let provider = node.provider("x");
    let id = node.table.open(ClientKind::Poller, PEER, PEER).unwrap();
    let served_in_five_minutes = |node: &mut Node| {
        let responses = (0..30).flat_map(|_| {
            node.table.mark_active(provider);
            node.table.poll(id, &read("a"), all(), "poll");
            node.run(10_000)
        });
        Vec::from_iter(responses.filter(|it| it.starts_with("poll [")))
    };
    node.table.set_cut_off(true);
    assert_eq!(served_in_five_minutes(&mut node), ["poll [x]"]);

    node.table.set_instances(provider, &grant(Permission::Publish, "a"), &[instance("y")], "set");

    assert_eq!(node.run(50), ["set Done"]);
    assert_eq!(served_in_five_minutes(&mut node), ["poll [y]"]);
}

#[test]
fn only_the_repeated_poll_of_an_sdk_is_refused_to_move_its_client() {
    for (udp_port, expected) in [(0, [true, true, true]), (5_000, [true, false, true])] {
        let mut node = Node::new();
        node.provider("x");
        let id = node.table.open(ClientKind::Poller, (PEER.ip(), udp_port).into(), PEER).unwrap();
        node.run(50);

        let served = [true, true, false].map(|asks_to_move| {
            if asks_to_move {
                node.table.ask_to_move(Duration::ZERO);
            }
            node.table.poll(id, &read("a"), all(), "poll");
            node.run(50)[0].starts_with("poll [x")
        });

        assert_eq!(served, expected, "port {udp_port}");
    }
}

#[test]
fn a_node_that_is_cut_off_ends_a_lease_and_sends_its_client_on() {
    let mut node = Node::new();
    let service = || read("a").service().clone();
    let id = node.provider("y");
    node.table.lease(&caller(), LeaseRequest::put_instance(service(), &instance("x")), "put");
    node.run(50);
    node.table.set_cut_off(true);

    node.table.lease(&caller(), LeaseRequest::end_instance(service(), &instance("x")), "end");

    assert_eq!(node.run(50), ["end: this node is not ready; use another node"]);
    node.table.query(id, &read("a"), all(), "query");
    assert_eq!(node.run(50), ["query [y]"]);
}

#[test]
fn after_an_outage_a_connection_that_its_client_closes_at_once_gets_a_grace_period() {
    use crate::data::journal::replay::ReplayedService;
    use rollcall_protocol::model::publisher::{Holder, Publisher};

    for (is_restored, open_ms, stays) in [(true, 500, 1), (true, 2_000, 0), (false, 500, 0)] {
        let (mut before, mut node) = (Node::new(), Node::new());
        let (now, service) = (node.engine.now().monotonic, read("a").service().clone());
        before.provider("x");
        let datum = before.engine.data().datum(&service).unwrap();
        let holder = Holder::RESTORED;
        let publishers =
            datum.publishers().iter().map(|it| Arc::new(Publisher { holder, ..(**it).clone() }));
        let replayed = ReplayedService {
            data_info_id: service.clone(),
            version: datum.version(),
            publishers: publishers.collect(),
        };
        if is_restored {
            node.engine.data_mut().recover(now, limits::RESTART_GRACE, vec![replayed]);
            node.engine.data_mut().serve(now);
        }
        let id = node.provider("x");
        node.run(open_ms);

        node.table.on_closed(id, SocketEndedBy::Peer);

        node.run(3_000);
        let listed = node.engine.data().datum(&service).map_or(0, |it| it.publishers().len());
        assert_eq!(listed, stays);
    }
}

#[test]
fn after_a_stall_a_query_waits_only_in_a_cluster() {
    let mut node = Node::new();
    let id = node.provider("x");
    node.table.on_stall(limits::STALL_THRESHOLD);
    node.table.query(id, &read("a"), all(), "alone");
    assert_eq!(node.run(50), ["alone [x]"]);

    let cluster =
        ClusterView { cores: 1, is_cluster: true, has_peers: true, ..ClusterView::default() };
    node.table.set_cluster(cluster);
    node.table.query(id, &read("a"), all(), "member");

    assert!(node.run(900).is_empty());
    assert_eq!(node.run(400), ["member [x]"]);
}

#[test]
fn a_registration_that_may_have_waited_for_a_stall_is_dated_before_it() {
    let mut node = Node::new();
    let earlier = node.provider("x");
    let backdated_ms = |node: &mut Node, id, service| {
        let read_ms = node.engine.now().wall_ms.cast_signed();
        let grant = grant(Permission::Publish, service);
        node.table.set_instances(id, &grant, &[instance("x")], "set");
        assert_eq!(node.run(50), ["set Done"]);
        let datum = node.engine.data().datum(grant.service()).unwrap();
        read_ms - datum.publishers().iter().next().unwrap().precedence.timestamp
    };

    node.table.on_stall(Duration::from_secs(28));
    node.table.on_stall(Duration::from_secs(2));
    let later = node.table.open_grpc(PEER, PEER);

    assert_eq!(backdated_ms(&mut node, earlier, "b"), 30_000);
    assert_eq!(backdated_ms(&mut node, later, "c"), 0);
    node.run(limits::CATCH_UP_MAX.as_millis() as u64);
    assert_eq!(backdated_ms(&mut node, earlier, "d"), 0);
}
