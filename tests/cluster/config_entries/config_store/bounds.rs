//! The store fits the smallest node.

use super::*;

#[test]
fn the_smallest_budget_limits_the_entries_and_a_full_store_takes_corrections() {
    const BUDGET: u64 = 2 << 20;
    let cluster = Cluster::new();
    let meta_list = |options: Options| options.set("cluster.meta", cluster.peer_addresses[0]);
    let large = Rollcall::with(meta_list(cluster.options(0)));
    let options = cluster.non_meta_options("small").set("node.roles", "session");
    let _small = Rollcall::with(meta_list(options).set("session.published_bytes_max", BUDGET));
    eventually("the limit is that of the small node", || {
        large.metric("rollcall_config_memory_bytes{of=\"limit\"}") == BUDGET / 2
    });
    let text = "x".repeat(500_000);
    set(&large, "a", &text);
    set(&large, "b", &text);

    let refused = try_set(&large, "c", &text[..20_000]);

    assert!(refused.body.contains("memory budget"), "{refused:?}");
    assert_eq!(large.metric("rollcall_config_writes_total{result=\"refused\"}"), 1);
    assert!(large.metric("rollcall_published_bytes{of=\"held\"}") > 900_000);
    set(&large, "a", &"y".repeat(520_000));
}
