//! Drives the listing of persistent instances: passes their changes to the table, and runs
//! their health probes. One core of a node does this, so that the limits on probes hold per node.

use std::cell::{Cell, RefCell};
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::runtime::messages::{ClusterTopology, ControlRequest, ControlResponse};
use rollcall_core::auth::AccessKey;
use rollcall_core::gateway::probes::{ProbeNetworks, ProbePolicy, SkipReason};
use rollcall_core::gateway::stored::{
    ListingEffect, Probe, StoredHomeCandidate, StoredHomes, StoredListing,
};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::meta::MetaState;
use rollcall_core::model::names::{DataInfoId, NodeId};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::log_limit::LogLimiter;
use rollcall_io::tcp_client;

use super::Gateway;

/// The persistent instances whose home is this node.
pub struct StoredInstances {
    gateway: Rc<Gateway>,
    listing: RefCell<StoredListing>,
    topology: RefCell<Option<Arc<ClusterTopology>>>,
    /// The nodes that this node cannot reach while it is isolated.
    unreachable: RefCell<Vec<NodeId>>,
    networks: ProbeNetworks,
    /// Counts the changes of the members, each of which outdates the probe policy.
    members_version: Cell<u64>,
    has_task: Cell<bool>,
    is_stopping: Cell<bool>,
    log_limiter: LogLimiter,
}

/// A policy, and what it is valid for.
struct CurrentPolicy {
    policy: ProbePolicy,
    members_version: u64,
    until: Instant,
}

impl StoredInstances {
    pub(crate) fn new(gateway: Rc<Gateway>, networks: ProbeNetworks) -> Rc<Self> {
        Rc::new(Self {
            gateway,
            listing: RefCell::default(),
            topology: RefCell::default(),
            unreachable: RefCell::default(),
            networks,
            members_version: Cell::default(),
            has_task: Cell::default(),
            is_stopping: Cell::default(),
            log_limiter: LogLimiter::new(limits::PROBE_LOG_LINES_MAX, limits::REFUSAL_LOG_INTERVAL),
        })
    }

    /// Lists all instances, because the node has no cluster.
    pub fn start_standalone(self: &Rc<Self>, meta: &MetaState) {
        self.set_homes(StoredHomes::default(), meta);
    }

    /// Applies a change of the cluster's members, which may move instances to or from this node.
    pub fn set_topology(self: &Rc<Self>, topology: &Arc<ClusterTopology>, meta: &MetaState) {
        let previous = self.topology.replace(Some(Arc::clone(topology)));
        if previous.is_none_or(|it| it.peers != topology.peers || it.labels != topology.labels) {
            self.members_version.update(|version| version + 1);
        }
        self.update_homes(meta);
    }

    /// Takes over the instances of the nodes that this node cannot reach. An empty list gives them
    /// back.
    pub fn set_unreachable(self: &Rc<Self>, nodes: &[NodeId], meta: &MetaState) {
        self.unreachable.replace(nodes.to_vec());
        self.update_homes(meta);
    }

    /// Applies a change of the stored value `id`, or of all values if it is `None`.
    pub fn on_stored_change(self: &Rc<Self>, id: Option<&DataInfoId>, meta: &MetaState) {
        let (now, guard) = (Clock::monotonic(), self.gateway.guard().borrow().clone());
        match id {
            None => self.listing.borrow_mut().reload_all(now, meta, &guard),
            Some(id) if AccessKey::is_key_id(id) => {
                self.listing.borrow_mut().on_keys_changed(now, meta, &guard)
            }
            Some(id) if StoredListing::is_relevant(id) => {
                self.listing.borrow_mut().reload(now, id, meta, &guard);
            }
            Some(_) => return,
        }
        self.on_reloaded();
    }

    /// Whether [`Self::continue_reload`] has work.
    pub fn is_reloading(&self) -> bool {
        self.listing.borrow().is_reloading()
    }

    /// Reloads the next slice of the stored values.
    pub fn continue_reload(self: &Rc<Self>, meta: &MetaState) {
        let (now, guard) = (Clock::monotonic(), self.gateway.guard().borrow().clone());
        self.listing.borrow_mut().continue_reload(now, meta, &guard);
        self.on_reloaded();
    }

    fn on_reloaded(self: &Rc<Self>) {
        self.perform_effects();
        if !self.listing.borrow().is_empty() && !self.has_task.replace(true) {
            rt::spawn(Rc::clone(self).run_rounds());
        }
    }

    /// Runs no further round, because the node is shutting down and others take over.
    pub(crate) fn stop(&self) {
        self.is_stopping.set(true);
    }

    fn update_homes(self: &Rc<Self>, meta: &MetaState) {
        let Some(topology) = self.topology.borrow().clone() else {
            return;
        };
        let sessions = topology.table.sessions().iter().map(|session| session.node);
        let reachable = sessions.filter(|node| !self.unreachable.borrow().contains(node));
        let candidates = reachable.map(|node| StoredHomeCandidate {
            node,
            is_peer: topology.peers.iter().any(|(peer, ..)| *peer == node),
            is_stopping: topology.stopping.contains(&node),
        });
        self.set_homes(StoredHomes(candidates.collect()), meta);
    }

    fn set_homes(self: &Rc<Self>, homes: StoredHomes, meta: &MetaState) {
        let has_changed = self.listing.borrow_mut().set_homes(homes);
        if has_changed {
            self.on_stored_change(None, meta);
        }
    }

    /// Runs a round every second, for as long as there are instances.
    async fn run_rounds(self: Rc<Self>) {
        let mut current: Option<CurrentPolicy> = None;
        while !self.listing.borrow().is_empty() && !self.is_stopping.get() {
            rt::sleep(limits::PROBE_ROUND_INTERVAL).await;
            let is_current = |it: &CurrentPolicy| it.members_version == self.members_version.get();
            current = current.filter(|it| is_current(it) && Clock::monotonic() < it.until);
            if current.is_none() && self.listing.borrow().has_probe_targets() {
                current = self.fetch_policy().await.filter(is_current);
            }
            let policy = current.as_ref().map(|it| &it.policy);
            self.listing
                .borrow_mut()
                .run_round(Clock::monotonic(), policy);
            self.perform_effects();
        }
        self.has_task.set(false);
    }

    async fn fetch_policy(&self) -> Option<CurrentPolicy> {
        let members_version = self.members_version.get();
        let response = self.gateway.control.request(ControlRequest::ClusterPorts);
        let ControlResponse::ClusterPorts(cluster) = response.await? else {
            return None;
        };
        let networks = self.networks.clone();
        Some(CurrentPolicy {
            policy: ProbePolicy { networks, cluster },
            members_version,
            until: Clock::monotonic() + limits::NODE_PORTS_TTL,
        })
    }

    fn perform_effects(self: &Rc<Self>) {
        let others = self
            .gateway
            .update(|table| table.publish_stored(&mut self.listing.borrow_mut()));
        for effect in others {
            match effect {
                ListingEffect::Probe(probe) => rt::spawn(Rc::clone(self).probe(probe)),
                ListingEffect::Skipped(service, address, reason) => {
                    self.log_skipped(&service, address, reason)
                }
                ListingEffect::HealthChanged(service, address, answers) => {
                    let service = service.data_id();
                    tracing::info!(target: "rollcall::nacos::persistent", %address, service, answers, "health of a persistent instance changed");
                }
                ListingEffect::Publish(..) | ListingEffect::Remove(..) => {}
            }
        }
    }

    async fn probe(self: Rc<Self>, probe: Probe) {
        let timeout = limits::NACOS_HEALTH_CHECK_TIMEOUT;
        let result = match &probe.path {
            Some(path) => tcp_client::probe_http(probe.address, path, timeout).await,
            None => tcp_client::probe_tcp(probe.address, timeout).await,
        };
        self.listing.borrow_mut().on_probed(&probe, result);
        self.perform_effects();
    }

    fn log_skipped(&self, service: &DataInfoId, address: SocketAddr, reason: SkipReason) {
        if let Some(unsaid) = self.log_limiter.allow() {
            let service = service.data_id();
            tracing::warn!(target: "rollcall::nacos::persistent", %address, service, %reason, unsaid, "persistent instance is not probed");
        }
    }
}
