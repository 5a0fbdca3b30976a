//! The heartbeat timers that the metadata of an instance can set.

use std::time::Duration;

use crate::limits;

use super::Instance;

/// A timer of an instance that is kept alive by heartbeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeartbeatTimer {
    /// The time between two heartbeats.
    Interval,
    /// The silence after which the instance is unhealthy.
    Unhealthy,
    /// The silence after which it is removed.
    Removed,
}

impl HeartbeatTimer {
    pub const ALL: [Self; 3] = [Self::Interval, Self::Unhealthy, Self::Removed];

    /// The metadata key that sets the timer, in milliseconds.
    pub fn key(self) -> &'static str {
        match self {
            Self::Interval => "preserved.heart.beat.interval",
            Self::Unhealthy => "preserved.heart.beat.timeout",
            Self::Removed => "preserved.ip.delete.timeout",
        }
    }

    /// The value that an instance sets, or else the default.
    pub fn of(self, instance: &Instance) -> Duration {
        self.set_by(instance).unwrap_or(self.default_value())
    }

    /// The timer in the unit and range of a JSON field, if the metadata has `value` for its key.
    #[inline]
    pub(crate) fn milliseconds(self, value: Option<&str>) -> u32 {
        let time = value.and_then(|it| self.parse(it)).unwrap_or(self.default_value());
        u32::try_from(time.as_millis()).unwrap_or(u32::MAX)
    }

    pub(super) fn set_by(self, instance: &Instance) -> Option<Duration> {
        self.parse(instance.metadata.get(self.key())?)
    }

    fn parse(self, value: &str) -> Option<Duration> {
        let value = Duration::from_millis(value.parse().ok()?);
        (self != Self::Interval || !value.is_zero()).then_some(value)
    }

    fn default_value(self) -> Duration {
        match self {
            Self::Interval => limits::LEASE_INTERVAL_DEFAULT,
            Self::Unhealthy => limits::NACOS_HEARTBEAT_TIMEOUT,
            Self::Removed => limits::NACOS_HEARTBEAT_EXPIRY,
        }
    }
}
