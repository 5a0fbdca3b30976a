//! The messages to sessions that wait until the replicas of a slot have the changes they reveal.
//!
//! Without a leader, a dead first replica is not replaced, and the wait has no end. Sessions keep
//! resending their requests meanwhile, so only the latest response to each is kept.

use std::collections::{BTreeSet, VecDeque};

use rollcall_cluster::exchange::{BatchVerdict, ToSession, Token};
use rollcall_cluster::replication::Position;
use rollcall_protocol::model::names::{DataInfoId, NodeCore, NodeId};

use crate::limits;

/// The waiting messages of one slot, each with the position that it waits for.
#[derive(Debug, Default)]
pub(super) struct UnreplicatedMessages {
    queue: VecDeque<(Position, NodeCore, ToSession)>,
    /// The number of notices among them.
    notices: usize,
    /// The shortest length since repeated responses were last removed.
    compacted_len: usize,
}

/// The request that a message responds to.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Request {
    Change(Token),
    Interest(DataInfoId),
}

impl UnreplicatedMessages {
    pub(super) fn len(&self) -> usize {
        self.queue.len()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.queue.is_empty()
    }

    pub(super) fn has_notice(&self) -> bool {
        self.notices > 0
    }

    /// Whether the refusal of a change from this node is among the messages.
    pub(super) fn has_refusal_for(&self, node: NodeId) -> bool {
        self.queue.iter().any(|(_, to, message)| {
            let is_refusal = match message {
                ToSession::Done { refused, .. } => refused.is_some(),
                ToSession::BatchDone { verdict, .. } => {
                    matches!(**verdict, BatchVerdict::Refused(_))
                }
                _ => false,
            };
            is_refusal && to.node == node
        })
    }

    /// The position that the next message waits for.
    pub(super) fn next_position(&self) -> Option<Position> {
        self.queue.front().map(|&(position, ..)| position)
    }

    /// Queues a message. A response beyond the limit is dropped, and the session asks again.
    /// Notices are bounded by the owner, which defers the next ones while any is waiting.
    pub(super) fn push(&mut self, position: Position, to: NodeCore, message: ToSession) {
        if self.len() >= limits::UNREPLICATED_COMPACTION_MIN.max(2 * self.compacted_len) {
            self.compact();
        }
        if message.is_notice() || self.len() < limits::UNREPLICATED_PER_SLOT_MAX {
            self.notices += usize::from(message.is_notice());
            self.queue.push_back((position, to, message));
        }
    }

    pub(super) fn pop(&mut self) -> Option<(NodeCore, ToSession)> {
        let (_, to, message) = self.queue.pop_front()?;
        self.notices -= usize::from(message.is_notice());
        self.compacted_len = self.compacted_len.min(self.len());
        Some((to, message))
    }

    /// Removes each response that is followed by another to the same request.
    fn compact(&mut self) {
        let mut answered = BTreeSet::new();
        for (position, to, message) in std::mem::take(&mut self.queue).into_iter().rev() {
            if request_of(&message).is_none_or(|request| answered.insert((to, request))) {
                // Bounded by the length before.
                self.queue.push_front((position, to, message));
            }
        }
        self.compacted_len = self.len();
    }
}

fn request_of(message: &ToSession) -> Option<Request> {
    match message {
        ToSession::Done { token, .. } => Some(Request::Change(*token)),
        ToSession::Snapshot { data_info_id, .. } | ToSession::Unchanged { data_info_id, .. } => {
            Some(Request::Interest(data_info_id.clone()))
        }
        ToSession::BatchDone { .. }
        | ToSession::Report(_)
        | ToSession::LeaseDone { .. }
        | ToSession::Notice { .. }
        | ToSession::Deregistered { .. }
        | ToSession::CopyChecked { .. }
        | ToSession::Version { .. } => None,
    }
}

#[cfg(test)]
mod tests {
    use rollcall_protocol::model::names::{CoreId, NodeId};
    use rollcall_protocol::model::version::DatumVersion;

    use super::*;

    fn push(messages: &mut UnreplicatedMessages, node: u64, message: ToSession) {
        let (node, core) = (NodeId(node), CoreId(0));
        messages.push(Position::default(), NodeCore { node, core }, message);
    }

    fn done(token: usize) -> ToSession {
        ToSession::Done { token: Token(token as u64), refused: None }
    }

    #[test]
    fn resent_requests_do_not_grow_the_queue_and_each_is_answered() {
        let mut messages = UnreplicatedMessages::default();
        push(&mut messages, 2, done(1));

        for _ in 0..10 * limits::UNREPLICATED_COMPACTION_MIN {
            push(&mut messages, 1, done(1));
        }

        assert!(messages.len() <= limits::UNREPLICATED_COMPACTION_MIN);
        let receivers = std::iter::from_fn(|| messages.pop()).map(|(to, _)| to.node.0);
        assert_eq!(receivers.take(2).collect::<Vec<_>>(), [2, 1]);
    }

    #[test]
    fn a_full_queue_drops_responses_but_no_notice() {
        let mut messages = UnreplicatedMessages::default();
        for token in 0..=limits::UNREPLICATED_PER_SLOT_MAX {
            push(&mut messages, 1, done(token));
        }
        assert_eq!(messages.len(), limits::UNREPLICATED_PER_SLOT_MAX);

        let notice = ToSession::Notice {
            data_info_id: DataInfoId::new("s", "", ""),
            from: DatumVersion::new(8),
            to: DatumVersion::new(9),
            changes: [].into(),
        };
        push(&mut messages, 1, notice);

        assert!(messages.has_notice());
    }
}
