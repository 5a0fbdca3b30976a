//! The state of one subscriber: its registration, and the version that it has received.

use std::num::NonZeroU64;

use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{Name, RegisterId};
use rollcall_protocol::model::version::DatumVersion;

use crate::query::Acknowledgement;

/// A subscriber or configurator.
#[derive(Clone, Debug)]
pub struct SubscriberState {
    /// The id that the client gave the registration.
    pub register_id: RegisterId,
    /// The client's version of the registration.
    pub version: i64,
    /// The registration time by the client's clock.
    pub timestamp: i64,
    /// When this node accepted the registration, in Unix milliseconds.
    pub registered_ms: u64,
    /// The client's application.
    pub app: Name,
    /// The highest acknowledged version plus one.
    delivered: Option<NonZeroU64>,
    /// When the latest acknowledgement arrived, in Unix milliseconds.
    delivered_ms: u64,
    /// The request id of the push in flight to this subscriber.
    pub(super) push_in_flight: Option<u32>,
}

impl SubscriberState {
    /// Creates a subscriber that has received nothing.
    pub fn new(
        register_id: RegisterId,
        version: i64,
        timestamp: i64,
        registered_ms: u64,
        app: Name,
    ) -> Self {
        Self {
            register_id,
            version,
            timestamp,
            registered_ms,
            app,
            delivered: None,
            delivered_ms: 0,
            push_in_flight: None,
        }
    }

    /// The memory charged for the subscriber in this zone. Names count even if they are shared.
    pub(super) fn memory_bytes(&self, zone: &Name) -> usize {
        let own = self.register_id.text_bytes() + self.app.len();
        memory::SUBSCRIBER_BYTES + own + zone.len()
    }

    /// The highest acknowledged version.
    pub(super) fn delivered(&self) -> Option<DatumVersion> {
        Some(DatumVersion::new(self.delivered?.get() - 1))
    }

    /// The highest acknowledged version, with its time.
    pub(in crate::session) fn acknowledgement(&self) -> Option<Acknowledgement> {
        let (version, at_ms) = (self.delivered()?, self.delivered_ms);
        Some(Acknowledgement { version, at_ms })
    }

    /// Records that the client has at least this version.
    pub(super) fn record_delivered(&mut self, acknowledged: Acknowledgement) {
        let above = NonZeroU64::MIN.saturating_add(acknowledged.version.number());
        self.delivered_ms = acknowledged.at_ms;
        self.delivered = self.delivered.max(Some(above));
    }

    /// Makes the subscriber due a first push again.
    pub(in crate::session) fn forget_delivered(&mut self) {
        self.delivered = None;
        self.push_in_flight = None;
    }

    /// Whether the subscriber has no push acknowledged or in flight.
    pub(super) fn needs_first_push(&self) -> bool {
        self.delivered.is_none() && self.push_in_flight.is_none()
    }
}
