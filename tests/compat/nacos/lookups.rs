//! Lookups that overlap each other, and the changes of their services, on one connection.
//!
//! An SDK returns any subscribe response to the application unchecked, and serves later lookups
//! from its cache.

use std::collections::BTreeMap;
use std::thread;
use std::time::{Duration, Instant};

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{ClientKind, Cluster, Rollcall, SimClient, Text, WAIT_TIMEOUT};
use serde_json::json;

use super::{NEWEST, node};

const SERVICES: usize = 200;
const COLLISIONS: usize = 400;

/// Every state that the only instance of each service has had, with the current one last.
type Registered = BTreeMap<String, Vec<Text>>;

#[test]
fn concurrent_java_lookups_return_their_own_service_and_stay_current() {
    look_up_changing_services(NEWEST);
}

#[test]
fn concurrent_go_lookups_return_their_own_service_and_stay_current() {
    look_up_changing_services(ClientKind::NacosGo);
}

#[test]
fn concurrent_python_lookups_return_their_own_service_and_stay_current() {
    look_up_changing_services(ClientKind::NacosPython);
}

/// The SDK stores the subscribe response and pushes on different threads, and the last write wins.
#[test]
fn a_java_consumer_that_subscribes_during_a_registration_gets_the_current_list() {
    let node = node(1);
    let mut consumer = ready_consumer(NEWEST, &node);
    let mut registered = Registered::new();

    for number in 0..COLLISIONS {
        let (service, instance) = (service(number), format!("{}:80", host(number)));
        // The delay that makes the calls collide depends on the host.
        let fields = json!({"dataId": service, "value": instance, "delayUs": number % 20 * 10});
        consumer.command("look_up_and_register", fields);
        assert_eq!(consumer.logged_errors(), [""; 0]);
        consumer.list(&service);
        registered.insert(service, vec![instance.into()]);
    }

    wait_until_current(&mut consumer, &registered);
}

fn look_up_changing_services(kind: ClientKind) {
    let cluster = Cluster::new().default_timers();
    let nodes = cluster.start_all_with_nacos();
    let mut providers = Providers::connect(&nodes);
    (0..SERVICES).for_each(|_| providers.change_next());
    // Four threads ask for every fifth service at once.
    let services: Vec<_> = (0..SERVICES)
        .flat_map(|number| vec![service(number); if number % 5 == 0 { 4 } else { 1 }])
        .collect();

    for node in &nodes {
        let mut consumer = ready_consumer(kind, node);
        let Lookups { lists, errors } = thread::scope(|scope| {
            let lookups = scope.spawn(|| look_up(&mut consumer, &services));
            while !lookups.is_finished() {
                providers.change_next();
                thread::sleep(Duration::from_millis(1));
            }
            lookups.join().expect("the driver responds")
        });

        let registered = &providers.registered;
        let wrong: Vec<_> = lists
            .iter()
            .filter(|(service, list)| list.len() != 1 || !registered[service].contains(&list[0]))
            .collect();
        assert!(
            wrong.is_empty() && errors.is_empty(),
            "of {} lookups, {} were wrong and {} failed: {wrong:?} {errors:?}",
            services.len(),
            wrong.len(),
            errors.len()
        );
        wait_until_current(&mut consumer, registered);
    }
}

fn service(number: usize) -> String {
    format!("service-{number}")
}

fn host(number: usize) -> String {
    format!("provider-{number}")
}

/// One connection to each node. Together they register one instance of each service.
struct Providers {
    clients: Vec<NacosGrpcClient>,
    registered: Registered,
    changes: usize,
}

impl Providers {
    fn connect(nodes: &[Rollcall]) -> Self {
        let connect = |node: &Rollcall| NacosGrpcClient::connect(node.nacos_grpc());
        Self {
            clients: nodes.iter().map(connect).collect(),
            registered: Registered::new(),
            changes: 0,
        }
    }

    /// Registers the instance of the next service with metadata that it has not had before.
    fn change_next(&mut self) {
        let (round, number) = (self.changes / SERVICES, self.changes % SERVICES);
        self.changes += 1;
        let (service, host) = (service(number), host(number));
        let instance = json!({"ip": host, "port": 80, "metadata": {"round": round.to_string()}});
        let client = number % self.clients.len();
        let response = self.clients[client].register(&service, &instance);
        assert_eq!(response["resultCode"], 200, "{response}");
        let states = self.registered.entry(service).or_default();
        states.push(format!("{host}:80?round={round}").into());
    }
}

/// The results of concurrent lookups.
struct Lookups {
    /// The requested service and the returned instances of each successful lookup.
    lists: Vec<(String, Vec<Text>)>,
    errors: Vec<String>,
}

fn look_up(consumer: &mut SimClient, services: &[String]) -> Lookups {
    consumer.command("look_up", json!({ "values": services }));
    let errors = consumer.logged_errors();
    let lists = (errors.len()..services.len())
        .map(|_| consumer.any_list())
        .map(|(service, list)| (service, list.strings()))
        .collect();
    Lookups { lists, errors }
}

/// A client whose connection is ready.
fn ready_consumer(kind: ClientKind, node: &Rollcall) -> SimClient {
    let mut consumer = SimClient::connected_to(kind, node);
    let deadline = Instant::now() + WAIT_TIMEOUT;
    // An SDK rejects calls until it is connected.
    while let Some(error) = look_up(&mut consumer, &["ready".to_owned()]).errors.pop() {
        assert!(Instant::now() < deadline, "{error}");
    }
    consumer
}

/// Waits until the client's cache has the current instance of every service.
fn wait_until_current(consumer: &mut SimClient, registered: &Registered) {
    let services: Vec<_> = registered.keys().cloned().collect();
    let deadline = Instant::now() + WAIT_TIMEOUT;
    loop {
        let Lookups { lists, errors } = look_up(consumer, &services);
        assert_eq!(errors, [""; 0]);
        let stale: Vec<_> = lists
            .iter()
            .filter(|(service, list)| !list.iter().eq(registered[service].last()))
            .collect();
        if stale.is_empty() {
            return;
        }
        assert!(
            Instant::now() < deadline,
            "{} of {} lists stay stale: {stale:?}",
            stale.len(),
            services.len()
        );
        thread::sleep(Duration::from_millis(250));
    }
}
