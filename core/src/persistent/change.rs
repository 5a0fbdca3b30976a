//! What the listing passes to the data shard of its core.

use rollcall_cluster::history::Cause;
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::names::{DataInfoId, Name, RegisterId};

/// Identifies a persistent instance in the lists.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct InstanceKey {
    pub(crate) service: DataInfoId,
    /// It includes the key that stored the instance.
    pub(crate) register_id: RegisterId,
}

/// A persistent instance as its client registered it.
#[derive(Debug)]
pub(crate) struct RegisteredInstance {
    /// Its text.
    pub(crate) boxes: Boxes,
    pub(crate) zone: Name,
    /// Its cluster determines that zone, which is otherwise this node's.
    pub(crate) has_own_zone: bool,
    /// The health in its text.
    pub(crate) is_healthy: bool,
}

/// What has happened to a persistent instance.
#[derive(Debug)]
pub(crate) enum InstanceChange {
    /// It was stored or changed.
    Registered(RegisteredInstance),
    /// This node has determined its health, which it may have already.
    Health(bool, Cause),
    /// Another node probes it from here on.
    ProbesEnded,
    /// It must not be listed.
    Removed(Cause),
}
