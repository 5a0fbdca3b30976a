//! One who is pushed to: what it registered, and what it was sent.

use std::num::NonZeroU64;

use crate::model::memory;
use crate::model::names::{Name, RegisterId};
use crate::model::version::DatumVersion;

/// One subscriber or configurator.
#[derive(Clone, Debug)]
pub struct Subscriber {
    /// The client's id of the registration.
    pub register_id: RegisterId,
    /// The client's version of the registration.
    pub version: i64,
    /// The client's clock.
    pub timestamp: i64,
    /// When this node took it, in milliseconds since 1970.
    pub registered_ms: u64,
    /// The client's application.
    pub app: Name,
    /// One above what it acknowledged last.
    delivered: Option<NonZeroU64>,
    /// The push on its way to it.
    pub(super) carried_by: Option<u32>,
}

impl Subscriber {
    /// One that was sent nothing yet.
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
            carried_by: None,
        }
    }

    /// What it takes in memory where it sits in this zone. Names count although others may share them.
    pub(super) fn weight(&self, zone: &Name) -> usize {
        let own = self.register_id.text_bytes() + self.app.len();
        memory::SUBSCRIBER_BYTES + own + zone.len()
    }

    /// What it acknowledged last.
    pub(super) fn delivered(&self) -> Option<DatumVersion> {
        Some(DatumVersion::new(self.delivered?.get() - 1))
    }

    /// It has this version, or a later one.
    pub(super) fn has(&mut self, version: DatumVersion) {
        let above = NonZeroU64::MIN.saturating_add(version.number());
        self.delivered = self.delivered.max(Some(above));
    }

    /// The subscriber is due a push whatever it was sent before.
    pub(in crate::session) fn forget_delivered(&mut self) {
        self.delivered = None;
        self.carried_by = None;
    }

    /// Whether it was sent nothing yet.
    pub(super) fn is_fresh(&self) -> bool {
        self.delivered.is_none() && self.carried_by.is_none()
    }
}
