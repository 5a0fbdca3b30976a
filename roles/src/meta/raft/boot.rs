//! The first minutes of a meta node: it goes on with its cluster, joins one, or begins one with the others of its list.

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

/// How often the others are asked.
const ASK_EVERY: Duration = Duration::from_millis(200);

impl<P: RaftPeers> RaftNode<P> {
    /// Does what the list asks for, under this address of it; ends when this node votes.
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
                // Raft has ended here; `trouble` says why.
                return;
            }
        }
        self.compare_with_list();
    }

    /// Says where the list and the cluster are not the same; the cluster counts.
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

    /// What this node says of itself.
    pub(super) fn introduction(&self) -> Introduction {
        Introduction {
            id: NodeId(self.me),
            charter: Charter::clone(&self.charter),
            belongs: !self.is_empty(),
        }
    }

    /// Whether this node is of no cluster: it has no log and has not voted.
    pub fn is_empty(&self) -> bool {
        let (metrics, _) = &*self.metrics.borrow();
        metrics.last_log_index.is_none() && metrics.vote.leader_id.term == 0
    }

    /// Which cluster it is, once that is drawn, and in which generation.
    pub fn standing(&self) -> Option<(Founding, u32)> {
        self.feed.borrow().standing()
    }

    /// Where the other meta nodes are reached.
    pub fn others(&self) -> Vec<String> {
        let (metrics, _) = &*self.metrics.borrow();
        let nodes = metrics.membership_config.nodes();
        let others = nodes.filter(|(id, _)| **id != self.me);
        others.map(|(_, node)| node.addr.clone()).collect()
    }

    /// Whether it was ended.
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

    /// What is answered at each address of the list.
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
            // Who says to be another one than who was asked is not listened to.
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
            // Somebody else's word was faster: this node is not empty any more.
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

    /// Draws what a cluster is told from others by, if it leads one that has not been told from others yet.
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
            // Not taken, it is drawn again by whoever leads then.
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
