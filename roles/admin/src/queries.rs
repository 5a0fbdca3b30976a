//! Reads the registry from the cores of this node and from the other nodes.

pub mod copies;
pub mod failovers;
pub mod gather;
pub mod keys;
pub mod peers;
pub mod scan;
pub mod scoped;
pub mod survey;
