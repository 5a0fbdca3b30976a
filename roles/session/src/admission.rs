//! Runs a core's admission control in each turn, and hands the requests that have waited back to their
//! front ends.

use rollcall_core::admission::{AdmissionControl, AdmissionDecision, TurnConditions};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_io::net::Net;

use crate::apis::ClientApis;
use crate::bolt::{Bolt, ClientHandler};
use crate::gateway::HeldRequest;

/// The event loop's side of admission control.
#[derive(Default)]
pub struct AdmissionDriver {
    /// The core has run out of work since admission control began a turn.
    pub has_slept: bool,
    /// A peer had missed a heartbeat at the last probe.
    pub has_silent_peer: bool,
    /// A node is starved of CPU. A silent peer may then be merely busy, and more work would make it busier.
    pub has_slow_node: bool,
    decisions: Vec<AdmissionDecision<HeldRequest>>,
}

impl AdmissionDriver {
    /// Sets how many requests may start in this turn.
    pub fn begin_turn(&mut self, handler: &ClientHandler, net: &Net<Bolt>, apis: &ClientApis) {
        if apis
            .gateway
            .requests
            .borrow()
            .can_extend_turn(handler.engine.now().monotonic)
        {
            return;
        }
        let (bolt, grpc) = (net.backlog(), apis.nacos.backlog());
        let has_deferred_sends = bolt.has_deferred_sends || grpc.has_deferred_sends;
        if has_deferred_sends
            && awaits_sends(
                &apis.gateway.requests.borrow(),
                handler.engine.now().monotonic,
            )
        {
            return;
        }
        // Unread HTTP requests do not count. Refusing one costs as much as serving it, and the newest are read first.
        let input_lag = bolt.input_lag.max(grpc.input_lag);
        let conditions = TurnConditions {
            has_slept: std::mem::take(&mut self.has_slept)
                && input_lag <= limits::ADMISSION_SOCKET_LAG_MAX,
            input_lag,
            has_deferred_sends,
            has_silent_peer: self.has_silent_peer && !self.has_slow_node,
            registrations: handler.engine.peek_session().registration_progress(),
            stored_writes: apis.gateway.control.write_progress(),
        };
        apis.gateway
            .requests
            .borrow_mut()
            .begin_turn(handler.engine.now().monotonic, &conditions);
    }

    /// Starts or refuses the waiting requests whose turn it is. Returns false if there were none.
    pub fn release(
        &mut self,
        handler: &mut ClientHandler,
        net: &mut Net<Bolt>,
        apis: &ClientApis,
    ) -> bool {
        if !apis.gateway.requests.borrow().has_waiting() {
            return false;
        }
        apis.gateway
            .requests
            .borrow_mut()
            .release(&mut self.decisions);
        let has_decided = !self.decisions.is_empty();
        for decision in self.decisions.drain(..) {
            match decision {
                AdmissionDecision::Start(HeldRequest::Bolt(id, frame)) => {
                    handler.start_held(id, &frame, net)
                }
                AdmissionDecision::Refuse(HeldRequest::Bolt(id, frame)) => {
                    handler.refuse_held(id, &frame, net)
                }
                AdmissionDecision::Start(HeldRequest::Grpc(call)) => {
                    apis.nacos
                        .start_call(&call.client, call.number, &call.message)
                }
                AdmissionDecision::Refuse(HeldRequest::Grpc(call)) => apis.nacos.shed_call(&call),
                AdmissionDecision::Start(HeldRequest::Task(task)) => {
                    // Its client may have disconnected.
                    let _ = task.send(());
                }
                AdmissionDecision::Refuse(HeldRequest::Task(task)) => drop(task),
            }
        }
        has_decided
    }
}

/// Whether the turns that send long responses count as part of the turn that started their requests. A core
/// that sheds load would otherwise take those requests for cheap, and start more than it can send in time.
fn awaits_sends(control: &AdmissionControl<HeldRequest>, now: Instant) -> bool {
    let began_at = control.turn_began_at();
    let is_recent = |at| began_at.since(at) < limits::ADMISSION_SHEDDING_PERIOD;
    control.counts().refused_at.is_some_and(is_recent)
        && now.since(began_at) < limits::ADMISSION_WAIT_MAX_WHEN_SHEDDING
}
