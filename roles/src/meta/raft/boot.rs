//! Bootstraps a meta node: it resumes in its cluster, joins one, or forms one with the other
//! configured meta nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use openraft::error::{InitializeError, RaftError};
use openraft::{AsyncRuntime, BasicNode};
use rollcall_core::cluster::slots::SlotCount;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterId, Founding};
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::meta::founding::{Charter, Introduction, Step, next_step};
use rollcall_core::model::names::{Name, NodeId};
use rollcall_io::host;

use super::node::RaftNode;
use super::peers::{RaftPeers, Reply, Request, ask_all};
use super::types::Runtime;

/// How often the other nodes are polled.
const ASK_EVERY: Duration = Duration::from_millis(200);

impl<P: RaftPeers> RaftNode<P> {
    /// Forms or joins the configured cluster as the member at `address`. Returns when this node is
    /// a voter, or Raft has stopped.
    pub async fn boot(&self, address: &str) {
        let (mut metrics, mut told) = (self.raft.metrics(), None);
        while !self.has_ended.get() && !self.votes() {
            let listed = &self.charter.listed;
            let step = next_step(&self.introduction(), &self.introductions(listed).await);
            match &step {
                Step::Found(ids) => self.found(ids).await,
                Step::Join(via) => drop(self.join(*via, address).await),
                Step::Wait(why) if told.as_ref() != Some(&step) => {
                    tracing::info!(target: "rollcall::meta::boot", %why, "waiting to form or join the Raft group");
                }
                Step::Wait(_) => {}
            }
            told = Some(step);
            if let Ok(Err(_)) = Runtime::timeout(ASK_EVERY, metrics.changed()).await {
                // Raft has stopped; `fatal_error` has the reason.
                return;
            }
        }
        self.compare_with_list();
    }

    /// Warns if the configured meta nodes differ from the Raft members, which take precedence.
    fn compare_with_list(&self) {
        let (metrics, _) = &*self.metrics.borrow();
        let held = metrics.membership_config.nodes();
        let held: BTreeSet<_> = held.map(|(_, node)| node.addr.as_str()).collect();
        let listed: BTreeSet<_> = self.charter.listed.iter().map(|it| &**it).collect();
        if held != listed {
            tracing::warn!(
                target: "rollcall::meta::boot",
                held = Vec::from_iter(held).join(", "),
                listed = Vec::from_iter(listed).join(", "),
                "the Raft members differ from [cluster] meta; using the Raft members"
            );
        }
    }

    /// This node's description for other bootstrapping nodes.
    pub(super) fn introduction(&self) -> Introduction {
        Introduction {
            id: NodeId(self.me),
            charter: Charter::clone(&self.charter),
            belongs: !self.is_empty(),
        }
    }

    /// Whether this node belongs to no cluster: it has no log and has not voted.
    pub fn is_empty(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        metrics.last_log_index.is_none() && metrics.vote.leader_id.term == 0
    }

    /// The cluster's founding record and generation, once the cluster has an id.
    pub fn standing(&self) -> Option<(Founding, u32)> {
        self.feed.borrow().standing()
    }

    /// The addresses of the other meta nodes.
    pub fn others(&self) -> Vec<String> {
        let (metrics, _) = &*self.metrics.borrow();
        let nodes = metrics.membership_config.nodes();
        let others = nodes.filter(|(id, _)| **id != self.me);
        others.map(|(_, node)| node.addr.clone()).collect()
    }

    /// Whether this node was stopped.
    pub fn has_ended(&self) -> bool {
        self.has_ended.get()
    }

    fn votes(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        metrics
            .membership_config
            .voter_ids()
            .any(|id| id == self.me)
    }

    /// The introduction of the node at each address, if it responds.
    async fn introductions(&self, listed: &[Name]) -> Vec<Option<Introduction>> {
        let there: Vec<_> = listed
            .iter()
            .map(|address| self.peers.at(address))
            .collect();
        let others = there
            .iter()
            .flatten()
            .map(|id| id.0)
            .filter(|id| *id != self.me);
        let replies = ask_all(&self.peers, others, Request::Introduce, ASK_EVERY).await;
        let mut known = BTreeMap::from([(self.me, self.introduction())]);
        for (id, reply) in replies {
            // Ignore a node whose id differs from the one that was addressed.
            if let Reply::Introduce(said) = reply
                && said.id.0 == id
            {
                known.insert(id, said);
            }
        }
        let known = |id: Option<NodeId>| known.get(&id?.0).cloned();
        there.into_iter().map(known).collect()
    }

    async fn found(&self, ids: &[NodeId]) {
        let addresses = self.charter.listed.iter();
        let members = ids.iter().zip(addresses);
        let members = members.map(|(id, address)| (id.0, BasicNode::new(address)));
        let members: BTreeMap<_, _> = members.collect();
        match self.raft.initialize(members).await {
            Ok(()) => {
                tracing::info!(target: "rollcall::meta::boot", nodes = ids.len(), "bootstrapping a new cluster")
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
    pub(super) fn draw(self: &Rc<Self>, leadership: Leadership) {
        let leads = matches!(leadership, Leadership::Leads { .. });
        if !leads || self.standing().is_some() || self.is_drawing.replace(true) {
            return;
        }
        let node = Rc::clone(self);
        Runtime::spawn(async move {
            let drawn = ClusterCommand::Founded {
                cluster: ClusterId(host::random()),
                slots: slots_of_new_cluster(),
            };
            // If this fails, the next leader proposes another id.
            let _ = node.place(drawn).await;
            node.is_drawing.set(false);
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
