//! Runs a core's admission control in each turn, and hands the requests that have waited back to their
//! front ends.

use rollcall_core::admission::{AdmissionDecision, TurnConditions};
use rollcall_core::limits;
use rollcall_core::model::names::{DEFAULT_ZONE, Interner};
use rollcall_core::protocol::bolt::{self, Decoded};
use rollcall_core::protocol::nacos::request::{NacosCall, NacosRequest};
use rollcall_core::session::request::ClientRequest;
use rollcall_io::net::Net;

use crate::apis::ClientApis;
use crate::bolt::{Bolt, ClientHandler};
use crate::gateway::{Gateway, HeldRequest};

/// The event loop's side of admission control.
#[derive(Default)]
pub struct AdmissionDriver {
    /// The core has run out of work since admission control began a turn.
    pub has_slept: bool,
    /// A peer had missed a heartbeat at the last probe.
    pub has_silent_peer: bool,
    /// A node is starved of CPU.
    pub has_slow_node: bool,
    decisions: Vec<AdmissionDecision<HeldRequest>>,
}

impl AdmissionDriver {
    /// Sets how many requests may start in this turn.
    pub fn begin_turn(&mut self, handler: &ClientHandler, net: &Net<Bolt>, apis: &ClientApis) {
        if apis.gateway.requests.borrow().can_extend_turn(handler.engine.now().monotonic) {
            return;
        }
        let (bolt, grpc) = (net.backlog(), apis.nacos.backlog());
        let has_deferred_sends = bolt.has_deferred_sends || grpc.has_deferred_sends;
        if has_deferred_sends
            && apis.gateway.requests.borrow().awaits_sends(handler.engine.now().monotonic)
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
            has_silent_peer: self.has_silent_peer,
            has_slow_node: self.has_slow_node,
            registrations: handler.engine.peek_session().registration_progress(),
            stored_writes: apis.gateway.control.write_progress(),
        };
        apis.gateway.requests.borrow_mut().begin_turn(handler.engine.now().monotonic, &conditions);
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
        apis.gateway.requests.borrow_mut().release(&mut self.decisions);
        overtake(handler, &apis.gateway, &mut self.decisions);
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
                    apis.nacos.start_call(&call.client, call.number, &call.message)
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

/// Lets registrations overtake those that wait for a lagging peer.
#[inline(never)]
fn overtake(
    handler: &ClientHandler,
    gateway: &Gateway,
    out: &mut Vec<AdmissionDecision<HeldRequest>>,
) {
    gateway.requests.borrow_mut().overtake(
        || handler.engine.peek_session().lagging_peer(),
        |request| ring_hash_of(request, &mut gateway.names.borrow_mut()),
        out,
    );
}

/// Decodes a registration to find its service. The queue does not have the content of an HTTP request.
fn ring_hash_of(request: &HeldRequest, names: &mut Interner) -> Option<u64> {
    match request {
        HeldRequest::Bolt(_, bytes) => {
            let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
                return None;
            };
            let request = ClientRequest::decode(&frame, names, DEFAULT_ZONE).ok()?;
            Some(request.data_info_id()?.ring_hash())
        }
        HeldRequest::Grpc(call) => match NacosCall::decode(&call.message).ok()?.request {
            NacosRequest::Publish { service, .. } => Some(service.data_info_id(names).ring_hash()),
            _ => None,
        },
        HeldRequest::Task(_) => None,
    }
}
