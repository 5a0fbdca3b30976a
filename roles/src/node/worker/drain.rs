//! Paces the move of clients to other nodes, so that those are not overloaded by reconnects.

use std::sync::Arc;
use std::time::Duration;

use rollcall_core::machine::Instant;
use rollcall_core::model::names::ConnectId;

/// The progress of moving a set of clients.
pub(super) struct Handover {
    started: Instant,
    over: Duration,
    /// The remaining clients, in reverse order.
    clients: Vec<ConnectId>,
    total: usize,
    /// The target for clients that can be redirected.
    to: Option<Arc<str>>,
    told: bool,
}

impl Handover {
    /// Spreads the clients, in this order, evenly over the given time from `now`.
    pub(super) fn new(now: Instant, over: Duration, mut clients: Vec<ConnectId>) -> Self {
        clients.reverse();
        Self {
            started: now,
            over,
            total: clients.len(),
            clients,
            to: None,
            told: false,
        }
    }

    /// Sets the redirect target.
    pub(super) fn towards(self, to: Option<Arc<str>>) -> Self {
        Self { to, ..self }
    }

    pub(super) fn to(&self) -> Option<Arc<str>> {
        self.to.clone()
    }

    /// Removes and returns the clients that are due, in no particular order.
    pub(super) fn due(&mut self, now: Instant) -> Vec<ConnectId> {
        let elapsed = now.since(self.started);
        let left = if elapsed < self.over {
            self.total
                - (self.total as f64 * elapsed.as_secs_f64() / self.over.as_secs_f64()) as usize
        } else {
            0
        };
        self.clients.split_off(left.min(self.clients.len()))
    }

    /// When the next client is due.
    pub(super) fn next(&self) -> Option<Instant> {
        let closed = self.total - self.clients.len();
        let share = (closed + 1) as f64 / self.total as f64;
        (!self.clients.is_empty()).then(|| self.started + self.over.mul_f64(share))
    }

    /// Marks completion as reported. Returns `true` only the first time.
    pub(super) fn tell_once(&mut self) -> bool {
        !std::mem::replace(&mut self.told, true)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_core::model::names::CoreId;

    use super::*;

    const OVER: Duration = Duration::from_secs(4);

    fn handover(clients: u32) -> Handover {
        let client = |slot| ConnectId {
            core: CoreId(0),
            slot,
            generation: 1,
        };
        Handover::new(Instant::default(), OVER, (0..clients).map(client).collect())
    }

    #[test]
    fn clients_go_in_their_sequence_when_each_is_due() {
        let mut handover = handover(4);
        let mut gone = Vec::new();

        while let Some(at) = handover.next() {
            let due = handover.due(at).into_iter().map(|id| id.slot);
            gone.push((at.since(Instant::default()), due.collect::<Vec<_>>()));
        }

        let second = Duration::from_secs(1);
        let one_a_second = (0..4).map(|slot| (second * (slot + 1), vec![slot]));
        let one_a_second: Vec<_> = one_a_second.collect();
        assert_eq!(gone, one_a_second);
    }

    #[test]
    fn whoever_is_late_hands_over_all_that_are_due() {
        let mut handover = handover(4);

        assert_eq!(handover.due(Instant::default() + OVER / 2).len(), 2);
        assert_eq!(handover.due(Instant::default() + OVER * 2).len(), 2);
        assert_eq!(handover.next(), None);
    }

    #[test]
    fn the_end_is_told_once() {
        let mut handover = handover(0);

        assert!(handover.tell_once());
        assert!(!handover.tell_once());
    }
}
