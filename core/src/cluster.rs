//! The protocol between nodes: the slot table, links, and the messages that cross them.

pub mod clock_skew;
pub mod deadlines;
pub mod digest;
pub mod exchange;
pub mod fence;
pub mod handshakes;
pub mod lagging_peer;
pub mod link;
pub mod load;
pub mod peer_message;
pub mod replication;
pub(crate) mod resend;
pub mod resync;
pub mod send_queue;
pub mod slots;
