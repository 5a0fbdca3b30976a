//! Checks that the version of a list never goes down, also when a client moves to another node.
//!
//! SDKs hide versions, and most of them discard an older list. So raw clients of each protocol follow
//! services that change all the time.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rollcall_tests::grpc::NacosGrpcClient;
use rollcall_tests::{RawClient, Registration, Rollcall, WAIT_TIMEOUT, http};
use serde_json::{Value as Json, json};

/// Enough services that every node owns some.
const SERVICES: usize = 12;
/// The pause after a change or a poll.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// The pause before a client connects to the next node.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// A client that has seen fewer changes of a service has not really followed it.
const CHANGES_MIN: usize = 20;

/// Uses one node. Returns `None` if the node stops serving the client.
type Behavior = fn(&mut Client, Ports) -> Option<()>;

const CONSUMERS: [(&str, Behavior); 4] = [
    ("Bolt", Client::subscribe_over_bolt),
    ("gRPC", Client::subscribe_over_grpc),
    ("Nacos HTTP", |client, node| {
        client.poll(node.nacos, "/nacos/v1/ns/instance/list?serviceName=", |list| {
            list["lastRefTime"].as_i64()
        })
    }),
    ("/v1", |client, node| {
        client.poll(node.session, "/v1/services/", |list| list["version"].as_str()?.parse().ok())
    }),
];

/// One provider, and a consumer of each protocol for each node.
pub(super) struct VersionCheck {
    provider: ClientThread,
    consumers: Vec<(&'static str, ClientThread)>,
}

impl VersionCheck {
    pub(super) fn start(nodes: &[Rollcall]) -> Self {
        let mut ports: Vec<_> = nodes.iter().map(Ports::of).collect();
        let provider = ClientThread::start(ports.clone(), Client::change_services);
        let mut consumers = Vec::new();
        for _ in nodes {
            for (protocol, behavior) in CONSUMERS {
                consumers.push((protocol, ClientThread::start(ports.clone(), behavior)));
            }
            ports.rotate_left(1);
        }
        Self { provider, consumers }
    }

    /// Stops the clients, and fails if a version has gone down.
    pub(super) fn finish(self) {
        let mut faults = Vec::new();
        for (protocol, consumer) in self.consumers {
            let mut received = consumer.stop().received;
            for service in services() {
                let mut lists = received.remove(&service).unwrap_or_default();
                lists.dedup_by_key(|(version, _)| *version);
                if lists.len() < CHANGES_MIN {
                    faults.push(format!("{protocol}: only {} versions of {service}", lists.len()));
                }
                for pair in lists.windows(2).filter(|pair| pair[1].0 < pair[0].0) {
                    faults
                        .push(format!("{protocol}: the version of {service} went down: {pair:?}"));
                }
            }
        }
        // A subscriber stops only at its next push, so the provider comes last.
        self.provider.stop();
        assert!(faults.is_empty(), "{faults:#?}");
    }
}

#[derive(Clone, Copy)]
struct Ports {
    bolt: SocketAddr,
    session: SocketAddr,
    nacos: SocketAddr,
    grpc: SocketAddr,
}

impl Ports {
    fn of(node: &Rollcall) -> Self {
        Self {
            bolt: node.addresses.bolt,
            session: node.addresses.session,
            nacos: node.nacos(),
            grpc: node.nacos_grpc(),
        }
    }
}

/// Runs a client on one node after the other, until it is stopped or dropped.
struct ClientThread {
    running: Arc<()>,
    thread: JoinHandle<Client>,
}

impl ClientThread {
    fn start(nodes: Vec<Ports>, behavior: Behavior) -> Self {
        let running = Arc::new(());
        let mut client = Client {
            running: Arc::downgrade(&running),
            received: BTreeMap::new(),
            instances: BTreeMap::new(),
        };
        let thread = thread::spawn(move || {
            for &node in nodes.iter().cycle() {
                behavior(&mut client, node);
                if !client.is_running() {
                    break;
                }
                thread::sleep(RECONNECT_DELAY);
            }
            client
        });
        Self { running, thread }
    }

    fn stop(self) -> Client {
        drop(self.running);
        self.thread.join().expect("the client does not panic")
    }
}

struct Client {
    running: Weak<()>,
    /// The version and the sender of each list, by service.
    received: BTreeMap<String, Vec<(i64, SocketAddr)>>,
    /// The instances in the last gRPC list, by service.
    instances: BTreeMap<String, Json>,
}

impl Client {
    fn is_running(&self) -> bool {
        self.running.strong_count() > 0
    }

    fn record(&mut self, service: &str, version: i64, server: SocketAddr) {
        self.received.entry(service.to_owned()).or_default().push((version, server));
    }

    /// Skips an unchanged list with an earlier time. A first list has the current time, but not
    /// while its slot moves. The next change must still exceed the later time.
    fn record_over_grpc(&mut self, service: &str, list: &Json, server: SocketAddr) -> Option<()> {
        let time = list["lastRefTime"].as_i64()?;
        let previous = self.instances.insert(service.to_owned(), list["hosts"].clone());
        let held = self.received.get(service).and_then(|it| it.last());
        if previous.as_ref() != Some(&list["hosts"]) || held.is_none_or(|it| it.0 <= time) {
            self.record(service, time, server);
        }
        Some(())
    }

    fn change_services(&mut self, node: Ports) -> Option<()> {
        let mut client = connect_over_grpc(node.grpc)?;
        for (change, service) in services().cycle().take_while(|_| self.is_running()).enumerate() {
            let instance =
                json!({"ip": "127.3.0.1", "port": 80, "metadata": {"change": change.to_string()}});
            if client.register(&service, &instance).is_null() {
                return None;
            }
            thread::sleep(REQUEST_INTERVAL);
        }
        Some(())
    }

    fn subscribe_over_bolt(&mut self, node: Ports) -> Option<()> {
        let mut client = RawClient::try_connect(node.bolt).ok()?;
        for service in services() {
            let registration =
                Registration::new(&service, &format!("{service} at {:?}", thread::current().id()));
            let request = client.request(&registration.subscribe("global"));
            client.try_send_bytes(&request.encode()).ok()?;
        }
        while self.is_running() {
            let list = client.list_or_close()?;
            self.record(&list.data_id.to_string(), list.version, node.bolt);
        }
        Some(())
    }

    fn subscribe_over_grpc(&mut self, node: Ports) -> Option<()> {
        let mut client = connect_over_grpc(node.grpc)?;
        for service in services() {
            let response = client.subscribe(&service);
            self.record_over_grpc(&service, &response["serviceInfo"], node.grpc)?;
        }
        while self.is_running() {
            let list = client.next_push()?;
            let service = list["name"].as_str().expect("a name");
            self.record_over_grpc(service, &list, node.grpc).expect("a time");
        }
        Some(())
    }

    fn poll(
        &mut self,
        server: SocketAddr,
        path: &str,
        version_of: fn(&Json) -> Option<i64>,
    ) -> Option<()> {
        while self.is_running() {
            for service in services() {
                let reply = http::try_get(server, &format!("{path}{service}"), WAIT_TIMEOUT)
                    .filter(|reply| reply.status == 200)?;
                self.record(&service, version_of(&reply.json()).expect("a version"), server);
                thread::sleep(REQUEST_INTERVAL);
            }
        }
        Some(())
    }
}

fn connect_over_grpc(server: SocketAddr) -> Option<NacosGrpcClient> {
    let client = NacosGrpcClient::try_connect(server)?;
    client.open_stream();
    client.set_up("versions");
    Some(client)
}

fn services() -> impl Iterator<Item = String> + Clone {
    (0..SERVICES).map(|number| format!("changing-{number}"))
}
