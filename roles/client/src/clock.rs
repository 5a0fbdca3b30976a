//! The clocks and randomness passed to the client's state machine.

use std::hash::BuildHasher;
use std::hash::RandomState;
use std::sync::LazyLock;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

use rollcall_protocol::machine::{self, Now};

static START: LazyLock<Instant> = LazyLock::new(Instant::now);

pub(crate) fn now() -> Now {
    let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH);
    let wall_ms = since_1970.map_or(0, |time| time.as_millis());
    Now { monotonic: monotonic(), wall_ms: u64::try_from(wall_ms).unwrap_or(u64::MAX) }
}

pub(crate) fn monotonic() -> machine::Instant {
    let nanoseconds = START.elapsed().as_nanos();
    machine::Instant(u64::try_from(nanoseconds).unwrap_or(u64::MAX))
}

/// A number that other processes cannot predict. It is not suitable for secrets.
pub(crate) fn random() -> u64 {
    RandomState::new().hash_one(START.elapsed())
}
