//! Sends the calls of one client over its current link, and lets them overlap.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, watch};

use crate::harness::timeline::nanos;
use crate::load::context::Run;
use crate::load::link::{Dialer, Failure, Link, Reply, Request};
use crate::load::plan::ClientRole;
use crate::load::tally::Timing;
use crate::load::workload::Protocol;

/// How many calls of a client overlap. Each HTTP call needs a connection.
pub(super) const CALLS_MAX: usize = 32;
const HTTP_CALLS_MAX: usize = 4;
/// The same in a ramp. Of the 128 streams that Rollcall allows, this leaves some for pushes and health checks.
const RAMP_CALLS_MAX: usize = 120;

pub(super) struct Caller {
    pub(super) number: usize,
    pub(super) dialer: Rc<Dialer>,
    link: watch::Sender<Option<Rc<Link>>>,
    pub(super) permits: Semaphore,
    /// An operation of a ramp or a closed loop has succeeded since the last heartbeat was due.
    pub(super) was_answered: Cell<bool>,
}

impl Caller {
    pub(super) fn new(run: &Arc<Run>, number: usize) -> Self {
        let calls_max = match run.plan.clients[number].protocol {
            Protocol::Http => HTTP_CALLS_MAX,
            _ if run.plan.workload.ramp => RAMP_CALLS_MAX,
            _ => CALLS_MAX,
        };
        Self {
            number,
            dialer: Dialer::new(run, Some(number)),
            link: watch::Sender::new(None),
            permits: Semaphore::new(run.plan.options.calls_max.unwrap_or(calls_max)),
            was_answered: Cell::new(false),
        }
    }

    pub(super) fn run(&self) -> &Run {
        &self.dialer.run
    }

    pub(super) fn role(&self) -> &ClientRole {
        &self.run().plan.clients[self.number]
    }

    /// Spreads the periodic work of all clients over its interval.
    pub(super) fn phase_in(&self, interval: Duration) -> Duration {
        interval.mul_f64((self.number + 1) as f64 / self.run().plan.clients.len() as f64)
    }

    /// Records a latency. An operation of the setup does not count in the measurement, even if it ends there.
    pub(super) fn record(&self, timing: Timing, due_at: Instant) {
        if let Some(mut observer) = self.run().observer() {
            observer.timelines.latencies.record(Instant::now(), nanos(due_at.elapsed()));
        }
        let mut tally = self.dialer.thread().tally();
        if self.run().measured_from.get().is_none_or(|&from| due_at >= from) {
            tally.record(timing, due_at.elapsed());
        }
    }

    /// Returns whether it had a link.
    pub(super) fn set_link(&self, link: Option<Rc<Link>>) -> bool {
        self.link.send_replace(link).is_some()
    }

    /// Waits until the client has a link.
    pub(super) async fn link(&self) -> Rc<Link> {
        if let Some(link) = &*self.link.borrow() {
            return Rc::clone(link);
        }
        let mut changes = self.link.subscribe();
        let link = changes.wait_for(Option::is_some).await;
        link.ok().and_then(|it| it.clone()).expect("the sender lives")
    }

    /// Makes one attempt, and counts its failure.
    pub(super) async fn call(
        &self,
        link: &Rc<Link>,
        request: Request<'_>,
    ) -> Result<Reply, Failure> {
        let _permit = self.permits.acquire().await;
        link.call(request).await.inspect_err(|it| self.count_failure(link, it))
    }

    /// Counts a failure, unless the link has ended, which is counted once.
    pub(super) fn count_failure(&self, link: &Rc<Link>, failure: &Failure) {
        if self.link.borrow().as_ref().is_some_and(|it| Rc::ptr_eq(it, link)) {
            self.dialer.count_error(failure);
        }
    }
}

/// Waits before the next attempt.
pub(super) async fn backoff(failures: usize) {
    tokio::time::sleep(Duration::from_millis(100) * failures.min(10) as u32).await;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::load::cluster::Cluster;
    use crate::load::plan::Plan;
    use crate::load::workload::Workload;

    #[test]
    fn an_operation_that_was_due_in_the_setup_has_no_latency() {
        let plan = Plan::new(Workload::default(), 1, None).expect("valid");
        let run = Arc::new(Run::new(plan, Cluster::default(), 1));
        let (caller, in_setup) = (Caller::new(&run, 0), Instant::now());
        let from = *run.measured_from.get_or_init(|| in_setup + Duration::from_millis(1));

        caller.record(Timing::Heartbeat, in_setup);
        caller.record(Timing::Query, from);

        assert_eq!(Vec::from_iter(run.take_tally().times.into_keys()), [Timing::Query]);
    }
}
