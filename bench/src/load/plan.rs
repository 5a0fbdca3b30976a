//! Turns a workload into names and roles: which client provides and consumes which topic.

mod spec;

use std::fmt::Write as _;
use std::net::Ipv4Addr;

use super::workload::{CLIENTS_MAX, Metadata, Protocol, Workload};
use crate::harness::wire;
use spec::ClientOptions;
pub(super) use spec::ClientRole;
pub(crate) use spec::FleetSpec;

/// The checker keeps 16 bytes for each provider in each consumer's list.
const LIST_ENTRIES_MAX: usize = 200_000_000;
/// The usual size of the metadata entry that identifies an instance.
const MARK_BYTES: usize = 35;
const DUBBO_METADATA: &str = "anyhost=true&application=shop-order-provider&background=false&category=providers&deprecated=false\
    &dubbo=2.0.2&dynamic=true&generic=false&interface=com.example.shop.order.api.OrderService\
    &methods=cancel,create,findById,listByUser,pay,refund&path=com.example.shop.order.api.OrderService&pid=7\
    &prefer.serialization=fastjson2,hessian2&protocol=dubbo&release=3.2.14&service-name-mapping=true&side=provider\
    &timeout=3000&timestamp=1790000000000&version=1.0.0";

/// One state of one provider.
#[derive(Clone, Copy, Debug)]
pub(super) struct Instance {
    pub(super) topic: usize,
    /// The provider's index in its topic.
    pub(super) index: usize,
    pub(super) revision: u32,
    /// How often the provider has deregistered. Each generation has its own port.
    pub(super) generation: u32,
    /// How often a ramp has rewritten it. This changes its content for the server, but not for the checker.
    pub(super) variant: u32,
}

impl Instance {
    pub(super) fn port(self) -> u32 {
        20_000 + self.generation % 40_000
    }
}

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) workload: Workload,
    pub(super) options: ClientOptions,
    /// Random, and part of every name and id.
    pub(super) run_id: u32,
    pub(super) namespace: String,
    /// The start of every name.
    prefix: String,
    /// The start of every mark.
    pub(super) mark_prefix: String,
    /// The stalled clients come last.
    pub(super) clients: Vec<ClientRole>,
    pub(super) nacos_clients: Vec<usize>,
    /// The number of providers before each service, and then their total.
    offsets: Vec<usize>,
    /// The client of each provider, and then the writer of each config entry.
    provider_clients: Vec<usize>,
    /// The metadata that all instances have, to be appended to a URL query and to a JSON object.
    pub(super) metadata_query: String,
    pub(super) metadata_members: String,
}

impl Plan {
    pub(super) fn new(
        mut workload: Workload,
        run_id: u32,
        namespace: Option<&str>,
    ) -> Result<Self, String> {
        workload.validate()?;
        let (providers, consumers) =
            (sizes(&workload, workload.providers), sizes(&workload, workload.consumers));
        let largest = providers.iter().chain(&consumers).copied().max().unwrap_or(0);
        workload.clients = workload.clients.max(largest).max(workload.protocols.used().count());
        let entries: usize = providers.iter().zip(&consumers).map(|(a, b)| a * b).sum();
        if workload.clients > CLIENTS_MAX || entries > LIST_ENTRIES_MAX {
            return Err(format!(
                "the workload needs {largest} clients and {entries} list entries: limits are {CLIENTS_MAX} and {LIST_ENTRIES_MAX}"
            ));
        }
        let mut plan = Self::with_clients(roles(&workload), workload, run_id, namespace);
        plan.assign_services(&providers, &consumers);
        plan.assign_configs().map(|()| plan)
    }

    pub(super) fn from_spec(spec: FleetSpec, run_id: u32) -> Self {
        let workload = Workload { clients: spec.clients.len(), ..spec.workload };
        let mut plan = Self::with_clients(spec.clients, workload, run_id, None);
        for providers in &spec.providers[..plan.workload.services] {
            plan.offsets.push(plan.provider_count() + providers.len());
        }
        Self { options: spec.options, provider_clients: spec.providers.concat(), ..plan }
    }

    fn with_clients(
        clients: Vec<ClientRole>,
        workload: Workload,
        run_id: u32,
        namespace: Option<&str>,
    ) -> Self {
        let metadata_query = metadata(&workload);
        let pairs = metadata_query.split('&').filter_map(|it| it.split_once('='));
        Self {
            options: ClientOptions::default(),
            run_id,
            namespace: namespace.map_or_else(|| format!("bench-{run_id:08x}"), str::to_owned),
            prefix: format!("bench-{run_id:08x}-"),
            mark_prefix: format!("z{run_id:08x}_"),
            clients,
            nacos_clients: Vec::new(),
            offsets: vec![0],
            provider_clients: Vec::new(),
            metadata_members: pairs.map(|(key, value)| format!(r#","{key}":"{value}""#)).collect(),
            metadata_query,
            workload,
        }
    }

    fn assign_services(&mut self, providers: &[usize], consumers: &[usize]) {
        let (mut turns, count) = (0.., self.workload.clients);
        for (service, &size) in providers.iter().enumerate() {
            self.offsets.push(self.offsets[service] + size);
            for (index, turn) in (0..size).zip(&mut turns) {
                self.clients[turn % count].provides.push((service, index));
                self.provider_clients.push(turn % count);
            }
        }
        for (service, &size) in consumers.iter().enumerate() {
            for turn in turns.by_ref().take(size) {
                self.clients[turn % count].consumes.push(service);
            }
        }
        for (turn, stalled) in self.clients[count..].iter_mut().enumerate() {
            stalled.consumes.push(turn % consumers.len());
        }
    }

    fn assign_configs(&mut self) -> Result<(), String> {
        let clients = || 0..self.workload.clients;
        let grpc =
            Vec::from_iter(clients().filter(|&it| self.clients[it].protocol == Protocol::Grpc));
        self.nacos_clients =
            clients().filter(|&it| self.clients[it].protocol != Protocol::Bolt).collect();
        let (listeners, mut turns) = (self.workload.config_listeners, grpc.iter().cycle());
        if listeners > grpc.len() {
            return Err(format!(
                "config_listeners is {listeners}, but only {} clients use gRPC; raise clients",
                grpc.len()
            ));
        }
        for topic in self.workload.services..self.topics() {
            let writer = self.nacos_clients[topic % self.nacos_clients.len()];
            self.provider_clients.push(writer);
            self.clients[writer].provides.push((topic, 0));
            for &client in turns.by_ref().take(listeners) {
                self.clients[client].consumes.push(topic);
            }
        }
        Ok(())
    }

    /// Whether a client receives lists.
    pub(super) fn is_reader(&self, client: usize) -> bool {
        let (role, workload) = (&self.clients[client], &self.workload);
        !role.consumes.is_empty()
            || workload.operation.is_some_and(|it| it.is_read() && it.exists_in(role.protocol))
            || role.protocol != Protocol::Bolt
                && workload.query_rate + workload.config_read_rate > 0.0
    }

    pub(super) fn topics(&self) -> usize {
        self.workload.services + self.workload.configs
    }

    pub(super) fn is_config(&self, topic: usize) -> bool {
        topic >= self.workload.services
    }

    pub(super) fn providers_of(&self, topic: usize) -> usize {
        self.offsets.get(topic + 1).map_or(1, |end| end - self.offsets[topic])
    }

    /// The service and the index of the nth of all providers.
    pub(super) fn provider(&self, number: usize) -> (usize, usize) {
        let service = self.offsets.partition_point(|&it| it <= number) - 1;
        (service, number - self.offsets[service])
    }

    /// The number of providers of all services.
    pub(super) fn provider_count(&self) -> usize {
        self.offsets[self.offsets.len() - 1]
    }

    pub(super) fn client_of(&self, topic: usize, index: usize) -> usize {
        match topic.checked_sub(self.workload.services) {
            Some(entry) => self.provider_clients[self.provider_count() + entry],
            None => self.provider_clients[self.offsets[topic] + index],
        }
    }

    pub(super) fn ip(&self, topic: usize, index: usize) -> Ipv4Addr {
        Ipv4Addr::from_bits(
            Ipv4Addr::new(198, 18, 0, 1).to_bits() + self.client_of(topic, index) as u32,
        )
    }

    pub(super) fn name(&self, topic: usize) -> String {
        format!("{}{topic}", self.prefix)
    }

    pub(super) fn name_prefix(&self) -> &str {
        &self.prefix
    }

    /// Identifies an instance in a list. No protocol escapes these characters.
    pub(super) fn mark(&self, it: Instance) -> String {
        let checksum =
            address_checksum(self.ip(it.topic, it.index).to_bits().into(), it.port().into());
        let Instance { topic, index, revision, variant, .. } = it;
        let mut mark = String::with_capacity(2 * MARK_BYTES);
        let _ = write!(mark, "{}{topic}_{index}_{revision}_{checksum}_", self.mark_prefix);
        if variant > 0 {
            let _ = write!(mark, "{variant}");
        }
        mark
    }

    pub(super) fn bolt_value(&self, it: Instance) -> String {
        let ip = self.ip(it.topic, it.index);
        let mut url = format!("{ip}:{}?bench={}{}", it.port(), self.mark(it), self.metadata_query);
        if url.len() < self.options.value_bytes {
            let provider = (self.offsets[it.topic] + it.index) as u64;
            url += "&random=";
            url += &wire::random_text(
                (provider << 32) | u64::from(it.revision),
                self.options.value_bytes,
            );
            url.truncate(self.options.value_bytes);
        }
        url
    }

    pub(super) fn metadata_json(&self, it: Instance) -> String {
        format!(r#"{{"bench":"{}"{}}}"#, self.mark(it), self.metadata_members)
    }

    pub(super) fn config_content(&self, it: Instance) -> String {
        let mark = self.mark(it);
        let padding = "x".repeat(self.workload.config_bytes.saturating_sub(mark.len()));
        mark + &padding
    }
}

/// It is linear, so that the sums over a list can be compared without pairing marks and addresses.
pub(super) fn address_checksum(ip: u64, port: u64) -> u64 {
    (ip + port * 65_537) % 999_983
}

/// Gives each service one member, and divides the rest by Zipf's law.
fn sizes(workload: &Workload, average: usize) -> Vec<usize> {
    let weights = (1..=workload.services).map(|rank| (rank as f64).powf(-workload.skew));
    let scale =
        (workload.services * average.saturating_sub(1)) as f64 / weights.clone().sum::<f64>();
    let (mut sum, mut given) = (0.0, 0);
    let size = |weight: f64| {
        sum += weight;
        let before = std::mem::replace(&mut given, (sum * scale).round() as usize);
        average.min(1) + given - before
    };
    weights.map(size).collect()
}

/// Interleaves the protocols by weight, and spreads the clients of each over the nodes.
fn roles(workload: &Workload) -> Vec<ClientRole> {
    let (mix, mut counts) = (workload.protocols, [0_usize; 3]);
    let role = |_| {
        let protocol = mix
            .used()
            .min_by_key(|&it| (counts[it as usize] << 32) / mix.weight(it))
            .expect("one has a weight");
        counts[protocol as usize] += 1;
        ClientRole {
            protocol,
            first_node: counts[protocol as usize],
            provides: Vec::new(),
            consumes: Vec::new(),
        }
    };
    (0..workload.clients + workload.stalled_clients).map(role).collect()
}

fn metadata(workload: &Workload) -> String {
    let keys = match workload.metadata {
        Metadata::Plain => String::new(),
        Metadata::Dubbo => format!("&{DUBBO_METADATA}"),
    };
    match workload.metadata_bytes.saturating_sub(MARK_BYTES + keys.len() + "padding".len()) {
        0 => keys,
        bytes => format!("{keys}&padding={}", "x".repeat(bytes)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spec_keeps_its_placement_of_providers_and_writers() {
        let mut spec = FleetSpec::new(2, 1);
        spec.add_client(Protocol::Bolt, 0, [1, 0, 1], []);
        spec.add_client(Protocol::Grpc, 1, [1, 2], [0]);

        let plan = Plan::from_spec(spec, 1);

        assert_eq!([0, 1, 2].map(|topic| plan.providers_of(topic)), [1, 3, 1]);
        assert_eq!([0, 1, 2].map(|index| plan.client_of(1, index)), [0, 0, 1]);
        assert_eq!(plan.client_of(2, 0), 1);
        assert_eq!(plan.clients[0].provides, [(0, 0), (1, 0), (1, 1)]);
    }

    #[test]
    fn a_skew_keeps_the_totals_and_no_client_provides_a_service_twice() {
        let protocols = "grpc=3,bolt".parse().expect("valid");
        let workload = Workload { skew: 1.0, clients: 2, protocols, ..Workload::default() };

        let plan = Plan::new(workload, 1, None).expect("valid");

        assert_eq!([0, 1, 9].map(|it| plan.providers_of(it)), [78, 40, 9]);
        assert_eq!((plan.clients.len(), plan.nacos_clients.len()), (78, 58));
        assert_eq!(plan.provider(499), (99, plan.providers_of(99) - 1));
        for (number, client) in plan.clients.iter().enumerate() {
            assert!(client.provides.is_sorted_by(|a, b| a.0 < b.0));
            assert!(
                client
                    .provides
                    .iter()
                    .all(|&(topic, index)| plan.client_of(topic, index) == number)
            );
        }
    }
}
