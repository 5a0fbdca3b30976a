//! Protocol rules that the world can disable, one at a time. An invariant must then fail, which
//! tests the simulator itself.

use std::fmt::Debug;
use std::sync::Arc;

use rollcall_core::cluster::exchange::{Removal, ToData, ToSession};
use rollcall_core::cluster::peer_message::{Content, Parcel};
use rollcall_core::cluster::replication::ToReplica;
use rollcall_core::cluster::resync::Declare;
use rollcall_core::cluster::slots::{Counter, Level, Row, Table};
use rollcall_core::data::{self, Data, OwnerReport};
use rollcall_core::engine::Observer;
use rollcall_core::limits;
use rollcall_core::machine::Now;
use rollcall_core::model::clients::Clients;
use rollcall_core::model::names::{CoreId, Incarnation, NodeId};
use rollcall_core::session::{self, Session};

use super::nodes::World;
use super::sockets::CLIENTS_AT;
use crate::world::{node_id, node_index};

/// A disabled rule. Each variant describes the behavior without the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Omitted {
    /// An owner sends changes that no replica has.
    ReplicaFirst,
    /// An owner becomes complete before the sessions have resynced.
    DeclaredByAll,
    /// A session requests a list only once, even if the owner changes.
    InterestAgain,
    /// A session resyncs only once, even if the owner changes.
    DeclareAgain,
    /// A resync arrives after messages that were sent later.
    OneStream,
    /// A session drops messages sent under an older slot table, although the sender still owns the
    /// slot.
    FencedByCounter,
    /// After a link breaks, neither replication data nor a seal is resent.
    CopiedAgain,
    /// After a link breaks, a session resends neither interests, resyncs nor lost changes.
    ToldAgain,
    /// A learner becomes first replica before it is in sync.
    LevelOnly,
    /// A live session that was declared dead keeps its old incarnation.
    DeclaredAnew,
    /// Nodes that restart with their journals do not count as previous replicas.
    KeepersFirst,
    /// The data of previous replicas is ignored after all nodes were killed.
    KeepersAsked,
    /// Sessions do not send their cached lists to an owner that may lack data.
    ShownDeclared,
    /// Sessions leave removals out of a resync.
    RemovedDeclared,
    /// An owner accepts messages from a past incarnation of a session.
    SessionsFencedByLife,
    /// The previous owner of a slot keeps confirming registrations.
    FormerOwnerSilent,
    /// A restarted process reuses the incarnation of the crashed one.
    NumberedAnew,
    /// An owner that was not the first replica acts as if it had all data.
    WholeAlone,
    /// The publishers of a dead session are removed without a grace period.
    GraceOfTheDead,
    /// An unregistered publisher is protected as if only its connection had ended.
    TakenBackAtOnce,
    /// When a protection expires, it also removes the client's newer registration.
    ClaimsHeld,
    /// A remote data center does not subscribe again after a reconnect.
    FollowedAgain,
}

/// Omits the rules that hold inside an engine, and prints the engine's events if the run is traced.
pub(super) struct OmittingObserver {
    pub(super) omitted: Option<Omitted>,
    /// The incarnation in which the core joined the cluster.
    pub(super) first_incarnation: Option<Incarnation>,
    /// Names the core in the trace, if there is one.
    pub(super) trace_label: Option<String>,
}

impl Observer for OmittingObserver {
    fn on_session_event(&mut self, now: Now, session: &mut Session, event: &session::Event) {
        self.trace(now, "session receives", event);
        if self.omitted == Some(Omitted::DeclaredAnew)
            && let session::Event::Table(_) = event
            && let Some(first) = self.first_incarnation
        {
            session.live_anew(first);
        }
    }

    fn on_data_event(&mut self, now: Now, _data: &Data, event: &mut data::Event) -> bool {
        self.trace(now, "data receives", event);
        match event {
            data::Event::Linked(_) => return self.omitted != Some(Omitted::CopiedAgain),
            data::Event::FromSession { message, .. } => self.omit_from_request(message),
            data::Event::Declared { declare, .. } => self.omit_from_resync(declare),
            data::Event::FromNode { parcel, .. } => match &mut parcel.content {
                Content::ToData(message) => self.omit_from_request(message),
                Content::Declare(declare) => self.omit_from_resync(declare),
                _ => {}
            },
            _ => {}
        }
        true
    }

    fn on_data_effect(&mut self, now: Now, effect: &mut data::Effect) -> bool {
        if let data::Effect::ToSession { message, .. } = effect {
            self.trace(now, "session receives", message);
        }
        true
    }
}

impl OmittingObserver {
    fn trace(&self, now: Now, step: &str, what: &dyn Debug) {
        if let Some(label) = &self.trace_label {
            println!(
                "{} ms  {label} {step} {what:?}",
                now.monotonic.0 / 1_000_000
            );
        }
    }

    fn omit_from_resync(&self, resync: &mut Declare) {
        match self.omitted {
            Some(Omitted::ShownDeclared) => resync.shown.clear(),
            Some(Omitted::RemovedDeclared) => resync.removed.clear(),
            _ => {}
        }
    }

    fn omit_from_request(&self, message: &mut ToData) {
        if let (Some(Omitted::TakenBackAtOnce), ToData::Remove { removal, .. }) =
            (self.omitted, message)
        {
            removal.may_return = true;
        }
    }
}

impl World {
    /// Whether the omitted rule drops or delays this message.
    pub(super) fn is_omitted(&mut self, from: usize, to: usize, parcel: &Parcel) -> bool {
        if let (Some(Omitted::ClaimsHeld), Content::ToData(said)) = (self.omitted, &parcel.content)
        {
            self.end_with_hold(from, to, parcel, said);
        }
        let life = self.processes[from].as_ref().map_or(0, |it| it.number);
        match (self.omitted, &parcel.content) {
            (
                Some(Omitted::InterestAgain),
                Content::ToData(ToData::Interest { data_info_id, .. }),
            ) => {
                let key = (from, life, data_info_id.clone());
                let asked = self.asked.entry(key).or_default();
                *asked += 1;
                *asked > 1
            }
            (Some(Omitted::OneStream), Content::Declare(_)) => {
                let at = self.later(1_000);
                let bytes = bincode::serialize(parcel).expect("it encodes");
                self.strays.push((at, from, to, bytes));
                true
            }
            (Some(Omitted::DeclareAgain), Content::Declare(_)) => parcel.counter > Counter::FIRST,
            (Some(Omitted::KeepersAsked), Content::KeptWanted { .. }) => true,
            _ => false,
        }
    }

    /// If a client registers again while its old registration is protected, schedules the removal
    /// of the new one for the end of the protection.
    fn end_with_hold(&mut self, from: usize, to: usize, parcel: &Parcel, said: &ToData) {
        let now = self.now.monotonic;
        match said {
            ToData::Remove {
                data_info_id,
                register_id,
                removal,
                ..
            } if removal.may_return => {
                let id = (data_info_id.clone(), register_id.clone());
                self.held.insert(id, now + limits::PROTECT);
            }
            ToData::Put {
                data_info_id,
                publisher,
                token,
            } => {
                let id = (data_info_id.clone(), publisher.register_id.clone());
                let Some(at) = self.held.remove(&id).filter(|&at| at > now) else {
                    return;
                };
                let (data_info_id, register_id) = id;
                let removal = Box::new(Removal {
                    holder: publisher.holder,
                    order: publisher.order,
                    may_return: false,
                    successor: None,
                });
                let over = Parcel {
                    content: Content::ToData(ToData::Remove {
                        data_info_id,
                        register_id,
                        removal,
                        token: *token,
                    }),
                    ..parcel.clone()
                };
                let bytes = bincode::serialize(&over).expect("it encodes");
                self.strays.push((at, from, to, bytes));
            }
            _ => {}
        }
    }

    /// Relabels a session's message with the session's current incarnation.
    pub(super) fn confuse_lives(&self, node: usize, from: NodeId, parcel: &mut Parcel) {
        let process = self.processes[node].as_ref();
        let Some((table, _)) = process.and_then(|process| process.follows.as_ref()) else {
            return;
        };
        let is_of_session = matches!(
            parcel.content,
            Content::ToData(_) | Content::Declare(_) | Content::Digests(_)
        );
        if self.omitted == Some(Omitted::SessionsFencedByLife) && is_of_session {
            parcel.incarnation = table.session(from).unwrap_or(parcel.incarnation);
        }
    }

    /// Makes the previous owner of a slot confirm a registration from a session with an outdated
    /// table. Returns whether it did.
    pub(super) fn is_answered_by_former(
        &mut self,
        node: usize,
        from: NodeId,
        said: &Parcel,
    ) -> bool {
        let process = self.processes[node].as_ref();
        let follows = process.and_then(|process| process.follows.as_ref());
        let (Some(Omitted::FormerOwnerSilent), Some((table, _))) = (self.omitted, follows) else {
            return false;
        };
        let (is_over, cores) = (
            said.counter < table.row(said.slot).counter,
            process.map_or(1, |it| it.member.me.weight),
        );
        let Content::ToData(ToData::Put { token, .. }) = said.content else {
            return false;
        };
        if is_over {
            let refused = None;
            let done = Parcel {
                content: Content::ToSession(ToSession::Done { token, refused }),
                ..said.clone()
            };
            self.send(node, said.slot.core(cores), node_index(from), &done);
        }
        is_over
    }

    /// The incarnation of a starting process.
    pub(super) fn numbered(&self, node: usize, fresh: u64) -> u64 {
        let former = self.meta.life(node_id(node));
        let former = former.filter(|_| self.omitted == Some(Omitted::NumberedAnew));
        former.map_or(fresh, |former| former.0)
    }

    /// The slot table as the engines get it.
    pub(super) fn as_told(&self, table: &Arc<Table>) -> Arc<Table> {
        if self.omitted != Some(Omitted::WholeAlone) {
            return Arc::clone(table);
        }
        let rows = table.rows().map(|(_, row)| Row {
            is_whole: true,
            ..row.clone()
        });
        let (nodes, sessions) = (table.nodes().to_vec(), table.sessions().to_vec());
        Arc::new(Table::new(table.epoch(), nodes, sessions, rows.collect()))
    }

    /// Ends the grace period for the clients of dead sessions.
    pub(super) fn end_graces(&mut self, node: usize, core: CoreId) {
        if self.omitted == Some(Omitted::GraceOfTheDead) {
            let all = Clients::at([CLIENTS_AT.ip()]);
            self.inject(node, core, data::Event::Expel(all));
        }
    }

    /// The forged reply to this message, if the omitted rule needs one.
    pub(super) fn forged(&mut self, to: NodeId, parcel: &Parcel) -> Option<data::Event> {
        let content = match (self.omitted?, &parcel.content) {
            (
                Omitted::ReplicaFirst,
                Content::ToReplica(
                    ToReplica::Part {
                        attempt,
                        through: Some(position),
                        ..
                    }
                    | ToReplica::Steps {
                        attempt,
                        to: position,
                        ..
                    },
                ),
            ) => Content::Has {
                attempt: *attempt,
                position: *position,
            },
            (Omitted::KeepersAsked, Content::KeptWanted { .. }) => Content::Kept(Vec::new()),
            _ => return None,
        };
        let incarnation = self.meta.life(to)?;
        let parcel = Parcel {
            incarnation,
            content,
            ..parcel.clone()
        };
        Some(data::Event::FromNode {
            node: to,
            parcel: Box::new(parcel),
        })
    }

    /// Whether a session drops this message only because it has a newer slot table.
    pub(super) fn is_fenced_by_epoch(&self, node: usize, parcel: &Parcel) -> bool {
        let process = self.processes[node].as_ref();
        let follows = process.and_then(|process| process.follows.as_ref());
        self.omitted == Some(Omitted::FencedByCounter)
            && matches!(parcel.content, Content::ToSession(_))
            && follows.is_some_and(|(table, _)| table.epoch() > parcel.epoch)
    }

    /// Gives a new owner an empty resync from every session.
    pub(super) fn declare_for_all(&mut self, node: usize, core: CoreId, table: &Table) {
        let process = self.processes[node].as_ref().expect("it runs");
        let cores = process.member.me.weight;
        if self.omitted != Some(Omitted::DeclaredByAll) {
            return;
        }
        for (slot, row) in table.rows().filter(|(slot, _)| slot.core(cores) == core) {
            if row.owner != node_id(node) || !self.forged.insert((slot, row.counter)) {
                continue;
            }
            for session in table.sessions() {
                let parcel = Parcel {
                    slot,
                    counter: row.counter,
                    incarnation: session.incarnation,
                    epoch: table.epoch(),
                    content: Content::Declare(Declare::default()),
                };
                let declared = data::Event::FromNode {
                    node: session.node,
                    parcel: Box::new(parcel),
                };
                self.inject(node, core, declared);
            }
        }
    }

    /// Reports every learner as in sync at once.
    pub(super) fn level_early(&mut self, node: usize, table: &Table) {
        let Some(process) = &mut self.processes[node] else {
            return;
        };
        if self.omitted != Some(Omitted::LevelOnly) {
            return;
        }
        for (slot, row) in table.rows().filter(|(_, row)| row.owner == node_id(node)) {
            let learner = row.learner().filter(|_| row.is_complete);
            let life = learner.and_then(|learner| table.node(learner.node));
            if let (Some(learner), Some(life)) = (learner, life) {
                process.member.reports.add(OwnerReport::Level(Level {
                    slot,
                    counter: row.counter,
                    learner: learner.node,
                    incarnation: life.incarnation,
                    since: learner.since,
                }));
            }
        }
    }
}
