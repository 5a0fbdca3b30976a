//! The membership lifecycle: the node joins, gets in sync, renews its lease and leaves. As the
//! leader it removes dead nodes.

use std::rc::Rc;
use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::meta::MetaState;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterRefusal};
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host;

use super::member::{ClusterMember, RETRY_INTERVAL};
use super::messages::{LeaseRenewal, RENEW};
use crate::meta::database::encode;

/// How long a meta node that has left keeps answering the polls of nodes without the meta role.
/// They may have no other meta node to learn of its departure from.
const FOLLOWER_CATCH_UP: Duration = Duration::from_millis(250);

impl ClusterMember {
    /// Begins an orderly stop: the node hands over its slots, but stays a member.
    pub(crate) fn begin_stop(self: &Rc<Self>) {
        tracing::info!(target: "rollcall::cluster::membership", "handing over slots before the stop");
        self.is_stopping.set(true);
        self.reconcile_slots();
    }

    /// Leaves the member list gracefully. The node returns only as a new incarnation.
    pub(crate) fn leave(self: &Rc<Self>) {
        if self.is_leaving.replace(true) {
            return;
        }
        let member = Rc::clone(self);
        rt::spawn(async move {
            // A join that is in flight could commit after the departure.
            while member.is_joining.get() {
                rt::sleep(RETRY_INTERVAL).await;
            }
            member.commit_departure().await;
            // The second entry changes nothing, but a majority that stores it knows that the first
            // is committed. Without this node, there may be no leader to announce that.
            member.commit_departure().await;
            if member.runs_meta() && member.state().nodes().any(|node| !node.roles.meta) {
                rt::sleep(FOLLOWER_CATCH_UP).await;
            }
            member.has_left.set(true);
        });
    }

    /// Whether the node has left, and the cluster needs nothing more from it.
    pub(crate) fn has_left(&self) -> bool {
        self.has_left.get()
    }

    /// Retries until it succeeds. The deadline of the stop ends the process otherwise.
    async fn commit_departure(&self) {
        let (id, incarnation) = {
            let me = self.me();
            (me.id, me.incarnation)
        };
        let departure = ClusterCommand::NodeLeft { id, incarnation };
        while self.propose(departure.clone()).await.outcome.is_err() {
            rt::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Does whatever the current state requires. Runs after consensus events and periodically.
    pub(super) fn reconcile(self: &Rc<Self>) {
        let (founding, generation) = {
            let state = self.state();
            (state.parameters(), state.generation())
        };
        if let Some(founding) = founding {
            let cluster = founding.cluster.0;
            self.local.set_cluster(cluster, u64::from(generation));
        }
        if self.leadership.get() != Leadership::NoLeader {
            self.join();
            self.try_sync();
        }
        self.reconcile_slots();
    }

    pub(super) fn is_listed(&self) -> bool {
        let (state, me) = (self.state.borrow(), self.me.borrow());
        state.node(me.id).is_some_and(|listed| *listed == *me)
    }

    fn join(self: &Rc<Self>) {
        if self.is_listed() || self.is_leaving.get() || self.is_joining.replace(true) {
            return;
        }
        let member = Rc::clone(self);
        rt::spawn(async move {
            let me = member.me.borrow().clone();
            let joined = member.propose(ClusterCommand::NodeJoined(me)).await;
            member.is_joining.set(false);
            match joined.outcome {
                Ok(Err(ClusterRefusal::Ended { .. })) => {
                    let incarnation = host::random();
                    tracing::warn!(
                        target: "rollcall::cluster::membership",
                        "the cluster declared this node dead; rejoining with a new incarnation"
                    );
                    {
                        let mut me = member.me.borrow_mut();
                        (me.incarnation, me.has_previous_data) = (incarnation, true);
                    }
                    member.local.set_incarnation(incarnation);
                    member.reconcile();
                }
                Ok(Err(refused)) if !member.was_refused.replace(true) => {
                    tracing::error!(target: "rollcall::cluster::membership", %refused, "the cluster refused this node; retrying");
                }
                // The next `reconcile` retries.
                Ok(Ok(_) | Err(_)) | Err(_) => {}
            }
        });
    }

    fn try_sync(self: &Rc<Self>) {
        let is_founded = self.state.borrow().parameters().is_some();
        let is_member = is_founded && self.is_listed();
        if self.is_in_sync.get() || !is_member || self.is_importing_settings.get() {
            return;
        }
        let Some(settings) = self.node.settings.upgrade() else {
            return;
        };
        if self.was_standalone.get() {
            let standalone = settings.state().clone();
            let empty = MetaState::default();
            let of_cluster = self.state.borrow().settings().clone();
            if standalone != empty && of_cluster == empty && self.is_importable(&standalone) {
                return self.import_settings(standalone);
            }
            if standalone != empty && standalone != of_cluster {
                settings.back_up_standalone();
            }
            self.was_standalone.set(false);
        }
        self.is_in_sync.set(true);
        tracing::info!(
            target: "rollcall::cluster::membership",
            epoch = self.state.borrow().version(),
            "in sync with the cluster"
        );
        self.replace_settings();
        self.wake();
    }

    fn is_importable(&self, standalone: &MetaState) -> bool {
        let bytes = encode(standalone).len();
        if bytes > limits::ADOPTED_BYTES_MAX {
            let max = limits::ADOPTED_BYTES_MAX;
            tracing::error!(
                target: "rollcall::cluster::membership",
                bytes,
                max,
                "this node's standalone admin settings are too large to import into the cluster; apply them again"
            );
        }
        bytes <= limits::ADOPTED_BYTES_MAX
    }

    fn import_settings(self: &Rc<Self>, standalone: MetaState) {
        self.is_importing_settings.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            let adopt = ClusterCommand::Adopt(Box::new(standalone));
            let outcome = member.propose(adopt).await.outcome;
            member.is_importing_settings.set(false);
            // After a failure the next `reconcile` decides again, since the cluster may have
            // settings by then.
            if matches!(outcome, Ok(Ok(_))) {
                tracing::info!(target: "rollcall::cluster::membership", "imported this node's standalone admin settings into the cluster");
                member.reconcile();
            }
        });
    }

    /// Periodically renews this node's lease or, on the leader, checks the leases of the others.
    pub(super) async fn maintain_leases(self: Rc<Self>) {
        loop {
            match self.leadership.get() {
                Leadership::NoLeader => {}
                Leadership::Follower(leader) => {
                    let renewal = LeaseRenewal {
                        incarnation: self.me.borrow().incarnation,
                        clients: self.clients.local(),
                    };
                    if !self.is_leaving.get() {
                        // A lost renewal is covered by the next one.
                        let _ = self.links.notify(leader, RENEW, &encode(&renewal));
                    }
                }
                Leadership::Leader { term } => self.remove_dead_nodes(term),
            }
            self.reconcile();
            // This also drops the wakers of waits that have timed out.
            self.wake();
            rt::sleep_aligned(limits::LEASE_RENEW_INTERVAL).await;
        }
    }

    /// Marks an incarnation as suspected dead, because its port is closed. The leader removes it
    /// at once.
    pub(super) fn suspect(self: &Rc<Self>, node: NodeId, incarnation: u64) {
        {
            let (state, mut leases) = (self.state(), self.leases.borrow_mut());
            leases.suspect(node, incarnation);
            leases.retain_suspects(|node| state.node(node).is_some());
        }
        if let Leadership::Leader { term } = self.leadership.get() {
            self.remove_dead_nodes(term);
        }
    }

    /// Clears the suspicion of a node whose link is up.
    pub(super) fn trust(&self, node: NodeId) {
        self.leases.borrow_mut().trust(node);
    }

    fn remove_dead_nodes(self: &Rc<Self>, term: u64) {
        if self.is_removing_nodes.get() {
            return;
        }
        let dead = {
            let (state, me) = (self.state.borrow(), self.me.borrow());
            let others = state.nodes().filter(|node| node.id != me.id);
            let now = Clock::monotonic();
            self.leases.borrow_mut().expired(now, term, others)
        };
        if dead.is_empty() {
            return;
        }
        self.is_removing_nodes.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            for (id, incarnation) in dead {
                let listed = member.state().node(id).cloned();
                tracing::warn!(
                    target: "rollcall::cluster::membership",
                    node = format!("{:016x}", id.0),
                    name = listed.as_ref().map(|node| &*node.name),
                    address = listed.as_ref().map(|node| &*node.advertised.links),
                    "node is unresponsive; removing it from the cluster"
                );
                member
                    .propose(ClusterCommand::NodeLeft { id, incarnation })
                    .await;
            }
            member.is_removing_nodes.set(false);
        });
    }
}
