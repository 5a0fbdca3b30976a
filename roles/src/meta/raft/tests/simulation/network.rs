//! The simulated network. Messages are delayed, lost, duplicated and reordered, independently in
//! each direction.
//!
//! The sender of a lost message gets an error after the time in which a real link would detect a
//! silent peer.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::ops::Range;
use std::rc::Rc;

use openraft::AsyncRuntime;
use openraft::async_runtime::AsyncOneshotSendExt;
use rollcall_core::limits;
use rollcall_core::model::names::NodeId;

use super::super::super::{RaftPeers, Unreachable};
use super::super::runtime::Runtime;
use super::executor::{Executor, WORLD};
use super::world::World;

/// The current network conditions.
pub(super) struct Network {
    /// The partitioned directions, as (from, to).
    pub(super) cut: RefCell<BTreeSet<(u64, u64)>>,
    /// Lost messages per thousand.
    pub(super) lost: Cell<usize>,
    /// Duplicated requests per thousand.
    pub(super) doubled: Cell<usize>,
    pub(super) micros: RefCell<Range<u64>>,
}

/// The latency of a healthy network, in microseconds.
pub(super) const QUIET: Range<u64> = 100..2_000;

impl Default for Network {
    fn default() -> Self {
        Self {
            cut: RefCell::default(),
            lost: Cell::default(),
            doubled: Cell::default(),
            micros: RefCell::new(QUIET),
        }
    }
}

impl Network {
    /// Delays a message and returns whether it arrives.
    async fn pass(&self, from: u64, to: u64, executor: &Rc<Executor>) -> bool {
        let takes = executor.time(self.micros.borrow().clone());
        Rc::clone(executor).sleep(takes).await;
        !executor.chance(self.lost.get()) && !self.cut.borrow().contains(&(from, to))
    }
}

/// One node's end of the network.
pub(super) struct Peer(pub(super) u64, pub(super) Rc<World>);

impl RaftPeers for Peer {
    async fn call(&self, to: NodeId, request: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        let Self(me, world) = self;
        let (answered, answer) = Runtime::oneshot();
        let answered = Rc::new(Cell::new(Some(answered)));
        let copies = 1 + usize::from(world.executor.chance(world.network.doubled.get()));
        for _ in 0..copies {
            let (me, world) = (*me, Rc::clone(world));
            let (request, answered) = (request.clone(), Rc::clone(&answered));
            world.executor.clone().spawn_at(WORLD, async move {
                let (network, executor) = (&world.network, &world.executor);
                if !network.pass(me, to.0, executor).await {
                    return;
                }
                let reply = world.serve(me, to.0, request).await;
                if network.pass(to.0, me, executor).await
                    && let Some(answered) = answered.take()
                {
                    // The requester may have been killed or timed out.
                    let _ = answered.send(reply);
                }
            });
        }
        drop(answered);
        match answer.await {
            Ok(reply) => reply,
            Err(_) => {
                Runtime::sleep(3 * limits::LINK_LOOK_EVERY).await;
                Err(Unreachable)
            }
        }
    }

    fn at(&self, address: &str) -> Option<NodeId> {
        self.1.at(address).map(NodeId)
    }
}
