//! Flow control for slot snapshots. The bytes in flight to each node are limited, and snapshots
//! that nothing waits for are paced. Live changes share the same link, and would otherwise queue
//! behind them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rollcall_cluster::slots::Slot;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use crate::limits;

/// The snapshots to send, by node.
#[derive(Debug, Default)]
pub(super) struct SnapshotBacklog(BTreeMap<NodeId, PeerSnapshotQueue>);

#[derive(Debug, Default)]
struct PeerSnapshotQueue {
    /// Snapshots that a message to a session waits for.
    urgent: BTreeSet<Slot>,
    paced: BTreeSet<Slot>,
    /// When the next paced snapshot may be sent.
    next_paced_at: Instant,
    in_flight: BTreeMap<Slot, InFlightSnapshot>,
    in_flight_bytes: usize,
    /// No snapshot in flight has an earlier deadline.
    expires_at: Instant,
}

/// A snapshot that was sent and is not acknowledged.
#[derive(Debug)]
struct InFlightSnapshot {
    attempt: u64,
    bytes: usize,
    /// When it stops counting as in flight. The owner detects the loss by other means.
    deadline: Instant,
}

impl SnapshotBacklog {
    /// Queues a snapshot for a node, replacing any that is queued or in flight for the slot.
    pub(super) fn add(&mut self, node: NodeId, slot: Slot, is_urgent: bool) {
        let queue = self.0.entry(node).or_default();
        queue.remove(slot);
        if is_urgent {
            queue.urgent.insert(slot)
        } else {
            queue.paced.insert(slot)
        };
    }

    /// Makes the queued snapshots of a slot urgent.
    pub(super) fn prioritize(&mut self, slot: Slot) {
        for queue in self.0.values_mut() {
            if queue.paced.remove(&slot) {
                queue.urgent.insert(slot);
            }
        }
    }

    /// Takes the next snapshot that may be sent.
    pub(super) fn pop_ready(&mut self, now: Instant) -> Option<(NodeId, Slot)> {
        self.0.iter_mut().find_map(|(&node, queue)| {
            queue.expire_in_flight(now);
            if !queue.has_room() {
                return None;
            }
            let urgent = queue.urgent.pop_first();
            let next = urgent.or_else(|| {
                if queue.next_paced_at <= now { queue.paced.pop_first() } else { None }
            });
            Some((node, next?))
        })
    }

    /// Records that a snapshot was sent.
    pub(super) fn on_sent(
        &mut self,
        now: Instant,
        node: NodeId,
        slot: Slot,
        attempt: u64,
        bytes: usize,
    ) {
        let queue = self.0.entry(node).or_default();
        let deadline = now + limits::SLOT_SNAPSHOT_TIMEOUT;
        let snapshot = InFlightSnapshot { attempt, bytes, deadline };
        let data_bytes = bytes.saturating_sub(limits::SLOT_SNAPSHOT_BYTES_MIN);
        let pause = data_bytes as u64 * 1_000_000 / limits::SLOT_SNAPSHOT_BYTES_PER_SECOND;
        queue.next_paced_at = queue.next_paced_at.max(now) + Duration::from_micros(pause);
        if queue.in_flight.is_empty() {
            queue.expires_at = deadline;
        }
        queue.in_flight_bytes += bytes;
        queue.in_flight.insert(slot, snapshot);
    }

    /// Records that a snapshot was acknowledged.
    pub(super) fn on_ack(&mut self, node: NodeId, slot: Slot, attempt: u64) {
        if let Some(queue) = self.0.get_mut(&node)
            && queue.in_flight.get(&slot).is_some_and(|it| it.attempt == attempt)
        {
            queue.remove(slot);
        }
    }

    /// Drops the snapshots of a slot for all nodes that do not match.
    pub(super) fn retain(&mut self, slot: Slot, matches: impl Fn(NodeId) -> bool) {
        self.0.retain(|&node, queue| {
            if !matches(node) {
                queue.remove(slot);
            }
            !queue.is_empty()
        });
    }

    /// When the next queued snapshot may be sent, if there is one.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.0.is_empty() {
            return None;
        }
        let waiting = self.0.values().filter(|queue| queue.is_waiting());
        let next = waiting.map(|queue| {
            if !queue.has_room() {
                queue.expires_at
            } else if queue.urgent.is_empty() {
                queue.next_paced_at
            } else {
                Instant::default()
            }
        });
        next.min()
    }
}

impl PeerSnapshotQueue {
    fn is_waiting(&self) -> bool {
        !self.urgent.is_empty() || !self.paced.is_empty()
    }

    fn has_room(&self) -> bool {
        self.in_flight_bytes < limits::SLOT_SNAPSHOTS_IN_FLIGHT_BYTES
    }

    fn is_empty(&self) -> bool {
        !self.is_waiting() && self.in_flight.is_empty()
    }

    fn remove(&mut self, slot: Slot) {
        self.urgent.remove(&slot);
        self.paced.remove(&slot);
        if let Some(snapshot) = self.in_flight.remove(&slot) {
            self.in_flight_bytes -= snapshot.bytes;
        }
    }

    fn expire_in_flight(&mut self, now: Instant) {
        if !self.has_room() && self.expires_at <= now {
            self.in_flight.retain(|_, snapshot| snapshot.deadline > now);
            self.in_flight_bytes = self.in_flight.values().map(|it| it.bytes).sum();
            let deadlines = self.in_flight.values().map(|it| it.deadline);
            self.expires_at = deadlines.min().unwrap_or(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);
    const HALF: usize = limits::SLOT_SNAPSHOTS_IN_FLIGHT_BYTES / 2;

    fn send(backlog: &mut SnapshotBacklog, now: Instant, bytes: usize) -> Option<u16> {
        let (node, slot) = backlog.pop_ready(now)?;
        backlog.on_sent(now, node, slot, 1, bytes);
        Some(slot.0)
    }

    #[test]
    fn bytes_in_flight_are_limited_and_urgent_snapshots_go_first() {
        let (mut backlog, now) = (SnapshotBacklog::default(), Instant::default());
        (0..5).for_each(|slot| backlog.add(NODE, Slot(slot), slot > 1));
        backlog.prioritize(Slot(1));

        assert_eq!(send(&mut backlog, now, HALF), Some(1));
        assert_eq!(send(&mut backlog, now, HALF), Some(2));
        assert_eq!(send(&mut backlog, now, HALF), None);
        backlog.on_ack(NODE, Slot(2), 0);
        assert_eq!(send(&mut backlog, now, HALF), None, "an earlier copy arrived");

        backlog.on_ack(NODE, Slot(2), 1);
        assert_eq!(backlog.next_timeout(), Some(now));
        assert_eq!(send(&mut backlog, now, HALF), Some(3));
        let late = backlog.next_timeout().expect("two wait");
        assert_eq!(late, now + limits::SLOT_SNAPSHOT_TIMEOUT);
        assert_eq!(send(&mut backlog, late, HALF), Some(4));
        assert_eq!(send(&mut backlog, late, 0), None, "nobody waits for it");
        let at = backlog.next_timeout().expect("one waits");
        assert_eq!(send(&mut backlog, at, 0), Some(0));
        assert_eq!(backlog.next_timeout(), None);
    }

    #[test]
    fn snapshots_that_are_not_urgent_are_paced() {
        let (mut backlog, now) = (SnapshotBacklog::default(), Instant::default());
        (0..3).for_each(|slot| backlog.add(NODE, Slot(slot), false));
        let (mut sent, mut at) = (0, now);

        while let Some(next) = backlog.next_timeout() {
            at = next;
            send(&mut backlog, at, HALF / 2).expect("it is time");
            sent += HALF / 2;
        }

        let before_last = (sent - HALF / 2) as u64;
        let pace = before_last * 1_000_000 / u64::try_from(at.since(now).as_micros()).unwrap();
        assert!(pace.abs_diff(limits::SLOT_SNAPSHOT_BYTES_PER_SECOND) < 40_000, "{pace}");
    }

    #[test]
    fn empty_snapshots_wait_only_for_acknowledgements() {
        let (mut backlog, now) = (SnapshotBacklog::default(), Instant::default());
        (0..1_000).for_each(|slot| backlog.add(NODE, Slot(slot), false));

        let sent = std::iter::from_fn(|| send(&mut backlog, now, limits::SLOT_SNAPSHOT_BYTES_MIN));

        assert_eq!(sent.count(), 512);
    }

    #[test]
    fn a_dropped_snapshot_frees_its_share_of_the_window() {
        let (mut backlog, now) = (SnapshotBacklog::default(), Instant::default());
        (0..3).for_each(|slot| backlog.add(NODE, Slot(slot), true));
        assert_eq!(send(&mut backlog, now, 2 * HALF), Some(0));

        backlog.retain(Slot(0), |_| false);
        backlog.retain(Slot(1), |_| false);

        assert_eq!(send(&mut backlog, now, HALF), Some(2));
        backlog.retain(Slot(2), |_| false);
        assert!(backlog.0.is_empty());
    }
}
