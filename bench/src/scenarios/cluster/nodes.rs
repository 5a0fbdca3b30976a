//! A local test cluster. Each node has its own loopback address and the default ports.

mod spec;

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};
use std::{io, thread};

use rollcall_protocol::model::names::DataInfoId;
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::harness::clients::{Address, loopback};
use crate::harness::endpoint::{BOLT_PORT, GRPC_PORT, NACOS_HTTP_PORT};
use crate::harness::host::CpuLayout;
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::link_proxy::LinkProxy;
use crate::harness::target::{self, LaunchSettings, Starting, Target};
use crate::harness::wire::GROUP;
use crate::load::cluster::Cluster;
use crate::load::fleet::Fleet;
pub(in crate::scenarios) use spec::NodeSpec;

/// The `--roles` value for a node with all roles.
pub(in crate::scenarios) const ALL_ROLES: &str = "session,data,meta";
/// The default port for links between nodes.
const LINK_PORT: u16 = 9614;
/// The default port for session server discovery, which also serves metrics.
pub(in crate::scenarios) const DISCOVERY_PORT: u16 = 9603;
/// The last octet of the first node's address. Clients use the low ones.
const FIRST_OCTET: u8 = 200;
/// The time limit for slot assignment to finish.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// The interval between checks of a step's condition, which cost the measured nodes CPU time.
const CONDITION_INTERVAL: Duration = Duration::from_millis(100);
/// Gives a debug build fewer slots, which it balances much sooner. It suits only nodes with one core.
const TEST_SLOTS: &str = "ROLLCALL_TEST_SLOTS";

/// The nodes of a cluster. They are killed on drop.
pub(in crate::scenarios) struct Nodes {
    /// The build used for nodes that start from here on.
    pub(super) kind: Kind,
    layout: CpuLayout,
    nodes: Vec<Node>,
    /// The `--meta` value: the addresses of the Raft members. A standalone node has none.
    meta: String,
    has_many_cores: bool,
    /// The parent of the nodes' data directories.
    folder: TempDir,
}

struct Node {
    name: String,
    settings: LaunchSettings,
    address: Ipv4Addr,
    state: ProcessState,
    proxy: Option<LinkProxy>,
}

enum ProcessState {
    Stopped,
    Starting(Starting),
    Up(Target),
}

impl Nodes {
    /// Starts one node per entry of `roles` and waits until all slots are balanced.
    pub(super) fn start(roles: &[&'static str], layout: CpuLayout) -> io::Result<Self> {
        Self::start_as(Kind::Rollcall, roles, layout)
    }

    /// Like [`Self::start`], with the given build.
    pub(in crate::scenarios) fn start_as(
        kind: Kind,
        roles: &[&'static str],
        layout: CpuLayout,
    ) -> io::Result<Self> {
        let specs: Vec<_> = roles.iter().copied().map(NodeSpec::new).collect();
        let mut nodes = Self::launch(kind, &specs, true, layout)?;
        nodes.settle()?;
        Ok(nodes)
    }

    /// Like [`Self::start`], with the settings of each node.
    pub(super) fn start_with(specs: &[NodeSpec], layout: CpuLayout) -> io::Result<Self> {
        let mut nodes = Self::launch(Kind::Rollcall, specs, true, layout)?;
        nodes.settle()?;
        Ok(nodes)
    }

    /// Starts a standalone node or a cluster, with all roles and all ports.
    pub(in crate::scenarios) fn start_default(
        kind: Kind,
        count: usize,
        cores: usize,
        layout: CpuLayout,
    ) -> io::Result<Self> {
        let specs = vec![NodeSpec::new(ALL_ROLES).with_all_ports().cores(cores); count];
        let mut nodes = Self::launch(kind, &specs, count > 1, layout)?;
        if count > 1 {
            nodes.settle()?;
        }
        nodes.all_ready().map(|()| nodes)
    }

    /// Starts one node that is no member of a cluster.
    pub(super) fn start_standalone(spec: NodeSpec, layout: CpuLayout) -> io::Result<Self> {
        let mut nodes = Self::launch(Kind::Rollcall, &[spec], false, layout)?;
        nodes.all_ready()?;
        Ok(nodes)
    }

    fn launch(
        kind: Kind,
        specs: &[NodeSpec],
        is_cluster: bool,
        layout: CpuLayout,
    ) -> io::Result<Self> {
        let meta = (FIRST_OCTET..).zip(specs);
        let meta = meta.filter(|(_, spec)| is_cluster && spec.roles.contains("meta"));
        let meta: Vec<_> = meta.map(|(last, _)| loopback(last).to_string()).collect();
        let mut nodes = Self {
            kind,
            layout: layout.shared(),
            nodes: Vec::new(),
            meta: meta.join(","),
            has_many_cores: specs.iter().any(|spec| spec.cores > 1),
            folder: target::data_directory()?,
        };
        specs.iter().try_for_each(|spec| nodes.configure(spec.clone()))?;
        (0..specs.len()).try_for_each(|number| nodes.spawn(number))?;
        Ok(nodes)
    }

    /// Adds a node, waits until it is ready and returns its index.
    pub(super) fn add(&mut self, spec: NodeSpec) -> io::Result<usize> {
        let number = self.nodes.len();
        self.configure(spec)?;
        self.spawn(number)?;
        self.all_ready()?;
        Ok(number)
    }

    fn configure(&mut self, spec: NodeSpec) -> io::Result<()> {
        let number = u8::try_from(self.nodes.len()).expect("few nodes");
        let (name, address) = (format!("node{}", number + 1), loopback(FIRST_OCTET + number));
        let data_dir = self.folder.path().join(&name);
        let flags = [
            ("--bind", address.to_string()),
            ("--meta", self.meta.clone()),
            ("--roles", spec.roles.to_owned()),
            ("--node-name", name.clone()),
            ("--data-dir", data_dir.display().to_string()),
            ("--cores", spec.cores.to_string()),
        ];
        let flags = flags.into_iter().filter(|(_, value)| !value.is_empty());
        let flags = flags.map(|(flag, value)| format!("{flag}={value}")).collect();
        let proxy = spec.is_proxied.then(|| LinkProxy::start((address, LINK_PORT).into()));
        let (proxy, mut variables) = (proxy.transpose()?, spec.variables);
        if let Some(proxy) = &proxy {
            variables.push(("ROLLCALL__CLUSTER__ADVERTISE", Some(proxy.address.to_string())));
        }
        if self.has_many_cores {
            variables.push((TEST_SLOTS, None));
        }
        self.nodes.push(Node {
            settings: LaunchSettings { flags, variables },
            address,
            state: ProcessState::Stopped,
            proxy,
            name,
        });
        Ok(())
    }

    /// Starts a stopped node on its existing data directory, without waiting.
    pub(super) fn spawn(&mut self, number: usize) -> io::Result<()> {
        let node = &mut self.nodes[number];
        let address = SocketAddr::from((node.address, BOLT_PORT)).into();
        let starting = Target::launch(self.kind, &node.name, address, &node.settings, self.layout)?;
        node.state = ProcessState::Starting(starting);
        Ok(())
    }

    /// Kills the given nodes at once with SIGKILL.
    pub(super) fn kill(&mut self, numbers: &[usize]) {
        let up = numbers.iter().filter_map(|&number| self.up(number));
        up.for_each(Target::kill);
        for &number in numbers {
            self.nodes[number].state = ProcessState::Stopped;
        }
    }

    /// Asks a node to hand over its clients and exit.
    pub(super) fn terminate(&self, number: usize) {
        if let Some(node) = self.up(number) {
            node.terminate();
        }
    }

    /// Returns a predicate for whether a node's process has exited.
    pub(super) fn has_exited(number: usize) -> impl Fn(&Self) -> io::Result<bool> {
        move |nodes| {
            let resident = nodes.up(number).and_then(Target::resident_kib);
            Ok(resident.is_none_or(|kib| kib == 0))
        }
    }

    /// Whether a node passes its readiness check. It may still be starting.
    pub(super) fn is_ready(&self, number: usize) -> bool {
        let body = target::get((self.nodes[number].address, DISCOVERY_PORT).into(), "/readyz");
        body.is_ok_and(|it| it == "ok" || it.starts_with("degraded"))
    }

    /// Whether all running nodes report balanced, fully replicated slots.
    pub(super) fn is_settled(&self) -> io::Result<bool> {
        Ok(self.unsettled()?.is_none())
    }

    /// Whether the stopped nodes have left the cluster, and their slots have new owners that serve.
    pub(super) fn has_recovered(&self) -> io::Result<bool> {
        let (_, node) = self.first_running()?;
        let response = json(node, "/api/cluster")?;
        let listed = response["nodes"].as_array().map(Vec::len);
        Ok(listed == Some(self.running().count()) && response["slots"]["incomplete"] == 0)
    }

    /// Sums a metric over the running nodes. `None` if none of them has it.
    pub(super) fn sum(&self, name: &str, labels: &[&str]) -> io::Result<Option<f64>> {
        let values = self.running().map(|(_, node)| Ok(node.metrics()?.sum(name, labels)));
        let values = values.collect::<io::Result<Vec<_>>>()?;
        Ok(values.into_iter().flatten().reduce(|sum, value| sum + value))
    }

    /// Returns the proxy of a node that was started with one.
    pub(super) fn proxy(&self, number: usize) -> &LinkProxy {
        self.nodes[number].proxy.as_ref().expect("the step asked for it")
    }

    /// Returns a node as a server for Nacos clients. It must have all its ports.
    pub(super) fn nacos(&self, number: usize) -> Target {
        Target::running_nacos((self.nodes[number].address, GRPC_PORT).into(), NACOS_HTTP_PORT)
    }

    /// Returns the indexes of the session servers, from the discovery endpoint of a running node.
    pub(super) fn servers(&self) -> Vec<usize> {
        let mut running = self.running();
        // A node that is shutting down does not respond.
        let response = running.find_map(|(number, _)| {
            let port = SocketAddr::from((self.nodes[number].address, DISCOVERY_PORT));
            target::get(port, "/api/servers/query").ok()
        });
        let index = |server: &str| {
            (0..self.count()).find(|&it| server.parse() == Ok(self.address(it).socket))
        };
        response.unwrap_or_default().split(';').filter_map(index).collect()
    }

    /// Waits until a condition holds. `what` describes it for the error.
    pub(super) fn wait_until(
        &self,
        what: &str,
        mut is_done: impl FnMut(&Self) -> io::Result<bool>,
    ) -> io::Result<()> {
        let start = Instant::now();
        while !is_done(self)? {
            if start.elapsed() > SETTLE_TIMEOUT {
                return Err(io::Error::other(format!("waited {SETTLE_TIMEOUT:?} until {what}")));
            }
            interrupt::sleep_until(Instant::now() + CONDITION_INTERVAL)?;
        }
        Ok(())
    }

    /// Waits until all started nodes are ready.
    pub(super) fn all_ready(&mut self) -> io::Result<()> {
        for node in &mut self.nodes {
            node.state = match std::mem::replace(&mut node.state, ProcessState::Stopped) {
                ProcessState::Starting(starting) => ProcessState::Up(starting.ready()?),
                other => other,
            };
        }
        Ok(())
    }

    /// Waits until all started nodes are ready and all slots are balanced. Returns the time that
    /// took.
    pub(super) fn settle(&mut self) -> io::Result<Duration> {
        let start = Instant::now();
        self.all_ready()?;
        while let Some(node) = self.unsettled()? {
            interrupt::check()?;
            if start.elapsed() > SETTLE_TIMEOUT {
                let response = node.get("/api/cluster")?;
                let name = &node.name;
                return Err(io::Error::other(format!(
                    "{name} has not its slots after {SETTLE_TIMEOUT:?}: {response}"
                )));
            }
            thread::sleep(POLL_INTERVAL);
        }
        Ok(start.elapsed())
    }

    /// Waits until no publishers are left, so that they do not affect the next step.
    pub(super) fn wait_until_empty(&self) -> io::Result<()> {
        self.wait_until("the publishers have left with their clients", |nodes| {
            Ok(nodes.sum("rollcall_stored_publishers", &[])? == Some(0.0))
        })
    }

    /// Returns a node that does not yet report rebalancing as finished.
    fn unsettled(&self) -> io::Result<Option<&Target>> {
        let count = self.running().count();
        for (_, node) in self.running() {
            let response = json(node, "/api/cluster")?;
            let is_done = ["moving", "incomplete", "notLevel", "short"];
            let is_done = is_done.iter().all(|what| response["slots"][what] == 0);
            let listed = response["nodes"].as_array().map(Vec::len);
            if !(is_done && response["inStep"] == true && listed == Some(count)) {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Whether a node owns any slots.
    pub(super) fn owns_slots(&self, number: usize) -> io::Result<bool> {
        let node = self.up(number).map(|node| json(node, "/api/cluster"));
        let response = node.transpose()?.unwrap_or_default();
        let mut listed = response["nodes"].as_array().into_iter().flatten();
        let it = listed.find(|node| node["name"] == *self.nodes[number].name);
        Ok(it.is_some_and(|node| node["slots"]["owned"].as_u64() > Some(0)))
    }

    /// The number of nodes, including stopped ones.
    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the running nodes with their indexes.
    pub(in crate::scenarios) fn running(&self) -> impl Iterator<Item = (usize, &Target)> {
        (0..self.count()).filter_map(|number| Some((number, self.up(number)?)))
    }

    /// Returns a node if it is running.
    pub(super) fn up(&self, number: usize) -> Option<&Target> {
        match &self.nodes[number].state {
            ProcessState::Up(target) => Some(target),
            _ => None,
        }
    }

    /// Returns a node's Bolt address, even if it is stopped.
    pub(super) fn address(&self, number: usize) -> Address {
        SocketAddr::from((self.nodes[number].address, BOLT_PORT)).into()
    }

    /// Returns all nodes for the clients of the workload engine.
    pub(in crate::scenarios) fn cluster(&self) -> Cluster {
        Cluster::with_default_ports((0..self.count()).map(|number| self.address(number)))
    }

    /// Returns the index of the Raft leader.
    pub(super) fn leader(&self) -> io::Result<usize> {
        let mut running = self.running();
        let leads = |(_, node): &(usize, &Target)| is_leader(node);
        let leader = running.find(leads).map(|(number, _)| number);
        leader.ok_or_else(|| io::Error::other("no node leads"))
    }

    /// Returns the highest Raft term of any node. Each election starts a new term.
    pub(super) fn term(&self) -> io::Result<u64> {
        let mut running = self.running();
        running
            .try_fold(0, |highest, (_, node)| Ok(highest.max(node.metric("rollcall_raft_term")?)))
    }

    /// Returns the index of the node that owns each service.
    pub(super) fn owners(&self, data_ids: &[String]) -> io::Result<BTreeMap<String, usize>> {
        let owner = |data_id: &String| Ok((data_id.clone(), self.holders(data_id)?[0]));
        data_ids.iter().map(owner).collect()
    }

    /// The same for the services of a fleet.
    pub(super) fn owners_of(&self, fleet: &Fleet) -> io::Result<Vec<usize>> {
        fleet.services().map(|id| Ok(self.holders_of(&id)?[0])).collect()
    }

    /// Returns the indexes of the nodes that store a service: its owner, then its replicas.
    pub(super) fn holders(&self, data_id: &str) -> io::Result<Vec<usize>> {
        self.holders_of(&DataInfoId::new(data_id, "", GROUP))
    }

    fn holders_of(&self, id: &DataInfoId) -> io::Result<Vec<usize>> {
        let path = format!("/api/servers/slot?dataInfoId={}", id.to_string().replace('#', "%23"));
        let response = json(self.first_running()?.1, &path)?;
        let replicas = response["copies"].as_array().into_iter().flatten();
        let holders = std::iter::once(&response["owner"]).chain(replicas);
        let index = |holder: &Json| self.nodes.iter().position(|it| holder["name"] == *it.name);
        let unowned = || io::Error::other(format!("nobody owns {id}: {response}"));
        holders.map(index).collect::<Option<_>>().ok_or_else(unowned)
    }

    fn first_running(&self) -> io::Result<(usize, &Target)> {
        let first = self.running().next();
        first.ok_or_else(|| io::Error::other("no node serves"))
    }
}

/// Whether a node reports that it is the Raft leader.
pub(super) fn is_leader(node: &Target) -> bool {
    node.metric("rollcall_raft_leads").is_ok_and(|leads| leads == 1)
}

fn json(node: &Target, path: &str) -> io::Result<Json> {
    let text = node.get(path)?;
    let unread = |error| io::Error::other(format!("{}{path}: {error}: {text}", node.name));
    serde_json::from_str(&text).map_err(unread)
}
