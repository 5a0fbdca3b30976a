//! How long a change takes through real clients. Every change must arrive; `bench/latencies` enforces the limit on the median.

use std::time::Duration;

use rollcall_tests::{ClientKind, Rollcall, SimClient, timing};

const ROUNDS: usize = 50;
/// The target is a median under 5 ms on an idle machine. This limit catches a built-in delay.
const MEDIAN_MAX: Duration = Duration::from_millis(100);

fn a_publish_reaches_another_process_without_any_built_in_wait(cores: usize) {
    let node = Rollcall::start(cores);
    for kind in [ClientKind::Java("5.4.2"), ClientKind::Java("6.5.6")] {
        let service = format!("quick {kind:?}");
        let mut publisher = SimClient::connected_to(kind, &node);
        let mut observer = SimClient::connected_to(kind, &node);
        observer.subscribe("list", service.as_str(), "zone");
        observer.list("list");
        publisher.publish("service", service.as_str(), &["start".into()]);
        observer.lists_until_strings("list", &["start"]);

        let mut times: Vec<_> = (0..ROUNDS)
            .map(|round| {
                let value = format!("round {round}");
                let published = publisher.republish("service", &[value.as_str().into()]);
                let seen = observer
                    .lists_until_strings("list", &[value.as_str()])
                    .pop()
                    .expect("the last one");
                Duration::from_nanos(seen.at.saturating_sub(published))
            })
            .collect();

        times.sort();
        let what = format!("median from publish to push, {kind:?}, {cores} cores");
        timing::report(&what, times[ROUNDS / 2], MEDIAN_MAX);
    }
}
on_one_and_two_cores!(a_publish_reaches_another_process_without_any_built_in_wait);
