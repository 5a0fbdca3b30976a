//! A cluster of three real processes. Each has its own address in 127.0.0.0/8 for peer links, or
//! its own network namespace.

use std::net::{Ipv4Addr, SocketAddr};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use tempfile::TempDir;

use crate::network::{Host, Network};
use crate::program::{Options, Rollcall, free_port};

/// The peer port of a node that has its own host.
const PEER_PORT: u16 = 9614;
/// A small slot table settles in seconds, even in an unoptimized build.
const FEW_SLOTS: u16 = 64;
const SECRET: &str = "correct-horse-battery-staple";

/// The peer addresses, shared secret and settings of a three-node cluster.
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
    /// Prepares a cluster on loopback addresses without starting any node.
    pub fn new() -> Self {
        let links = (2..5).map(|last| free_port(Ipv4Addr::new(127, 0, 0, last)));
        Self::at(links.collect(), Vec::new())
    }

    /// Prepares a cluster in which each node has its own host.
    pub fn on(network: &Network) -> Self {
        let hosts = network.hosts.iter();
        let links = hosts.map(|host| SocketAddr::from((host.ip, PEER_PORT)));
        Self::at(links.collect(), network.hosts.clone())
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
        std::fs::write(&file, text).expect("a folder of ours");
        let only_ours = std::fs::Permissions::from_mode(0o600);
        std::fs::set_permissions(&file, only_ours).expect("a file of ours");
        file
    }

    /// Sets a configuration key on all nodes.
    #[must_use]
    pub fn set(mut self, key: &'static str, value: impl ToString) -> Self {
        self.settings.push((key, value.to_string()));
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
        let list: Vec<_> = self
            .peer_addresses
            .iter()
            .map(ToString::to_string)
            .collect();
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
            .set(
                "cluster.secret_file",
                self.folder.path().join(SECRET).display(),
            )
            .set("node.name", format!("n{index}"))
    }

    /// The options of a session and data node that is not in the meta list.
    pub fn non_meta_options(&self, name: &str) -> Options {
        self.options(0)
            .set("node.roles", "session,data")
            .set("node.name", name)
            .set("cluster.listen", free_port(Ipv4Addr::new(127, 0, 0, 5)))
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

    /// Starts all three nodes concurrently.
    pub fn start_all(&self) -> Vec<Rollcall> {
        start_concurrently((0..3).map(|index| move || self.start(index)))
    }

    /// Starts all three nodes concurrently, with their Nacos ports enabled.
    pub fn start_all_with_nacos(&self) -> Vec<Rollcall> {
        let start = |index| Rollcall::on(self.options(index).with_nacos(), &self.data_dir(index));
        start_concurrently((0..3).map(|index| move || start(index)))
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
        start_concurrently(
            metas
                .chain(guests)
                .map(|options| move || Rollcall::with(options)),
        )
    }
}

fn start_concurrently<S: FnOnce() -> Rollcall + Send>(
    starts: impl Iterator<Item = S>,
) -> Vec<Rollcall> {
    std::thread::scope(|scope| {
        let starting: Vec<_> = starts.map(|start| scope.spawn(start)).collect();
        let started = starting.into_iter().map(|node| node.join());
        started.map(|node| node.expect("it starts")).collect()
    })
}
