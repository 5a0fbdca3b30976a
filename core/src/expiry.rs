//! The rule by which a silent provider leaves its list: it could have been heard, and was not.
//!
//! Each silent provider has a *deadline*, which is the end of its grace period or of its lease. An *obstacle*, such as
//! overload, is a time in which some clients could not be heard, and postpones all deadlines up to a cap. In an
//! *outage* no client could be heard, so grace periods start again when it ends. [`ClientTimes`] has the times.
//!
//! ```text
//! expiry = min(deadline + cap, max(deadline, end of the last obstacle + retry time))
//! ```
//!
//! These obstacles protect every client of the cluster, and a node reports one for 5 s after it has last seen it:
//!
//! - A node refuses registrations or connections, or is 2 s behind with admitting connections or reading its
//!   sockets.
//! - HTTP requests wait 1 s or more, or an owner takes that long to answer a heartbeat.
//! - A session node with broken links is still a member, or has just been removed.
//!
//! These protect only the providers that one core times:
//!
//! - After an outage, most of the core's publishers are missing, not counting the leases that still have time. The
//!   core checks again every 40 s. It also waits while a publisher has just returned, unless that was a lease or a
//!   Python instance with time left.
//! - A node is starved of CPU, and one of the core's data links has been silent for 2 s, so renewals may wait for a
//!   slow failover.
//! - The core's node is cut off from a session node, or cannot reach the first replica of a lease. Its leases then get a
//!   grace period after that ends, and no cap applies. A peer that is only silent counts as unreachable up to the cap.
//!
//! A planned move of a slot is no obstacle.

use std::collections::{BTreeMap, BTreeSet};

use rollcall_protocol::machine::Instant;

use crate::limits::ClientTimes;

/// The obstacles that one state machine knows of.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Obstacles {
    is_ongoing: bool,
    ended_at: Option<Instant>,
    held_until: Instant,
}

impl Obstacles {
    /// When a provider with this deadline leaves, unless the obstacles change.
    pub(crate) fn expiry(self, deadline: Instant, client: ClientTimes) -> Instant {
        let latest = deadline + client.cap;
        if self.is_ongoing {
            return latest;
        }
        let retried_at = self.ended_at.map_or(deadline, |at| at + client.retry);
        retried_at.max(self.held_until).clamp(deadline, latest)
    }

    /// Records the start or the end of an obstacle that lasts.
    pub(crate) fn set_ongoing(&mut self, now: Instant, is_ongoing: bool) {
        if std::mem::replace(&mut self.is_ongoing, is_ongoing) {
            self.record(now);
        }
    }

    /// Records an obstacle that has lasted until now.
    pub(crate) fn record(&mut self, now: Instant) {
        self.ended_at = Some(now);
    }

    /// Records an obstacle that its observer examines again at this time.
    pub(crate) fn hold_until(&mut self, until: Instant) {
        self.held_until = self.held_until.max(until);
    }

    /// The same history, with or without an obstacle that lasts.
    pub(crate) fn assuming_ongoing(self, is_ongoing: bool) -> Self {
        Self { is_ongoing, ..self }
    }
}

/// Keys in the order of their expiry.
#[derive(Debug)]
pub(crate) struct Deadlines<K>(BTreeMap<ClientTimes, BTreeSet<(Instant, K)>>);

impl<K> Default for Deadlines<K> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<K: Ord> Deadlines<K> {
    pub(crate) fn insert(&mut self, deadline: Instant, client: ClientTimes, key: K) {
        self.0.entry(client).or_default().insert((deadline, key));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.values().flatten().map(|(_, key)| key)
    }

    #[inline]
    pub(crate) fn next_expiry(&self, obstacles: Obstacles) -> Option<Instant> {
        self.first(obstacles).map(|(at, _)| at)
    }

    pub(crate) fn pop_expired(&mut self, now: Instant, obstacles: Obstacles) -> Option<K> {
        let (expiry, client) = self.first(obstacles)?;
        if now < expiry {
            return None;
        }
        let (_, key) = self.0.get_mut(&client)?.pop_first()?;
        self.0.retain(|_, queue| !queue.is_empty());
        Some(key)
    }

    #[inline]
    fn first(&self, obstacles: Obstacles) -> Option<(Instant, ClientTimes)> {
        if self.is_empty() {
            return None;
        }
        let firsts = self.0.iter().filter_map(|(&client, queue)| Some((queue.first()?.0, client)));
        firsts.map(|(deadline, client)| (obstacles.expiry(deadline, client), client)).min()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn at(seconds: u64) -> Instant {
        Instant::default() + Duration::from_secs(seconds)
    }

    #[test]
    fn an_obstacle_postpones_a_deadline_until_the_client_has_retried_but_not_beyond_the_cap() {
        for (ended_at, expiry) in [(0, 100), (90, 110), (200, 220), (900, 280)] {
            let mut obstacles = Obstacles::default();
            obstacles.set_ongoing(at(0), true);
            assert_eq!(obstacles.expiry(at(100), ClientTimes::LEASE), at(280));

            obstacles.set_ongoing(at(ended_at), false);
            obstacles.set_ongoing(at(1_000), false);

            assert_eq!(obstacles.expiry(at(100), ClientTimes::LEASE), at(expiry));
        }
    }

    #[test]
    fn each_key_expires_by_the_times_of_its_own_client() {
        let (mut deadlines, mut obstacles) = (Deadlines::default(), Obstacles::default());
        deadlines.insert(at(1), ClientTimes::GRPC, "connection");
        deadlines.insert(at(2), ClientTimes::LEASE, "lease");
        assert_eq!(deadlines.next_expiry(obstacles), Some(at(1)));

        obstacles.record(at(0));

        let expired = [19, 20, 29, 30].map(|now| deadlines.pop_expired(at(now), obstacles));
        assert_eq!(expired, [None, Some("lease"), None, Some("connection")]);
        assert!(deadlines.is_empty());
    }
}
