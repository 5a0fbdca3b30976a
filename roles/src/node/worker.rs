//! The one loop of a data core: bytes in, machines, effects out, and sleep when there is nothing to do.

mod drain;
mod gateway;
pub(crate) mod machines;
mod peers;
mod queries;
pub(crate) mod query_queue;
pub(crate) mod setup;

use std::rc::Rc;
use std::time::Duration;

use rollcall_core::data::journal::Failure;
use rollcall_core::data::{self, Report};
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::model::names::{ConnectId, CoreId};
use rollcall_core::session;
use rollcall_io::clock::{Clock, CoreClock, Tick};
use rollcall_io::executor::Bell;
use rollcall_io::file::{Directory, Trouble};
use rollcall_io::mesh::{Mesh, Place};
use rollcall_io::net::{EndedBy, Net, Reason};

use crate::admin::{Departure, Leaving};
use crate::node::worker::query_queue::Questions;
use crate::runtime::messages::{Message, Ticket, ToControl, ToCore};
use crate::session::bolt::Roles;
use crate::session::bolt::framing::Bolt;
use crate::session::dns::Dns;
use crate::session::federation::Centers;
use crate::session::nacos::Nacos;

use drain::Handover;
pub(crate) use peers::Links;

/// How long the orderly end of the journal may take.
const SEAL_PATIENCE: Duration = Duration::from_secs(2);

/// One data core at work.
pub(crate) struct Driver {
    core: CoreId,
    clock: CoreClock,
    net: Net<Bolt>,
    nacos: Rc<Nacos>,
    /// Where services are told by DNS.
    dns: Option<Rc<Dns>>,
    centers: Centers,
    mesh: Mesh<Message>,
    /// To other nodes, if there are some.
    links: Option<Links>,
    /// Of the journal, if there is one.
    files: Option<Directory>,
    roles: Roles,
    questions: Questions,
    handover: Option<Handover>,
    /// All clients are handed over, and none is taken any more.
    is_draining: bool,
    congested: Vec<bool>,
    /// What is to be sent waits for the next turn.
    is_holding: bool,
    /// The end of the node was ordered, and must come until then.
    ends_at: Option<Instant>,
}

impl Driver {
    /// A core that serves the connections of `net` and talks with the others through `mesh`, and through `links` with those of other nodes.
    pub(crate) fn new(
        core: CoreId,
        (net, nacos, centers): (Net<Bolt>, Rc<Nacos>, Centers),
        (mesh, links): (Mesh<Message>, Option<Links>),
        files: Option<Directory>,
        roles: Roles,
    ) -> Self {
        Self {
            core,
            clock: CoreClock::default(),
            net,
            nacos,
            dns: None,
            centers,
            congested: vec![false; mesh.cores()],
            is_holding: false,
            mesh,
            links,
            files,
            roles,
            questions: Questions::default(),
            handover: None,
            is_draining: false,
            ends_at: None,
        }
    }

    /// Has whoever asks this core by DNS answered, too.
    pub(crate) fn with(self, dns: Option<Rc<Dns>>) -> Self {
        Self { dns, ..self }
    }

    /// Brings the journal so far that versions may be given; says why not if the disk fails.
    pub(crate) async fn prepare(&mut self, bell: &mut Bell) -> Option<String> {
        while !self.roles.machines.data.journal().is_ready() {
            self.roles.machines.now = Clock::now();
            self.hear_disk();
            self.roles.machines.handle_timeouts();
            self.ask_disk();
            let files = &mut self.files;
            bell.wait(|| files.as_mut().is_none_or(Directory::prepare_sleep))
                .await;
        }
        self.roles
            .machines
            .data
            .journal()
            .failure()
            .map(str::to_owned)
    }

    /// Whether this shard goes on with all that anybody was shown by its former life.
    pub(crate) fn remembers(&self) -> bool {
        self.roles.machines.data.journal().remembers()
    }

    /// Works until the control executor says stop.
    pub(crate) async fn run(mut self, mut bell: Bell) {
        self.roles.machines.data.serve(Clock::monotonic());
        self.follow_centers();
        self.follow_keys(None);
        if self.links.is_none() {
            self.keep_persistent(None);
        }
        while !self.is_over() {
            let worked = self.turn(bell.shares_cpu());
            if worked {
                bell.pass(self.roles.machines.now.monotonic).await;
            } else {
                let deadline = self.next_timeout();
                let hears_clients = self.mesh.has_room();
                let Self {
                    net,
                    nacos,
                    dns,
                    centers,
                    mesh,
                    links,
                    files,
                    roles,
                    ..
                } = &mut self;
                bell.wait(|| {
                    mesh.is_quiet()
                        && (!hears_clients || links.as_ref().is_none_or(Links::is_quiet))
                        && files.as_mut().is_none_or(Directory::prepare_sleep)
                        && dns.as_ref().is_none_or(|dns| dns.prepare_sleep())
                        && (!hears_clients || centers.is_quiet())
                        && (!hears_clients || nacos.prepare_sleep(roles.machines.now, deadline))
                        && (!hears_clients || net.prepare_sleep(roles.machines.now, deadline))
                })
                .await;
            }
        }
    }

    /// Takes up what happened, has it handled, and sends what came of it. False if nothing was to do.
    ///
    /// Where cores share a CPU, one that has asked another lets it have its turn and sends in its own next, in which it hears no client:
    /// what both say to one goes out at once.
    fn turn(&mut self, shares_cpu: bool) -> bool {
        self.tick();
        // First: the write of the turn before has ended, and its memory, still near, takes the records of this one.
        let mut worked = self.hear_disk() || self.is_holding;
        if shares_cpu {
            // What the other has just said is in the cache until sockets are read.
            worked |= self.receive();
        }
        // The ends of clients, and some of what they say, make messages that no credit bounds and that must arrive.
        if self.mesh.has_room() && !self.is_holding {
            worked |= self.net.poll(self.roles.machines.now, &mut self.roles);
            worked |= self.nacos.hear_calls(self.roles.machines.now);
        }
        worked |= self.hear_questions();
        worked |= self.hear_foreign();
        worked |= self.hear_centers();
        self.roles.machines.attend();
        worked |= self.hear_neighbours();
        worked |= self.receive();
        worked |= self.hand_over();
        self.roles.machines.settle();
        worked |= self.roles.machines.handle_due();
        self.ask_disk();
        self.perform();
        self.tell_neighbours();
        self.report();
        let has_asked = std::mem::take(&mut self.roles.has_asked_others);
        let is_ending = self.ends_at.is_some();
        self.is_holding = shares_cpu && has_asked && !self.is_holding && !is_ending;
        if self.is_holding {
            worked = true;
        } else {
            self.net.flush();
            self.nacos.flush();
        }
        worked |= self.mesh.flush();
        worked |= self.answer_one();
        // What is still owed now has found no slot.
        self.tell_congestion();
        worked
    }

    /// Begins a turn. What this core awaits is not late by the time in which it stood still.
    fn tick(&mut self) {
        let Tick { now, stood_still } = self.clock.tick();
        self.roles.machines.now = now;
        self.roles.stats.turns += 1;
        if let Some(pause) = stood_still {
            let pause_ms = u64::try_from(pause.as_millis()).unwrap_or(u64::MAX);
            tracing::warn!(
                target: "rollcall::driver",
                core = self.core.0,
                pause_ms,
                "event loop stalled; draining pending input and resetting idle timers"
            );
            self.roles.stats.standstills += 1;
            self.roles.stats.standstill_ms += pause_ms;
            self.net.stood_still(now);
            self.nacos.stood_still(now);
        }
    }

    /// The orderly end of the journal was waited for, or for long enough.
    fn is_over(&self) -> bool {
        let is_sealed = self.roles.machines.data.journal().is_sealed();
        self.ends_at
            .is_some_and(|at| is_sealed || at <= self.roles.machines.now.monotonic)
    }

    fn ask_disk(&mut self) {
        for (lane, operation) in self.roles.machines.disk.drain(..) {
            let files = self.files.as_mut();
            let files = files.expect("only a journal asks for anything, and it has files");
            files.begin(lane, operation);
        }
    }

    fn hear_disk(&mut self) -> bool {
        let mut worked = false;
        for finished in self.files.iter_mut().flat_map(Directory::finished) {
            worked = true;
            self.roles.machines.tell_data(data::Event::Disk {
                lane: finished.lane,
                result: finished.result.map_err(|error| Failure {
                    is_full: error.trouble == Trouble::Full,
                    said: error.to_string(),
                }),
                buffer: finished.buffer,
            });
        }
        self.roles.machines.pass_on();
        worked
    }

    /// Tells operators what the journal and the return of the clients have come to.
    fn report(&mut self) {
        let core = self.core.0;
        if !self.centers.take_news() && self.roles.machines.reports.is_empty() {
            return;
        }
        for report in self.roles.machines.reports.drain(..) {
            match report {
                Report::JournalDegraded(reason) => {
                    tracing::error!(target: "rollcall::driver", core, reason, "journal degraded; pushes continue without it")
                }
                Report::JournalRecovered => {
                    tracing::info!(target: "rollcall::driver", core, "journal recovered")
                }
                Report::ReturnExtended { missing, awaited } => {
                    tracing::warn!(
                        target: "rollcall::driver",
                        core,
                        missing,
                        awaited,
                        "most publishers have not reconnected since the restart; extending the grace period"
                    )
                }
                Report::ReturnOver { removed, awaited } => {
                    tracing::info!(target: "rollcall::driver", core, removed, awaited, "restart grace period ended")
                }
            }
        }
        let troubles = [self.roles.machines.data.trouble(), self.centers.trouble()];
        let troubles: Vec<_> = troubles.into_iter().flatten().collect();
        let trouble = (!troubles.is_empty()).then(|| troubles.join("; "));
        self.tell_control(ToControl::Trouble(self.core, trouble));
    }

    fn perform(&mut self) {
        let mut outward = std::mem::take(&mut self.roles.machines.outward);
        for effect in outward.drain(..) {
            self.perform_one(effect);
        }
        self.roles.machines.outward = outward;
    }

    fn receive(&mut self) -> bool {
        let mut orders = Vec::new();
        let machines = &mut self.roles.machines;
        let received = self.mesh.receive(|from, message| match (from, message) {
            (Place::Core(core), Message::Lane(message)) => {
                machines.hear(session::Event::FromCore { core, message })
            }
            (_, Message::FromNode(node, parcel)) => machines.hear_node(node, parcel),
            (_, Message::Linked(node)) => machines.hear_linked(node),
            (_, Message::ToCore(order)) => orders.push(order),
            (from, message) => unreachable!("{from:?} never says {message:?} to a data core"),
        });
        self.roles.machines.attend();
        for order in orders {
            self.obey(order);
        }
        received
    }

    fn obey(&mut self, order: ToCore) {
        match order {
            ToCore::Ask(ticket, query) => self.questions.put(ticket, query),
            ToCore::Apply(ticket, command) => {
                let awaited = match command.whom() {
                    Some(clients) if command.takes_off() => {
                        self.roles.machines.data.awaits(&clients)
                    }
                    _ => 0,
                };
                let touched = self.roles.machines.session().met_by(&command) + awaited;
                let stored = command.stored().cloned();
                self.roles.machines.hear(session::Event::Meta(command));
                if stored.is_some() {
                    self.follow_stored(stored.as_ref());
                }
                self.done(ticket, touched);
            }
            ToCore::Replace(state) => {
                self.roles.machines.hear(session::Event::MetaState(state));
                self.follow_stored(None);
            }
            ToCore::Follow(neighbours) => {
                self.follow(&neighbours);
                if self.nacos.be_among(neighbours) {
                    self.keep_persistent(None);
                }
            }
            ToCore::Order(ticket, order) => {
                let (clients, takes_off) = (order.whom(), order.takes_off());
                let awaited = match takes_off {
                    true => self.roles.machines.data.awaits(clients),
                    false => 0,
                };
                let session = self.roles.machines.session();
                let touched = session.touches(clients, takes_off) + awaited;
                self.roles.machines.hear(session::Event::Order(order));
                self.done(ticket, touched);
            }
            ToCore::Drain(over) => self.begin_handover(over),
            ToCore::SendAway(departure) => self.send_away(departure),
            ToCore::Told(number, answer) => self.nacos.told(number, answer),
            ToCore::Visit(ticket, visit) => self.nacos.receive(ticket, visit),
            ToCore::Stop => {
                self.roles.machines.tell_data(data::Event::Seal);
                self.ends_at = Some(self.roles.machines.now.monotonic + SEAL_PATIENCE);
            }
        }
    }

    fn done(&mut self, ticket: Ticket, touched: u64) {
        self.tell_control(ToControl::Done(ticket, touched));
    }

    fn tell_control(&mut self, message: ToControl) {
        self.mesh.send(Place::Control, Message::ToControl(message));
    }

    /// Bodies for a core whose lane is full wait, newest replacing older, until it is not.
    fn tell_congestion(&mut self) {
        for index in 0..self.congested.len() {
            let full = self.mesh.owed(place(index)) > 0;
            if full != std::mem::replace(&mut self.congested[index], full) {
                let core = core_at(index);
                self.roles
                    .machines
                    .hear(session::Event::Congested { core, full });
            }
        }
    }

    fn begin_handover(&mut self, over: Duration) {
        self.is_draining = true;
        self.net.stop_accepting();
        self.nacos.stop_accepting();
        if let Some(dns) = self.dns.take() {
            dns.stop();
        }
        self.roles.machines.hear(session::Event::Draining);
        let clients = self.clients_by_age().into_iter();
        let clients: Vec<_> = clients.map(|(_, id)| id).collect();
        tracing::debug!(
            target: "rollcall::driver",
            core = self.core.0,
            clients = clients.len(),
            "draining client connections"
        );
        let now = self.roles.machines.now.monotonic;
        self.handover = Some(Handover::new(now, over, clients));
    }

    /// Some clients go elsewhere while this node stays.
    fn send_away(&mut self, Departure { who, to }: Departure) {
        if self.is_draining {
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
                let session = self.roles.machines.session();
                let mut clients = clients.into_iter().map(|(_, id)| id);
                let chosen = clients.find(|&id| session.peer(id) == Some(peer));
                (chosen.into_iter().collect(), Duration::ZERO)
            }
        };
        let now = self.roles.machines.now.monotonic;
        self.handover = Some(Handover::new(now, over, chosen).towards(to));
    }

    /// Who was here longest moves first, wherever clients have to: while nodes are restarted one after the other, those who came last have moved
    /// most often, and come last to the next node, too.
    fn clients_by_age(&mut self) -> Vec<(u64, ConnectId)> {
        let clients = self.open_connections().into_iter();
        let session = self.roles.machines.session();
        // One that the session does not know any more is about to end.
        let stamped = clients.map(|id| (session.stamp(id).unwrap_or(u64::MAX), id));
        let mut clients: Vec<_> = stamped.collect();
        clients.sort_unstable();
        clients
    }

    /// Closes as many clients as are due by now; true if any was.
    fn hand_over(&mut self) -> bool {
        let Some(handover) = &mut self.handover else {
            return false;
        };
        let due = handover.due(self.roles.machines.now.monotonic);
        let worked = !due.is_empty();
        let to = handover.to();
        for connect_id in due {
            match &to {
                Some(to) if connect_id.is_foreign() => self.nacos.redirect(connect_id, to),
                _ => self.close(connect_id, EndedBy::Us(Reason::Drain)),
            }
        }
        let are_gone = self.net.connections() + self.nacos.connections() == 0;
        if self.is_draining && are_gone && self.handover.as_mut().is_some_and(Handover::tell_once) {
            self.tell_control(ToControl::Drained);
            return true;
        }
        worked
    }

    fn next_timeout(&self) -> Option<Instant> {
        let handover = self.handover.as_ref().and_then(Handover::next);
        let nacos = self.nacos.next_timeout();
        let dns = self.dns.as_ref().and_then(|dns| dns.next_timeout());
        let machines = self.roles.machines.next_timeout();
        [machines, handover, nacos, dns, self.ends_at]
            .into_iter()
            .flatten()
            .min()
    }
}

fn core_at(index: usize) -> CoreId {
    CoreId(u16::try_from(index).expect("cores are numbered in 16 bits"))
}

fn place(index: usize) -> Place {
    Place::Core(core_at(index))
}
