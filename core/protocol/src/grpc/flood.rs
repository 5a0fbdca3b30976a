//! Limits the frames that make the server work without carrying a request: pings, settings,
//! resets, window updates, empty frames and failed calls.

use crate::limits;
use crate::machine::Instant;

const BURST: i64 = limits::GRPC_CONTROL_FRAMES_BURST as i64;

/// A token bucket for one connection.
#[derive(Debug)]
pub(super) struct FloodGuard {
    tokens: i64,
    refilled_at: Instant,
}

impl Default for FloodGuard {
    fn default() -> Self {
        Self { tokens: BURST, refilled_at: Instant::default() }
    }
}

impl FloodGuard {
    /// Counts a frame or a failed call.
    pub(super) fn spend(&mut self, now: Instant) {
        let seconds = now.since(self.refilled_at).as_secs();
        if seconds > 0 {
            self.refilled_at = now;
            self.add(seconds.saturating_mul(limits::GRPC_CONTROL_FRAMES_PER_SECOND.into()));
        }
        self.tokens -= 1;
    }

    /// Allows for the window updates and pings with which clients react to data.
    pub(super) fn on_data_sent(&mut self, frames: u64) {
        self.add(frames * u64::from(limits::GRPC_CONTROL_FRAMES_PER_DATA_FRAME));
    }

    pub(super) fn is_exceeded(&self) -> bool {
        self.tokens < 0
    }

    fn add(&mut self, tokens: u64) {
        self.tokens = self.tokens.saturating_add_unsigned(tokens).min(BURST);
    }
}
