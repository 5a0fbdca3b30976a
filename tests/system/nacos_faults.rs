//! Applications with the Nacos Java SDKs keep correct lists while nodes are killed, are cut off and lose power.
//!
//! The simulator has only models of the SDKs. This test has their real threads, caches and retries.

mod applications;

use std::fs;
use std::path::Path;
use std::time::Duration;

use rollcall_tests::cluster::{leader, restart_all};
use rollcall_tests::cluster_checks::wait_until_settled;
use rollcall_tests::program::freeze;
use rollcall_tests::{Cluster, Network, Rollcall, eventually, http};
use tempfile::NamedTempFile;

use applications::{Applications, SDKS};

const CORES: usize = 2;
const FIRST_BOOT_ID: &str = "11111111-1111-1111-1111-111111111111\n";
const SECOND_BOOT_ID: &str = "22222222-2222-2222-2222-222222222222\n";
const SECOND_BOOT_ID_BYTES: [u8; 16] = [0x22; 16];
/// The longest time for which publishers stay listed without their client: that of a restart.
const GRACE_PERIOD_MAX: Duration = Duration::from_secs(40);

/// A three-node cluster on a virtual network.
struct Site {
    nodes: Vec<Rollcall>,
    network: Network,
    boot_id_file: NamedTempFile,
    _cluster: Cluster,
}

impl Site {
    fn start() -> Self {
        let boot_id_file = NamedTempFile::new().expect("a temporary file");
        fs::write(&boot_id_file, FIRST_BOOT_ID).expect("a writable file");
        let mut network = Network::of(3);
        for host in &mut network.hosts {
            host.boot_id_file = Some(boot_id_file.path().to_owned());
        }
        let cluster = Cluster::on(&network).full_size().never_pushing_unwritten();
        let nodes = cluster.start_all_with(|index, options| {
            let ip = network.hosts[index].ip;
            options
                .with_cores(CORES)
                .set("nacos.http", format!("{ip}:8848"))
                .set("nacos.grpc", format!("{ip}:9848"))
        });
        Self { nodes, network, boot_id_file, _cluster: cluster }
    }

    /// Only a gRPC client has enough instances to make its node the one with the most publishers.
    fn node_with_grpc_client(&self) -> usize {
        let indexes = 0..self.nodes.len();
        let busiest = indexes.max_by_key(|&index| self.nodes[index].metric("rollcall_publishers"));
        busiest.expect("a node")
    }

    fn wait_until_removed(&self, index: usize) {
        let witness = &self.nodes[peers_of(index)[0]];
        eventually("the cluster removes a node", || {
            let status = http::get(witness.addresses.session, "/api/cluster").json();
            status["nodes"].as_array().is_some_and(|members| members.len() < self.nodes.len())
        });
    }

    /// Clients still reach the node.
    fn cut_from_peers_briefly(&self, index: usize) {
        for peer in peers_of(index) {
            self.network.cut(index, peer);
            self.network.cut(peer, index);
        }
        self.wait_until_removed(index);
        self.network.plug(index);
    }

    fn unplug_briefly(&self, index: usize) {
        self.network.unplug(index);
        self.wait_until_removed(index);
        self.network.plug(index);
    }

    fn cycle_power(&mut self) {
        // Frozen nodes cannot react to the death of the first one.
        self.nodes.iter().for_each(|node| freeze(node.pid()));
        self.nodes.iter_mut().for_each(Rollcall::kill_now);
        fs::write(&self.boot_id_file, SECOND_BOOT_ID).expect("a writable file");
        restart_all(&mut self.nodes);
        for node in &self.nodes {
            eventually("the journal records the reboot", || {
                has_second_boot_id(&node.data_dir().join("journal"))
            });
        }
    }
}

fn has_second_boot_id(path: &Path) -> bool {
    if let Ok(entries) = fs::read_dir(path) {
        return entries.flatten().any(|it| has_second_boot_id(&it.path()));
    }
    let bytes = fs::read(path).unwrap_or_default();
    bytes.windows(SECOND_BOOT_ID_BYTES.len()).any(|it| it == SECOND_BOOT_ID_BYTES)
}

fn peers_of(index: usize) -> [usize; 2] {
    [(index + 1) % 3, (index + 2) % 3]
}

fn change_while_a_node_is_dead(site: &mut Site, applications: &mut Applications, victim: usize) {
    site.nodes[victim].kill_now();
    site.wait_until_removed(victim);
    let survivors = peers_of(victim).map(|peer| &site.nodes[peer]);
    applications.change_after(&format!("the kill of n{victim}"), survivors);
    site.nodes[victim].restart();
    wait_until_settled(&site.nodes);
}

#[test]
fn java_applications_keep_correct_lists_through_kills_cuts_and_a_power_loss() {
    // This builds the drivers, which is impossible from inside the virtual network.
    SDKS[0].command();
    let mut site = Site::start();
    let mut applications = Applications::start(&site.nodes);

    let victim = site.node_with_grpc_client();
    change_while_a_node_is_dead(&mut site, &mut applications, victim);

    site.cut_from_peers_briefly(leader(&site.nodes));
    wait_until_settled(&site.nodes);
    applications.change_after("a cut between the leader and its peers", &site.nodes);

    site.unplug_briefly(site.node_with_grpc_client());
    wait_until_settled(&site.nodes);
    applications.change_after("a cut of all links of a node", &site.nodes);

    site.cycle_power();
    applications.change_after("the power loss", &site.nodes);
    wait_until_settled(&site.nodes);

    let victim = leader(&site.nodes);
    change_while_a_node_is_dead(&mut site, &mut applications, victim);

    // The end of a grace period must not remove an instance that has been registered again.
    applications.check_for(GRACE_PERIOD_MAX);
    applications.change_after("the grace periods", &site.nodes);
}
