//! The configurable settings of the session role.

use std::sync::Arc;
use std::time::Duration;

use crate::limits;
use crate::model::names::{DEFAULT_DATA_CENTER, Name};
use crate::protocol::nacos::Worlds;
use crate::support::budget::Budget;

/// What an operator may set about sessions.
#[derive(Clone, Debug)]
pub struct Rules {
    /// How long the publishers of a connection that we ended await their client.
    pub grace: Duration,
    /// Shortest time between two change pushes of one service.
    pub push_floor: Duration,
    /// What the node has for what clients register, all cores together.
    pub memory: Arc<Budget>,
    /// What one core keeps of encoded lists for late subscribers.
    pub bodies_bytes_max: usize,
    /// The data center that pushes name.
    pub data_center: Name,
    /// How clients of Nacos and of SOFARegistry see each other.
    pub worlds: Worlds,
}

impl Default for Rules {
    fn default() -> Self {
        Self {
            grace: limits::GRACE,
            push_floor: Duration::ZERO,
            memory: Budget::new(usize::MAX),
            bodies_bytes_max: limits::BODY_CACHE_BYTES_MAX,
            data_center: Name::from(DEFAULT_DATA_CENTER),
            worlds: Worlds::default(),
        }
    }
}
