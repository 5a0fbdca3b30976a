//! Slot ownership and replication: how a shard takes over a slot and keeps its replicas in sync.

pub(super) mod backlog;
pub(super) mod cluster;
pub(super) mod digests;
pub(super) mod ownership;
pub(super) mod previous_replicas;
pub(super) mod replica;
pub(super) mod streams;
pub(super) mod takeover;
