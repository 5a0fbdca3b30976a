//! The configurable settings of the session role.

use std::sync::Arc;
use std::time::Duration;

use crate::limits;
use crate::model::names::{DEFAULT_DATA_CENTER, Name};
use crate::protocol::nacos::Worlds;
use crate::support::budget::Budget;

/// The settings of the session role.
#[derive(Clone, Debug)]
pub struct Rules {
    /// How long publishers stay after the server closes their connection.
    pub grace: Duration,
    /// The minimum time between two change pushes of one service.
    pub push_floor: Duration,
    /// The memory budget for registrations, shared by all cores of the node.
    pub memory: Arc<Budget>,
    /// The size of each core's cache of encoded lists, which serves late subscribers.
    pub bodies_bytes_max: usize,
    /// The name of the local data center, as it appears in pushes.
    pub data_center: Name,
    /// Whether Nacos and SOFARegistry clients see each other's publishers.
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
