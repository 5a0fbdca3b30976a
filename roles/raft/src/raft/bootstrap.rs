//! Bootstraps a meta node: it resumes in its cluster, joins one, or forms one with the other
//! configured meta nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use openraft::error::{InitializeError, RaftError};
use openraft::{AsyncRuntime, BasicNode};
use rollcall_cluster::slots::SlotCount;
use rollcall_io::host;
use rollcall_meta_core::bootstrap::{BootstrapConfig, BootstrapStatus, BootstrapStep, next_step};
use rollcall_meta_core::cluster::{ClusterCommand, ClusterId, ClusterParameters};
use rollcall_meta_core::consensus::Leadership;
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::{Name, NodeId};

use super::network::{Declined, RaftPeers, RaftRequest, RaftResponse, send_to_all};
use super::node::RaftNode;
use super::types::{Instant, Runtime};

/// How often the other nodes are polled.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Logs the remedy once a node has been declined for the same reason for some time.
#[derive(Default)]
struct JoinFailures {
    /// Whether the group had no leader at the latest attempt, and since when attempts end like that.
    streak: Option<(bool, Instant)>,
    is_logged: bool,
}

impl JoinFailures {
    fn record(&mut self, joined: Result<(), Declined>) {
        let Err(why) = joined else {
            *self = Self::default();
            return;
        };
        let has_no_leader = matches!(why, Declined::NotLeader(_));
        let Some((_, since)) = self.streak.filter(|(before, _)| *before == has_no_leader) else {
            (self.streak, self.is_logged) = (Some((has_no_leader, Instant::now())), false);
            return;
        };
        if self.is_logged || since.elapsed() < limits::RAFT_JOIN_WARNING_AFTER {
            return;
        }
        self.is_logged = true;
        if has_no_leader {
            tracing::warn!(
                target: "rollcall::meta::boot",
                "cannot join the Raft group, which has no leader; start a majority of the meta nodes with their data, or, \
                 if that is lost, run `rollcall meta recover` on a meta node that has its data"
            );
        } else {
            tracing::warn!(
                target: "rollcall::meta::boot",
                %why,
                "the Raft leader has not admitted this node yet; if it replaces a meta node that still runs, stop that node"
            );
        }
    }
}

impl<P: RaftPeers> RaftNode<P> {
    /// Forms or joins the configured cluster as the member at `address`. Returns when this node is
    /// a voter, or Raft has stopped.
    pub async fn bootstrap(&self, address: &str) {
        let (mut metrics, mut logged) = (self.raft.metrics(), None);
        let mut failures = JoinFailures::default();
        while !self.is_stopped.get() && !self.is_voter() {
            let listed = &self.charter.listed;
            let step = next_step(&self.introduction(), &self.introductions(listed).await);
            match &step {
                BootstrapStep::Create(ids) => self.initialize_cluster(ids).await,
                BootstrapStep::Join(via) => failures.record(self.join(*via, address).await),
                BootstrapStep::Wait(why) if logged.as_ref() != Some(&step) => {
                    tracing::info!(target: "rollcall::meta::boot", %why, "waiting to form or join the Raft group");
                }
                BootstrapStep::Wait(_) => {}
            }
            logged = Some(step);
            if let Ok(Err(_)) = Runtime::timeout(POLL_INTERVAL, metrics.changed()).await {
                // Raft has stopped; `fatal_error` has the reason.
                return;
            }
        }
        if !self.is_stopped.get() {
            self.warn_if_members_differ();
        }
    }

    /// Warns if the configured meta nodes differ from the Raft members, which take precedence.
    fn warn_if_members_differ(&self) {
        let (metrics, _) = &*self.metrics.borrow();
        let members = metrics.membership_config.nodes();
        let members: BTreeSet<_> = members.map(|(_, node)| node.addr.as_str()).collect();
        let listed: BTreeSet<_> = self.charter.listed.iter().map(|it| &**it).collect();
        if members != listed {
            tracing::warn!(
                target: "rollcall::meta::boot",
                held = Vec::from_iter(members).join(", "),
                listed = Vec::from_iter(listed).join(", "),
                "the Raft members differ from [cluster] meta; using the Raft members"
            );
        }
    }

    /// This node's description for other bootstrapping nodes.
    pub(super) fn introduction(&self) -> BootstrapStatus {
        BootstrapStatus {
            id: NodeId(self.me),
            config: BootstrapConfig::clone(&self.charter),
            is_member: !self.is_empty(),
        }
    }

    /// Whether this node belongs to no cluster: it has no log and has not voted.
    pub fn is_empty(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        metrics.last_log_index.is_none() && metrics.vote.leader_id.term == 0
    }

    /// The cluster's founding record and generation, once the cluster has an id.
    pub fn founding(&self) -> Option<(ClusterParameters, u32)> {
        self.events.borrow().founding()
    }

    /// Whether this node was stopped.
    pub fn is_stopped(&self) -> bool {
        self.is_stopped.get()
    }

    fn is_voter(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        metrics.membership_config.voter_ids().any(|id| id == self.me)
    }

    /// The introduction of the node at each address, if it responds.
    async fn introductions(&self, listed: &[Name]) -> Vec<Option<BootstrapStatus>> {
        let nodes: Vec<_> = listed.iter().map(|address| self.peers.node_at(address)).collect();
        let others = nodes.iter().flatten().map(|id| id.0).filter(|id| *id != self.me);
        let timeout = self.timings.election_timeout;
        let replies = send_to_all(&self.peers, others, RaftRequest::Introduce, timeout).await;
        let mut known = BTreeMap::from([(self.me, self.introduction())]);
        for (id, reply) in replies {
            // Ignore a node whose id differs from the one that was addressed.
            if let RaftResponse::Introduce(introduction) = reply
                && introduction.id.0 == id
            {
                known.insert(id, introduction);
            }
        }
        let known = |id: Option<NodeId>| known.get(&id?.0).cloned();
        nodes.into_iter().map(known).collect()
    }

    async fn initialize_cluster(&self, ids: &[NodeId]) {
        let addresses = self.charter.listed.iter();
        let members = ids.iter().zip(addresses);
        let members = members.map(|(id, address)| (id.0, BasicNode::new(address)));
        let members: BTreeMap<_, _> = members.collect();
        let _pending = self.ballot.begin_vote();
        match self.raft.initialize(members).await {
            Ok(()) => {
                tracing::info!(target: "rollcall::meta::boot", nodes = ids.len(), "bootstrapping a new cluster");
                self.await_own_vote().await;
            }
            // Another node bootstrapped first and has already contacted this one.
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => tracing::info!(
                target: "rollcall::meta::boot",
                error = "the node already has a Raft log or vote",
                "skipping cluster bootstrap on this node"
            ),
            Err(error) => {
                tracing::info!(target: "rollcall::meta::boot", %error, "skipping cluster bootstrap on this node")
            }
        }
    }

    /// Proposes a random cluster id if this node leads a cluster that has none.
    pub(super) fn propose_cluster_id(self: &Rc<Self>, leadership: Leadership) {
        let leads = matches!(leadership, Leadership::Leader { .. });
        if !leads || self.founding().is_some() || self.is_proposing_cluster_id.replace(true) {
            return;
        }
        let node = Rc::clone(self);
        Runtime::spawn(async move {
            let command = ClusterCommand::Bootstrap {
                cluster: ClusterId(host::random()),
                slots: slots_of_new_cluster(),
            };
            // If this fails, the next leader proposes another id.
            let _ = node.commit_as_leader(command).await;
            node.is_proposing_cluster_id.set(false);
        });
    }
}

/// The slot count of a cluster that this node creates. Tests choose a small one with `ROLLCALL_TEST_SLOTS`, because an unoptimized build takes
/// a minute to balance the default. Only debug builds read the variable, and it suits only nodes with one core: a slot also selects the core.
fn slots_of_new_cluster() -> SlotCount {
    if !cfg!(debug_assertions) {
        return SlotCount::DEFAULT;
    }
    let count = std::env::var("ROLLCALL_TEST_SLOTS").ok();
    count
        .and_then(|count| count.parse::<u16>().ok())
        .filter(|count| *count <= SlotCount::DEFAULT.get())
        .and_then(|count| SlotCount::try_from(count).ok())
        .unwrap_or_default()
}
