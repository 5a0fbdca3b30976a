//! Connection balancing: session nodes end up with similar client counts, and no client moves more
//! often than necessary.

use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::health::wait_until_healthy;
use rollcall_tests::raw::RawClient;
use rollcall_tests::{Cluster, Random, Registration, Rollcall, WAIT_TIMEOUT, cpu, http};
use serde_json::json;

const CLIENTS: usize = 100;
const SERVICE: &str = "moving";

/// A provider that behaves like the SOFARegistry clients: when its connection closes, it picks a
/// random server from the discovery list.
struct Provider {
    client: RawClient,
    socket: TcpStream,
    registration: Registration,
    server: SocketAddr,
    moves: usize,
}

impl Provider {
    fn new(number: usize, server: SocketAddr) -> Self {
        let client = RawClient::connect(server);
        let mut provider = Self {
            socket: client.writer(),
            client,
            registration: Registration::new(SERVICE, &format!("provider {number}")),
            server,
            moves: 0,
        };
        provider.publish();
        provider
    }

    fn publish(&mut self) {
        let registration = &mut self.registration;
        registration.version += 1;
        let publish = registration.publish(Some(std::slice::from_ref(&registration.regist_id)));
        self.client.register_ok(&publish);
    }

    fn has_lost_its_server(&self) -> bool {
        self.socket.set_nonblocking(true).expect("a socket");
        let is_over = matches!(self.socket.peek(&mut [0]), Ok(0));
        self.socket.set_nonblocking(false).expect("a socket");
        is_over
    }

    fn move_to(&mut self, server: SocketAddr) {
        self.client = RawClient::connect(server);
        self.socket = self.client.writer();
        (self.server, self.moves) = (server, self.moves + 1);
        self.publish();
    }
}

/// The servers in this node's discovery response.
fn named(node: &Rollcall) -> Vec<SocketAddr> {
    let told = http::get(node.addresses.session, "/api/servers/query").body;
    let addresses = told.split(';').map(str::parse);
    addresses.map(|it| it.expect("an address")).collect()
}

#[test]
fn a_new_node_gets_its_share_of_clients_with_one_move_each_and_no_list_shrinks() {
    let cluster = Cluster::new().set("session.balance_after_ms", 1_000);
    let mut nodes = cluster.start_all();
    let server = |number: usize| nodes[number % 3].addresses.bolt;
    let mut providers: Vec<_> =
        (0..CLIENTS).map(|number| Provider::new(number, server(number))).collect();
    // The watcher connects last, so the providers are moved before it.
    let mut watcher = nodes[0].client();
    watcher.register_ok(&Registration::new(SERVICE, "watcher").subscribe("global"));
    watcher.list_until(|list| list.strings().len() == CLIENTS);

    let new = Rollcall::with(cluster.non_meta_options("new"));
    let address = new.addresses.bolt;
    nodes.push(new);

    let at_new = |providers: &[Provider]| {
        let there = providers.iter().filter(|it| it.server == address);
        there.count()
    };
    let deadline = Instant::now() + 2 * WAIT_TIMEOUT;
    let mut random = Random::new(7);
    // Discovery lists all nodes again once the load is even.
    while at_new(&providers) == 0 || named(&nodes[0]).len() < nodes.len() {
        assert!(Instant::now() < deadline, "{} moved", at_new(&providers));
        for provider in &mut providers {
            if provider.has_lost_its_server() {
                let servers = named(&nodes[0]);
                let chance = random.below(servers.len() as u64);
                provider.move_to(servers[chance as usize]);
            }
        }
        // Pause, so that polling does not take the CPU from the nodes.
        std::thread::sleep(Duration::from_millis(20));
    }

    let part = at_new(&providers);
    assert!((CLIENTS / 10..CLIENTS / 2).contains(&part), "{part}");
    let most = providers.iter().map(|provider| provider.moves).max();
    assert_eq!(most, Some(1));
    watcher.heartbeat();
    let shown = watcher.take_received_lists();
    assert!(shown.iter().all(|list| list.strings().len() == CLIENTS));
}

/// Nacos clients that follow redirects.
struct NacosClients {
    /// Each client with the gRPC address of its node.
    clients: Vec<(NacosGrpcClient, SocketAddr)>,
    moves: usize,
}

impl NacosClients {
    fn connect(nodes: &[Rollcall], counts: [usize; 3]) -> Self {
        let servers = nodes.iter().map(Rollcall::nacos_grpc).zip(counts);
        let servers = servers.flat_map(|(server, count)| std::iter::repeat_n(server, count));
        let clients = servers.map(Self::connect_one).collect();
        Self { clients, moves: 0 }
    }

    fn connect_one(server: SocketAddr) -> (NacosGrpcClient, SocketAddr) {
        let mut client = NacosGrpcClient::connect_with_sdk(server, "Nacos-Java-Client:v2.5.1");
        let response = client.call("HealthCheckRequest", &json!({}));
        assert_eq!(response["success"], true);
        (client, server)
    }

    /// Follows redirects until the clients of each node, by its own count too, satisfy `is_done`.
    fn follow_until(&mut self, nodes: &[Rollcall], is_done: impl Fn(&[usize]) -> bool) {
        let deadline = Instant::now() + WAIT_TIMEOUT;
        loop {
            for client in &mut self.clients {
                if let Some(server) = client.0.redirected_to() {
                    *client = Self::connect_one(server);
                    self.moves += 1;
                }
            }
            let count = |node: &Rollcall| {
                let clients = self.clients.iter();
                clients.filter(|it| it.1 == node.nacos_grpc()).count()
            };
            let agrees = |it: &Rollcall| it.metric("rollcall_connections") == count(it) as u64;
            let counts: Vec<_> = nodes.iter().map(count).collect();
            if is_done(&counts) && nodes.iter().all(agrees) {
                return;
            }
            assert!(Instant::now() < deadline, "the nodes have {counts:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn smart_reload_on_any_node_pairs_heavy_nodes_with_light_ones() {
    let cluster = Cluster::new();
    let nodes = cluster.start_all_with_nacos();
    wait_until_healthy(&nodes);
    let mut clients = NacosClients::connect(&nodes, [0, 10, 20]);
    let ask = |node: usize, method, path: &str| {
        http::request(nodes[node].addresses.session, method, path, None).body
    };
    let smart_reload = "/nacos/v2/core/loader/smartReloadCluster";

    assert_eq!(ask(1, "GET", &format!("{smart_reload}?loaderFactor=1")), "Ok");
    assert_eq!(ask(1, "GET", smart_reload), "Ok");
    clients.follow_until(&nodes, |counts| counts == [10, 10, 10]);
    assert_eq!(clients.moves, 10);

    let to = nodes[0].nacos();
    let gather = format!("/nacos/v2/core/loader/reloadCurrent?count=1&redirectAddress={to}");
    assert_eq!([1, 2].map(|node| ask(node, "GET", &gather)), ["success"; 2]);
    clients.follow_until(&nodes, |counts| counts == [28, 1, 1]);
    let smart_reload = "/nacos/v3/admin/core/loader/smartReloadCluster";
    assert_eq!(ask(0, "POST", smart_reload), "Ok");
    clients.follow_until(&nodes, |counts| counts == [10, 10, 10]);
    assert_eq!(clients.moves, 10 + 18 + 18);
}

#[test]
fn a_small_cluster_balances_its_connections_automatically() {
    let cluster = Cluster::new().set("session.balance_after_ms", 1_000);
    let nodes = cluster.start_all_with_nacos();

    let mut clients = NacosClients::connect(&nodes, [0, 10, 20]);
    cpu::release();

    clients.follow_until(&nodes, |counts| counts.iter().all(|it| (8..=12).contains(it)));
    assert!(clients.moves <= 15, "{} moves", clients.moves);
}
