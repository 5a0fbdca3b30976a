//! The operations of a workload with their due times. They do not depend on how fast the cluster responds.

use std::time::Duration;

use super::ledger::Step;
use super::plan::Plan;
use super::workload::ChangeKind;

/// A prime above every count. Its multiples visit each remainder once per round, in a scattered order.
const STRIDE: u128 = 2_654_435_761;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    Change(usize, Step),
    /// A change whose acknowledgement and deliveries the observer records.
    TimedChange(usize),
    Query(usize),
    Ping,
    /// A client of a fleet connects, registers and subscribes.
    Join,
    Reconnect,
    /// This many operations of a ramp.
    Ramp(usize),
}

#[derive(Clone, Copy)]
enum Source {
    Changes,
    Pings,
    Queries,
    Reconnects,
    Storms,
    ConfigReads,
    ConfigWrites,
}

/// Yields each operation with its time from the start and its client.
pub(super) fn operations(plan: &Plan) -> impl Iterator<Item = (Duration, (usize, Operation))> {
    use Source::{Changes, ConfigReads, ConfigWrites, Pings, Queries, Reconnects, Storms};
    let mut counts =
        [Changes, Pings, Queries, Reconnects, Storms, ConfigReads, ConfigWrites].map(|it| (it, 0));
    std::iter::from_fn(move || {
        let due = counts.iter_mut().filter_map(|it| Some((it.0.due(plan, it.1)?, it)));
        let (time, (source, count)) = due.min_by_key(|(time, _)| *time)?;
        *count += 1;
        Some((time, source.operation(plan, *count - 1)))
    })
}

impl Source {
    fn due(self, plan: &Plan, number: usize) -> Option<Duration> {
        let (workload, count) = (&plan.workload, number as f64);
        let seconds = match self {
            Self::Changes
                if workload.change == ChangeKind::Deregister && number >= plan.provider_count() =>
            {
                return None;
            }
            Self::Storms if workload.storm_interval == 0.0 => return None,
            Self::Changes => count / workload.change_rate,
            // At equal rates, a ping falls halfway between two changes.
            Self::Pings => (count + 0.5) / plan.options.ping_rate,
            Self::Queries => count / workload.query_rate,
            Self::Reconnects => count / workload.reconnect_rate,
            Self::Storms => (number / workload.clients) as f64 * workload.storm_interval,
            Self::ConfigReads => count / workload.config_read_rate,
            Self::ConfigWrites => count / workload.config_write_rate,
        };
        // A rate of 0 gives NaN or infinity, so that nothing is due.
        (seconds < workload.duration).then(|| Duration::from_secs_f64(seconds))
    }

    fn operation(self, plan: &Plan, number: usize) -> (usize, Operation) {
        let workload = &plan.workload;
        let pick = |turn: usize, count: usize| (turn as u128 * STRIDE % count as u128) as usize;
        let query = |topic| {
            (plan.nacos_clients[number % plan.nacos_clients.len()], Operation::Query(topic))
        };
        let change =
            |(topic, index), step| (plan.client_of(topic, index), Operation::Change(topic, step));
        match self {
            Self::Changes => {
                let (turn, step) = match workload.change {
                    ChangeKind::Replace => {
                        (number / 2, [Step::Deregister, Step::Register][number % 2])
                    }
                    ChangeKind::Update | ChangeKind::Register => (number, Step::Register),
                    ChangeKind::Deregister => (number, Step::Deregister),
                };
                change(plan.provider(pick(turn, plan.provider_count())), step)
            }
            Self::Pings => (number % workload.clients, Operation::Ping),
            Self::Queries => query(pick(number, workload.services)),
            Self::Reconnects | Self::Storms => (number % workload.clients, Operation::Reconnect),
            Self::ConfigReads => query(workload.services + pick(number, workload.configs)),
            Self::ConfigWrites => {
                change((workload.services + number % workload.configs, 0), Step::Register)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::workload::Workload;

    #[test]
    fn a_deploy_replaces_each_provider_once_at_the_given_rate() {
        let workload = Workload {
            services: 1,
            providers: 10,
            change_rate: 10.0,
            duration: 2.0,
            ..Workload::default()
        };
        let plan = Plan::new(workload, 1, None).expect("valid");

        let (times, mut all): (Vec<_>, Vec<_>) = operations(&plan).unzip();

        assert_eq!(times, Vec::from_iter((0..20).map(|it| Duration::from_millis(100 * it))));
        all.sort_by_key(|(client, _)| *client);
        let replace = |client| {
            [Step::Deregister, Step::Register].map(|it| (client, Operation::Change(0, it)))
        };
        assert_eq!(all, Vec::from_iter((0..10).flat_map(replace)));
    }
}
