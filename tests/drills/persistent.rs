//! Persistent instances through upgrades and restarts. Every registered address is on loopback, and is
//! a listener of the test or a port that the test has reserved.

use std::collections::BTreeMap;
use std::net::{SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use rollcall_core::limits;
use rollcall_tests::addresses::{free_port, own_ip};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::{
    Cluster, Options, Rollcall, cluster, eventually, http, previous_release, wait_for,
};

/// The first services have a dead instance in place of a living one.
const SERVICES_WITH_DEAD: usize = 24;
const WRITERS: usize = 48;
const READ_INTERVAL: Duration = Duration::from_millis(5);
/// After this time, no grace period keeps an instance listed.
const RETENTION: Duration = limits::RESTART_GRACE.saturating_add(Duration::from_secs(10));

/// The health of each instance of a service.
type Health = BTreeMap<SocketAddr, bool>;

/// Services that have their instances at the same addresses.
struct Population {
    services: usize,
    living: Vec<SocketAddr>,
    dead: SocketAddr,
}

impl Population {
    fn register(nodes: &[Rollcall], services: usize, instances_each: u8) -> Self {
        let population = Self {
            services,
            living: (0..instances_each).map(start_provider).collect(),
            dead: free_port(own_ip(99)),
        };
        // Among all instances, the probes would take minutes to reach the dead ones.
        population.store(nodes, 0..SERVICES_WITH_DEAD);
        population.wait_for_probes(&nodes[0]);
        population.store(nodes, SERVICES_WITH_DEAD..services);
        population.check_all(nodes);
        population
    }

    fn expected(&self, service: usize) -> Health {
        let dead = (service < SERVICES_WITH_DEAD).then_some((self.dead, false));
        let living = self.living.iter().map(|&it| (it, true));
        dead.into_iter().chain(living).take(self.living.len()).collect()
    }

    fn store(&self, nodes: &[Rollcall], services: Range<usize>) {
        thread::scope(|scope| {
            for writer in 0..WRITERS {
                let server = nodes[writer % nodes.len()].nacos();
                let own = services.clone().skip(writer).step_by(WRITERS);
                scope.spawn(move || {
                    for service in own {
                        for address in self.expected(service).into_keys() {
                            write(server, "POST", service, address);
                        }
                    }
                });
            }
        });
    }

    fn wait_for_probes(&self, node: &Rollcall) {
        for service in 0..SERVICES_WITH_DEAD {
            eventually("the probes have found the dead instance", || {
                list(node.nacos(), service) == Some(self.expected(service))
            });
        }
    }

    fn check(&self, server: SocketAddr, service: usize) {
        let listed = wait_for("the list is served", || list(server, service));
        let mut wrong = self.expected(service);
        wrong.retain(|address, health| listed.get(address).is_none_or(|it| it != health));
        assert!(wrong.is_empty(), "service {service} at {server} lacks {wrong:?}");
        assert_eq!(listed.len(), self.living.len());
    }

    fn check_all(&self, nodes: &[Rollcall]) {
        for node in nodes {
            (0..self.services).for_each(|service| self.check(node.nacos(), service));
        }
    }

    /// Checks the lists of one server until `is_done`. Every other list has a dead instance.
    fn watch(&self, server: SocketAddr, is_done: impl Fn() -> bool) {
        for service in (0..self.services).cycle().take_while(|_| !is_done()) {
            self.check(server, service);
            self.check(server, service % SERVICES_WITH_DEAD);
            thread::sleep(READ_INTERVAL);
        }
    }

    fn outlast_retention(&self, nodes: &[Rollcall]) {
        let end = Instant::now() + RETENTION;
        self.watch(nodes[0].nacos(), || end <= Instant::now());
        self.check_all(nodes);
    }

    /// Restarts one node, and checks the lists of the next until the slots have settled.
    fn restart(&self, nodes: &mut [Rollcall], index: usize, restart: impl Fn(&mut Rollcall)) {
        let server = nodes[(index + 1) % nodes.len()].nacos();
        thread::scope(|scope| {
            // A panic drops it too, and so ends the reader.
            let running = Arc::new(());
            let observed = Arc::downgrade(&running);
            scope.spawn(move || self.watch(server, || observed.strong_count() == 0));
            restart(&mut nodes[index]);
            wait_until_settled(nodes);
        });
        self.check_all(nodes);
    }

    /// Adds an instance to each service, and removes it again.
    fn check_writes(&self, nodes: &[Rollcall], added: SocketAddr) {
        for (service, node) in (0..self.services).zip(nodes.iter().cycle()) {
            for (method, is_listed) in [("POST", true), ("DELETE", false)] {
                write(node.nacos(), method, service, added);
                eventually("every node shows the change", || {
                    let mut lists = nodes.iter().map(|it| list(it.nacos(), service));
                    lists.all(|it| it.is_some_and(|it| it.contains_key(&added) == is_listed))
                });
            }
        }
    }
}

/// Each provider has its own host, because the probes of a host are limited.
fn start_provider(number: u8) -> SocketAddr {
    let listener = TcpListener::bind((own_ip(100 + number), 0)).expect("a free port");
    let address = listener.local_addr().expect("a bound socket");
    thread::spawn(move || listener.incoming().for_each(drop));
    address
}

fn write(server: SocketAddr, method: &str, service: usize, address: SocketAddr) {
    let (ip, port) = (address.ip(), address.port());
    let path =
        format!("/nacos/v1/ns/instance?serviceName=s{service}&ip={ip}&port={port}&ephemeral=false");
    eventually(&format!("{method} {path} succeeds"), || {
        http::request(server, method, &path, None).status == 200
    });
}

/// `None` if the server asks for a retry.
fn list(server: SocketAddr, service: usize) -> Option<Health> {
    let path = format!("/nacos/v1/ns/instance/list?serviceName=s{service}");
    let list = Some(http::get(server, &path)).filter(|it| it.status == 200)?.json();
    let hosts = list["hosts"].as_array().expect("a list").iter().map(|it| {
        let address = format!("{}:{}", it["ip"].as_str().expect("a host"), it["port"]);
        (address.parse().expect("an address"), it["healthy"] == true)
    });
    Some(hosts.collect())
}

fn stop_and_start(node: &mut Rollcall) {
    assert!(node.stop().success());
    node.restart();
}

fn kill_and_start(node: &mut Rollcall) {
    node.kill();
    node.restart();
}

#[test]
fn an_upgrade_keeps_every_instance_listed() {
    let (previous, cluster) = (previous_release::binary(), Cluster::new().full_size());
    let mut nodes = cluster.start_all_with(|_, it| it.with_nacos().with_binary(previous));
    let population = Population::register(&nodes, SERVICES_WITH_DEAD, 10);
    let added = start_provider(10);

    previous_release::upgrade(&mut nodes);

    population.check_all(&nodes);
    population.check_writes(&nodes, added);
    population.outlast_retention(&nodes);
    population.wait_for_probes(&nodes[0]);
}

#[test]
fn a_hundred_thousand_instances_survive_a_restart_of_each_node() {
    let cluster = Cluster::new().full_size();
    let mut nodes = cluster.start_all_with_nacos();
    let population = Population::register(&nodes, 1_000, 100);

    for index in 0..nodes.len() {
        population.restart(&mut nodes, index, stop_and_start);
    }

    population.outlast_retention(&nodes);
}

#[test]
fn health_survives_a_kill_of_one_node_and_of_all_nodes() {
    let cluster = Cluster::new().full_size();
    let mut nodes = cluster.start_all_with(|index, it| it.with_nacos().with_cores(1 + index % 2));
    let population = Population::register(&nodes, SERVICES_WITH_DEAD, 3);

    population.restart(&mut nodes, 0, kill_and_start);
    nodes.iter().for_each(Rollcall::wait_for_journal);
    nodes.iter_mut().for_each(Rollcall::kill_now);
    cluster::restart_all(&mut nodes);

    population.outlast_retention(&nodes);
}

#[test]
fn health_survives_the_restarts_of_a_single_node() {
    let mut nodes = [Rollcall::with(Options::cores(2).with_nacos())];
    let population = Population::register(&nodes, SERVICES_WITH_DEAD, 3);

    for restart in [kill_and_start, stop_and_start] {
        restart(&mut nodes[0]);
        population.check_all(&nodes);
        assert_eq!(nodes[0].metric("rollcall_publishers_awaiting"), 0);
    }
}
