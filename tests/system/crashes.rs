//! The server is killed repeatedly while clients publish, and no subscriber ever receives a shorter
//! or older list.

use std::time::{Duration, Instant};

use rollcall_tests::workload::{Workload, WorkloadOptions};
use rollcall_tests::{ClientKind, Options, Random, Rollcall, eventually};

const CLIENT: ClientKind = ClientKind::Java("6.5.6");
const CORES: usize = 2;
const SERVICES: usize = 200;
const PUBLISHERS: usize = 3;
const KILLS: usize = 20;
/// Two Java clients and two raw ones.
const SUBSCRIBERS: usize = 4;
/// The longest run between two kills. Clients take up to 10 s to reconnect, so most kills hit while
/// some are still reconnecting. Every fourth run starts only when all are back.
const LIFE_MS_MAX: u64 = 5_000;
/// About the duration of a start. After every fourth kill, the next start is killed within this
/// time too.
const START_MS_MAX: u64 = 200;

#[test]
fn no_list_is_shorter_or_older_over_twenty_crashes() {
    let seed = Random::seed();
    println!("ROLLCALL_CRASH_SEED={seed}");
    let mut random = Random::new(seed);
    let mut nodes = [Rollcall::with(Options::cores(CORES).never_pushing_unwritten())];
    let crowd = WorkloadOptions {
        publishers: CLIENT,
        services: SERVICES,
        processes: PUBLISHERS,
        watchers: &[CLIENT, CLIENT],
    };
    let workload = Workload::start(&nodes, crowd, &mut random);
    let [node] = &mut nodes;

    let began = Instant::now();
    for kill in 0..KILLS {
        let incarnation = Duration::from_millis(random.below(LIFE_MS_MAX));
        if kill % 4 == 3 {
            wait_for_all_clients(node);
        }
        workload.run_for(incarnation);
        node.kill_now();
        if kill % 4 == 0 {
            node.restart_on_and_kill(CORES, Duration::from_millis(random.below(START_MS_MAX)));
        }
        node.restart();
    }
    let took = began.elapsed();
    let (_publishers, lists) = workload.finish();

    println!(
        "{KILLS} crashes in {took:?}, all over after {:?}; lists checked: {lists:?}; degraded {} times",
        began.elapsed(),
        node.logged("journal degraded; pushes continue without it").len()
    );
    assert!(lists.iter().all(|lists| *lists > 4 * SERVICES), "too few lists checked: {lists:?}");
    assert_has_all_publishers(node);
}

fn wait_for_all_clients(node: &Rollcall) {
    let subscribers = format!("Subscriber count: {},", SERVICES * SUBSCRIBERS);
    eventually("all clients are back", || {
        node.metric("rollcall_publishers_awaiting") == 0 && node.counts().contains(&subscribers)
    });
}

fn assert_has_all_publishers(node: &Rollcall) {
    let everybody = SERVICES * PUBLISHERS;
    let counts = node.counts();
    let expected = format!("Publisher count: {everybody}");
    assert!(counts.contains(&expected), "{counts}");
    assert_eq!(node.metric("rollcall_stored_publishers"), everybody as u64);
    assert_eq!(node.metric("rollcall_publishers_awaiting"), 0);
    let damaged = node.logged("journal damaged; keeping the intact records");
    assert!(damaged.is_empty(), "{damaged:?}");
}
