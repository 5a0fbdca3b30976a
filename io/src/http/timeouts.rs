//! Decides when a connection that is waiting for its client must end.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Instant;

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

/// Watches a connection's timeouts. Its timer is replaced only for an earlier deadline, so neither a
/// request nor an idle second costs a wake-up.
pub(super) struct TimeoutWatch<'a> {
    permit: &'a HttpPermit,
    /// The timer, and the deadline for which it was set.
    timer: Option<(Timer, Instant)>,
}

impl<'a> TimeoutWatch<'a> {
    pub(super) fn new(permit: &'a HttpPermit) -> Self {
        Self { permit, timer: None }
    }

    /// Called whenever the connection has to wait. Ready when it is over a memory limit or has
    /// timed out.
    pub(super) fn poll(&mut self, context: &mut Context<'_>) -> Poll<Ending> {
        self.permit.permits().enforce_memory_limits();
        if let Some(cutoff) = self.permit.progress.cutoff() {
            return Poll::Ready(Ending::Refused(cutoff));
        }
        let (deadline, ending) = match (self.write_deadline(), self.read_deadline()) {
            (Some(write), Some(read)) if read.0 < write.0 => read,
            (Some(first), _) | (None, Some(first)) => first,
            (None, None) => return Poll::Pending,
        };
        loop {
            if let Some((timer, set_for)) = &mut self.timer
                && *set_for <= deadline
            {
                ready!(Pin::new(timer).poll(context));
                if Instant::now() >= deadline {
                    return Poll::Ready(ending);
                }
            }
            let left = deadline.saturating_duration_since(Instant::now());
            self.timer = Some((Timer::new(left), deadline));
        }
    }

    fn write_deadline(&self) -> Option<(Instant, Ending)> {
        let (progress, limits) = (&self.permit.progress, self.permit.limits());
        let since = progress.stalled_since()?;
        let left = limits.write_stall.saturating_sub(progress.waited(since));
        Some((since.checked_add(left)?, Ending::Refused(Cutoff::SlowReader)))
    }

    fn read_deadline(&self) -> Option<(Instant, Ending)> {
        let (progress, limits) = (&self.permit.progress, self.permit.limits());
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
        Some((progress.since().checked_add(limit)?, ending))
    }
}
