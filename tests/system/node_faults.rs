//! One of three nodes at a time is killed, frozen or stopped, and sometimes all are killed at once,
//! while third-party clients publish and subscribe. No subscriber ever receives a shorter or older
//! list.

use std::time::{Duration, Instant};

use rollcall_tests::program::{freeze, signal};
use rollcall_tests::workload::{Workload, WorkloadOptions};
use rollcall_tests::{ClientKind, Cluster, Random, Rollcall};

use rollcall_tests::cluster_checks::wait_until_settled;

const SERVICES: usize = 60;
const PROCESSES: usize = 2;
/// The default number of faults. Set `ROLLCALL_SIEGE=200` for a long run.
const FAULTS: u64 = 5;
/// Longer than a lease, so other nodes take over from a node that is frozen this long.
const FROZEN_MS_MAX: u64 = 4_000;
const QUIET_MS_MAX: u64 = 4_000;

#[test]
fn no_list_is_shorter_or_older_while_nodes_are_killed_frozen_and_stopped() {
    let seed = Random::seed();
    println!("ROLLCALL_CRASH_SEED={seed}");
    let mut random = Random::new(seed);
    let cluster = Cluster::new().full_size().default_timers().never_pushing_unwritten();
    let mut nodes = cluster.start_all();
    let crowd = WorkloadOptions {
        publishers: ClientKind::Java("6.5.6"),
        services: SERVICES,
        processes: PROCESSES,
        watchers: &[ClientKind::Java("5.4.2"), ClientKind::Node],
    };
    let workload = Workload::start(&nodes, crowd, &mut random);

    let faults = std::env::var("ROLLCALL_SIEGE").ok();
    let faults = faults.map_or(FAULTS, |it| it.parse().expect("ROLLCALL_SIEGE is a number"));
    let began = Instant::now();
    for fault in 0..faults {
        let node = usize::try_from(random.below(3)).expect("one of three");
        let kind = (random.below(3) + fault) % 3;
        println!("{:?}: fault {kind} of node {node}", began.elapsed());
        inject_fault(&mut nodes[node], kind, &workload, &mut random);
        if fault % 2 == 1 {
            // Kill all nodes before the cluster has recovered from the fault.
            workload.run_for(Duration::from_millis(random.below(QUIET_MS_MAX)));
            println!("{:?}: all are killed", began.elapsed());
            kill_all(&mut nodes, &mut random);
        }
        wait_until_settled(&nodes);
        workload.run_for(Duration::from_millis(random.below(QUIET_MS_MAX)));
    }
    println!("{:?}: all are killed", began.elapsed());
    kill_all(&mut nodes, &mut random);
    let (_publishers, lists) = workload.finish();

    println!("{:?}; lists checked: {lists:?}", began.elapsed());
    assert!(lists.iter().all(|lists| *lists > 2 * SERVICES), "too few lists checked: {lists:?}");
}

fn inject_fault(node: &mut Rollcall, kind: u64, workload: &Workload, random: &mut Random) {
    match kind {
        0 => {
            node.kill_now();
            workload.run_for(Duration::from_millis(random.below(QUIET_MS_MAX)));
            node.restart();
        }
        1 => {
            freeze(node.pid());
            workload.run_for(Duration::from_millis(random.below(FROZEN_MS_MAX)));
            signal(node.pid(), "CONT");
        }
        _ => {
            let status = node.stop();
            assert!(status.success(), "{status}");
            node.restart();
        }
    }
}

/// Kills all nodes and restarts each after a random delay.
fn kill_all(nodes: &mut [Rollcall], random: &mut Random) {
    nodes.iter_mut().for_each(Rollcall::kill_now);
    std::thread::scope(|scope| {
        for node in nodes {
            let later = Duration::from_millis(random.below(QUIET_MS_MAX));
            scope.spawn(move || {
                std::thread::sleep(later);
                node.restart();
            });
        }
    });
}
