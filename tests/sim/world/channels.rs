//! The channels between the cores of a node. In most worlds they take no time. In a churning world each
//! holds one batch for a while, so the sender's queue fills up.

use rollcall_core::worker::{ChannelInput, SiblingMessage};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::CoreId;

use super::nodes::SimWorld;

/// With this many messages queued for a channel, the input that needs it waits. With twice as many, all input does.
const QUEUED_MAX: usize = 8;

/// The channel from one core to another.
#[derive(Default)]
pub(super) struct SlowChannel {
    queued: Vec<SiblingMessage>,
    /// The batch in the channel, and when it arrives.
    batch: Option<(Instant, Vec<SiblingMessage>)>,
}

impl SlowChannel {
    pub(super) fn has_room(&self) -> bool {
        self.queued.len() < 2 * QUEUED_MAX
    }

    pub(super) fn is_outbox_full(&self) -> bool {
        self.queued.len() >= QUEUED_MAX
    }

    pub(super) fn has_queued(&self) -> bool {
        !self.queued.is_empty()
    }
}

impl SimWorld {
    pub(super) fn send_to_core(
        &mut self,
        node: usize,
        from: CoreId,
        to: CoreId,
        mut message: SiblingMessage,
    ) {
        self.tamper_with_core_message(node, &mut message);
        match self.core_mut(node, from).channels.get_mut(to.index()) {
            Some(channel) => channel.queued.push(message),
            None => self
                .core_mut(node, to)
                .wake()
                .from_channels
                .push(ChannelInput::Sibling(from, message)),
        }
    }

    /// Moves the queued messages of a core into those of its channels that are empty.
    pub(super) fn flush_channels(&mut self, node: usize, from: CoreId) -> bool {
        let is_ready = |it: &SlowChannel| it.has_queued() && it.batch.is_none();
        let mut has_sent = false;
        while let Some(to) = self.core(node, from).channels.iter().position(is_ready) {
            let arrives_at = self.later(60);
            let channel = &mut self.core_mut(node, from).channels[to];
            channel.batch = Some((arrives_at, std::mem::take(&mut channel.queued)));
            has_sent = true;
        }
        has_sent
    }

    /// Hands each batch that is due to its core, and wakes a sender that waits for the channel.
    pub(super) fn deliver_batches(&mut self, node: usize) {
        let now = self.now.monotonic;
        for from in self.cores_of(node) {
            for to in self.cores_of(node) {
                let sender = self.core_mut(node, from);
                let channel = &mut sender.channels[to.index()];
                let Some((_, mut batch)) = channel.batch.take_if(|(at, _)| *at <= now) else {
                    continue;
                };
                if channel.has_queued() {
                    sender.wake();
                }
                self.tamper_with_batch(&mut batch);
                let inputs = batch.into_iter().map(|it| ChannelInput::Sibling(from, it));
                self.core_mut(node, to).wake().from_channels.extend(inputs);
            }
        }
    }
}
