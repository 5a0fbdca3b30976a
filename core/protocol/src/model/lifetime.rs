//! How long a publisher outlasts the node of its client. It is part of the publisher's record, so journals and
//! replicas have it.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::names::mix;

/// What an owner must know of a client in order to wait for it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lifetime {
    /// The usual grace periods are long enough.
    Default,
    /// The client is slow to register again. After a restart, it has this much time left.
    SlowClient(Seconds),
    /// A lease with this TTL.
    Lease(Seconds),
    /// A lease that was restored from a journal, and has this much time left.
    LeaseLeft(Seconds),
    /// Like `Default`, for a Nacos instance whose heartbeats may describe another weight or other metadata than it has.
    Edited(HeartbeatDigest),
}

/// A digest of the weight and the metadata in a full heartbeat. It is stored, so it must never change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeartbeatDigest(u16);

impl HeartbeatDigest {
    /// Stands for heartbeats that may describe any earlier registration. It equals no computed digest.
    pub const UNKNOWN: Self = Self(SECONDS_MASK as u16);

    /// Computes it from the weight, and from the keys and values in their order.
    pub fn new<'a>(weight: f64, metadata: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let bytes = metadata.flat_map(<[&str; 2]>::from).flat_map(|it| it.bytes().chain([0]));
        let hash = bytes.fold(mix(weight.to_bits()), |hash, byte| mix(hash ^ u64::from(byte)));
        Self((hash % SECONDS_MASK) as u16)
    }
}

impl Lifetime {
    /// How long the publisher is awaited, if it has a time of its own.
    pub fn time_left(self) -> Option<Duration> {
        match self {
            Self::Default | Self::Edited(_) => None,
            Self::SlowClient(left) | Self::Lease(left) | Self::LeaseLeft(left) => Some(left.into()),
        }
    }

    /// The same, but only for a lease.
    pub fn lease_left(self) -> Option<Duration> {
        self.time_left().filter(|_| !matches!(self, Self::SlowClient(_)))
    }

    /// What remains after the client has been awaited for some time.
    pub fn after(self, waited: Duration) -> Self {
        let left = self.time_left().unwrap_or_default().saturating_sub(waited).into();
        match self {
            Self::Default | Self::Edited(_) => self,
            Self::SlowClient(_) => Self::SlowClient(left),
            Self::Lease(_) | Self::LeaseLeft(_) => Self::LeaseLeft(left),
        }
    }
}

/// A time in whole seconds, rounded up. The longest TTL fits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Seconds(u16);

impl From<Duration> for Seconds {
    fn from(time: Duration) -> Self {
        Self(time.as_millis().div_ceil(1_000).min(SECONDS_MASK.into()) as u16)
    }
}

impl From<Seconds> for Duration {
    fn from(Seconds(seconds): Seconds) -> Self {
        Self::from_secs(seconds.into())
    }
}

const SECONDS_SHIFT: u32 = 44;
const KIND_SHIFT: u32 = 56;
const TIME_MASK: u64 = (1 << SECONDS_SHIFT) - 1;
const SECONDS_MASK: u64 = (1 << (KIND_SHIFT - SECONDS_SHIFT)) - 1;

/// When a publisher was registered, and its [`Lifetime`]. They share one number, as it is stored and sent, so that a
/// lifetime takes no memory and every release can read the record. `docs/architecture/formats.md` has the layout.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Registered(pub u64);

impl Registered {
    /// Combines a time in Unix milliseconds with a lifetime.
    #[inline]
    pub fn new(wall_ms: u64, lifetime: Lifetime) -> Self {
        let (kind, Seconds(seconds)) = match lifetime {
            Lifetime::Default => (0, Seconds(0)),
            Lifetime::SlowClient(left) => (1, left),
            Lifetime::Lease(ttl) => (2, ttl),
            Lifetime::LeaseLeft(left) => (3, left),
            Lifetime::Edited(HeartbeatDigest(digest)) => (4, Seconds(digest & SECONDS_MASK as u16)),
        };
        Self(kind << KIND_SHIFT | u64::from(seconds) << SECONDS_SHIFT | wall_ms & TIME_MASK)
    }

    /// The time in Unix milliseconds.
    pub fn wall_ms(self) -> u64 {
        self.0 & TIME_MASK
    }

    /// The lifetime.
    pub fn lifetime(self) -> Lifetime {
        let seconds = Seconds((self.0 >> SECONDS_SHIFT & SECONDS_MASK) as u16);
        match self.0 >> KIND_SHIFT {
            1 => Lifetime::SlowClient(seconds),
            2 => Lifetime::Lease(seconds),
            3 => Lifetime::LeaseLeft(seconds),
            4 => Lifetime::Edited(HeartbeatDigest(seconds.0)),
            _ => Lifetime::Default,
        }
    }

    /// Whether both outlast their node for the same time.
    #[inline]
    pub fn has_same_lifetime(self, other: Self) -> bool {
        self.0 ^ other.0 <= TIME_MASK
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits;

    #[test]
    fn the_layout_is_as_specified() {
        let hour = Seconds::from(limits::NACOS_HEARTBEAT_EXPIRY_MAX);
        for (lifetime, stored) in [
            (Lifetime::Default, 0x0000_01a3_185c_5000),
            (Lifetime::SlowClient(Seconds(80)), 0x0105_01a3_185c_5000),
            (Lifetime::Lease(hour), 0x02e1_01a3_185c_5000),
            (Lifetime::LeaseLeft(Duration::from_millis(1).into()), 0x0300_11a3_185c_5000),
        ] {
            let registered = Registered::new(1_800_000_000_000, lifetime);

            assert_eq!(registered, Registered(stored));
            assert_eq!(
                (registered.wall_ms(), registered.lifetime()),
                (1_800_000_000_000, lifetime)
            );
        }
    }
}
