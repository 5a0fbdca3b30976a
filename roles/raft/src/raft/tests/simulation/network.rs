//! The simulated network. Messages are delayed, lost, duplicated and reordered, independently in
//! each direction.
//!
//! The sender of a lost message gets an error after the time in which a real link would detect a
//! silent peer.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use openraft::AsyncRuntime;
use openraft::async_runtime::AsyncOneshotSendExt;
use rollcall_meta_core::limits;
use rollcall_protocol::model::names::NodeId;

use super::super::super::{RaftPeers, Unreachable};
use super::super::runtime::Runtime;
use super::executor::{Executor, WORLD};
use super::world::{World, name};

/// The current network conditions.
pub(super) struct Network {
    /// The partitioned directions, as (from, to).
    pub(super) cut: RefCell<BTreeSet<(u64, u64)>>,
    /// Lost messages per thousand.
    pub(super) lost: Cell<usize>,
    /// Duplicated requests per thousand.
    pub(super) duplicated: Cell<usize>,
    pub(super) micros: RefCell<Range<u64>>,
    /// The bytes per second that each node can send, if that is limited.
    pub(super) rate: Cell<Option<u64>>,
    /// What the nodes have derived from their signs of overload.
    pub(super) timeout_extension: Cell<Duration>,
    /// The size of the longest request to a node that was down.
    pub(super) undeliverable_bytes_max: Cell<usize>,
    /// When each node has sent all its requests so far.
    busy_until: RefCell<BTreeMap<u64, Duration>>,
}

/// The latency of a healthy network, in microseconds.
pub(super) const HEALTHY_LATENCY_MICROS: Range<u64> = 100..2_000;

impl Default for Network {
    fn default() -> Self {
        Self {
            cut: RefCell::default(),
            lost: Cell::default(),
            duplicated: Cell::default(),
            micros: RefCell::new(HEALTHY_LATENCY_MICROS),
            rate: Cell::default(),
            timeout_extension: Cell::default(),
            undeliverable_bytes_max: Cell::default(),
            busy_until: RefCell::default(),
        }
    }
}

impl Network {
    /// Waits until a request and all earlier ones of its sender have left.
    async fn queue(&self, from: u64, bytes: usize, executor: &Rc<Executor>) {
        let Some(rate) = self.rate.get() else {
            return;
        };
        let now = executor.now();
        let start = self.busy_until.borrow().get(&from).map_or(now, |it| now.max(*it));
        let end = start + Duration::from_micros(bytes as u64 * 1_000_000 / rate);
        self.busy_until.borrow_mut().insert(from, end);
        Rc::clone(executor).sleep(end - now).await;
    }

    /// Delays a message and returns whether it arrives.
    async fn transmit(&self, from: u64, to: u64, executor: &Rc<Executor>) -> bool {
        let delay = executor.time(self.micros.borrow().clone());
        Rc::clone(executor).sleep(delay).await;
        !executor.chance(self.lost.get()) && !self.cut.borrow().contains(&(from, to))
    }
}

/// One node's end of the network.
pub(super) struct SimRaftPeers(pub(super) u64, pub(super) Rc<World>);

impl RaftPeers for SimRaftPeers {
    async fn call(&self, to: NodeId, request: Vec<u8>) -> Result<Vec<u8>, Unreachable> {
        let Self(me, world) = self;
        if self.is_disconnected(to) {
            world.network.undeliverable_bytes_max.update(|it| it.max(request.len()));
        }
        let (responder, answer) = Runtime::oneshot();
        let responder = Rc::new(Cell::new(Some(responder)));
        let copies = 1 + usize::from(world.executor.chance(world.network.duplicated.get()));
        for _ in 0..copies {
            let (me, world) = (*me, Rc::clone(world));
            let (request, responder) = (request.clone(), Rc::clone(&responder));
            world.executor.clone().spawn_at(WORLD, async move {
                let (network, executor) = (&world.network, &world.executor);
                network.queue(me, request.len(), executor).await;
                if !network.transmit(me, to.0, executor).await {
                    return;
                }
                let reply = world.serve(me, to.0, request).await;
                if network.transmit(to.0, me, executor).await
                    && let Some(responder) = responder.take()
                {
                    // The requester may have been killed or timed out.
                    let _ = responder.send(reply);
                }
            });
        }
        drop(responder);
        match answer.await {
            Ok(reply) => reply,
            Err(_) => {
                Runtime::sleep(3 * limits::LINK_CHECK_INTERVAL).await;
                Err(Unreachable)
            }
        }
    }

    fn node_at(&self, address: &str) -> Option<NodeId> {
        self.1.node_at(address).map(NodeId)
    }

    fn timeout_extension(&self) -> Duration {
        self.1.network.timeout_extension.get()
    }

    fn is_disconnected(&self, node: NodeId) -> bool {
        self.1.member(node.0).is_none()
    }

    fn name_of(&self, node: NodeId) -> Option<String> {
        self.1.node(node.0).map(|_| name(node.0))
    }
}
