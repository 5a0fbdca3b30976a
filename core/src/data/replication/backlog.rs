//! Flow control for slot snapshots. The bytes in flight to each node are limited, and snapshots
//! that nothing waits for are paced. Live changes share the same link, and would otherwise queue
//! behind them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::cluster::slots::Slot;
use crate::limits;
use crate::machine::Instant;
use crate::model::names::NodeId;

/// The snapshots to send, by node.
#[derive(Debug, Default)]
pub(super) struct Backlog(BTreeMap<NodeId, Queue>);

#[derive(Debug, Default)]
struct Queue {
    /// Snapshots that a message to a session waits for.
    urgent: BTreeSet<Slot>,
    others: BTreeSet<Slot>,
    /// When the next paced snapshot may be sent.
    others_at: Instant,
    under_way: BTreeMap<Slot, Copying>,
    bytes: usize,
}

/// A snapshot that was sent and is not acknowledged.
#[derive(Debug)]
struct Copying {
    attempt: u64,
    bytes: usize,
    /// When it stops counting as in flight. The owner detects the loss by other means.
    until: Instant,
}

impl Backlog {
    /// Queues a snapshot for a node, replacing any that is queued or in flight for the slot.
    pub(super) fn add(&mut self, node: NodeId, slot: Slot, is_urgent: bool) {
        let queue = self.0.entry(node).or_default();
        queue.forget(slot);
        if is_urgent {
            queue.urgent.insert(slot)
        } else {
            queue.others.insert(slot)
        };
    }

    /// Makes the queued snapshots of a slot urgent.
    pub(super) fn hurry(&mut self, slot: Slot) {
        for queue in self.0.values_mut() {
            if queue.others.remove(&slot) {
                queue.urgent.insert(slot);
            }
        }
    }

    /// Takes the next snapshot that may be sent.
    pub(super) fn next(&mut self, now: Instant) -> Option<(NodeId, Slot)> {
        self.0.iter_mut().find_map(|(&node, queue)| {
            queue.give_up_late(now);
            if !queue.has_room() {
                return None;
            }
            let urgent = queue.urgent.pop_first();
            let next = urgent.or_else(|| {
                if queue.others_at <= now {
                    queue.others.pop_first()
                } else {
                    None
                }
            });
            Some((node, next?))
        })
    }

    /// Records that a snapshot was sent.
    pub(super) fn sent(
        &mut self,
        now: Instant,
        node: NodeId,
        slot: Slot,
        attempt: u64,
        bytes: usize,
    ) {
        let queue = self.0.entry(node).or_default();
        let until = now + limits::COPY_ARRIVES_WITHIN;
        let copying = Copying {
            attempt,
            bytes,
            until,
        };
        let pause = bytes as u64 * 1_000_000 / limits::COPIES_BYTES_PER_SECOND;
        queue.others_at = queue.others_at.max(now) + Duration::from_micros(pause);
        queue.bytes += bytes;
        queue.under_way.insert(slot, copying);
    }

    /// Records that a snapshot was acknowledged.
    pub(super) fn arrived(&mut self, node: NodeId, slot: Slot, attempt: u64) {
        if let Some(queue) = self.0.get_mut(&node)
            && queue
                .under_way
                .get(&slot)
                .is_some_and(|it| it.attempt == attempt)
        {
            queue.forget(slot);
        }
    }

    /// Drops the snapshots of a slot for all nodes that do not match.
    pub(super) fn keep(&mut self, slot: Slot, is_meant: impl Fn(NodeId) -> bool) {
        self.0.retain(|&node, queue| {
            if !is_meant(node) {
                queue.forget(slot);
            }
            !queue.is_empty()
        });
    }

    /// When the next queued snapshot may be sent, if there is one.
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let waiting = self.0.values().filter(|queue| queue.is_waiting());
        let next = waiting.filter_map(|queue| {
            if !queue.has_room() {
                queue.under_way.values().map(|it| it.until).min()
            } else if queue.urgent.is_empty() {
                Some(queue.others_at)
            } else {
                Some(Instant::default())
            }
        });
        next.min()
    }
}

impl Queue {
    fn is_waiting(&self) -> bool {
        !self.urgent.is_empty() || !self.others.is_empty()
    }

    fn has_room(&self) -> bool {
        self.bytes < limits::COPIES_UNDER_WAY_BYTES
    }

    fn is_empty(&self) -> bool {
        !self.is_waiting() && self.under_way.is_empty()
    }

    fn forget(&mut self, slot: Slot) {
        self.urgent.remove(&slot);
        self.others.remove(&slot);
        if let Some(copying) = self.under_way.remove(&slot) {
            self.bytes -= copying.bytes;
        }
    }

    fn give_up_late(&mut self, now: Instant) {
        if !self.has_room() {
            self.under_way.retain(|_, copying| copying.until > now);
            self.bytes = self.under_way.values().map(|it| it.bytes).sum();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NODE: NodeId = NodeId(1);
    const HALF: usize = limits::COPIES_UNDER_WAY_BYTES / 2;

    fn send(backlog: &mut Backlog, now: Instant, bytes: usize) -> Option<u16> {
        let (node, slot) = backlog.next(now)?;
        backlog.sent(now, node, slot, 1, bytes);
        Some(slot.0)
    }

    #[test]
    fn so_much_is_under_way_at_a_time_and_what_is_waited_for_goes_first() {
        let (mut backlog, now) = (Backlog::default(), Instant::default());
        (0..5).for_each(|slot| backlog.add(NODE, Slot(slot), slot > 1));
        backlog.hurry(Slot(1));

        assert_eq!(send(&mut backlog, now, HALF), Some(1));
        assert_eq!(send(&mut backlog, now, HALF), Some(2));
        assert_eq!(send(&mut backlog, now, HALF), None);
        backlog.arrived(NODE, Slot(2), 0);
        assert_eq!(
            send(&mut backlog, now, HALF),
            None,
            "an earlier copy arrived"
        );

        backlog.arrived(NODE, Slot(2), 1);
        assert_eq!(backlog.next_timeout(), Some(now));
        assert_eq!(send(&mut backlog, now, HALF), Some(3));
        let late = backlog.next_timeout().expect("two wait");
        assert_eq!(late, now + limits::COPY_ARRIVES_WITHIN);
        assert_eq!(send(&mut backlog, late, HALF), Some(4));
        assert_eq!(send(&mut backlog, late, 0), None, "nobody waits for it");
        let at = backlog.next_timeout().expect("one waits");
        assert_eq!(send(&mut backlog, at, 0), Some(0));
        assert_eq!(backlog.next_timeout(), None);
    }

    #[test]
    fn what_nobody_waits_for_goes_at_a_slow_pace() {
        let (mut backlog, now) = (Backlog::default(), Instant::default());
        (0..3).for_each(|slot| backlog.add(NODE, Slot(slot), false));
        let (mut sent, mut at) = (0, now);

        while let Some(next) = backlog.next_timeout() {
            at = next;
            send(&mut backlog, at, HALF / 2).expect("it is time");
            sent += HALF / 2;
        }

        let before_last = (sent - HALF / 2) as u64;
        let pace = before_last * 1_000_000 / u64::try_from(at.since(now).as_micros()).unwrap();
        assert!(
            pace.abs_diff(limits::COPIES_BYTES_PER_SECOND) < 40_000,
            "{pace}"
        );
    }

    #[test]
    fn whoever_is_to_get_nothing_more_takes_no_room() {
        let (mut backlog, now) = (Backlog::default(), Instant::default());
        (0..3).for_each(|slot| backlog.add(NODE, Slot(slot), true));
        assert_eq!(send(&mut backlog, now, 2 * HALF), Some(0));

        backlog.keep(Slot(0), |_| false);
        backlog.keep(Slot(1), |_| false);

        assert_eq!(send(&mut backlog, now, HALF), Some(2));
        backlog.keep(Slot(2), |_| false);
        assert!(backlog.0.is_empty());
    }
}
