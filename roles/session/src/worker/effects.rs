//! Lends the state machines of a data core to its worker machine, and carries out that machine's
//! effects.

use std::cell::RefCell;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rollcall_base::log::change_trace::ChangeTracer;
use rollcall_base::messages::ToControl;
use rollcall_cluster::admission::AdmissionControl;
use rollcall_core::config_store::ConfigListeners;
use rollcall_core::engine::{Engine, FederationEffect};
use rollcall_core::worker::{CoreParts, NodeLabels, WorkerEffect};
use rollcall_protocol::nacos::response;

use super::{CoreIo, Frontends};
use crate::admission::HeldRequest;
use crate::gateway::{Outlets, Table};

impl CoreParts for CoreIo {
    type Observer = ChangeTracer;
    type Outlets = Outlets;
    type Request = HeldRequest;

    fn engine(&self) -> &Engine<ChangeTracer> {
        &self.handler.engine
    }

    fn engine_mut(&mut self) -> &mut Engine<ChangeTracer> {
        &mut self.handler.engine
    }

    fn admission(&self) -> &RefCell<AdmissionControl<HeldRequest>> {
        &self.frontends.apis.shared.requests
    }

    fn table(&self) -> impl Deref<Target = Table> {
        self.frontends.apis.shared.gateway.table()
    }

    fn update_table<T>(
        &mut self,
        input: impl FnOnce(&mut Table, &mut Engine<ChangeTracer>) -> T,
    ) -> T {
        let engine = &mut self.handler.engine;
        self.frontends.apis.shared.gateway.update_at(engine.now(), |table| input(table, engine))
    }

    fn update_listeners(&mut self, input: impl FnOnce(&mut ConfigListeners)) {
        self.frontends.apis.listeners.update(input);
    }

    fn perform(&mut self, effect: WorkerEffect<'_>) {
        let Frontends { bolt, apis, federation, dns, .. } = &mut self.frontends;
        match effect {
            WorkerEffect::Stalled(length) => self.on_stall(length),
            WorkerEffect::Sweep => apis.nacos.sweep(self.handler.engine.now().monotonic),
            WorkerEffect::Connection(change) => self.handler.on_connection_change(change),
            WorkerEffect::Labels(topology) => self.set_labels(&topology.labels),
            WorkerEffect::Topology(topology) => {
                if let Some(links) = self.links.as_mut().filter(|_| !topology.is_saved) {
                    links.set_peers(self.core, self.cores, topology);
                }
                apis.nacos.set_peers(Arc::clone(topology));
            }
            WorkerEffect::Keys(guard) => apis.shared.logins.set_keys(guard),
            WorkerEffect::Configs(store) => apis.shared.configs.set_configs(store),
            WorkerEffect::SettingsChanged => {
                let settings = self.handler.engine.session().settings();
                apis.nacos.on_settings(settings);
                dns.iter().for_each(|dns| dns.on_settings(settings));
            }
            WorkerEffect::Centers(centers) => federation.set_centers(centers),
            WorkerEffect::Federation(FederationEffect::Follow { center, data_info_id }) => {
                federation.subscribe(&center, data_info_id);
            }
            WorkerEffect::Federation(FederationEffect::Seek(center, service)) => {
                federation.search().seek(&apis.control, (center, service));
            }
            WorkerEffect::Federation(FederationEffect::Unfollow { center, data_info_id }) => {
                federation.unsubscribe(&center, &data_info_id);
            }
            WorkerEffect::StopAccepting => self.stop_accepting(),
            WorkerEffect::EndConfigPolls => apis.listeners.end_polls(),
            WorkerEffect::CloseBolt(id, ended_by) => bolt.close(id, ended_by),
            WorkerEffect::Redirect { id, host, port } => {
                if let Some(client) = apis.shared.gateway.grpc_client(id) {
                    client.outbox.send(response::reset(host, port), None);
                }
            }
            WorkerEffect::Listing(effect) => apis.probes.perform(effect),
            WorkerEffect::FetchProbePolicy => apis.probes.fetch_policy(),
            WorkerEffect::FlushHistory => self.flush_history(),
            WorkerEffect::Answer(ticket, query) => {
                let answer = self.answer(query);
                self.send_to_control(ToControl::QueryResponse(ticket, answer));
            }
        }
    }
}

impl CoreIo {
    fn on_stall(&mut self, length: Duration) {
        let pause_ms = u64::try_from(length.as_millis()).unwrap_or(u64::MAX);
        tracing::warn!(
            target: "rollcall::driver",
            core = self.core.0,
            pause_ms,
            "event loop stalled; draining pending input and resetting idle timers"
        );
        // The core's clock stops during a stall, so the event loop does not see this turn as late.
        self.handler.stats.turns_late += 1;
        self.handler.stats.standstills += 1;
        self.handler.stats.standstill_ms += pause_ms;
        let now = self.now();
        self.frontends.bolt.on_stall(now);
        self.frontends.apis.nacos.on_stall(now);
    }

    fn set_labels(&mut self, labels: &NodeLabels) {
        let previous =
            std::mem::replace(&mut self.handler.engine.observer.labels, Arc::clone(labels));
        // All cores share the history, so only the first updates it.
        if let Some(history) = &self.history
            && self.core.0 == 0
            && previous != *labels
        {
            history.set_labels(Arc::clone(labels));
        }
    }

    fn stop_accepting(&mut self) {
        let Frontends { bolt, apis, dns, .. } = &mut self.frontends;
        self.handler.is_stopping = true;
        bolt.stop_accepting();
        apis.stop_accepting();
        if let Some(dns) = dns.take() {
            dns.stop();
        }
        let virtual_count = apis.shared.gateway.table().connection_count();
        let clients = bolt.open_connections().count() + virtual_count;
        tracing::debug!(target: "rollcall::driver", core = self.core.0, clients, "draining client connections");
    }
}
