//! The protocol between nodes: the slot table, links, and the messages that cross them.

pub mod digest;
pub mod exchange;
pub mod fence;
pub mod link;
pub mod peer_message;
pub mod replication;
pub mod resync;
pub mod slots;
