//! Slots that move while no provider changes: subscribers get no push, and little data is copied.

use rollcall_tests::cluster_checks::{
    assert_all_receive, services, subscribers, wait_until_settled,
};
use rollcall_tests::{Cluster, Rollcall};

const VALUE_BYTES: usize = 50_000;

fn sent_bytes(nodes: &[Rollcall]) -> u64 {
    let sent = |node: &Rollcall| node.metric("rollcall_link_sent_bytes_total");
    nodes.iter().map(sent).sum()
}

#[test]
fn the_restart_of_a_node_without_clients_pushes_nothing_and_copies_its_data_once() {
    let cluster = Cluster::new().set("session.drain_ms", 0);
    let mut nodes = cluster.start_all();
    let (services, value) = (services(), "v".repeat(VALUE_BYTES));
    let mut publisher = nodes[0].client();
    publisher.publish_all(&services, "publisher", 1, &value);
    let mut subscribers = subscribers(&nodes[..2]);
    assert_all_receive(&mut subscribers, &[&value]);
    let before = sent_bytes(&nodes[..2]);

    nodes[2].stop();
    nodes[2].restart();
    wait_until_settled(&nodes);

    let (sent, held) = (sent_bytes(&nodes) - before, services.len() * VALUE_BYTES);
    assert!(sent <= 2 * held as u64, "{sent} bytes for {held}");
    publisher.publish_all(&services, "publisher", 2, "changed");
    for subscriber in &mut subscribers {
        let lists = subscriber.lists_until(&services, &["changed"]);
        assert_eq!(lists.len(), services.len(), "an unchanged list was pushed");
    }
}
