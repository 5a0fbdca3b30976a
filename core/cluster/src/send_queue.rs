//! The messages that wait for the link from one core to one peer.
//!
//! While the link keeps up, this is a plain queue. Once it falls behind, each new message is merged
//! into a waiting one about the same subject, which keeps its place. A slow peer therefore gets
//! only the newest state of each list and registration, and none of them starves.
//!
//! A merged queue holds at most one copy of the state that the peer needs, and shares its
//! publishers with that state. The rest is obsolete data, such as the ids of removed publishers.
//! Only obsolete data counts toward the size limit. A new link starts without any, so a peer that
//! needs a large state is not disconnected over and over.

mod merged;
mod size;
mod subject;
mod waiting;

use std::collections::{BTreeMap, VecDeque};

use crate::exchange::ToData;
use crate::limits;
use crate::peer_message::{PeerMessage, PeerPayload};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;

use size::Size;
use subject::Subject;
use waiting::WaitingMessage;

/// The send queue of one data link. It ends with the link.
#[derive(Debug, Default)]
pub struct SendQueue {
    messages: VecDeque<WaitingMessage>,
    /// The sequence number of the first message.
    first: u64,
    /// `Some` from when the link falls behind until the queue is empty.
    merging: Option<Merging>,
    /// When the oldest message was queued that the link has taken and not yet written.
    writing_since: Option<Instant>,
    /// When the link last made progress, and the bytes that it had sent by then.
    progress: (Instant, u64),
}

/// The state that only a queue with a backlog needs.
#[derive(Debug, Default)]
struct Merging {
    /// The sequence number of the last message about each subject.
    last: BTreeMap<Subject, u64>,
    /// No registration may move before this sequence number, because a resync or a digest there
    /// describes the session's earlier state.
    barrier: u64,
    /// The sequence number of the last batch of each service. It is a barrier for that service.
    batches: BTreeMap<DataInfoId, u64>,
    size: Size,
}

/// What waits for a link.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Backlog {
    /// The estimated encoded size of the queued messages.
    pub bytes: usize,
    /// When the oldest unsent message was queued.
    pub since: Option<Instant>,
}

/// Why a link must be closed. Its streams restart on the next link.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Overload {
    /// Too many messages wait.
    #[error("more than {} messages are queued", limits::PEER_OUTBOX_MESSAGES_MAX)]
    Messages,
    /// Too much of the queue is obsolete.
    #[error(
        "more than {} bytes of obsolete data are queued",
        limits::PEER_OUTBOX_OBSOLETE_BYTES_MAX
    )]
    Bytes,
    /// Messages are too old, and the link makes no progress.
    #[error("the peer read almost nothing for {} s", limits::PEER_OUTBOX_AGE_MAX.as_secs())]
    Age,
}

impl SendQueue {
    /// Whether no message is queued.
    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Whether a message is queued, or taken and not yet written.
    #[inline]
    pub fn has_backlog(&self) -> bool {
        self.writing_since.is_some() || !self.messages.is_empty()
    }

    /// Whether the link has fallen behind, so that messages are merged.
    pub fn is_merging(&self) -> bool {
        self.merging.is_some()
    }

    /// Queues a message. If [`Self::is_merging`], the caller then calls [`Self::check`].
    pub fn push(&mut self, now: Instant, message: Box<PeerMessage>) {
        self.start_merging_if_behind(now);
        // Hints are never merged, and must not cost a slow peer its link.
        let is_crowded = self.messages.len() > limits::PEER_OUTBOX_MESSAGES_MAX / 4;
        if is_crowded && matches!(message.content, PeerPayload::Causes(_)) {
            return;
        }
        self.add(WaitingMessage::new(now, message));
    }

    /// Takes the next message for the link. It counts as unsent until [`Self::on_written`].
    pub fn pop(&mut self) -> Option<Box<PeerMessage>> {
        let waiting = self.messages.pop_front()?;
        self.writing_since.get_or_insert(waiting.queued_at);
        if let Some(merging) = &mut self.merging {
            merging.size -= waiting.size;
            if let Some(subject) = Subject::of(waiting.message())
                && merging.last.get(&subject) == Some(&self.first)
            {
                merging.last.remove(&subject);
            }
            if let Some(service) = batch_service(waiting.message())
                && merging.batches.get(service) == Some(&self.first)
            {
                merging.batches.remove(service);
            }
        }
        self.first += 1;
        if self.messages.is_empty() {
            self.merging = None;
            if self.messages.capacity() > limits::CORE_BATCH_REUSE_MAX {
                self.messages = VecDeque::new();
            }
        }
        Some(waiting.into_message())
    }

    /// The link has written all messages that it took.
    pub fn on_written(&mut self) {
        self.writing_since = None;
    }

    /// Measures the backlog and checks its limits. `sent_bytes` is all that the link has written.
    pub fn check(&mut self, now: Instant, sent_bytes: u64) -> Result<Backlog, Overload> {
        self.start_merging_if_behind(now);
        if sent_bytes.saturating_sub(self.progress.1) >= limits::PEER_OUTBOX_PROGRESS_BYTES_MIN {
            self.progress = (now, sent_bytes);
        }
        let queued_at = self.messages.front().map(|it| it.queued_at);
        let since = self.writing_since.or(queued_at);
        let is_stuck =
            |since: Instant| now.since(since.max(self.progress.0)) >= limits::PEER_OUTBOX_AGE_MAX;
        let Size { bytes, obsolete } = self.size();
        if self.messages.len() > limits::PEER_OUTBOX_MESSAGES_MAX {
            Err(Overload::Messages)
        } else if obsolete > limits::PEER_OUTBOX_OBSOLETE_BYTES_MAX {
            Err(Overload::Bytes)
        } else if since.is_some_and(is_stuck) {
            Err(Overload::Age)
        } else {
            Ok(Backlog { bytes, since })
        }
    }

    /// The memory that the queue does not share with the state of its node.
    pub fn memory_bytes(&self) -> usize {
        let message_bytes = size_of::<WaitingMessage>() + size_of::<PeerMessage>();
        self.messages.len() * message_bytes + self.size().obsolete
    }

    /// Messages are measured only once they wait, which spares a fast link the work.
    fn size(&self) -> Size {
        self.merging.as_ref().map_or_else(Size::default, |it| it.size)
    }

    fn start_merging_if_behind(&mut self, now: Instant) {
        let is_late = |it: &WaitingMessage| it.queued_at + limits::PEER_OUTBOX_MERGE_AFTER <= now;
        if self.merging.is_none() && self.messages.front().is_some_and(is_late) {
            self.merging = Some(Merging::default());
            for waiting in std::mem::take(&mut self.messages) {
                self.add(waiting);
            }
        }
    }

    fn add(&mut self, mut waiting: WaitingMessage) {
        let number = self.first + self.messages.len() as u64;
        if let Some(merging) = &mut self.merging {
            let subject = Subject::of(waiting.message());
            if let Some(&last) = subject.as_ref().and_then(|it| merging.last.get(it))
                && let Ok(position) = usize::try_from(last - self.first)
                && let Some(earlier) = self.messages.get_mut(position)
            {
                let batch = match &subject {
                    Some(Subject::Registration(service, _)) => merging.batches.get(service),
                    _ => None,
                };
                let may_move = last >= merging.barrier && batch.is_none_or(|&batch| last > batch);
                merging.size -= earlier.size;
                let is_merged = earlier.merge(waiting.message(), may_move);
                merging.size += earlier.size;
                if is_merged {
                    return;
                }
            }
            if matches!(waiting.message().content, PeerPayload::Resync(_) | PeerPayload::Digests(_))
            {
                merging.barrier = number;
            }
            merging.batches.extend(batch_service(waiting.message()).map(|it| (it.clone(), number)));
            merging.last.extend(subject.map(|it| (it, number)));
            waiting.size = Size::of_message(waiting.message());
            merging.size += waiting.size;
        }
        // Bounded by `check`.
        self.messages.push_back(waiting);
    }
}

fn batch_service(message: &PeerMessage) -> Option<&DataInfoId> {
    match &message.content {
        PeerPayload::ToData(ToData::Batch { data_info_id, .. }) => Some(data_info_id),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
