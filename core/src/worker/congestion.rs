//! Notifies the session when another core does not keep up with this core's messages.

use rollcall_protocol::model::names::CoreId;

use super::WorkerHost;
use crate::session::Event;

/// What the session knows about the channels to all cores.
pub(super) struct Congestion {
    channels: Vec<ChannelState>,
    /// Whether any channel is full, so that most turns visit none of them.
    is_any_full: bool,
}

#[derive(Clone, Copy, Default)]
struct ChannelState {
    /// The session holds back push bodies for that core, and keeps only the newest.
    is_full: bool,
    /// The session also holds back the requests about its services.
    is_outbox_full: bool,
}

impl Congestion {
    pub(super) fn new(cores: u16) -> Self {
        Self { channels: vec![ChannelState::default(); cores.into()], is_any_full: false }
    }

    /// Queues an event for each change. A message that is still unsent after a flush has found its channel full.
    #[inline]
    pub(super) fn update(&mut self, host: &mut impl WorkerHost) {
        if !self.is_any_full && !host.has_any_queued() {
            return;
        }
        for (known, core) in self.channels.iter_mut().zip((0..).map(CoreId)) {
            let is_full = host.has_queued(core);
            if is_full != std::mem::replace(&mut known.is_full, is_full) {
                host.engine_mut().enqueue(Event::Congested { core, is_full });
            }
            let is_full = host.is_outbox_full(core);
            if is_full != std::mem::replace(&mut known.is_outbox_full, is_full) {
                host.engine_mut().enqueue(Event::OutboxFull { core, is_full });
            }
        }
        self.is_any_full = self.channels.iter().any(|it| it.is_full);
    }
}
