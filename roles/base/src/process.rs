//! What the process reports about itself: its release, its readiness and its exit code.

pub mod exit;
pub mod release;
pub mod systemd;
