//! The configurable settings of the session role.

use std::sync::Arc;
use std::time::Duration;

use crate::limits;
use crate::model::names::{DEFAULT_DATA_CENTER, Name};
use crate::protocol::nacos::Visibility;
use crate::support::budget::MemoryBudget;

/// The settings of the session role.
#[derive(Clone, Debug)]
pub struct SessionOptions {
    /// How long publishers stay after the server closes their connection.
    pub grace_period: Duration,
    /// The minimum time between two change pushes of one service.
    pub push_interval_min: Duration,
    /// The memory budget for registrations, shared by all cores of the node.
    pub memory: Arc<MemoryBudget>,
    /// The size of each core's cache of encoded lists, which serves late subscribers.
    pub body_cache_bytes_max: usize,
    /// The size limit of a list, in any encoding.
    pub list_bytes_max: usize,
    /// Whether the session joins a cluster. Until it has, its shard owns no service.
    pub is_cluster_node: bool,
    /// The name of the local data center, as it appears in pushes.
    pub data_center: Name,
    /// Whether Nacos and SOFARegistry clients see each other's publishers.
    pub visibility: Visibility,
}

impl Default for SessionOptions {
    fn default() -> Self {
        Self {
            grace_period: limits::GRACE,
            push_interval_min: Duration::ZERO,
            memory: MemoryBudget::new(usize::MAX),
            body_cache_bytes_max: limits::BODY_CACHE_BYTES_MAX,
            list_bytes_max: limits::LIST_BYTES_DEFAULT,
            is_cluster_node: false,
            data_center: Name::from(DEFAULT_DATA_CENTER),
            visibility: Visibility::default(),
        }
    }
}
