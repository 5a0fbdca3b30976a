//! The calls of one connection that are answered with a list, and the pushes that must follow.
//!
//! Any calls may overlap, identical ones too. Each waits for the next list of its own subscription.
//!
//! The Nacos SDKs store a response on the caller's thread and a push on another, and the last write
//! wins. A change that closely follows a response can thus be overwritten by it, so the current
//! list is pushed again a little later, and once more for a slow caller such as a starting JVM.

use std::collections::BTreeMap;

use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, RegisterId};
use crate::model::version::DatumVersion;

/// A subscription of a connection. Its id is unique only within its service.
pub type SubscriptionId = (DataInfoId, RegisterId);

/// Which lists of its subscription a call wants pushed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListCallKind {
    /// None. A query may have a filter that the client's cache does not expect.
    Query,
    /// Those after the response.
    Poll,
    /// All. After a reconnect, the client discards the response and relies on the push.
    Subscribe,
}

/// The calls in progress, each with a `W` that takes its list. The client's concurrent calls and
/// its subscriptions bound the tables.
#[derive(Debug)]
pub struct ListCalls<W> {
    /// By subscription and call number.
    calls: BTreeMap<(SubscriptionId, u32), ListCall<W>>,
    recent: BTreeMap<SubscriptionId, RecentResponse>,
}

#[derive(Debug)]
struct ListCall<W> {
    kind: ListCallKind,
    /// `None` once the call has its list.
    waiter: Option<W>,
}

/// A response that the client may not have stored yet.
#[derive(Debug)]
struct RecentResponse {
    stored_by: Instant,
    /// The version that was last sent.
    version: DatumVersion,
    repeat_at: Option<Instant>,
}

impl<W> Default for ListCalls<W> {
    fn default() -> Self {
        Self {
            calls: BTreeMap::new(),
            recent: BTreeMap::new(),
        }
    }
}

impl<W> ListCalls<W> {
    /// Adds a call. `number` is unique on the connection.
    pub fn begin(&mut self, id: SubscriptionId, number: u32, kind: ListCallKind, waiter: W) {
        let waiter = Some(waiter);
        self.calls.insert((id, number), ListCall { kind, waiter });
    }

    /// Removes a call that was answered, has failed or was cancelled.
    pub fn end(&mut self, id: SubscriptionId, number: u32) {
        self.calls.remove(&(id, number));
        if self.calls.is_empty() {
            // An emptied map keeps a node, and most connections are idle.
            self.calls = BTreeMap::new();
        }
    }

    /// Drops the waiters of a subscription that has ended, because no list will come for them.
    pub fn on_unsubscribed(&mut self, id: &SubscriptionId) {
        self.calls_of(id).for_each(|call| call.waiter = None);
    }

    /// Passes the waiters of a list to `respond`. Returns whether the list must be pushed too.
    pub fn on_list(
        &mut self,
        now: Instant,
        id: SubscriptionId,
        version: DatumVersion,
        mut respond: impl FnMut(W),
    ) -> bool {
        let (mut is_pushed, mut is_subscribe_response) = (true, false);
        for call in self.calls_of(&id) {
            let is_response = call.waiter.take().map(&mut respond).is_some();
            match call.kind {
                ListCallKind::Query => is_pushed = false,
                ListCallKind::Poll => is_pushed &= !is_response,
                ListCallKind::Subscribe => is_subscribe_response |= is_response,
            }
        }
        if let Some(recent) = self.recent.get_mut(&id)
            && std::mem::replace(&mut recent.version, version) != version
        {
            let may_be_overwritten = now < recent.stored_by;
            recent.repeat_at = may_be_overwritten.then(|| now + limits::NACOS_PUSH_REPEAT_DELAY);
        }
        if is_subscribe_response {
            let repeat_at = self.recent.get(&id).and_then(|it| it.repeat_at);
            let stored_by = now + limits::NACOS_RESPONSE_STORE_TIME;
            self.recent.insert(
                id,
                RecentResponse {
                    stored_by,
                    version,
                    repeat_at,
                },
            );
        }
        is_pushed
    }

    /// Takes the subscriptions whose current list is due to be pushed again.
    pub fn take_repeats(&mut self, now: Instant) -> Vec<SubscriptionId> {
        let mut due = Vec::new();
        self.recent.retain(|id, recent| {
            if recent.repeat_at.is_some_and(|at| at <= now) {
                due.push(id.clone());
                recent.repeat_at = Some(recent.stored_by).filter(|&at| now < at);
            }
            now < recent.stored_by || recent.repeat_at.is_some()
        });
        if self.recent.is_empty() {
            self.recent = BTreeMap::new();
        }
        due
    }

    fn calls_of(&mut self, id: &SubscriptionId) -> impl Iterator<Item = &mut ListCall<W>> {
        let calls = self
            .calls
            .range_mut((id.clone(), 0)..=(id.clone(), u32::MAX));
        calls.map(|(_, call)| call)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::ListCallKind::{Poll, Query, Subscribe};
    use super::*;

    fn id(service: &str) -> SubscriptionId {
        (DataInfoId::new(service, "", ""), RegisterId::new("client"))
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    /// Calls for these services, numbered from 0.
    fn waiting(kind: ListCallKind, services: &[&str]) -> ListCalls<u32> {
        let mut calls = ListCalls::default();
        for (number, service) in (0..).zip(services) {
            calls.begin(id(service), number, kind, number);
        }
        calls
    }

    /// Returns the answered calls, and whether the list is pushed.
    fn list(calls: &mut ListCalls<u32>, ms: u64, service: &str, version: u64) -> (Vec<u32>, bool) {
        let (mut answered, version) = (Vec::new(), DatumVersion::new(version));
        let is_pushed = calls.on_list(at(ms), id(service), version, |it| answered.push(it));
        (answered, is_pushed)
    }

    #[test]
    fn each_overlapping_call_gets_one_list_of_its_own_service() {
        let mut calls = waiting(Subscribe, &["a", "b", "a", "a"]);
        calls.end(id("a"), 2);

        assert_eq!(list(&mut calls, 0, "c", 1), (vec![], true));
        assert_eq!(list(&mut calls, 0, "a", 1), (vec![0, 3], true));
        assert_eq!(list(&mut calls, 0, "a", 2), (vec![], true));
        assert_eq!(list(&mut calls, 0, "b", 1), (vec![1], true));
    }

    #[test]
    fn a_query_gets_no_push_and_a_poll_only_the_later_lists() {
        for (kind, is_change_pushed) in [(Query, false), (Poll, true)] {
            let mut calls = waiting(kind, &["a"]);

            assert_eq!(list(&mut calls, 0, "a", 1), (vec![0], false));
            assert_eq!(list(&mut calls, 0, "a", 2), (vec![], is_change_pushed));
        }
    }

    #[test]
    fn changes_right_after_a_response_are_repeated_twice() {
        let mut calls = waiting(Subscribe, &["a"]);
        for (ms, version) in [(0, 1), (1, 2), (100, 3)] {
            list(&mut calls, ms, "a", version);
        }

        assert!(calls.take_repeats(at(599)).is_empty());
        assert_eq!(calls.take_repeats(at(600)), [id("a")]);
        list(&mut calls, 600, "a", 3);
        assert!(calls.take_repeats(at(2_999)).is_empty());
        assert_eq!(calls.take_repeats(at(3_000)), [id("a")]);
        list(&mut calls, 3_000, "a", 3);
        assert!(calls.take_repeats(at(9_000)).is_empty() && calls.recent.is_empty());
    }

    #[test]
    fn two_responses_with_different_lists_are_followed_by_a_repeat() {
        let mut calls = waiting(Subscribe, &["a"]);
        list(&mut calls, 0, "a", 1);
        calls.begin(id("a"), 1, Subscribe, 1);
        list(&mut calls, 1, "a", 2);

        assert_eq!(calls.take_repeats(at(9_000)), [id("a")]);
    }

    #[test]
    fn an_unchanged_list_and_a_late_change_are_not_repeated() {
        let mut calls = waiting(Subscribe, &["a", "b"]);
        list(&mut calls, 0, "a", 1);
        list(&mut calls, 0, "b", 1);
        list(&mut calls, 3_000, "b", 2);

        assert!(calls.take_repeats(at(9_000)).is_empty());
    }
}
