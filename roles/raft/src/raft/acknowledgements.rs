//! The appends that other nodes have acknowledged, from which a leader computes its lease.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use super::types::{Instant, Vote};

/// For each node, the leader's vote and the send time of the latest append that it accepted.
#[derive(Debug, Default)]
pub(crate) struct Acknowledgements(RefCell<BTreeMap<u64, (Vote, Instant)>>);

impl Acknowledgements {
    /// Records a response. Responses may arrive out of order.
    pub(super) fn record(&self, node: u64, vote: Vote, sent_at: Instant) {
        let mut all = self.0.borrow_mut();
        let latest = all.entry(node).or_insert((vote, sent_at));
        if (vote, sent_at) > *latest {
            *latest = (vote, sent_at);
        }
    }

    /// The time since the latest append that the node accepted from the holder of this vote was sent.
    pub(super) fn age(&self, node: u64, vote: Vote) -> Option<Duration> {
        let (acknowledged, sent_at) = *self.0.borrow().get(&node)?;
        (acknowledged == vote).then(|| sent_at.elapsed())
    }

    /// Forgets the nodes that are no longer members.
    pub(super) fn retain(&self, is_member: impl Fn(u64) -> bool) {
        self.0.borrow_mut().retain(|node, _| is_member(*node));
    }
}
