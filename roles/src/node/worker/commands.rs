//! Executes the control executor's commands on a data core: admin changes, slot tables, moving
//! clients to other nodes, and shutdown.

use std::time::Duration;

use rollcall_base::messages::client_move::{ClientMove, MovableClient};
use rollcall_base::messages::{Ticket, ToControl, ToCore};
use rollcall_core::gateway::answers::{self, MoveMethod};
use rollcall_core::meta::MetaCommand;
use rollcall_core::model::names::ConnectId;
use rollcall_core::{data, session};
use rollcall_io::net::{CloseReason, SocketEndedBy};

use super::Worker;
use super::drain::ClientHandover;

/// How long sealing the journal may take at shutdown.
const SEAL_TIMEOUT: Duration = Duration::from_secs(2);

impl Worker {
    pub(super) fn on_command(&mut self, command: ToCore) {
        match command {
            ToCore::Query(ticket, query) => self.queries.push(ticket, query),
            ToCore::Apply(ticket, command) => self.apply_setting(ticket, command),
            ToCore::Replace(state) => {
                self.handler.engine.replace_settings(state);
                self.on_stored_change(None);
            }
            ToCore::Configs(ticket, store, written) => {
                self.frontends.apis.gateway.set_configs(store, written.as_deref());
                self.reply_done(ticket, 0);
            }
            ToCore::Topology(topology) => {
                self.on_topology(&topology);
                self.set_lease_nodes(&topology);
                self.frontends.apis.stored.set_topology(&topology);
                self.frontends.apis.nacos.set_peers(topology);
            }
            ToCore::Command(ticket, admin_command) => {
                let (clients, takes_offline) =
                    (admin_command.clients(), admin_command.drops_registrations());
                let awaited = if takes_offline {
                    self.handler.engine.data().count_awaited_of(clients)
                } else {
                    0
                };
                let session = self.handler.engine.session();
                let affected = session.count_affected(clients, takes_offline) + awaited;
                self.handler.engine.enqueue(session::Event::AdminCommand(admin_command));
                self.reply_done(ticket, affected);
            }
            ToCore::Drain(duration) => self.begin_drain(duration),
            ToCore::MoveClients(departure) => self.move_clients(&departure),
            ToCore::Evacuate(duration) => self.evacuate(duration),
            ToCore::Unreachable(nodes) => {
                self.handler.engine.set_unreachable(&nodes);
                self.set_unreachable_for_leases(&nodes);
            }
            ToCore::CutOff(is_cut_off) => self.frontends.apis.gateway.set_cut_off(is_cut_off),
            ToCore::Behind(is_behind) => self.frontends.apis.gateway.set_behind(is_behind),
            ToCore::Load(load) => self.on_cluster_load(load),
            ToCore::Probe => self.on_probe(),
            ToCore::Response(number, answer) => {
                self.frontends.apis.gateway.control.on_response(number, answer)
            }
            ToCore::Stop => {
                self.handler.engine.handle_data_event(data::Event::Seal);
                self.shutdown.deadline = Some(self.now().monotonic + SEAL_TIMEOUT);
            }
        }
    }

    fn apply_setting(&mut self, ticket: Ticket, command: MetaCommand) {
        let awaited = match command.affected_clients() {
            Some(clients) if command.removes_registrations() => {
                self.handler.engine.data().count_awaited_of(&clients)
            }
            _ => 0,
        };
        let affected = self.handler.engine.session().count_affected_by(&command) + awaited;
        let stored = command.value_id().cloned();
        self.handler.engine.apply_setting(command);
        if stored.is_some() {
            self.on_stored_change(stored.as_ref());
        }
        self.reply_done(ticket, affected);
    }

    fn reply_done(&mut self, ticket: Ticket, affected: u64) {
        self.send_to_control(ToControl::Done(ticket, affected));
    }

    fn begin_drain(&mut self, duration: Duration) {
        self.shutdown.is_draining = true;
        self.handler.is_stopping = true;
        self.frontends.bolt.stop_accepting();
        self.frontends.apis.stop_accepting();
        if let Some(dns) = self.frontends.dns.take() {
            dns.stop();
        }
        self.handler.engine.enqueue(session::Event::Draining);
        let clients = self.clients_by_age().into_iter();
        let clients: Vec<_> = clients.map(|(_, id)| id).collect();
        tracing::debug!(
            target: "rollcall::driver",
            core = self.core.0,
            clients = clients.len(),
            "draining client connections"
        );
        let now = self.now().monotonic;
        self.handover = Some(ClientHandover::new(now, duration, clients));
    }

    /// Asks all clients to move, because this node cannot serve them.
    fn evacuate(&mut self, duration: Duration) {
        if self.shutdown.is_draining {
            return;
        }
        let now = self.now().monotonic;
        self.frontends.apis.ask_to_move();
        let clients = self.movable_clients().into_iter().map(|(_, id)| id);
        self.handover = Some(ClientHandover::new(now, duration, clients.collect()));
    }

    /// The connections whose clients notice a close and reconnect, oldest first.
    fn movable_clients(&mut self) -> Vec<(u64, ConnectId)> {
        let mut clients = self.clients_by_age();
        clients.retain(|&(_, id)| self.frontends.apis.can_move(id));
        clients
    }

    /// Moves some clients to other nodes while this node keeps running.
    fn move_clients(&mut self, request: &ClientMove) {
        if self.shutdown.is_draining {
            return;
        }
        let (movable, connections) = (self.movable_clients(), self.open_connections().len());
        let session = self.handler.engine.session();
        let movable = movable.into_iter().filter_map(|(stamp, id)| {
            let method = match self.frontends.apis.nacos.sdk_of(id) {
                Some(sdk) => answers::move_method(sdk, request.cause())?,
                None => MoveMethod::Close,
            };
            let peer = session.peer(id);
            Some(MovableClient { id, stamp, peer, method })
        });
        let selected = request.select(&movable.collect::<Vec<_>>(), connections);
        self.handover = Some(ClientHandover::to_targets(self.now().monotonic, selected));
    }

    /// The connections with their stamps, oldest first, which is the order in which clients are
    /// moved. In a rolling restart the newest clients have moved most often, and this order makes
    /// them the newest on the next node too.
    fn clients_by_age(&mut self) -> Vec<(u64, ConnectId)> {
        let clients = self.open_connections().into_iter();
        let session = self.handler.engine.session();
        // A connection that the session has already forgotten is about to close.
        let stamped = clients.map(|id| (session.accept_stamp(id).unwrap_or(u64::MAX), id));
        let mut clients: Vec<_> = stamped.collect();
        clients.sort_unstable();
        clients
    }

    /// Closes or redirects the clients that are due, and reports a finished drain. Returns whether
    /// there was work.
    pub(super) fn advance_handover(&mut self) -> bool {
        let Some(handover) = &mut self.handover else {
            return false;
        };
        let due = handover.take_due(self.handler.engine.now().monotonic);
        let worked = !due.is_empty();
        let targets: Vec<_> = due.iter().map(|&id| handover.take_target(id)).collect();
        for (connect_id, to) in due.into_iter().zip(targets) {
            if connect_id.is_grpc() {
                self.frontends.apis.nacos.send_away(connect_id, to.as_deref());
            } else {
                self.close(connect_id, SocketEndedBy::Us(CloseReason::Drain));
            }
        }
        let are_gone =
            self.frontends.bolt.connections() + self.frontends.apis.gateway.connections() == 0;
        if self.shutdown.is_draining
            && are_gone
            && self.handover.as_mut().is_some_and(ClientHandover::mark_reported)
        {
            self.send_to_control(ToControl::Drained);
            return true;
        }
        worked
    }
}
