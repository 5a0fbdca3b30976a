//! Moves clients between healthy nodes. The production balancer decides how many go, and the worker
//! machine which ones. No list may show that they have moved.

use std::time::Duration;

use rollcall_core::limits;
use rollcall_core::sdk_answers::MoveCause;
use rollcall_core::worker::ToCore;
use rollcall_core::worker::client_move::{ClientMove, Redirect};
use rollcall_meta_core::balance::{ClientBalancer, SessionLoads};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::NodeId;

use super::cores::SimCore;
use super::nodes::{SimWorld, node_index};

/// How long the load is uneven before a node moves clients. It is short, so that rounds meet faults.
const DELAY: Duration = Duration::from_secs(2);

/// The balancing task of one process.
pub(super) struct SimBalancer {
    balancer: ClientBalancer,
    last_move: Option<ClientMove>,
    checks_at: Instant,
}

impl SimBalancer {
    pub(super) fn new(me: NodeId) -> Self {
        Self {
            balancer: ClientBalancer::new(me, DELAY),
            last_move: None,
            checks_at: Instant::default(),
        }
    }
}

/// The host name of a node is its index.
fn redirect_to(node: usize, fraction: f64) -> Redirect {
    Redirect { to: Some(format!("{node}:8848").into()), fraction }
}

impl SimWorld {
    pub(super) fn balance_clients(&mut self, node: usize) {
        let now = self.now.monotonic;
        if !self.scenario.has_balancing
            || self.calm
            || now < self.process(node).control().balancer.checks_at
        {
            return;
        }
        let loads = self.session_loads(node);
        let task = &mut self.process_mut(node).control_mut().balancer;
        task.checks_at = now + limits::CLIENT_COUNT_INTERVAL;
        let moved = task.last_move.as_ref().map(ClientMove::moved).unwrap_or_default();
        task.balancer.set_moved(moved);
        if let Some(round) = task.balancer.check(now, &loads) {
            let redirects = round.transfers.iter().map(|(&to, &count)| {
                redirect_to(node_index(to), count as f64 / round.clients as f64)
            });
            let request = ClientMove::part(redirects.collect(), round.fraction, u64::MAX);
            task.last_move = Some(request.clone());
            self.move_clients(node, &request);
        }
        self.coverage.has_balanced |= moved.closed + moved.redirected > 0;
    }

    /// Now and then an operator moves half of a node's clients. That includes the SDKs which balancing spares.
    pub(super) fn even_out_by_command(&mut self, from: usize, to: usize) {
        if self.scenario.has_balancing && self.random.chance(1) && self.is_safe_to_lose() {
            self.move_clients(
                from,
                &ClientMove::exactly(vec![redirect_to(to, 0.5)], MoveCause::EvenLoad),
            );
        }
    }

    fn move_clients(&mut self, node: usize, request: &ClientMove) {
        self.log(|| format!("n{} moves clients: {request:?}", node + 1));
        self.broadcast(node, || ToCore::MoveClients(request.clone()));
    }

    /// The connections of each session node that this one takes for ready. Empty unless it is ready itself.
    fn session_loads(&self, node: usize) -> SessionLoads {
        let membership = &self.process(node).control().membership;
        if membership.problem().is_some() || membership.leader().is_none() {
            return SessionLoads::default();
        }
        let connections =
            |it: &SimCore| (it.bolt.ids().count() + it.frontend.table.connection_count()) as u64;
        self.processes
            .iter()
            .flatten()
            .filter(|it| it.me().roles.session && membership.is_peer_ready(it.me().id))
            .map(|it| (it.me().id, (it.incarnation(), it.workers.iter().map(connections).sum())))
            .collect()
    }
}
