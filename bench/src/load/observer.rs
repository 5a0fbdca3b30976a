//! What the clients of a fleet record for their scenario, and what the scenario sets for them.
//!
//! The providers of a fleet never leave, so its lists are checked without any tolerance: each must
//! be complete, and no version may go back, whichever node sends it.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::SocketAddr;
use std::thread::Thread;
use std::time::{Duration, Instant};

use super::workload::Protocol;
use crate::harness::timeline::Timeline;

/// The numbers of faults that no client may see.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults {
    /// Lists that lacked a provider, after the setup.
    pub(crate) shorter: u64,
    /// Lists with a version below that of an earlier one.
    pub(crate) versions_back: u64,
    /// Refused registrations, misaddressed pushes, and lists with foreign or reverted content.
    pub(crate) wrong: u64,
}

/// A client's current connection.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attachment {
    pub(crate) node: usize,
    pub(crate) since: Instant,
}

/// The state of one client.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClientStatus {
    pub(crate) attachment: Option<Attachment>,
    /// The local address of its latest connection.
    pub(crate) address: Option<SocketAddr>,
    /// Since when all its requests on the current connection have responses.
    pub(crate) answered_at: Option<Instant>,
    /// Since when it also has all its lists, with every change.
    pub(crate) served_at: Option<Instant>,
    pub(crate) disconnects: usize,
}

/// The course of one timed change.
#[derive(Debug)]
pub(crate) struct Delivery {
    pub(crate) sent_at: Instant,
    /// The time until its response.
    pub(crate) acknowledged: Duration,
    /// The time until each consumer had it, by the number of the client.
    pub(crate) received: BTreeMap<usize, Duration>,
}

/// What completes a change for a consumer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Receipt {
    #[default]
    Content,
    /// The notification of a config listener, which then does not query the entry.
    Notification,
}

/// The timed changes in progress.
#[derive(Default)]
pub(super) struct TimedChanges {
    pub(super) by_topic: BTreeMap<usize, Delivery>,
    pub(super) receipt: Receipt,
    /// The number of acknowledgements and receipts that are still missing.
    pub(super) missing: usize,
    /// The thread to wake when none is missing.
    pub(super) waiter: Option<Thread>,
}

impl TimedChanges {
    pub(super) fn on_send(&mut self, topic: usize) {
        let delivery = Delivery {
            sent_at: Instant::now(),
            acknowledged: Duration::ZERO,
            received: BTreeMap::new(),
        };
        self.by_topic.insert(topic, delivery);
    }

    pub(super) fn on_acknowledgement(&mut self, topic: usize) {
        if let Some(delivery) = self.by_topic.get_mut(&topic) {
            delivery.acknowledged = delivery.sent_at.elapsed();
            self.count_down();
        }
    }

    pub(super) fn on_receipt(&mut self, topic: usize, client: usize, at: Instant) {
        if let Some(delivery) = self.by_topic.get_mut(&topic)
            && !delivery.received.contains_key(&client)
        {
            delivery.received.insert(client, at - delivery.sent_at);
            self.count_down();
        }
    }

    fn count_down(&mut self) {
        self.missing -= 1;
        if self.missing == 0
            && let Some(waiter) = &self.waiter
        {
            waiter.unpark();
        }
    }
}

/// The events since the setup, for plots.
#[derive(Default)]
pub(crate) struct Timelines {
    pub(crate) lists: Timeline,
    pub(crate) shorter_lists: Timeline,
    /// Responses and deliveries.
    pub(crate) latencies: Timeline,
}

/// The versions that one consumer has received. A push and a response may overtake each other, so
/// neither is compared with the other until the next request.
#[derive(Default)]
pub(super) struct SeenVersions {
    highest: i64,
    before_request: i64,
    pushed: i64,
}

impl SeenVersions {
    /// All later lists must reach `floor`, and the version of every earlier list.
    pub(super) fn on_request(&mut self, floor: i64) {
        self.before_request = self.highest.max(floor);
    }

    /// Returns whether the version has gone back.
    pub(super) fn on_list(&mut self, version: i64, is_push: bool) -> bool {
        self.highest = self.highest.max(version);
        if is_push {
            self.pushed = self.pushed.max(version);
        }
        version < self.before_request || is_push && version < self.pushed
    }
}

/// The state that a fleet shares with its clients.
#[derive(Default)]
pub(super) struct Observer {
    pub(super) faults: Faults,
    pub(super) timelines: Timelines,
    pub(super) changes: TimedChanges,
    /// The highest version that any consumer has received. Each protocol has its own scale.
    pub(super) highest_versions: BTreeMap<(usize, Protocol), i64>,
    /// The lowest versions that a subscription may receive.
    pub(super) version_floors: BTreeMap<(usize, Protocol), i64>,
    /// Clients that lose their connection return over this period.
    pub(super) reconnect_spread: Duration,
    /// The nodes that groups of Bolt clients know from server discovery.
    pub(super) server_lists: Vec<Vec<usize>>,
    choices: u64,
}

impl Observer {
    /// The delays of all clients are evenly distributed, in a scrambled order.
    pub(super) fn reconnect_delay(&self, client: usize) -> Duration {
        self.reconnect_spread * (client * 7_919 % 1_000) as u32 / 1_000
    }

    /// Picks a random node from a client's server list, if it has one. Every run makes the same choices.
    pub(super) fn choose_node(&mut self, client: usize) -> Option<usize> {
        let list = &self.server_lists[client.checked_rem(self.server_lists.len())?];
        self.choices += 1;
        let random = BuildHasherDefault::<DefaultHasher>::new().hash_one(self.choices);
        Some(list[random as usize % list.len()])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_may_be_older_than_a_push_only_if_their_times_overlap() {
        let mut seen = SeenVersions::default();

        assert!(!seen.on_list(5, true));
        assert!(!seen.on_list(4, false));
        assert!(seen.on_list(4, true));
        seen.on_request(0);
        assert!(seen.on_list(4, false));
        assert!(!seen.on_list(5, true));
    }

    #[test]
    fn a_new_consumer_must_get_what_others_had_before_a_fault() {
        let mut seen = SeenVersions::default();

        seen.on_request(7);

        assert!(seen.on_list(6, true));
        assert!(!seen.on_list(7, true));
    }

    #[test]
    fn a_repeated_list_does_not_count_for_another_consumer() {
        let mut changes = TimedChanges { missing: 3, ..TimedChanges::default() };
        changes.on_send(0);

        changes.on_acknowledgement(0);
        changes.on_receipt(0, 1, Instant::now());
        changes.on_receipt(0, 1, Instant::now());

        assert_eq!(changes.missing, 1);
    }
}
