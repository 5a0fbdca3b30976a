//! The requests for lists that owners have yet to answer, in cluster mode.
//!
//! Several parts of a session repeat a request until they see its result. An owner answers each
//! request with the whole list, so the repetitions stop here while the first is under way.

use std::collections::BTreeMap;
use std::time::Duration;

use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_protocol::model::version::DatumVersion;

use crate::limits;

/// The unanswered requests of one core.
#[derive(Debug, Default)]
pub(super) struct ListRequests {
    /// Bounded by the services that were requested since their slot's stream last started.
    services: BTreeMap<DataInfoId, ServiceRequests>,
    /// When each owner last gave a late answer. The other answers are probably queued behind it.
    late_answers: BTreeMap<NodeId, Instant>,
}

#[derive(Debug)]
struct ServiceRequests {
    /// When the first of them was sent.
    sent_at: Instant,
    asks_for_list: bool,
    /// The highest version that the owner was asked to exceed.
    asks_above: Option<DatumVersion>,
    /// When each node was last asked for its copy.
    copy_requests: BTreeMap<NodeId, Instant>,
}

/// A request that is about to be sent.
#[derive(Clone, Copy, Debug)]
pub(super) struct ListRequest {
    pub(super) owner: NodeId,
    /// The version to exceed, if the request is for a version above that of the session's view.
    pub(super) above: Option<DatumVersion>,
    /// How long an earlier request may stay unanswered before it counts as lost.
    pub(super) timeout: Duration,
}

impl ListRequests {
    /// Records a request. Returns false if it only repeats one that is under way.
    pub(super) fn admit(&mut self, now: Instant, id: &DataInfoId, request: ListRequest) -> bool {
        let none = || ServiceRequests {
            sent_at: now,
            asks_for_list: false,
            asks_above: None,
            copy_requests: BTreeMap::new(),
        };
        let earlier = self.services.entry(id.clone()).or_insert_with(none);
        let late_answer = self.late_answers.get(&request.owner).copied();
        if now.since(earlier.sent_at.max(late_answer.unwrap_or_default())) >= request.timeout {
            *earlier = none();
        }
        if request.above.is_none() {
            return !std::mem::replace(&mut earlier.asks_for_list, true);
        }
        let is_higher = request.above > earlier.asks_above;
        earlier.asks_above = earlier.asks_above.max(request.above);
        is_higher
    }

    /// Records a request for a node's copy. Returns false if one is under way, or the owner owes no list.
    pub(super) fn admit_copy(&mut self, now: Instant, id: &DataInfoId, node: NodeId) -> bool {
        let Some(requests) = self.services.get_mut(id) else {
            return false;
        };
        let is_due = requests
            .copy_requests
            .get(&node)
            .is_none_or(|&at| now.since(at) >= limits::COPY_REQUEST_INTERVAL);
        if is_due {
            requests.copy_requests.insert(node, now);
        }
        is_due
    }

    /// Lets the requests for the copies of a service be repeated.
    pub(super) fn forget_copies(&mut self, id: &DataInfoId) {
        if let Some(requests) = self.services.get_mut(id) {
            requests.copy_requests.clear();
        }
    }

    /// The owner has answered.
    pub(super) fn on_answer(&mut self, now: Instant, id: &DataInfoId, owner: NodeId) {
        let answered = self.services.remove(id);
        if self.services.is_empty() {
            self.late_answers.clear();
        } else if answered.is_some_and(|it| now.since(it.sent_at) >= limits::RESEND_AFTER) {
            self.late_answers.insert(owner, now);
        }
    }

    /// Forgets the requests for a service, because the session cancels or replaces them.
    pub(super) fn cancel(&mut self, id: &DataInfoId) {
        self.services.remove(id);
    }

    /// Forgets the requests for these services, because they may be lost.
    pub(super) fn forget(&mut self, is_selected: impl Fn(&DataInfoId) -> bool) {
        self.services.retain(|id, _| !is_selected(id));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const OWNER: NodeId = NodeId(2);
    const LIST: ListRequest =
        ListRequest { owner: OWNER, above: None, timeout: Duration::from_secs(10) };

    fn at(seconds: u64) -> Instant {
        Instant(0) + Duration::from_secs(seconds)
    }

    fn above(version: u64) -> ListRequest {
        let above = Some(DatumVersion::new(version));
        ListRequest { above, ..LIST }
    }

    #[test]
    fn only_a_request_for_more_passes_while_others_are_under_way() {
        let (mut requests, id) = (ListRequests::default(), DataInfoId::new("s", "", ""));
        let sent = [LIST, above(8), LIST, above(8), above(9), above(8)];

        let passed = sent.map(|request| requests.admit(at(1), &id, request));

        assert_eq!(passed, [true, true, false, false, true, false]);
        requests.on_answer(at(2), &id, OWNER);
        assert!(requests.admit(at(2), &id, LIST));
    }

    #[test]
    fn late_answers_extend_the_timeout_and_prompt_ones_do_not() {
        let mut requests = ListRequests::default();
        let [lost, late, prompt] = ["a", "b", "c"].map(|it| DataInfoId::new(it, "", ""));
        assert!(requests.admit(at(0), &lost, LIST) && requests.admit(at(0), &late, LIST));

        requests.on_answer(at(9), &late, OWNER);
        assert!(requests.admit(at(18), &prompt, LIST));
        requests.on_answer(at(18), &prompt, OWNER);

        assert!(!requests.admit(at(18), &lost, LIST));
        assert!(requests.admit(at(19), &lost, LIST));
        assert!(!requests.admit(at(20), &lost, LIST));
    }
}
