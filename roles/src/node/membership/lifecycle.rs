//! The membership lifecycle: the node joins, gets in sync, renews its lease and leaves. As the
//! leader it removes dead nodes.

use std::rc::Rc;

use rollcall_core::limits;
use rollcall_core::meta::MetaState;
use rollcall_core::meta::cluster::{ClusterCommand, ClusterRefusal};
use rollcall_core::meta::consensus::Leadership;
use rollcall_core::model::names::NodeId;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host;

use super::member::Member;
use super::messages::{RENEW, Renewal};
use crate::meta::database::encode;

impl Member {
    /// Leaves the member list gracefully. The node returns only as a new incarnation.
    pub(crate) fn leave(self: &Rc<Self>) {
        if self.is_leaving.replace(true) {
            return;
        }
        let (id, incarnation) = {
            let me = self.me.borrow();
            (me.id, me.incarnation)
        };
        let member = Rc::clone(self);
        rt::spawn(async move {
            member
                .propose(ClusterCommand::NodeLeft { id, incarnation })
                .await;
        });
    }

    /// Does whatever the current state requires. Runs after consensus events and periodically.
    pub(super) fn tend(self: &Rc<Self>) {
        let (founding, generation) = {
            let state = self.state();
            (state.founding(), state.generation())
        };
        if let Some(founding) = founding {
            let cluster = founding.cluster.0;
            self.local.belongs_to(cluster, u64::from(generation));
        }
        if self.leadership.get() != Leadership::Nobody {
            self.join();
            self.get_in_step();
        }
        self.tend_slots();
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
                    let life = host::random();
                    tracing::warn!(
                        target: "rollcall::cluster::membership",
                        "the cluster declared this node dead; rejoining with a new incarnation"
                    );
                    {
                        let mut me = member.me.borrow_mut();
                        (me.incarnation, me.remembers) = (life, true);
                    }
                    member.local.lives_anew(life);
                    member.tend();
                }
                Ok(Err(refused)) if !member.was_refused.replace(true) => {
                    tracing::error!(target: "rollcall::cluster::membership", %refused, "the cluster refused this node; retrying");
                }
                // The next `reconcile` retries.
                Ok(Ok(_) | Err(_)) | Err(_) => {}
            }
        });
    }

    fn get_in_step(self: &Rc<Self>) {
        let is_founded = self.state.borrow().founding().is_some();
        let is_member = is_founded && self.is_listed();
        if self.is_in_step.get() || !is_member || self.is_adopting.get() {
            return;
        }
        let Some(settings) = self.node.settings.upgrade() else {
            return;
        };
        if self.was_alone.get() {
            let alone = settings.state().clone();
            let nothing = MetaState::default();
            let held = self.state.borrow().operators().clone();
            if alone != nothing && held == nothing && self.can_be_adopted(&alone) {
                return self.have_adopted(alone);
            }
            if alone != nothing && alone != held {
                settings.back_up_standalone();
            }
            self.was_alone.set(false);
        }
        self.is_in_step.set(true);
        tracing::info!(
            target: "rollcall::cluster::membership",
            epoch = self.state.borrow().epoch(),
            "in sync with the cluster"
        );
        self.replace_at_cores();
        self.wake();
    }

    fn can_be_adopted(&self, alone: &MetaState) -> bool {
        let bytes = encode(alone).len();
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

    fn have_adopted(self: &Rc<Self>, alone: MetaState) {
        self.is_adopting.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            let adopt = ClusterCommand::Adopt(Box::new(alone));
            let outcome = member.propose(adopt).await.outcome;
            member.is_adopting.set(false);
            // After a failure the next `reconcile` decides again, since the cluster may have
            // settings by then.
            if matches!(outcome, Ok(Ok(_))) {
                tracing::info!(target: "rollcall::cluster::membership", "imported this node's standalone admin settings into the cluster");
                member.tend();
            }
        });
    }

    /// Periodically renews this node's lease or, on the leader, checks the leases of the others.
    pub(super) async fn look_after(self: Rc<Self>) {
        loop {
            match self.leadership.get() {
                Leadership::Nobody => {}
                Leadership::Follows(leader) => {
                    let renewal = Renewal {
                        incarnation: self.me.borrow().incarnation,
                        clients: self.clients.here(),
                    };
                    if !self.is_leaving.get() {
                        // A lost renewal is covered by the next one.
                        let _ = self.links.tell(leader, RENEW, &encode(&renewal));
                    }
                }
                Leadership::Leads { term } => self.judge(term),
            }
            self.tend();
            // This also drops the wakers of waits that have timed out.
            self.wake();
            rt::beat(limits::LEASE_RENEW_EVERY).await;
        }
    }

    /// Marks the node at this address as suspected dead, because its port is closed.
    pub(super) fn suspect(&self, address: &str) {
        let state = self.state.borrow();
        let mut nodes = state.nodes();
        if let Some(node) = nodes.find(|node| &*node.advertised.links == address) {
            let (id, incarnation) = (node.id, node.incarnation);
            self.leases.borrow_mut().suspect(id, incarnation);
        }
    }

    /// Clears the suspicion of a node whose link is up.
    pub(super) fn trust(&self, node: NodeId) {
        self.leases.borrow_mut().trust(node);
    }

    fn judge(self: &Rc<Self>, term: u64) {
        if self.is_judging.get() {
            return;
        }
        let gone = {
            let (state, me) = (self.state.borrow(), self.me.borrow());
            let others = state.nodes().filter(|node| node.id != me.id);
            let now = Clock::monotonic();
            self.leases.borrow_mut().judge(now, term, others)
        };
        if gone.is_empty() {
            return;
        }
        self.is_judging.set(true);
        let member = Rc::clone(self);
        rt::spawn(async move {
            for (id, incarnation) in gone {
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
            member.is_judging.set(false);
        });
    }
}
