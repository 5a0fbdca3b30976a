//! Connects the machine of a data core to the front ends of its clients.

use std::time::Duration;

use rollcall_base::messages::MeshMessage;
use rollcall_cluster::admission::AdmissionDecision;
use rollcall_core::access::BoltPrincipals;
use rollcall_core::engine::ClientEffect;
use rollcall_core::limits;
use rollcall_core::session::request::ClientRequest;
use rollcall_core::session::response::ClientResponse;
use rollcall_core::worker::{ClientBacklog, ClientIo, CoreParts};
use rollcall_io::executor::mesh::MeshAddress;
use rollcall_protocol::bolt::{self, Decoded};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{ConnectId, DEFAULT_ZONE};
use rollcall_protocol::nacos::request::{NacosCall, NacosRequest};

use super::{CoreIo, Frontends};
use crate::admission::HeldRequest;

/// How often a turn reads the sockets again, if the previous turn was longer than admission control intends.
const EXTRA_READS_MAX: usize = 2;

impl CoreIo {
    fn poll_sockets(&mut self) -> bool {
        let now = self.now();
        let unserved = self.frontends.apis.shared.requests.borrow().unserved_newcomers();
        self.frontends.bolt.handshakes_mut().set_unserved_newcomers(unserved);
        let has_bolt_input = self.frontends.bolt.poll(now, &mut self.handler);
        has_bolt_input | self.frontends.apis.nacos.poll_grpc(now, unserved)
    }

    /// Answers the health checks before the rest of the turn, which a takeover can make as long as the
    /// last one. More clients may have written during that one than one read has buffers for.
    #[cold]
    fn catch_up_with_sockets(&mut self, unread_for: Duration) {
        self.flush_sockets();
        for _ in 0..EXTRA_READS_MAX {
            if unread_for < limits::ADMISSION_TURN_MAX || self.backlog().input_lag.is_zero() {
                return;
            }
            self.poll_sockets();
            self.flush_sockets();
        }
    }
}

impl ClientIo for CoreIo {
    fn read_sockets(&mut self) -> bool {
        let unread_for = self.frontends.bolt.busy_since_poll(self.now().monotonic);
        let mut has_input = self.poll_sockets();
        // The transports close the connections of these certificates, but a lease has none.
        if let Some(revoked) = self.frontends.revocations.take() {
            let now = self.now();
            let data = self.engine_mut().data_mut();
            data.end_leases_of_certificates(now, Box::new(move |name| revoked.contains(name)));
            has_input = true;
        }
        if unread_for >= limits::ADMISSION_TURN_WHEN_BEHIND {
            self.catch_up_with_sockets(unread_for);
        }
        has_input
    }

    fn serve_dns(&mut self) -> bool {
        let now = self.now().monotonic;
        self.frontends.dns.as_ref().is_some_and(|dns| {
            dns.sweep(now);
            dns.serve(now)
        })
    }

    fn on_admission(&mut self, decision: AdmissionDecision<HeldRequest>) {
        use AdmissionDecision::{Refuse, Start};

        let Frontends { bolt, apis, .. } = &mut self.frontends;
        match decision {
            Start(HeldRequest::Bolt(id, frame)) => self.handler.start_held(id, &frame, bolt),
            Refuse(HeldRequest::Bolt(id, frame)) => self.handler.refuse_held(id, &frame, bolt),
            Start(HeldRequest::Grpc(call)) => {
                apis.nacos.start_call(&call.client, call.number, &call.message)
            }
            Refuse(HeldRequest::Grpc(call)) => apis.nacos.shed_call(&call),
            Start(HeldRequest::Task(task)) => {
                // Its client may have disconnected.
                let _ = task.send(());
            }
            Refuse(HeldRequest::Task(task)) => drop(task),
        }
    }

    fn ring_hash_of(&self, request: &HeldRequest) -> Option<u64> {
        let names = &mut *self.frontends.apis.shared.gateway.names.borrow_mut();
        match request {
            HeldRequest::Bolt(_, bytes) => {
                let Ok(Decoded::Frame { frame, .. }) = bolt::decode(bytes) else {
                    return None;
                };
                let request = ClientRequest::decode(&frame, names, DEFAULT_ZONE).ok()?;
                Some(request.data_info_id()?.ring_hash())
            }
            HeldRequest::Grpc(call) => match NacosCall::decode(&call.message).ok()?.request {
                NacosRequest::Publish { service, .. } => {
                    Some(service.data_info_id(names).ring_hash())
                }
                _ => None,
            },
            // The queue does not have the content of an HTTP request.
            HeldRequest::Task(_) => None,
        }
    }

    fn backlog(&self) -> ClientBacklog {
        let bolt = self.frontends.bolt.backlog();
        let grpc = self.frontends.apis.nacos.backlog();
        ClientBacklog {
            input_lag: bolt.input_lag.max(grpc.input_lag),
            has_deferred_sends: bolt.has_deferred_sends || grpc.has_deferred_sends,
            stored_writes: self.frontends.apis.control.write_progress(),
        }
    }

    fn grpc_input_lag(&self) -> Duration {
        self.frontends.apis.nacos.input_lag(self.now().monotonic)
    }

    fn table_timeout(&self) -> Option<Instant> {
        self.frontends.apis.shared.gateway.next_timeout()
    }

    fn has_frontend_work(&self) -> bool {
        !self.frontends.apis.shared.gateway.is_idle() || !self.frontends.apis.control.is_idle()
    }

    fn send_frontend_messages(&mut self) {
        let apis = &self.frontends.apis;
        for message in apis.control.take_outgoing() {
            self.mesh.send(MeshAddress::Control, MeshMessage::ToControl(message));
        }
        for (core, message) in apis.shared.gateway.take_poll_messages() {
            self.mesh.send(MeshAddress::Core(core), MeshMessage::Poll(message));
        }
        apis.shared.gateway.on_turn();
    }

    #[inline]
    fn inspect_effect(&mut self, effect: &ClientEffect) {
        if let ClientEffect::Response { connect_id, response, .. } = effect {
            self.handler.tracer.on_effects(std::slice::from_ref(effect));
            if let ClientResponse::Refused(refused) = response {
                self.handler.log_refusal(*connect_id, refused);
            }
        }
    }

    #[inline]
    fn send_to_bolt(&mut self, effect: ClientEffect) {
        self.handler.perform(effect, &mut self.frontends.bolt);
    }

    fn flush_sockets(&mut self) {
        self.frontends.bolt.flush();
        self.frontends.bolt.finish_sends(&mut self.handler);
        self.frontends.apis.nacos.flush();
    }

    fn bolt_connections(&self) -> Vec<ConnectId> {
        self.frontends.bolt.open_connections().collect()
    }

    fn has_bolt_connections(&self) -> bool {
        self.frontends.bolt.connections() > 0
    }

    fn bolt_principals(&mut self) -> BoltPrincipals {
        self.handler.permissions.principals()
    }

    fn notify_all_listens(&mut self, id: ConnectId) -> bool {
        let apis = &self.frontends.apis;
        apis.shared.gateway.grpc_client(id).is_some_and(|client| apis.listeners.notify_all(&client))
    }
}
