//! Decides when a connection that is waiting for its client must end.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use super::permits::HttpPermit;
use super::refusal::Cutoff;
use super::transport::HttpPhase;
use crate::runtime::Timer;

/// Why the server ends a connection.
#[derive(Clone, Copy)]
pub(super) enum Ending {
    /// The client has exceeded a limit.
    Refused(Cutoff),
    /// Nothing is refused: the connection is idle, or the server is stopping.
    Quiet(&'static str),
}

/// Checks a connection's timeouts periodically.
pub(super) struct TimeoutWatch<'a> {
    permit: &'a HttpPermit,
    tick: Duration,
    timer: Timer,
}

impl<'a> TimeoutWatch<'a> {
    pub(super) fn new(permit: &'a HttpPermit) -> Self {
        let limits = permit.limits();
        let shortest = limits.receive.min(limits.idle).min(limits.write_stall);
        let tick = (shortest / 4).clamp(Duration::from_millis(10), Duration::from_secs(1));
        let timer = Timer::new(tick);
        Self {
            permit,
            tick,
            timer,
        }
    }

    /// Called whenever the connection has to wait. Ready when it is over a memory limit or has
    /// timed out.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Ending> {
        self.permit.permits().enforce_memory_limits();
        if let Some(cutoff) = self.permit.progress.cutoff() {
            return Poll::Ready(Ending::Refused(cutoff));
        }
        while Pin::new(&mut self.timer).poll(context).is_ready() {
            if let Some(ending) = self.overdue() {
                return Poll::Ready(ending);
            }
            self.timer = Timer::new(self.tick);
        }
        Poll::Pending
    }

    fn overdue(&self) -> Option<Ending> {
        let (progress, limits) = (&self.permit.progress, self.permit.limits());
        let now = Instant::now();
        if progress.waited(now) >= limits.write_stall {
            return Some(Ending::Refused(Cutoff::SlowReader));
        }
        let (limit, ending) = match progress.phase() {
            HttpPhase::Opened => (limits.receive, Ending::Quiet("sent nothing")),
            HttpPhase::Head => (limits.receive, Ending::Refused(Cutoff::HeadTimeout)),
            HttpPhase::Body => (limits.receive, Ending::Refused(Cutoff::BodyTimeout)),
            HttpPhase::Idle => (limits.idle, Ending::Quiet("idle")),
            HttpPhase::Answering(_)
            | HttpPhase::Waiting
            | HttpPhase::Streaming
            | HttpPhase::Finished => return None,
        };
        (now.duration_since(progress.since()) >= limit).then_some(ending)
    }
}
