//! Paces the move of clients to other nodes, so that those are not overloaded by reconnects.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::ConnectId;

use super::client_move::MoveTarget;
use crate::limits;

/// The progress of moving a set of clients.
pub(super) struct ClientHandover {
    started: Instant,
    duration: Duration,
    /// The remaining clients, in reverse order.
    clients: Vec<ConnectId>,
    total: usize,
    targets: BTreeMap<ConnectId, MoveTarget>,
    is_reported: bool,
}

impl ClientHandover {
    /// Spreads the clients, in this order, evenly over the given time from `now`.
    pub(super) fn new(now: Instant, duration: Duration, mut clients: Vec<ConnectId>) -> Self {
        clients.reverse();
        Self {
            started: now,
            duration,
            total: clients.len(),
            clients,
            targets: BTreeMap::new(),
            is_reported: false,
        }
    }

    /// Moves each client to its target. A few clients take less than the whole window.
    pub(super) fn to_targets(now: Instant, clients: Vec<(ConnectId, MoveTarget)>) -> Self {
        let gaps = u32::try_from(clients.len().saturating_sub(1)).unwrap_or(u32::MAX);
        let duration = limits::CLIENT_MOVE_INTERVAL_MAX.saturating_mul(gaps);
        let duration = duration.min(limits::CLIENT_REBALANCE_WINDOW);
        let order = clients.iter().map(|&(id, _)| id).collect();
        Self { targets: clients.into_iter().collect(), ..Self::new(now, duration, order) }
    }

    pub(super) fn take_target(&mut self, client: ConnectId) -> MoveTarget {
        self.targets.remove(&client).flatten()
    }

    /// Removes and returns the clients that are due, in no particular order.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<ConnectId> {
        let elapsed = now.since(self.started);
        let left = if elapsed < self.duration {
            self.total
                - (self.total as f64 * elapsed.as_secs_f64() / self.duration.as_secs_f64()) as usize
        } else {
            0
        };
        self.clients.split_off(left.min(self.clients.len()))
    }

    /// When the next client is due.
    pub(super) fn next_due_at(&self) -> Option<Instant> {
        let closed = self.total - self.clients.len();
        let share = (closed + 1) as f64 / self.total as f64;
        (!self.clients.is_empty()).then(|| self.started + self.duration.mul_f64(share))
    }

    /// Marks completion as reported. Returns `true` only the first time.
    pub(super) fn mark_reported(&mut self) -> bool {
        !std::mem::replace(&mut self.is_reported, true)
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::model::names::CoreId;

    use super::*;

    const DURATION: Duration = Duration::from_secs(4);

    fn handover(clients: u32) -> ClientHandover {
        let client = |slot| ConnectId { core: CoreId(0), slot, generation: 1 };
        ClientHandover::new(Instant::default(), DURATION, (0..clients).map(client).collect())
    }

    #[test]
    fn clients_become_due_in_order() {
        let mut handover = handover(4);
        let mut gone = Vec::new();

        while let Some(at) = handover.next_due_at() {
            let due = handover.take_due(at).into_iter().map(|id| id.slot);
            gone.push((at.since(Instant::default()), due.collect::<Vec<_>>()));
        }

        let second = Duration::from_secs(1);
        let one_a_second = (0..4).map(|slot| (second * (slot + 1), vec![slot]));
        let one_a_second: Vec<_> = one_a_second.collect();
        assert_eq!(gone, one_a_second);
    }

    #[test]
    fn a_late_poll_returns_all_due_clients() {
        let mut handover = handover(4);

        assert_eq!(handover.take_due(Instant::default() + DURATION / 2).len(), 2);
        assert_eq!(handover.take_due(Instant::default() + DURATION * 2).len(), 2);
        assert_eq!(handover.next_due_at(), None);
    }

    #[test]
    fn completion_is_reported_once() {
        let mut handover = handover(0);

        assert!(handover.mark_reported());
        assert!(!handover.mark_reported());
    }
}
