//! The protocol between nodes: the slot table, links, and the messages that cross them.
//! What those messages carry is here too: the signs of overload from [`admission`] control, and the
//! [`history`] of changes.
//!
//! This crate may use only `rollcall-protocol`, and no socket, clock or randomness.
#![forbid(unsafe_code)]

pub mod admission;
pub mod arrival;
pub mod clock_skew;
pub mod deadlines;
pub mod digest;
pub mod exchange;
pub mod fence;
pub mod handshakes;
pub mod history;
pub mod lagging_peer;
pub mod lease;
pub mod limits;
pub mod link;
pub mod load;
pub mod peer_message;
pub mod pressure;
pub mod replication;
pub mod resend;
pub mod resync;
pub mod send_queue;
pub mod slots;
pub mod stats;
