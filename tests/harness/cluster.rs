//! A cluster of real processes. Each has its own address in 127.0.0.0/8 for peer links, or
//! its own network namespace.
//!
//! A cluster is returned once it has formed: the leader is elected, the links are up and the slots are settled.

use std::net::SocketAddr;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::addresses::{free_port, own_ip};
use crate::cluster_checks::wait_until_settled;
use crate::network::{Host, Network};
use crate::program::{Options, Rollcall, freeze};
use crate::{eventually, wait_for};

/// The peer port of a node that has its own host.
const PEER_PORT: u16 = 9614;
/// A small slot table settles in seconds, even in an unoptimized build.
const FEW_SLOTS: u16 = 64;
/// Timers that must not expire just because the host is busy. A test about one of them sets it.
const LONG_TIMERS: [&str; 1] = ["session.idle_close_ms"];
/// The secret that the nodes share.
pub const SECRET: &str = "correct-horse-battery-staple";

/// The peer addresses, shared secret and settings of a cluster.
#[derive(Debug)]
pub struct Cluster {
    /// The peer addresses of the meta nodes.
    pub peer_addresses: Vec<SocketAddr>,
    /// The hosts of the meta nodes. Empty if they all run on the local host.
    hosts: Vec<Host>,
    settings: Vec<(&'static str, String)>,
    slots: u16,
    never_pushes_unwritten: bool,
    folder: TempDir,
}

impl Default for Cluster {
    fn default() -> Self {
        Self::new()
    }
}

impl Cluster {
    /// Prepares a cluster of three nodes on loopback addresses without starting any.
    pub fn new() -> Self {
        Self::of(3)
    }

    /// Like [`Self::new`], with this many meta nodes.
    pub fn of(meta_nodes: u8) -> Self {
        let links = (2..2 + meta_nodes).map(|last| free_port(own_ip(last)));
        Self {
            settings: LONG_TIMERS.map(|key| (key, "600000".to_owned())).into(),
            ..Self::at(links.collect(), Vec::new())
        }
    }

    /// Prepares a cluster in which each node has its own host. It has the default timers, which detect network faults.
    pub fn on(network: &Network) -> Self {
        Self::on_hosts(&network.hosts)
    }

    /// Like [`Self::on`], for a network whose other hosts run clients.
    pub fn on_hosts(hosts: &[Host]) -> Self {
        let links = hosts.iter().map(|host| SocketAddr::from((host.ip, PEER_PORT)));
        Self::at(links.collect(), hosts.to_vec())
    }

    fn at(peer_addresses: Vec<SocketAddr>, hosts: Vec<Host>) -> Self {
        crate::cpu::claim();
        let cluster = Self {
            peer_addresses,
            hosts,
            settings: Vec::new(),
            slots: FEW_SLOTS,
            never_pushes_unwritten: false,
            folder: tempfile::tempdir().expect("a temporary folder"),
        };
        cluster.secret(SECRET);
        cluster
    }

    /// Writes a secret to a private file and returns the path.
    pub fn secret(&self, text: &str) -> PathBuf {
        let file = self.folder.path().join(text);
        std::fs::write(&file, text).expect("a writable folder");
        let only_ours = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(&file, only_ours).expect("a writable file");
        file
    }

    /// Sets a configuration key on all nodes.
    #[must_use]
    pub fn set(mut self, key: &'static str, value: impl ToString) -> Self {
        self.settings.push((key, value.to_string()));
        self
    }

    /// Uses the server's default timers instead of long ones.
    #[must_use]
    pub fn default_timers(mut self) -> Self {
        self.settings.retain(|(key, _)| !LONG_TIMERS.contains(key));
        self
    }

    /// Applies [`Options::never_pushing_unwritten`] to all nodes.
    #[must_use]
    pub fn never_pushing_unwritten(mut self) -> Self {
        self.never_pushes_unwritten = true;
        self
    }

    /// Uses the production slot count. Required if the nodes have several cores.
    #[must_use]
    pub fn full_size(mut self) -> Self {
        self.slots = rollcall_core::limits::SLOTS;
        self
    }

    /// The options of meta node `index`.
    pub fn options(&self, index: usize) -> Options {
        let list: Vec<_> = self.peer_addresses.iter().map(ToString::to_string).collect();
        let options = match self.hosts.get(index) {
            Some(host) => Options::cores(1).on_host(host),
            None => Options::cores(1),
        };
        let options = match self.never_pushes_unwritten {
            true => options.never_pushing_unwritten(),
            false => options,
        };
        // Raw clients do not reconnect when a node sheds them.
        let options = options.set("session.balance_after_ms", 0);
        let settings = self.settings.iter();
        settings
            .fold(options, |options, (key, value)| options.set(key, value))
            .variable("ROLLCALL_TEST_SLOTS", self.slots)
            .set("cluster.name", "prod")
            .set("cluster.meta", list.join(","))
            .set("cluster.listen", self.peer_addresses[index])
            .set("cluster.secret_file", self.folder.path().join(SECRET).display())
            .set("node.name", format!("n{index}"))
    }

    /// The options of a session and data node that is not in the meta list.
    pub fn non_meta_options(&self, name: &str) -> Options {
        self.options(0)
            .set("node.roles", "session,data")
            .set("node.name", name)
            .set("cluster.listen", free_port(own_ip(5)))
    }

    /// Like [`Self::non_meta_options`], for a node that has its own host.
    pub fn non_meta_options_on(&self, name: &str, host: &Host) -> Options {
        let peer_address = SocketAddr::from((host.ip, PEER_PORT));
        self.non_meta_options(name).on_host(host).set("cluster.listen", peer_address)
    }

    /// The data directory of node `index`.
    pub fn data_dir(&self, index: usize) -> PathBuf {
        self.folder.path().join(format!("data-{index}"))
    }

    /// Starts node `index`.
    pub fn start(&self, index: usize) -> Rollcall {
        let data_dir = self.data_dir(index);
        Rollcall::on(self.options(index), &data_dir)
    }

    /// Starts all meta nodes and waits until the cluster has formed.
    pub fn start_all(&self) -> Vec<Rollcall> {
        self.start_all_with(|_, options| options)
    }

    /// Like [`Self::start_all`], with the Nacos ports enabled.
    pub fn start_all_with_nacos(&self) -> Vec<Rollcall> {
        self.start_all_with(|_, options| options.with_nacos())
    }

    /// Like [`Self::start_all`]. `adjust` gets the index and the options of each node.
    pub fn start_all_with(&self, adjust: impl Fn(usize, Options) -> Options) -> Vec<Rollcall> {
        let nodes = self.start_unsettled(adjust);
        wait_until_formed(&nodes);
        nodes
    }

    /// Starts all meta nodes and returns as soon as each is ready, for tests about the start itself.
    pub fn start_unsettled(&self, adjust: impl Fn(usize, Options) -> Options) -> Vec<Rollcall> {
        let indexes = 0..self.peer_addresses.len();
        let options = indexes.map(|index| (index, adjust(index, self.options(index))));
        concurrently(options, |(index, options)| Rollcall::on(options, &self.data_dir(index)))
    }

    /// Starts single-role nodes: three meta nodes, then `data` data nodes and `sessions` session
    /// nodes.
    pub fn start_single_role_nodes(&self, data: usize, sessions: usize) -> Vec<Rollcall> {
        let metas = (0..3).map(|index| self.options(index).set("node.roles", "meta"));
        let guests = [("data", data), ("session", sessions)];
        let guests = guests.into_iter().flat_map(|(role, count)| {
            let guest = move |number| self.non_meta_options(&format!("{role}-{number}"));
            (0..count).map(move |number| guest(number).set("node.roles", role))
        });
        form(metas.chain(guests), Rollcall::with)
    }
}

/// Starts one node for each item, concurrently, and waits until they have formed a cluster.
pub fn form<T: Send>(
    items: impl IntoIterator<Item = T>,
    start: impl Fn(T) -> Rollcall + Sync,
) -> Vec<Rollcall> {
    let nodes = concurrently(items, start);
    wait_until_formed(&nodes);
    nodes
}

/// Kills nodes without waiting for their journals. They are frozen first, so that none reacts to the death of another.
pub fn kill_together<'a>(nodes: impl IntoIterator<Item = &'a mut Rollcall>) {
    let nodes = Vec::from_iter(nodes);
    nodes.iter().for_each(|node| freeze(node.pid()));
    nodes.into_iter().for_each(Rollcall::kill_now);
}

/// Restarts stopped nodes concurrently, because none becomes ready without a majority. Does not wait for the slots.
pub fn restart_all<'a>(nodes: impl IntoIterator<Item = &'a mut Rollcall>) {
    concurrently(nodes, Rollcall::restart);
}

/// Waits until one of these nodes is the Raft leader, and returns its index.
#[track_caller]
pub fn leader(nodes: &[Rollcall]) -> usize {
    let leads =
        |node: &Rollcall| node.options.has_role("meta") && node.metric("rollcall_raft_leads") == 1;
    wait_for("a node leads", || nodes.iter().position(leads))
}

fn wait_until_formed(nodes: &[Rollcall]) {
    let metas = || nodes.iter().filter(|node| node.options.has_role("meta"));
    for node in metas() {
        eventually("a leader is elected and every meta node votes", || {
            let status = node.get_as_operator("/api/cluster");
            let voters = status["raft"]["voters"].as_array().map(Vec::len);
            !status["leader"].is_null() && voters == Some(metas().count())
        });
    }
    for node in nodes {
        eventually("every node has a link to every meta node", || {
            metas().all(|meta| meta.pid() == node.pid() || has_link(node, meta))
        });
    }
    wait_until_settled(nodes);
}

fn has_link(from: &Rollcall, to: &Rollcall) -> bool {
    let status = from.get_as_operator("/api/links");
    let mut links = status["links"].as_array().into_iter().flatten();
    links.any(|link| link["direction"] == "out" && link["peer"]["name"] == to.options.name())
}

/// Calls `start` for each item on a thread of its own, and returns the results in order.
pub fn concurrently<T: Send, R: Send>(
    items: impl IntoIterator<Item = T>,
    start: impl Fn(T) -> R + Sync,
) -> Vec<R> {
    std::thread::scope(|scope| {
        let starting: Vec<_> = items.into_iter().map(|item| scope.spawn(|| start(item))).collect();
        let started = starting.into_iter().map(|node| node.join());
        started.map(|node| node.expect("no thread panics")).collect()
    })
}
