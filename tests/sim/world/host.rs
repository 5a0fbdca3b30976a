//! Connects the production worker machine to the simulated sockets, channels, links and disks.
//!
//! The host makes no decisions. Each method passes a call on to the model of one kind of I/O.

use std::cell::RefCell;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::{AdmissionControl, AdmissionDecision};
use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::exchange::ToSession;
use rollcall_cluster::peer_message::PeerPayload;
use rollcall_core::access::BoltPrincipals;
use rollcall_core::config_store::ConfigListeners;
use rollcall_core::engine::{ClientEffect, Engine, FederationEffect};
use rollcall_core::persistent::ListingEffect;
use rollcall_core::session::{CenterListState, Event};
use rollcall_core::virtual_connections::VirtualConnections;
use rollcall_core::worker::{
    ChannelInput, ClientBacklog, ClientIo, CoreParts, CoreReport, CoreSample, NodeIo, ProbeEvent,
    SiblingMessage, WorkerEffect,
};
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, NodeId};

use super::channels::SlowChannel;
use super::clients::fleet::VirtualSockets;
use super::cores::{ClientInput, SimCore};
use super::faults::omissions::{CoreObserver, OmittedRule};
use super::faults::slow_cores::{DECODE_WORK, INPUT_WORK};
use super::nodes::SimWorld;

/// The world, as one core sees it.
pub(super) struct SimHost<'a> {
    pub(super) world: &'a mut SimWorld,
    pub(super) node: usize,
    pub(super) core: CoreId,
}

impl SimHost<'_> {
    #[inline]
    pub(super) fn state(&self) -> &SimCore {
        self.world.core(self.node, self.core)
    }

    #[inline]
    pub(super) fn state_mut(&mut self) -> &mut SimCore {
        self.world.core_mut(self.node, self.core)
    }
}

impl CoreParts for SimHost<'_> {
    type Observer = CoreObserver;
    type Outlets = VirtualSockets;
    type Request = ClientInput;

    fn engine(&self) -> &Engine<CoreObserver> {
        &self.state().engine
    }

    fn engine_mut(&mut self) -> &mut Engine<CoreObserver> {
        &mut self.state_mut().engine
    }

    fn admission(&self) -> &RefCell<AdmissionControl<ClientInput>> {
        &self.state().admission
    }

    fn table(&self) -> impl Deref<Target = VirtualConnections<VirtualSockets>> {
        &self.state().frontend.table
    }

    fn update_table<T>(
        &mut self,
        input: impl FnOnce(&mut VirtualConnections<VirtualSockets>, &mut Engine<CoreObserver>) -> T,
    ) -> T {
        let correction_ms = self.world.clock_correction_ms(self.node);
        let SimCore { frontend, engine, .. } = self.state_mut();
        frontend.table.set_clock_correction(correction_ms);
        frontend.table.set_time(engine.now());
        let result = input(&mut frontend.table, engine);
        self.world.perform_frontend_effects(self.node, self.core);
        result
    }

    fn update_listeners(&mut self, input: impl FnOnce(&mut ConfigListeners)) {
        input(&mut self.state_mut().frontend.listeners);
        self.world.notify_listeners(self.node, self.core);
    }

    fn perform(&mut self, effect: WorkerEffect<'_>) {
        let Self { node, core, .. } = *self;
        let now = self.read_clock();
        match effect {
            WorkerEffect::Topology(topology) if !topology.is_saved => {
                self.world.update_links(node, core, &topology.table);
                self.world.omit_after_table(node, core, topology);
            }
            WorkerEffect::Configs(store) => self.state_mut().frontend.configs = Arc::clone(store),
            WorkerEffect::CloseBolt(id, ended_by) => self.world.hang_up(node, id, ended_by.into()),
            WorkerEffect::Redirect { id, host, .. } => self.world.redirect(node, id, host),
            WorkerEffect::Listing(ListingEffect::Probe(probe)) => {
                self.world.start_probe(node, core, probe)
            }
            WorkerEffect::Listing(ListingEffect::Resolve(host)) => {
                self.world.resolve_host(node, core, host)
            }
            WorkerEffect::Federation(FederationEffect::Seek(center, service)) => {
                self.world.seek_remote_list(node, core, center, service)
            }
            WorkerEffect::FetchProbePolicy => self.world.send_probe_policy(node, core),
            WorkerEffect::FlushHistory => self.world.check_history(node, core),
            WorkerEffect::Centers(centers) => self.state_mut().follower.set_centers(now, centers),
            WorkerEffect::Federation(FederationEffect::Follow { center, data_info_id }) => {
                self.state_mut().follower.follow(now, &center, data_info_id)
            }
            WorkerEffect::Federation(FederationEffect::Unfollow { center, data_info_id }) => {
                self.state_mut().follower.unfollow(now, &center, &data_info_id)
            }
            WorkerEffect::Answer(..) => unreachable!("no node gets a query"),
            // The others concern logs, and front ends that the world does not have.
            _ => {}
        }
    }
}

impl ClientIo for SimHost<'_> {
    fn read_sockets(&mut self) -> bool {
        if self.state().from_clients.is_empty() {
            return false;
        }
        for input in std::mem::take(&mut self.state_mut().from_clients) {
            self.read_input(input);
        }
        true
    }

    fn serve_dns(&mut self) -> bool {
        false
    }

    fn on_admission(&mut self, decision: AdmissionDecision<ClientInput>) {
        match decision {
            AdmissionDecision::Start(request) => self.start_request(request),
            AdmissionDecision::Refuse(request) => self.refuse_request(request),
        }
    }

    fn ring_hash_of(&self, request: &ClientInput) -> Option<u64> {
        self.spend(DECODE_WORK);
        request.service().map(DataInfoId::ring_hash)
    }

    fn backlog(&self) -> ClientBacklog {
        ClientBacklog::default()
    }

    fn grpc_input_lag(&self) -> Duration {
        Duration::ZERO
    }

    fn table_timeout(&self) -> Option<Instant> {
        self.state().frontend.table.next_timeout()
    }

    fn has_frontend_work(&self) -> bool {
        !self.state().frontend.table.is_idle()
    }

    fn send_frontend_messages(&mut self) {}

    fn inspect_effect(&mut self, effect: &ClientEffect) {
        if let ClientEffect::Push { connect_id, request_id } = *effect
            && connect_id.is_virtual()
        {
            let SimCore { frontend, engine, .. } = self.state_mut();
            frontend.pushed_version =
                engine.session().push_content(connect_id, request_id).map(|it| it.version);
        }
    }

    fn send_to_bolt(&mut self, effect: ClientEffect) {
        self.world.send_to_bolt(self.node, effect);
    }

    fn flush_sockets(&mut self) {}

    fn bolt_connections(&self) -> Vec<ConnectId> {
        self.state().bolt.ids().collect()
    }

    fn has_bolt_connections(&self) -> bool {
        self.state().bolt.ids().next().is_some()
    }

    fn bolt_principals(&mut self) -> BoltPrincipals {
        self.state().bolt.principals()
    }

    fn notify_all_listens(&mut self, id: ConnectId) -> bool {
        self.world.notify_listener(self.node, id)
    }
}

impl NodeIo for SimHost<'_> {
    fn read_clock(&self) -> Now {
        self.world.now_at(self.node)
    }

    fn uptime(&self) -> Instant {
        self.world.now.monotonic
    }

    fn sample(&mut self) -> CoreSample {
        let mut sample = CoreSample {
            silences: self.world.silences(self.node, self.core),
            peers: self.world.links.peers(self.node, self.core),
            was_starved: Some(false),
            ..CoreSample::default()
        };
        if let Some(slow) = &mut self.state_mut().slow {
            slow.measure(&mut sample);
        }
        sample
    }

    fn poll_disk(&mut self) -> bool {
        self.world.poll_disk(self.node, self.core)
    }

    fn submit_disk_operations(&mut self) {
        self.world.submit_to_disk(self.node, self.core);
    }

    fn report_health(&mut self) {
        let output = &mut self.engine_mut().output;
        assert!(output.taken_offline.is_empty(), "no operator takes clients offline");
        output.reports.clear();
    }

    fn has_room(&self) -> bool {
        self.state().channels.iter().all(SlowChannel::has_room)
    }

    fn is_outbox_full(&self, core: CoreId) -> bool {
        self.state().channels.get(core.index()).is_some_and(SlowChannel::is_outbox_full)
    }

    fn receive(&mut self, mut take: impl FnMut(&mut Engine<CoreObserver>, ChannelInput)) -> bool {
        let mut inputs = std::mem::take(&mut self.state_mut().from_channels);
        let has_input = !inputs.is_empty();
        for input in inputs.drain(..) {
            self.spend_on_channel_input(&input);
            self.world.links.causes[self.node].on_channel_input(self.world.now.monotonic, &input);
            if !self.world.is_input_omitted(self.node, self.core, &input) {
                take(self.engine_mut(), input);
            }
        }
        self.state_mut().from_channels = inputs;
        has_input
    }

    fn send_to_core(&mut self, core: CoreId, message: SiblingMessage) {
        self.world.send_to_core(self.node, self.core, core, message);
    }

    fn report(&mut self, report: CoreReport) {
        self.world.on_core_report(self.node, self.core, report);
    }

    fn flush_channels(&mut self) -> bool {
        self.world.flush_channels(self.node, self.core)
    }

    fn has_queued(&self, core: CoreId) -> bool {
        self.state().channels.get(core.index()).is_some_and(SlowChannel::has_queued)
    }

    fn has_any_queued(&self) -> bool {
        self.state().channels.iter().any(SlowChannel::has_queued)
    }

    fn has_arrivals(&self) -> bool {
        !self.state().from_links.is_empty()
    }

    fn take_arrivals(&mut self) -> Vec<PeerArrival> {
        let mut arrivals = std::mem::take(&mut self.state_mut().from_links);
        arrivals.retain(|arrival| {
            self.spend(INPUT_WORK);
            self.world.links.causes[self.node].on_arrival(self.world.now.monotonic, arrival);
            !self.world.is_arrival_omitted(self.node, self.core, arrival)
        });
        arrivals
    }

    fn send_to_peers(&mut self) {
        let mut messages = std::mem::take(&mut self.engine_mut().output.peers);
        for (to, message) in messages.drain(..) {
            if let Some(forged) = self.world.forged(to, &message) {
                self.world.inject(self.node, self.core, forged);
            }
            if let PeerPayload::ToSession(ToSession::CopyChecked { is_current, .. }) =
                message.content
            {
                self.world.coverage.checked_copies[usize::from(!is_current)] += 1;
            }
            self.world.send(self.node, self.core, to, message);
        }
        self.engine_mut().output.peers = messages;
    }

    fn is_linked(&self, _: NodeId) -> bool {
        true
    }

    fn poll_federation(&mut self) -> bool {
        let hides_unseen = self.world.omitted == Some(OmittedRule::UnseenListsMarked);
        let SimCore { follower, engine, .. } = self.state_mut();
        let has_lists = follower.has_lists();
        while let Some(mut list) = follower.next_list() {
            if hides_unseen && list.state == CenterListState::Unseen {
                list.state = CenterListState::LastKnown;
            }
            engine.enqueue(Event::FromCenter(list));
        }
        has_lists
    }

    fn take_probe_events(&mut self) -> Vec<ProbeEvent> {
        std::mem::take(&mut self.state_mut().probe_events)
    }
}
