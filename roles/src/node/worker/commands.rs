//! Executes the control executor's commands on a data core: admin changes, slot tables, moving
//! clients to other nodes, and shutdown.

use std::time::Duration;

use rollcall_core::model::names::ConnectId;
use rollcall_core::{data, limits, session};
use rollcall_io::net::{EndedBy, Reason};

use crate::runtime::messages::{Departure, Leaving, Ticket, ToControl, ToCore};

use super::Driver;
use super::drain::Handover;

/// How long sealing the journal may take at shutdown.
const SEAL_TIMEOUT: Duration = Duration::from_secs(2);

impl Driver {
    pub(super) fn on_command(&mut self, command: ToCore) {
        match command {
            ToCore::Ask(ticket, query) => self.questions.put(ticket, query),
            ToCore::Apply(ticket, command) => {
                let awaited = match command.whom() {
                    Some(clients) if command.takes_off() => {
                        self.roles.engine.data().awaits(&clients)
                    }
                    _ => 0,
                };
                let touched = self.roles.engine.session().met_by(&command) + awaited;
                let stored = command.stored().cloned();
                self.roles.engine.enqueue(session::Event::Meta(command));
                if stored.is_some() {
                    self.follow_stored(stored.as_ref());
                }
                self.done(ticket, touched);
            }
            ToCore::Replace(state) => {
                self.roles.engine.enqueue(session::Event::MetaState(state));
                self.follow_stored(None);
            }
            ToCore::Follow(neighbours) => {
                self.follow(&neighbours);
                if self.frontends.apis.nacos.be_among(neighbours) {
                    self.keep_persistent(None);
                }
            }
            ToCore::Order(ticket, order) => {
                let (clients, takes_off) = (order.whom(), order.takes_off());
                let awaited = if takes_off {
                    self.roles.engine.data().awaits(clients)
                } else {
                    0
                };
                let session = self.roles.engine.session();
                let touched = session.touches(clients, takes_off) + awaited;
                self.roles.engine.enqueue(session::Event::Order(order));
                self.done(ticket, touched);
            }
            ToCore::Drain(over) => self.begin_handover(over),
            ToCore::SendAway(departure) => self.send_away(departure),
            ToCore::Told(number, answer) => {
                self.frontends.apis.gateway.control.told(number, answer)
            }
            ToCore::Visit(ticket, visit) => self.frontends.apis.nacos.receive(ticket, visit),
            ToCore::Stop => {
                self.roles.engine.handle_data_event(data::Event::Seal);
                self.shutdown.deadline = Some(self.now().monotonic + SEAL_TIMEOUT);
            }
        }
    }

    fn done(&mut self, ticket: Ticket, touched: u64) {
        self.tell_control(ToControl::Done(ticket, touched));
    }

    fn begin_handover(&mut self, over: Duration) {
        self.shutdown.is_draining = true;
        self.frontends.bolt.stop_accepting();
        self.frontends.apis.stop_accepting();
        if let Some(dns) = self.frontends.dns.take() {
            dns.stop();
        }
        self.roles.engine.enqueue(session::Event::Draining);
        let clients = self.clients_by_age().into_iter();
        let clients: Vec<_> = clients.map(|(_, id)| id).collect();
        tracing::debug!(
            target: "rollcall::driver",
            core = self.core.0,
            clients = clients.len(),
            "draining client connections"
        );
        let now = self.now().monotonic;
        self.handover = Some(Handover::new(now, over, clients));
    }

    /// Moves some clients to other nodes while this node keeps running.
    fn send_away(&mut self, Departure { who, to }: Departure) {
        if self.shutdown.is_draining {
            return;
        }
        let clients = self.clients_by_age();
        let (chosen, over): (Vec<_>, _) = match who {
            Leaving::Part { part, before } => {
                let count = (clients.len() as f64 * part).round() as usize;
                let older = clients.into_iter().take_while(|&(stamp, _)| stamp < before);
                let chosen = older.take(count).map(|(_, id)| id).collect();
                (chosen, limits::CLIENTS_MOVE_WITHIN)
            }
            Leaving::One(peer) => {
                let session = self.roles.engine.session();
                let mut clients = clients.into_iter().map(|(_, id)| id);
                let chosen = clients.find(|&id| session.peer(id) == Some(peer));
                (chosen.into_iter().collect(), Duration::ZERO)
            }
        };
        let now = self.now().monotonic;
        self.handover = Some(Handover::new(now, over, chosen).towards(to));
    }

    /// The connections with their stamps, oldest first, which is the order in which clients are
    /// moved. In a rolling restart the newest clients have moved most often, and this order makes
    /// them the newest on the next node too.
    fn clients_by_age(&mut self) -> Vec<(u64, ConnectId)> {
        let clients = self.open_connections().into_iter();
        let session = self.roles.engine.session();
        // A connection that the session has already forgotten is about to close.
        let stamped = clients.map(|id| (session.stamp(id).unwrap_or(u64::MAX), id));
        let mut clients: Vec<_> = stamped.collect();
        clients.sort_unstable();
        clients
    }

    /// Closes or redirects the clients that are due, and reports a finished drain. Returns whether
    /// there was work.
    pub(super) fn hand_over(&mut self) -> bool {
        let Some(handover) = &mut self.handover else {
            return false;
        };
        let due = handover.due(self.roles.engine.now().monotonic);
        let worked = !due.is_empty();
        let to = handover.to();
        for connect_id in due {
            match &to {
                Some(to) if connect_id.is_foreign() => {
                    self.frontends.apis.nacos.redirect(connect_id, to)
                }
                _ => self.close(connect_id, EndedBy::Us(Reason::Drain)),
            }
        }
        let are_gone =
            self.frontends.bolt.connections() + self.frontends.apis.gateway.connections() == 0;
        if self.shutdown.is_draining
            && are_gone
            && self.handover.as_mut().is_some_and(Handover::tell_once)
        {
            self.tell_control(ToControl::Drained);
            return true;
        }
        worked
    }
}
