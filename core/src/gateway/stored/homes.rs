//! The placement of persistent instances in a cluster that has a node without link protocol 9.
//!
//! Such a node does not list the instances of its slots. It expects one session node, the home of an
//! instance, to publish it. Every node computes the homes by itself, so the hash must never change.

use std::collections::BTreeMap;

use crate::cluster::link::PeerProtocols;
use crate::cluster::slots::SlotTable;
use crate::gateway::Grant;
use crate::history::Cause;
use crate::limits;
use crate::machine::Instant;
use crate::model::names::{DataInfoId, NodeId, RegisterId};
use crate::protocol::nacos::{Instance, register_id};

/// The first link protocol whose nodes list the persistent instances of their slots.
pub const OWNER_LISTING_PROTOCOL: u8 = 9;

/// A session node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoredHomeCandidate {
    /// The node.
    pub node: NodeId,
    /// Whether it is another node.
    pub is_peer: bool,
    /// Whether it is in an orderly stop.
    pub is_stopping: bool,
}

/// The possible homes. There are none if all nodes have [`OWNER_LISTING_PROTOCOL`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredHomes(pub Vec<StoredHomeCandidate>);

impl StoredHomes {
    /// The homes as the node `me` sees them.
    pub(crate) fn of(
        me: NodeId,
        table: &SlotTable,
        stopping: &[NodeId],
        protocols: &PeerProtocols,
    ) -> Self {
        let mut owners = table.nodes().iter().filter(|it| it.roles.data);
        if owners.all(|it| protocols.supports(it.id, OWNER_LISTING_PROTOCOL)) {
            return Self::default();
        }
        let candidates = table.sessions().iter().map(|it| StoredHomeCandidate {
            node: it.node,
            is_peer: it.node != me,
            is_stopping: stopping.contains(&it.node),
        });
        Self(candidates.collect())
    }

    /// Whether this node is the home of an instance. A stopping node keeps its own instances, so
    /// that they stay listed until their next home publishes them.
    pub fn is_here(&self, instance: &Instance) -> bool {
        let Instance { ip, port, .. } = instance;
        // Rendezvous hashing: most instances keep their home when nodes join or leave.
        let home = self.0.iter().max_by_key(|candidate| {
            let is_preferred = !(candidate.is_peer && candidate.is_stopping);
            let key = format!("{ip}:{port} {}", candidate.node.0);
            (is_preferred, crc32fast::hash(key.as_bytes()), candidate.node)
        });
        home.is_some_and(|home| !home.is_peer)
    }
}

/// A request of a home to its session.
#[derive(Debug)]
pub(crate) enum HomeRequest {
    Publish(Grant, RegisterId, String, Cause),
    Remove(Grant, RegisterId, Cause),
}

/// The instances that this core publishes as their home.
#[derive(Debug, Default)]
pub struct HomePublisher {
    homes: StoredHomes,
    /// By the ids of their stored values.
    published: BTreeMap<DataInfoId, Box<(Grant, Instance)>>,
    /// The instances whose home has changed, and when this node drops them.
    moved: BTreeMap<DataInfoId, Instant>,
    pub(crate) requests: Vec<HomeRequest>,
}

impl HomePublisher {
    pub(crate) fn is_empty(&self) -> bool {
        self.published.is_empty()
    }

    /// Publishes all instances, on a new connection.
    pub(crate) fn republish(&mut self) {
        self.requests.retain(|it| !matches!(it, HomeRequest::Publish(..)));
        let all = self.published.values();
        self.requests.extend(all.map(|it| publication(it, Cause::Registered)));
    }

    /// The published health, if this node publishes the instance.
    pub(super) fn health(&self, id: &DataInfoId) -> Option<bool> {
        self.published.get(id).map(|it| it.1.healthy)
    }

    /// Returns whether the homes have changed. Each instance then needs [`Self::review`].
    pub(super) fn set_homes(&mut self, homes: StoredHomes) -> bool {
        if self.homes == homes {
            return false;
        }
        self.homes = homes;
        self.moved.clear();
        true
    }

    /// Returns whether this node is the home of an instance, and otherwise starts its handover.
    pub(super) fn review(&mut self, now: Instant, id: &DataInfoId, instance: &Instance) -> bool {
        let is_here = self.homes.is_here(instance);
        if !is_here && self.published.contains_key(id) {
            // The new home may learn of the change later than this node, or fail first.
            let until = now + limits::NACOS_PERSISTENT_HANDOVER;
            self.moved.entry(id.clone()).or_insert(until);
        }
        is_here
    }

    pub(super) fn publish(&mut self, id: &DataInfoId, grant: Grant, instance: Instance) {
        let published = Box::new((grant, instance));
        self.requests.push(publication(&published, Cause::Registered));
        self.published.insert(id.clone(), published);
    }

    pub(super) fn set_health(&mut self, id: &DataInfoId, is_healthy: bool, cause: Cause) {
        if let Some(published) = self.published.get_mut(id)
            && std::mem::replace(&mut published.1.healthy, is_healthy) != is_healthy
        {
            self.requests.push(publication(published, cause));
        }
    }

    pub(super) fn remove(&mut self, id: &DataInfoId, cause: Cause) {
        if let Some((grant, instance)) = self.published.remove(id).map(|it| *it) {
            self.moved.remove(id);
            self.requests.push(HomeRequest::Remove(grant, register_id(&instance), cause));
        }
    }

    /// Drops the instances whose handover has ended.
    pub(super) fn drop_moved(&mut self, now: Instant) {
        let due = self.moved.extract_if(.., |_, until| *until <= now);
        for (id, _) in Vec::from_iter(due.take(limits::STORED_SCAN_MAX)) {
            self.remove(&id, Cause::Moved);
        }
    }
}

fn publication((grant, instance): &(Grant, Instance), cause: Cause) -> HomeRequest {
    HomeRequest::Publish(grant.clone(), register_id(instance), instance.to_string(), cause)
}
