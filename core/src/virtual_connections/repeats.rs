//! The pushes that must follow the response to a subscription.
//!
//! The Nacos SDKs store a response on the caller's thread and a push on another, and the last write
//! wins. A change that closely follows a response can thus be overwritten by it, so the current
//! list is pushed again a little later, and once more for a slow caller such as a starting JVM.

use std::collections::BTreeMap;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::version::DatumVersion;

use super::connection::SubscriptionId;
use crate::limits;

/// The recent responses of one connection. Its subscriptions bound them.
#[derive(Debug, Default)]
pub(super) struct PushRepeats(BTreeMap<SubscriptionId, RecentResponse>);

/// A response that the client may not have stored yet.
#[derive(Debug)]
struct RecentResponse {
    stored_by: Instant,
    /// The version of the last change that was sent.
    version: DatumVersion,
    repeat_at: Option<Instant>,
    /// When the first push is due, if the response was sent without one.
    push_at: Option<Instant>,
}

impl PushRepeats {
    /// Records a pushed list, which may be a response too.
    pub(super) fn on_list(
        &mut self,
        now: Instant,
        id: SubscriptionId,
        version: DatumVersion,
        is_response: bool,
    ) {
        if let Some(recent) = self.0.get_mut(&id) {
            recent.push_at = None;
            if std::mem::replace(&mut recent.version, version) != version {
                let may_be_overwritten = now < recent.stored_by;
                recent.repeat_at =
                    may_be_overwritten.then(|| now + limits::NACOS_PUSH_REPEAT_DELAY);
            }
        }
        if is_response {
            let repeat_at = self.0.get(&id).and_then(|it| it.repeat_at);
            let stored_by = now + limits::NACOS_RESPONSE_STORE_TIME;
            self.0.insert(id, RecentResponse { stored_by, version, repeat_at, push_at: None });
        }
    }

    /// Records a response that a query will give, because its subscription has ended. If the client
    /// subscribes again, that response can overwrite any list of the new subscription.
    pub(super) fn on_unknown_response(&mut self, now: Instant, id: SubscriptionId) {
        self.on_list(now, id, DatumVersion::new(0), true);
    }

    /// Records a response whose list is pushed a little later.
    pub(super) fn on_response_without_push(
        &mut self,
        now: Instant,
        id: SubscriptionId,
        version: DatumVersion,
    ) {
        let earlier = self.0.get(&id).and_then(|it| it.push_at);
        self.on_list(now, id.clone(), version, true);
        if let Some(recent) = self.0.get_mut(&id) {
            recent.push_at = earlier.or(Some(now + limits::NACOS_PUSH_REPEAT_DELAY));
        }
    }

    /// Takes the subscriptions whose current list is due to be pushed again.
    pub(super) fn take_due(&mut self, now: Instant) -> Vec<SubscriptionId> {
        let mut due = Vec::new();
        self.0.retain(|id, recent| {
            let is_repeated = recent.repeat_at.is_some_and(|at| at <= now);
            if recent.push_at.take_if(|at| *at <= now).is_some() || is_repeated {
                due.push(id.clone());
            }
            if is_repeated {
                recent.repeat_at = Some(recent.stored_by).filter(|&at| now < at);
            }
            now < recent.stored_by || recent.repeat_at.is_some()
        });
        if self.0.is_empty() {
            // An emptied map keeps a node, and most connections are idle.
            self.0 = BTreeMap::new();
        }
        due
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use rollcall_protocol::model::names::{DataInfoId, RegisterId};

    use super::*;

    fn id(service: &str) -> SubscriptionId {
        (DataInfoId::new(service, "", ""), RegisterId::new("client"))
    }

    fn at(ms: u64) -> Instant {
        Instant::default() + Duration::from_millis(ms)
    }

    fn respond(repeats: &mut PushRepeats, ms: u64, service: &str, version: u64) {
        repeats.on_list(at(ms), id(service), DatumVersion::new(version), true);
    }

    fn push(repeats: &mut PushRepeats, ms: u64, service: &str, version: u64) {
        repeats.on_list(at(ms), id(service), DatumVersion::new(version), false);
    }

    #[test]
    fn changes_right_after_a_response_are_repeated_twice() {
        let mut repeats = PushRepeats::default();
        respond(&mut repeats, 0, "a", 1);
        push(&mut repeats, 1, "a", 2);
        push(&mut repeats, 100, "a", 3);

        assert!(repeats.take_due(at(599)).is_empty());
        assert_eq!(repeats.take_due(at(600)), [id("a")]);
        push(&mut repeats, 600, "a", 3);
        assert!(repeats.take_due(at(2_999)).is_empty());
        assert_eq!(repeats.take_due(at(3_000)), [id("a")]);
        push(&mut repeats, 3_000, "a", 3);
        assert!(repeats.take_due(at(9_000)).is_empty() && repeats.0.is_empty());
    }

    #[test]
    fn two_responses_with_different_lists_are_followed_by_a_repeat() {
        let mut repeats = PushRepeats::default();
        respond(&mut repeats, 0, "a", 1);
        respond(&mut repeats, 1, "a", 2);

        assert_eq!(repeats.take_due(at(9_000)), [id("a")]);
    }

    #[test]
    fn an_unchanged_list_and_a_late_change_are_not_repeated() {
        let mut repeats = PushRepeats::default();
        respond(&mut repeats, 0, "a", 1);
        respond(&mut repeats, 0, "b", 1);
        push(&mut repeats, 3_000, "b", 2);

        assert!(repeats.take_due(at(9_000)).is_empty());
    }
}
