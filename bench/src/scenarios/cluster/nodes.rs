//! A local test cluster. Each node has its own loopback address and the default ports.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_core::model::names::DataInfoId;
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::harness::clients::{Address, loopback};
use crate::harness::host::CpuLayout;
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::target::{self, Starting, Target};
use crate::harness::wire::GROUP;

/// The `--roles` value for a node with all roles.
pub(in crate::scenarios) const ALL_ROLES: &str = "session,data,meta";
/// The default Bolt port.
const BOLT_PORT: u16 = 9600;
/// The default Nacos gRPC port.
const GRPC_PORT: u16 = 9848;
/// The default port for session server discovery.
const DISCOVERY_PORT: u16 = 9603;
/// The last octet of the first node's address. Clients use the low ones.
const FIRST_OCTET: u8 = 200;
/// The time limit for slot assignment to finish.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(180);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The nodes of a cluster. They are killed on drop.
pub(in crate::scenarios) struct Nodes {
    /// The build used for nodes that start from here on.
    pub(super) kind: Kind,
    layout: CpuLayout,
    nodes: Vec<Node>,
    /// The `--meta` value: the addresses of the Raft members.
    meta: String,
    /// The parent of the nodes' data directories.
    folder: TempDir,
}

struct Node {
    name: String,
    settings: Vec<String>,
    address: Ipv4Addr,
    state: ProcessState,
}

enum ProcessState {
    Stopped,
    Starting(Starting),
    Up(Target),
}

impl Nodes {
    /// Starts one node per entry of `roles` and waits until all slots are balanced.
    pub(super) fn start(roles: &[&str], layout: CpuLayout) -> io::Result<Self> {
        Self::start_as(Kind::Rollcall, roles, layout)
    }

    /// Like [`Self::start`], with the given build.
    pub(in crate::scenarios) fn start_as(
        kind: Kind,
        roles: &[&str],
        layout: CpuLayout,
    ) -> io::Result<Self> {
        let folder = target::data_directory()?;
        let addresses: Vec<_> = (FIRST_OCTET..).take(roles.len()).map(loopback).collect();
        let all = || addresses.iter().zip(roles);
        let meta = all().filter(|(_, roles)| roles.contains("meta"));
        let meta: Vec<_> = meta.map(|(address, _)| address.to_string()).collect();
        let mut nodes = Self {
            kind,
            layout: layout.shared(),
            nodes: Vec::new(),
            meta: meta.join(","),
            folder,
        };
        roles.iter().for_each(|roles| nodes.configure(roles));
        (0..roles.len()).try_for_each(|number| nodes.spawn(number))?;
        nodes.settle()?;
        Ok(nodes)
    }

    /// Adds a node, waits until it is ready and returns its index.
    pub(super) fn add(&mut self, roles: &str) -> io::Result<usize> {
        let number = self.nodes.len();
        self.configure(roles);
        self.spawn(number)?;
        self.all_ready()?;
        Ok(number)
    }

    fn configure(&mut self, roles: &str) {
        let number = u8::try_from(self.nodes.len()).expect("few nodes");
        let (name, address) = (
            format!("node{}", number + 1),
            loopback(FIRST_OCTET + number),
        );
        let data_dir = self.folder.path().join(&name);
        let settings = [
            ("--bind", address.to_string()),
            ("--meta", self.meta.clone()),
            ("--roles", roles.to_owned()),
            ("--node-name", name.clone()),
            ("--data-dir", data_dir.display().to_string()),
            ("--cores", "1".to_owned()),
        ];
        let settings = settings.map(|(flag, value)| format!("{flag}={value}"));
        self.nodes.push(Node {
            settings: settings.into(),
            address,
            state: ProcessState::Stopped,
            name,
        });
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

    /// Whether all running nodes report balanced, fully replicated slots.
    pub(super) fn is_settled(&self) -> io::Result<bool> {
        Ok(self.unsettled()?.is_none())
    }

    /// Returns the session servers from the discovery endpoint of a running node.
    pub(super) fn servers(&self) -> io::Result<Vec<Address>> {
        let mut running = self.running();
        // A node that is shutting down does not respond.
        let response = running.find_map(|(number, _)| {
            let port = SocketAddr::from((self.nodes[number].address, DISCOVERY_PORT));
            target::get(port, "/api/servers/query").ok()
        });
        let addresses = response.unwrap_or_default();
        let addresses = addresses.split(';').filter_map(|it| it.parse().ok());
        Ok(addresses.map(|it: SocketAddr| it.into()).collect())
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
        let start = Instant::now();
        while start.elapsed() < SETTLE_TIMEOUT {
            interrupt::check()?;
            let stored = self.running();
            let stored = stored.map(|(_, node)| node.metric("rollcall_stored_publishers"));
            if stored.sum::<io::Result<u64>>()? == 0 {
                return Ok(());
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::other("publishers outlive their clients"))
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
    pub(super) fn running(&self) -> impl Iterator<Item = (usize, &Target)> {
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

    /// Returns the Bolt addresses of all nodes.
    pub(super) fn addresses(&self) -> Vec<Address> {
        (0..self.count())
            .map(|number| self.address(number))
            .collect()
    }

    /// Returns the Nacos gRPC addresses of all nodes, which must be of the kind `ForNacos`.
    pub(in crate::scenarios) fn grpc_addresses(&self) -> Vec<Address> {
        let address = |node: &Node| SocketAddr::from((node.address, GRPC_PORT)).into();
        self.nodes.iter().map(address).collect()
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
        running.try_fold(0, |highest, (_, node)| {
            Ok(highest.max(node.metric("rollcall_raft_term")?))
        })
    }

    /// Returns the index of the node that owns each service.
    pub(super) fn owners(&self, data_ids: &[String]) -> io::Result<BTreeMap<String, usize>> {
        let (_, node) = self
            .running()
            .next()
            .ok_or_else(|| io::Error::other("no node serves"))?;
        let owner = |data_id: &String| {
            let id = DataInfoId::new(data_id, "", GROUP).to_string();
            let path = format!("/api/servers/slot?dataInfoId={}", id.replace('#', "%23"));
            let response = json(node, &path)?;
            let is_it = |it: &Node| response["owner"]["name"] == *it.name;
            let unowned = || io::Error::other(format!("nobody owns {data_id}: {response}"));
            let number = self.nodes.iter().position(is_it).ok_or_else(unowned)?;
            Ok((data_id.clone(), number))
        };
        data_ids.iter().map(owner).collect()
    }
}

/// Whether a node reports that it is the Raft leader.
pub(super) fn is_leader(node: &Target) -> bool {
    node.metric("rollcall_raft_leads")
        .is_ok_and(|leads| leads == 1)
}

fn json(node: &Target, path: &str) -> io::Result<Json> {
    let text = node.get(path)?;
    let unread = |error| io::Error::other(format!("{}{path}: {error}: {text}", node.name));
    serde_json::from_str(&text).map_err(unread)
}
