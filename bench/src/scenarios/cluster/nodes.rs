//! Nodes of one cluster on this machine, each on an address of its own with the ports that a node has by default.

use std::collections::BTreeMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::thread;
use std::time::{Duration, Instant};

use rollcall_core::model::names::DataInfoId;
use serde_json::Value as Json;
use tempfile::TempDir;

use crate::harness::clients::{Address, loopback};
use crate::harness::host::Seats;
use crate::harness::interrupt;
use crate::harness::kind::Kind;
use crate::harness::target::{self, Starting, Target};
use crate::harness::wire::GROUP;

/// What a node does that does everything.
pub(super) const ALL_ROLES: &str = "session,data,meta";
/// Where clients connect.
const BOLT_PORT: u16 = 9600;
/// Where they ask for the servers.
const DISCOVERY_PORT: u16 = 9603;
/// The last part of the first node's address: the low ones are those of clients.
const FIRST: u8 = 200;
/// How long nodes may take to have their slots.
const SETTLE_MAX: Duration = Duration::from_secs(180);
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// The nodes; they end with this value.
pub(super) struct Nodes {
    /// Which build those are that are executed from here on.
    pub(super) kind: Kind,
    seats: Seats,
    nodes: Vec<Node>,
    /// The addresses of those that take part in Raft, as each is told them.
    meta: String,
    /// What they keep on disk.
    folder: TempDir,
}

struct Node {
    name: String,
    settings: Vec<String>,
    address: Ipv4Addr,
    life: Life,
}

enum Life {
    Ended,
    Starting(Starting),
    Up(Target),
}

impl Nodes {
    /// Starts one node for each of these roles, and waits until every slot is where it shall be.
    pub(super) fn start(roles: &[&str], seats: Seats) -> io::Result<Self> {
        Self::start_as(Kind::Rollcall, roles, seats)
    }

    /// The same with nodes of this build.
    pub(super) fn start_as(kind: Kind, roles: &[&str], seats: Seats) -> io::Result<Self> {
        let folder = target::data_directory()?;
        let addresses: Vec<_> = (FIRST..).take(roles.len()).map(loopback).collect();
        let all = || addresses.iter().zip(roles);
        let meta = all().filter(|(_, roles)| roles.contains("meta"));
        let meta: Vec<_> = meta.map(|(address, _)| address.to_string()).collect();
        let mut nodes = Self {
            kind,
            seats: seats.shared(),
            nodes: Vec::new(),
            meta: meta.join(","),
            folder,
        };
        roles.iter().for_each(|roles| nodes.list(roles));
        (0..roles.len()).try_for_each(|number| nodes.execute(number))?;
        nodes.settle()?;
        Ok(nodes)
    }

    /// Has one more join, and waits until it serves; gives its number.
    pub(super) fn add(&mut self, roles: &str) -> io::Result<usize> {
        let number = self.nodes.len();
        self.list(roles);
        self.execute(number)?;
        self.all_ready()?;
        Ok(number)
    }

    fn list(&mut self, roles: &str) {
        let number = u8::try_from(self.nodes.len()).expect("few nodes");
        let (name, address) = (format!("node{}", number + 1), loopback(FIRST + number));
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
            life: Life::Ended,
            name,
        });
    }

    /// Starts an ended node on what it left behind, and does not wait for it.
    pub(super) fn execute(&mut self, number: usize) -> io::Result<()> {
        let node = &mut self.nodes[number];
        let address = SocketAddr::from((node.address, BOLT_PORT)).into();
        let starting = Target::launch(self.kind, &node.name, address, &node.settings, self.seats)?;
        node.life = Life::Starting(starting);
        Ok(())
    }

    /// Kills nodes at once, without a word.
    pub(super) fn kill(&mut self, numbers: &[usize]) {
        let up = numbers.iter().filter_map(|&number| self.up(number));
        up.for_each(Target::kill);
        for &number in numbers {
            self.nodes[number].life = Life::Ended;
        }
    }

    /// Has a node hand over its clients and end.
    pub(super) fn terminate(&self, number: usize) {
        if let Some(node) = self.up(number) {
            node.terminate();
        }
    }

    /// Whether a node's process is gone.
    pub(super) fn has_ended(number: usize) -> impl Fn(&Self) -> io::Result<bool> {
        move |nodes| {
            let resident = nodes.up(number).and_then(Target::resident_kib);
            Ok(resident.is_none_or(|kib| kib == 0))
        }
    }

    /// Whether all serve and every slot is where it shall be.
    pub(super) fn is_settled(&self) -> io::Result<bool> {
        Ok(self.unsettled()?.is_none())
    }

    /// The session servers as a client is told of them that asks a node which serves.
    pub(super) fn servers(&self) -> io::Result<Vec<Address>> {
        let mut running = self.running();
        // One that is about to end answers no more.
        let told = running.find_map(|(number, _)| {
            let port = SocketAddr::from((self.nodes[number].address, DISCOVERY_PORT));
            target::get(port, "/api/servers/query").ok()
        });
        let addresses = told.unwrap_or_default();
        let addresses = addresses.split(';').filter_map(|it| it.parse().ok());
        Ok(addresses.map(|it: SocketAddr| it.into()).collect())
    }

    /// Waits until all that were executed serve.
    pub(super) fn all_ready(&mut self) -> io::Result<()> {
        for node in &mut self.nodes {
            node.life = match std::mem::replace(&mut node.life, Life::Ended) {
                Life::Starting(starting) => Life::Up(starting.ready()?),
                other => other,
            };
        }
        Ok(())
    }

    /// Waits until all that were executed serve and every slot is where it shall be; says how long that took.
    pub(super) fn settle(&mut self) -> io::Result<Duration> {
        let start = Instant::now();
        self.all_ready()?;
        while let Some(node) = self.unsettled()? {
            interrupt::check()?;
            if start.elapsed() > SETTLE_MAX {
                let told = node.get("/api/cluster")?;
                let name = &node.name;
                return Err(io::Error::other(format!(
                    "{name} has not its slots after {SETTLE_MAX:?}: {told}"
                )));
            }
            thread::sleep(LOOK_EVERY);
        }
        Ok(start.elapsed())
    }

    /// Waits until nobody publishes any more: what clients leave behind must not hold up those of the next step.
    pub(super) fn empty(&self) -> io::Result<()> {
        let start = Instant::now();
        while start.elapsed() < SETTLE_MAX {
            interrupt::check()?;
            let stored = self.running();
            let stored = stored.map(|(_, node)| node.metric("rollcall_stored_publishers"));
            if stored.sum::<io::Result<u64>>()? == 0 {
                return Ok(());
            }
            thread::sleep(LOOK_EVERY);
        }
        Err(io::Error::other("publishers outlive their clients"))
    }

    /// One that does not know yet that nothing is left to move.
    fn unsettled(&self) -> io::Result<Option<&Target>> {
        let count = self.running().count();
        for (_, node) in self.running() {
            let told = json(node, "/api/cluster")?;
            let rests = ["moving", "incomplete", "notLevel", "short"];
            let rests = rests.iter().all(|what| told["slots"][what] == 0);
            let listed = told["nodes"].as_array().map(Vec::len);
            if !(rests && told["inStep"] == true && listed == Some(count)) {
                return Ok(Some(node));
            }
        }
        Ok(None)
    }

    /// Whether a node has got slots.
    pub(super) fn owns_some(&self, number: usize) -> io::Result<bool> {
        let node = self.up(number).map(|node| json(node, "/api/cluster"));
        let told = node.transpose()?.unwrap_or_default();
        let mut listed = told["nodes"].as_array().into_iter().flatten();
        let it = listed.find(|node| node["name"] == *self.nodes[number].name);
        Ok(it.is_some_and(|node| node["slots"]["owned"].as_u64() > Some(0)))
    }

    /// How many there are, also those that have ended.
    pub(super) fn count(&self) -> usize {
        self.nodes.len()
    }

    /// Those that serve, with their numbers.
    pub(super) fn running(&self) -> impl Iterator<Item = (usize, &Target)> {
        (0..self.count()).filter_map(|number| Some((number, self.up(number)?)))
    }

    /// One that serves.
    pub(super) fn up(&self, number: usize) -> Option<&Target> {
        match &self.nodes[number].life {
            Life::Up(target) => Some(target),
            _ => None,
        }
    }

    /// Where clients of a node connect, also while it is away.
    pub(super) fn address(&self, number: usize) -> Address {
        SocketAddr::from((self.nodes[number].address, BOLT_PORT)).into()
    }

    /// The same of all nodes.
    pub(super) fn addresses(&self) -> Vec<Address> {
        (0..self.count())
            .map(|number| self.address(number))
            .collect()
    }

    /// The node that leads the others of the list.
    pub(super) fn leader(&self) -> io::Result<usize> {
        let mut running = self.running();
        let leads = |(_, node): &(usize, &Target)| leads(node);
        let leader = running.find(leads).map(|(number, _)| number);
        leader.ok_or_else(|| io::Error::other("no node leads"))
    }

    /// The highest term of Raft that a node knows: each election begins a new one.
    pub(super) fn term(&self) -> io::Result<u64> {
        let mut running = self.running();
        running.try_fold(0, |highest, (_, node)| {
            Ok(highest.max(node.metric("rollcall_raft_term")?))
        })
    }

    /// Which node owns each of these services.
    pub(super) fn owners(&self, data_ids: &[String]) -> io::Result<BTreeMap<String, usize>> {
        let (_, node) = self
            .running()
            .next()
            .ok_or_else(|| io::Error::other("no node serves"))?;
        let owner = |data_id: &String| {
            let id = DataInfoId::new(data_id, "", GROUP).to_string();
            let path = format!("/api/servers/slot?dataInfoId={}", id.replace('#', "%23"));
            let told = json(node, &path)?;
            let is_it = |it: &Node| told["owner"]["name"] == *it.name;
            let unowned = || io::Error::other(format!("nobody owns {data_id}: {told}"));
            let number = self.nodes.iter().position(is_it).ok_or_else(unowned)?;
            Ok((data_id.clone(), number))
        };
        data_ids.iter().map(owner).collect()
    }
}

/// Whether a node says that it leads.
pub(super) fn leads(node: &Target) -> bool {
    node.metric("rollcall_raft_leads")
        .is_ok_and(|leads| leads == 1)
}

fn json(node: &Target, path: &str) -> io::Result<Json> {
    let text = node.get(path)?;
    let unread = |error| io::Error::other(format!("{}{path}: {error}: {text}", node.name));
    serde_json::from_str(&text).map_err(unread)
}
