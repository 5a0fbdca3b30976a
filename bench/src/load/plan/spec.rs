//! The workload of a scenario that places each client itself.

use crate::load::workload::{ChangeKind, Protocol, Workload};

/// Providers per connection in [`FleetSpec::bulk`].
const BULK_PROVIDERS_EACH: usize = 1_000;

/// What one client does.
#[derive(Debug)]
pub(in crate::load) struct ClientRole {
    pub(in crate::load) protocol: Protocol,
    /// The node that it connects to first, modulo the number of nodes.
    pub(in crate::load) first_node: usize,
    /// Topics with the client's index in each, sorted. Only a Bolt client can have several instances of a service.
    pub(in crate::load) provides: Vec<(usize, usize)>,
    pub(in crate::load) consumes: Vec<usize>,
}

/// The settings of the clients that only scenarios change.
#[derive(Debug, Default)]
pub(crate) struct ClientOptions {
    /// Pads Bolt values to this size with random digits, which no encoding between nodes can shorten.
    pub(crate) value_bytes: usize,
    /// Heartbeats per second, in addition to the periodic ones.
    pub(crate) ping_rate: f64,
    /// How many calls of a client overlap, if not the default of its protocol.
    pub(crate) calls_max: Option<usize>,
    /// Bolt clients subscribe in all data centers.
    pub(crate) is_global: bool,
    /// Bolt clients repeat a refused request only if the reason was overload.
    pub(crate) is_refusal_final: bool,
}

/// The clients of a fleet. Their providers change, but never deregister.
pub(crate) struct FleetSpec {
    /// The rates and the sizes of values. Its numbers of clients, providers and consumers are not used.
    pub(crate) workload: Workload,
    pub(crate) options: ClientOptions,
    pub(super) clients: Vec<ClientRole>,
    /// The client of each provider, by topic.
    pub(super) providers: Vec<Vec<usize>>,
}

impl FleetSpec {
    /// Topics without clients or changes. The services come first. Each config entry needs one writer.
    pub(crate) fn new(services: usize, configs: usize) -> Self {
        let workload = Workload {
            services,
            configs,
            metadata_bytes: 0,
            change: ChangeKind::Update,
            change_rate: 0.0,
            ..Workload::default()
        };
        Self {
            workload,
            options: ClientOptions::default(),
            clients: Vec::new(),
            providers: vec![Vec::new(); services + configs],
        }
    }

    /// Many Bolt providers on few connections, spread over the services and the nodes.
    pub(crate) fn bulk(providers: usize, services: usize) -> Self {
        let mut spec = Self::new(services, 0);
        for (client, first) in (0..providers).step_by(BULK_PROVIDERS_EACH).enumerate() {
            let numbers = first..providers.min(first + BULK_PROVIDERS_EACH);
            spec.add_client(Protocol::Bolt, client, numbers.map(|it| it % services), []);
        }
        spec
    }

    /// Adds a client with its topics. Clients are numbered from 0, in this order.
    pub(crate) fn add_client(
        &mut self,
        protocol: Protocol,
        first_node: usize,
        provides: impl IntoIterator<Item = usize>,
        consumes: impl IntoIterator<Item = usize>,
    ) {
        let mut role = ClientRole {
            protocol,
            first_node,
            provides: Vec::new(),
            consumes: Vec::from_iter(consumes),
        };
        for topic in provides {
            role.provides.push((topic, self.providers[topic].len()));
            self.providers[topic].push(self.clients.len());
        }
        role.provides.sort_unstable();
        role.consumes.dedup();
        self.clients.push(role);
    }
}
