//! Translates messages for peers with link protocol 10 (release 0.7.0), 11 (release 0.8.0) or 12 (release 0.9.0).
//!
//! The first two pack some meanings into numbers. The event loop passes each message through this module on
//! its way to and from a link, so all other code sees only typed messages. The module ends with the
//! support of those releases.

pub mod leases;
mod registrations;

pub(crate) use registrations::{is_typed, translate_received, translate_sent};

/// The first link protocol in which every message has a type.
pub const TYPED_PROTOCOL: u8 = 12;
