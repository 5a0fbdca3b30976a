//! A meta node whose disk is full or frozen reports it, keeps serving, and resumes Raft by itself.

use std::cell::Cell;

use rollcall_tests::cluster::{form, leader};
use rollcall_tests::cluster_checks::{
    assert_all_receive, publisher, subscribers, wait_until_settled,
};
use rollcall_tests::preload::FaultyDisk;
use rollcall_tests::{Cluster, Options, Rollcall, eventually, http};
use serde_json::{Value as Json, json};

use crate::disk::SimDisk;

const STOPPED: &str = "Raft stopped on this node; it resumes by itself when the disk works again";
const RESUMED: &str = "Raft resumed on this node";

fn view(node: &Rollcall) -> Json {
    http::get(node.addresses.session, "/api/cluster").json()
}

fn is_broken(node: &Rollcall) -> bool {
    node.metric("rollcall_raft_broken") == 1
}

fn leads(node: &Rollcall) -> bool {
    node.metric("rollcall_raft_leads") == 1
}

/// Writes admin values under new keys, each too large for a file's last page.
#[derive(Default)]
struct Writer {
    last: Cell<u64>,
    last_confirmed: Cell<u64>,
}

impl Writer {
    /// Returns whether the write was confirmed.
    fn write(&self, node: &Rollcall) -> bool {
        self.last.set(self.last.get() + 1);
        let body = json!({
            "dataId": format!("key-{}", self.last.get()), "group": "g", "instanceId": "i", "version": 1, "data": "x".repeat(20_000),
        });
        let reply = http::post(node.addresses.meta, "/persistentData/put", &body.to_string());
        let is_confirmed = reply.status == 200 && reply.json()["success"] == true;
        if is_confirmed {
            self.last_confirmed.set(self.last.get());
        }
        is_confirmed
    }

    fn write_until_broken(&self, through: &Rollcall, victim: &Rollcall) {
        eventually("Raft stops", || {
            self.write(through);
            is_broken(victim)
        });
    }

    fn has_last_confirmed(&self, node: &Rollcall) -> bool {
        let key = self.last_confirmed.get();
        let path = format!("/persistentData/query?dataInfoId=key-{key}%23%40%23i%23%40%23g");
        http::get(node.addresses.meta, &path).json()["data"]["data"].is_string()
    }
}

fn assert_reports(node: &Rollcall, cause: &str) {
    eventually("the node reports the cause and the remedy", || {
        let troubles = view(node)["troubles"].to_string();
        let parts = ["Raft log", cause, "resumes by itself"];
        parts.iter().all(|part| troubles.contains(part))
    });
    assert!(!leads(node));
}

fn assert_resumes(node: &Rollcall) {
    eventually("Raft resumes", || !is_broken(node) && !node.logged(RESUMED).is_empty());
    let lines = [STOPPED, RESUMED].map(|message| node.logged(message).len());
    assert_eq!(lines, [1, 1]);
}

/// Kills another node, so that a change needs the vote of the one that has resumed.
fn assert_votes_again(nodes: &mut [Rollcall], resumed: usize, writer: &Writer) {
    nodes[(resumed + 1) % 3].kill_now();
    eventually("a change is committed", || writer.write(&nodes[resumed]));
}

/// Fills the disk of the node at this distance from the leader.
fn fill_and_free(distance: usize) {
    let disks = [(); 3].map(|()| SimDisk::with_bytes(32 << 20));
    let (cluster, writer) = (Cluster::new(), Writer::default());
    let mut nodes =
        form(0..3, |index| Rollcall::on(cluster.options(index), &disks[index].data_dir()));
    let full = (leader(&nodes) + distance) % 3;
    let other = (full + 1) % 3;

    disks[full].fill();
    writer.write_until_broken(&nodes[other], &nodes[full]);

    assert_reports(&nodes[full], "No space left");
    eventually("the others commit", || writer.write(&nodes[other]));
    // A node that joins changes the slot table.
    nodes.push(Rollcall::with(cluster.non_meta_options("guest")));
    wait_until_settled(&nodes);
    let _publisher = publisher(&nodes[full], "here");
    assert_all_receive(&mut subscribers(&nodes), &["here"]);

    disks[full].make_room();

    assert_resumes(&nodes[full]);
    assert!(writer.has_last_confirmed(&nodes[full]));
    assert_votes_again(&mut nodes, full, &writer);
}

#[test]
fn a_follower_with_a_full_disk_keeps_serving_and_resumes() {
    fill_and_free(1);
}

#[test]
fn a_leader_with_a_full_disk_is_replaced_keeps_serving_and_resumes() {
    fill_and_free(0);
}

#[test]
fn the_only_meta_node_refuses_changes_on_a_full_disk_and_resumes() {
    let disk = SimDisk::with_bytes(32 << 20);
    let (mut cluster, writer) = (Cluster::new(), Writer::default());
    cluster.peer_addresses.truncate(1);
    let mut node = Rollcall::on(cluster.options(0), &disk.data_dir());
    assert!(writer.write(&node));

    disk.fill();
    writer.write_until_broken(&node, &node);
    assert_reports(&node, "No space left");
    assert!(!writer.write(&node));
    disk.make_room();

    assert_resumes(&node);
    assert!(writer.has_last_confirmed(&node));
    eventually("a change is committed", || writer.write(&node));
    node.kill_now();
    node.restart();
    assert!(writer.has_last_confirmed(&node));
}

#[test]
fn the_saved_admin_settings_catch_up_without_another_change() {
    let disk = SimDisk::with_bytes(32 << 20);
    let (mut cluster, writer) = (Cluster::new(), Writer::default());
    cluster.peer_addresses.truncate(1);
    let meta = cluster.start(0);
    let mut guest = Rollcall::on(cluster.non_meta_options("guest"), &disk.data_dir());
    let has_logged = |text: &str| guest.log().iter().any(|line| line.contains(text));

    disk.fill();
    eventually("the settings cannot be saved", || {
        writer.write(&meta);
        has_logged("cannot save the operator settings")
    });
    eventually("the node has the last change", || writer.has_last_confirmed(&guest));
    disk.make_room();

    eventually("the settings are saved", || has_logged("saved the operator settings"));
    guest.kill_now();
    let alone = Rollcall::on(Options::cores(1), &disk.data_dir());
    assert!(writer.has_last_confirmed(&alone));
}

/// Options with which a node's disk is frozen while `flag` exists.
#[test]
fn a_leader_with_a_frozen_disk_is_replaced_and_resumes() {
    let disks = [(); 3].map(|()| FaultyDisk::build());
    let (cluster, writer) = (Cluster::new(), Writer::default());
    let mut nodes = cluster.start_all_with(|index, options| disks[index].attach(options));
    let frozen = leader(&nodes);
    let other = (frozen + 1) % 3;

    disks[frozen].freeze();
    writer.write_until_broken(&nodes[other], &nodes[frozen]);

    assert_reports(&nodes[frozen], "has not responded");
    eventually("the others commit", || writer.write(&nodes[other]));
    let _publisher = publisher(&nodes[frozen], "here");
    assert_all_receive(&mut subscribers(&nodes), &["here"]);

    disks[frozen].thaw();

    assert_resumes(&nodes[frozen]);
    assert_votes_again(&mut nodes, frozen, &writer);
}
