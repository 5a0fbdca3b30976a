//! Sends the calls of one client over its current link, and lets them overlap.

use std::rc::Rc;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::{Semaphore, watch};

use crate::load::context::Run;
use crate::load::link::{Dialer, Failure, Link, Reply, Request};
use crate::load::plan::ClientRole;
use crate::load::tally::Timing;
use crate::load::workload::Protocol;

/// How many calls of a client overlap. Each HTTP call needs a connection.
pub(super) const CALLS_MAX: usize = 32;
const HTTP_CALLS_MAX: usize = 4;

pub(super) struct Caller {
    pub(super) number: usize,
    pub(super) dialer: Rc<Dialer>,
    link: watch::Sender<Option<Rc<Link>>>,
    permits: Semaphore,
}

impl Caller {
    pub(super) fn new(run: &Arc<Run>, number: usize) -> Self {
        let is_http = run.plan.clients[number].protocol == Protocol::Http;
        Self {
            number,
            dialer: Dialer::new(run, Some(number)),
            link: watch::Sender::new(None),
            permits: Semaphore::new(if is_http { HTTP_CALLS_MAX } else { CALLS_MAX }),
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

    pub(super) fn record(&self, timing: Timing, due_at: Instant) {
        self.dialer
            .thread()
            .tally()
            .record(timing, due_at.elapsed());
    }

    /// Returns whether it had a link.
    pub(super) fn set_link(&self, link: Option<Rc<Link>>) -> bool {
        self.link.send_replace(link).is_some()
    }

    /// Waits until the client has a link.
    pub(super) async fn link(&self) -> Rc<Link> {
        let mut changes = self.link.subscribe();
        let link = changes.wait_for(Option::is_some).await;
        link.ok()
            .and_then(|it| it.clone())
            .expect("the sender lives")
    }

    /// Makes one attempt. A failure is counted, unless the link has ended, which is counted once.
    pub(super) async fn call(
        &self,
        link: &Rc<Link>,
        request: Request<'_>,
    ) -> Result<Reply, Failure> {
        let _permit = self.permits.acquire().await;
        link.call(request).await.inspect_err(|failure| {
            if self
                .link
                .borrow()
                .as_ref()
                .is_some_and(|it| Rc::ptr_eq(it, link))
            {
                self.dialer.count_error(failure);
            }
        })
    }
}

/// Waits before the next attempt.
pub(super) async fn backoff(failures: usize) {
    tokio::time::sleep(Duration::from_millis(100) * failures.min(10) as u32).await;
}
