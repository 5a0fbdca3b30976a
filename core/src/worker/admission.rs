//! Runs a core's admission control in each turn, and exchanges the signs of overload with the
//! control executor.

use std::collections::BTreeSet;

use rollcall_cluster::admission::{AdmissionDecision, TurnConditions};
use rollcall_cluster::load::{CoreLoadMeter, LoadSigns};

use super::{CoreReport, CoreSample, WorkerHost, turn_time};
use crate::limits;

/// The event loop's side of admission control.
pub(super) struct AdmissionDriver<R> {
    /// The core has run out of work since admission control began a turn.
    has_slept: bool,
    /// A peer had missed a heartbeat at the last probe.
    has_silent_peer: bool,
    /// A node is starved of CPU.
    has_slow_node: bool,
    load_meter: CoreLoadMeter,
    /// The decisions of one turn. Kept for its capacity.
    decisions: Vec<AdmissionDecision<R>>,
}

impl<R> AdmissionDriver<R> {
    pub(super) fn new() -> Self {
        Self {
            has_slept: false,
            has_silent_peer: false,
            has_slow_node: false,
            load_meter: CoreLoadMeter::default(),
            decisions: Vec::new(),
        }
    }

    pub(super) fn on_sleep(&mut self) {
        self.has_slept = true;
    }

    /// Sets how many requests may start in this turn.
    pub(super) fn begin_turn(&mut self, host: &impl WorkerHost) {
        let now = turn_time(host);
        if host.admission().borrow().can_extend_turn(now) {
            return;
        }
        let backlog = host.backlog();
        if backlog.has_deferred_sends && host.admission().borrow().awaits_sends(now) {
            return;
        }
        let conditions = TurnConditions {
            has_slept: std::mem::take(&mut self.has_slept)
                && backlog.input_lag <= limits::ADMISSION_SOCKET_LAG_MAX,
            // Unread HTTP requests do not count. Refusing one costs as much as serving it, and the
            // newest are read first.
            input_lag: backlog.input_lag,
            has_deferred_sends: backlog.has_deferred_sends,
            has_silent_peer: self.has_silent_peer,
            has_slow_node: self.has_slow_node,
            registrations: host.engine().peek_session().registration_progress(),
            stored_writes: backlog.stored_writes,
        };
        host.admission().borrow_mut().begin_turn(now, &conditions);
    }

    /// Starts or refuses the waiting requests whose turn it is. Returns false if there were none.
    pub(super) fn release(&mut self, host: &mut impl WorkerHost<Request = R>) -> bool {
        if !host.admission().borrow().has_waiting() {
            return false;
        }
        host.admission().borrow_mut().release(&mut self.decisions);
        self.overtake(host);
        let has_decided = !self.decisions.is_empty();
        for decision in self.decisions.drain(..) {
            host.on_admission(decision);
        }
        has_decided
    }

    /// Lets registrations overtake those that wait for a lagging peer.
    #[inline(never)]
    fn overtake(&mut self, host: &impl WorkerHost<Request = R>) {
        host.admission().borrow_mut().overtake(
            || host.engine().peek_session().lagging_peer(),
            |request| host.ring_hash_of(request),
            &mut self.decisions,
        );
    }

    /// Takes the signs of overload of all nodes.
    pub(super) fn on_cluster_load(&mut self, host: &mut impl WorkerHost, load: LoadSigns) {
        self.has_slow_node = load.is_slow;
        host.engine_mut().set_cluster_load(load);
    }

    /// Answers the control executor's probe.
    pub(super) fn on_probe(&mut self, host: &mut impl WorkerHost) {
        let sample = host.sample();
        // The heartbeats of a busy peer are late, but its messages keep arriving on its own link.
        let active: BTreeSet<_> = sample
            .silences
            .iter()
            .filter(|link| link.silent_for <= limits::ADMISSION_PEER_SILENCE)
            .map(|link| link.node)
            .collect();
        let silent = Vec::from_iter(sample.peers.iter().copied().filter(|it| !active.contains(it)));
        self.has_silent_peer = !silent.is_empty();
        host.engine_mut().set_silent_peers(silent);
        let load = self.load_signs(host, &sample);
        // A lack of CPU delays the removal of a silent node, and renewals may go to that node meanwhile.
        let is_failover_delayed = self.has_slow_node
            && sample.silences.iter().any(|link| link.silent_for >= limits::LEASE_LINK_SILENCE_MAX);
        if load.delays_heartbeats || is_failover_delayed {
            let now = host.engine().now().monotonic;
            host.engine_mut().data_mut().renewal_conditions().obstacles.record(now);
        }
        if load.is_any() {
            host.report(CoreReport::Load(load));
        }
        let core = host.engine().me().core;
        let (now, data) = (host.engine().now().monotonic, host.engine_mut().data_mut());
        let (stored, clients) = (data.stored_amount(), data.client_memory());
        if let Some(returning_bytes) = data.returning_bytes(now) {
            host.report(CoreReport::Memory(core, clients, returning_bytes));
        }
        host.report(CoreReport::Probed(core, sample.silences, stored));
    }

    /// This core's signs of overload since the last probe.
    fn load_signs(&mut self, host: &mut impl WorkerHost, sample: &CoreSample) -> LoadSigns {
        let counts = host.admission().borrow().counts().plus(sample.handshakes);
        let input_lag = host.backlog().input_lag.max(sample.http_lag);
        let mut load = self.load_meter.sample(counts, input_lag);
        load.delays_heartbeats = host.engine_mut().session().take_lease_lag()
            || sample.http_lag >= limits::LEASE_LAG_MIN;
        // Without the kernel's statistics, any overload may be a lack of CPU.
        load.is_slow = sample.was_starved.unwrap_or(load.is_any());
        load
    }
}
