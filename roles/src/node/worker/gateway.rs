//! The worker's side of everything but Bolt: gateway connections, DNS and remote data centers. It
//! also applies the stored values that configure them.

use std::rc::Rc;
use std::sync::Arc;

use rollcall_base::messages::MeshMessage;
use rollcall_core::auth::AccessKey;
use rollcall_core::gateway::Revocation;
use rollcall_core::meta::centers::Center;
use rollcall_core::meta::cluster_settings::nacos_tokens_id;
use rollcall_core::model::names::{ConnectId, DataInfoId};
use rollcall_core::session::Event;
use rollcall_io::mesh::MeshAddress;
use rollcall_io::net::SocketEndedBy;

use super::Worker;

impl Worker {
    /// Runs the gateway's sweep and hands its queued events to the engine. Returns false if none
    /// were handled.
    pub(super) fn poll_gateway(&mut self) -> bool {
        self.frontends.apis.sweep(self.now());
        if self.frontends.apis.is_idle() || !self.transport.mesh.has_room() {
            return false;
        }
        let apis = Rc::clone(&self.frontends.apis);
        for message in apis.gateway.control.take_outgoing() {
            self.send_to_control(message);
        }
        self.send_lease_messages();
        for (core, message) in apis.gateway.take_poll_messages() {
            let message = MeshMessage::Poll(message);
            self.transport.mesh.send(MeshAddress::Core(core), message);
        }
        for change in apis.gateway.feed(&mut self.handler.engine) {
            self.handler.on_connection_change(change);
        }
        true
    }

    /// Does a slice of the work for persistent instances. Returns false if there was none.
    pub(super) fn poll_stored(&mut self) -> bool {
        let (stored, engine) = (&self.frontends.apis.stored, &mut self.handler.engine);
        let has_work = stored.has_input() || engine.has_stored_work();
        if has_work {
            stored.poll(engine.stored());
        }
        has_work
    }

    /// Answers DNS questions. Returns false if there were none.
    pub(super) fn poll_dns(&mut self) -> bool {
        let now = self.now().monotonic;
        let dns = self.frontends.dns.as_ref();
        dns.is_some_and(|dns| {
            dns.sweep(now);
            dns.serve(now)
        })
    }

    /// Hands the lists from remote data centers to the engine. Returns false if none were handled.
    pub(super) fn poll_federation(&mut self) -> bool {
        if self.frontends.federation.is_idle() || !self.transport.mesh.has_room() {
            return false;
        }
        for list in self.frontends.federation.take_lists() {
            self.handler.engine.enqueue(Event::FromCenter(list));
        }
        true
    }

    /// Applies a change of the stored value `stored`, or of all values if it is `None`.
    pub(super) fn on_stored_change(&mut self, stored: Option<&DataInfoId>) {
        if stored.is_none_or(Center::is_center_id) {
            self.reload_centers();
        }
        if stored.is_none_or(|id| AccessKey::is_key_id(id) || *id == nacos_tokens_id()) {
            self.reload_keys();
        }
        self.load_nacos_settings();
    }

    pub(super) fn load_nacos_settings(&mut self) {
        let settings = self.handler.engine.session().settings();
        self.frontends.apis.nacos.on_settings(settings);
    }

    /// Loads the access keys at startup, when nothing is registered under earlier ones.
    pub(super) fn load_keys(&mut self) {
        let settings = self.handler.engine.session().settings();
        self.frontends.apis.gateway.reload_keys(settings);
    }

    /// Reloads the access keys, and ends what they no longer allow.
    fn reload_keys(&mut self) {
        let gateway = &self.frontends.apis.gateway;
        let Some(change) = gateway.reload_keys(self.handler.engine.session().settings()) else {
            return;
        };
        let revocation = Arc::new(Revocation {
            change,
            principals: self.handler.permissions.principals(),
            spared: gateway.live_connections(),
        });
        self.handler.engine.enqueue(Event::KeysChanged(revocation));
        self.handler.engine.handle_queued();
    }

    /// Reloads the remote data centers.
    pub(super) fn reload_centers(&mut self) {
        let operators = self.handler.engine.session().settings();
        self.frontends.federation.set_centers(Center::all(operators));
    }

    pub(super) fn close(&mut self, id: ConnectId, ended_by: SocketEndedBy) {
        if id.is_gateway() {
            self.frontends.apis.gateway.close(id, ended_by)
        } else {
            self.frontends.bolt.close(id, ended_by)
        }
    }

    pub(super) fn open_connections(&self) -> Vec<ConnectId> {
        let gateway_connections = self.frontends.apis.gateway.open_connections();
        self.frontends.bolt.open_connections().chain(gateway_connections).collect()
    }
}
