//! Protocol rules that the world can disable, one at a time. An invariant must then fail, which
//! tests the simulator itself.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::arrival::PeerArrival;
use rollcall_cluster::exchange::{Removal, ToData, ToSession};
use rollcall_cluster::peer_message::CopyProgress;
use rollcall_cluster::peer_message::{PeerMessage, PeerPayload};
use rollcall_cluster::replication::{StreamPoint, StreamResume, ToReplica};
use rollcall_cluster::resync::Resync;
use rollcall_cluster::slots::{Epoch, InSyncReport, OwnerReport, Slot, SlotRow, SlotTable};
use rollcall_core::data::datum::Datum;
use rollcall_core::data::{self, Data};
use rollcall_core::engine::Observer;
use rollcall_core::limits;
use rollcall_core::session::response::{ClientResponse, RegistrationKind, ReplyTo};
use rollcall_core::session::{self, Session};
use rollcall_core::worker::{ChannelInput, ClusterTopology, SiblingMessage, ToCore};
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::membership::{Action, Event};
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{CoreId, Incarnation, NodeId, RegisterId};
use rollcall_protocol::model::version::DatumVersion;

use super::lease_omissions;
use super::restarts::publishers_in;
use crate::world::clients::churn::ShardObserver;
use crate::world::nodes::SimWorld;
use crate::world::sockets::CLIENTS_AT;

/// A disabled rule. Each variant describes the behavior without the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OmittedRule {
    /// An owner sends changes that no replica has.
    ReplicaFirst,
    /// An owner finds every copy current.
    CopiesChecked,
    /// An owner becomes complete before the sessions have resynced.
    ResyncedByAll,
    /// A session requests a list only once, even if the owner changes.
    InterestAgain,
    /// A session resyncs only once, even if the owner changes.
    ResyncAgain,
    /// A resync arrives after messages that were sent later.
    OneStream,
    /// A session drops messages sent under an older slot table, although the sender still owns the
    /// slot.
    FencedByEpoch,
    /// After a link breaks, neither replication data nor a seal is resent.
    ReplicatedAgain,
    /// After a link breaks, a session resends neither interests, resyncs nor lost changes.
    ResentAfterLink,
    /// A learner becomes first replica before it is in sync.
    InSyncOnly,
    /// A live session that was declared dead keeps its old incarnation.
    SessionRejoins,
    /// Nodes that restart with their journals do not count as previous replicas.
    PreviousReplicasFirst,
    /// The same, but only after a power loss.
    UnsyncedJournalsCount,
    /// The data of previous replicas is ignored after all nodes were killed.
    PreviousReplicasQueried,
    /// Sessions do not send their cached lists to an owner that may lack data.
    CachedListsResynced,
    /// Sessions leave removals out of a resync.
    RemovalsResynced,
    /// An owner accepts messages from a past incarnation of a session.
    SessionsFencedByIncarnation,
    /// The previous owner of a slot keeps confirming registrations.
    FormerOwnerSilent,
    /// A restarted process reuses the incarnation of the crashed one.
    NewIncarnation,
    /// An owner that was not the first replica acts as if it had all data.
    OnlyFirstReplicaIsWhole,
    /// The publishers of a dead session are removed without a grace period.
    GraceForDeadSessions,
    /// A replica does not learn when the grace periods in its slot end.
    DeadlinesReplicated,
    /// An unregistered publisher is protected as if only its connection had ended.
    UnregisteredAtOnce,
    /// When a protection expires, it also removes the client's newer registration.
    ClaimsHeld,
    /// A remote data center does not subscribe again after a reconnect.
    FollowedAgain,
    /// A stalled core looks like one that works, to its own node and to the others.
    CoresProbed,
    /// Every data link looks like one that works.
    LinksProbed,
    /// A meta node follows only its own Raft member.
    FollowsOverLinks,
    /// A node that cannot serve keeps its clients.
    ClientsMoved,
    /// An isolated node waits for the owners.
    DegradedMode,
    /// A registration that the owner does not confirm is answered with success after a while.
    SuccessAwaitsOwner,
    /// A node does not notice that its meta nodes belong to another cluster.
    ForeignClusterReported,
    /// The leader's own `copies` applies to the cluster.
    CopiesRecorded,
    /// A stopping node leaves before it drains.
    LeavesLast,
    /// Every new owner renews its lists.
    VersionsKept,
    /// Every replica gets a snapshot from a new owner.
    ReplicasResumed,
    /// A replica continues with a new owner from whatever point it is at.
    ResumedAtSamePoint,
    /// A call that waits for a list is identified without its service.
    CallsKeyedByService,
    /// A change right after a subscription is pushed only once.
    PushesRepeated,
    /// A health check without a stream gets code 301.
    HealthCheckNeedsStream,
    /// A subscription whose list is not known yet gets `ErrorResponse`.
    MissingListIsTyped,
    /// An owner applies the writes of leases in the order of their arrival.
    LeaseTickets,
    /// A stored write counts as new when it is sent again.
    StoredWritesKeepTickets,
    /// A stale write gets a new ticket although its client has left.
    RetryNeedsClient,
    /// A replica does not learn the dates of the leases that have ended.
    LeaseFloor,
    /// A ticket covers all epochs before the one in the session's slot table.
    TicketsFromOwner,
    /// A session forgets a write when the first replica has it.
    ConfirmedWritesKept,
    /// An isolated node does not send its writes when it heals.
    HeldWritesSent,
    /// A new owner counts from the last write of a lease.
    GraceAfterFailover,
    /// A cut-off node accepts heartbeats.
    HeartbeatsSentOn,
    /// A node that may be behind reports changes to config listeners.
    ListenersSpared,
    /// A slow core starts every request at once.
    AdmissionControlled,
    /// A core stores a change of the access keys, but keeps using the old ones.
    KeysReloaded,
    /// A closed connection keeps counting toward the limit of its address.
    PermitsReleased,
    /// No probe of a persistent instance finishes.
    InstancesProbed,
    /// No lookup of an instance's host name finishes.
    HostNamesResolved,
    /// A probe goes to the port of its instance, whichever port its check names.
    CheckPortsProbed,
    /// A remote list that was never received counts as an empty one.
    UnseenListsMarked,
    /// No node asks the others for a remote list that it lacks.
    RemoteListsSought,
}

/// Omits the rules that hold inside an engine, and prints the engine's events if the run is traced.
#[derive(Default)]
pub(in crate::world) struct CoreObserver {
    /// Set in a churning world.
    pub(in crate::world) shard: Option<Box<ShardObserver>>,
    pub(in crate::world) omitted: Option<OmittedRule>,
    /// The incarnation in which the core joined the cluster.
    pub(in crate::world) first_incarnation: Option<Incarnation>,
    /// The number of entries in the snapshots that the shard has received.
    pub(in crate::world) snapshot_entries: usize,
    /// The number of publishers in all messages that the core has received from other nodes.
    pub(in crate::world) received_publishers: usize,
    /// The versions of the lists that replicas have sent in place of a silent owner.
    pub(in crate::world) copied_versions: Vec<DatumVersion>,
    /// The takeovers without a session that the world has counted.
    pub(in crate::world) hasty_takeovers: u64,
    /// The last point that an owner has sent for each slot.
    pub(in crate::world) stream_points: BTreeMap<Slot, StreamPoint>,
    /// Names the core in the trace, if there is one.
    pub(in crate::world) trace_label: Option<String>,
}

impl Observer for CoreObserver {
    fn on_session_event(&mut self, now: Now, session: &mut Session, event: &session::Event) {
        self.trace(now, "session receives", event);
        if let session::Event::FromNode { message, .. } = event {
            self.received_publishers += publishers_in(&message.content);
            if let PeerPayload::CopyResponse(list) = &message.content {
                self.copied_versions.push(list.version);
            }
        }
        if self.omitted == Some(OmittedRule::SessionRejoins)
            && let session::Event::Table(_) = event
            && let Some(first) = self.first_incarnation
        {
            session.set_incarnation(first);
        }
    }

    fn on_data_event(&mut self, now: Now, data: &Data, event: &mut data::Event) -> bool {
        self.trace(now, "data receives", event);
        if let Some(shard) = &mut self.shard {
            return shard.on_data_event(now, data, event);
        }
        if let data::Event::FromNode { message, .. } = event {
            self.received_publishers += publishers_in(&message.content);
        }
        if self.omitted.is_some_and(|rule| !lease_omissions::passes(rule, event)) {
            return false;
        }
        match event {
            data::Event::Linked(_) | data::Event::LinkedFrom(_) => {
                return self.omitted != Some(OmittedRule::ReplicatedAgain);
            }
            data::Event::FromSession { message, .. } => self.omit_from_request(message),
            data::Event::Resync { resync, .. } => self.omit_from_resync(resync),
            data::Event::FromNode { message: peer_message, .. } => {
                match &mut peer_message.content {
                    PeerPayload::ToData(ToData::CheckCopy { data_info_id, version, .. })
                        if self.omitted == Some(OmittedRule::CopiesChecked) =>
                    {
                        *version = data.datum(data_info_id).map_or(*version, Datum::version);
                    }
                    PeerPayload::ToData(message) => self.omit_from_request(message),
                    PeerPayload::Resync(resync) => self.omit_from_resync(resync),
                    PeerPayload::Deadlines(_) => {
                        return self.omitted != Some(OmittedRule::DeadlinesReplicated);
                    }
                    _ => self.on_replication(peer_message),
                }
            }
            _ => {}
        }
        true
    }

    fn on_data_effect(&mut self, now: Now, effect: &mut data::Effect) -> bool {
        if let data::Effect::ToSession { message, .. } = effect {
            self.trace(now, "session receives", message);
        }
        // The response to the node's own session is not an event from another node.
        if let data::Effect::ToNode { message, .. } = effect
            && let PeerPayload::CopyResponse(list) = &message.content
        {
            self.copied_versions.push(list.version);
        }
        self.shard.as_mut().is_none_or(|it| it.on_data_effect(now, effect))
    }

    fn after_data_step(&mut self, data: &Data) {
        if let Some(shard) = &mut self.shard {
            shard.after_data_step(data);
        }
    }
}

impl CoreObserver {
    fn trace(&self, now: Now, step: &str, what: &dyn Debug) {
        if let Some(label) = &self.trace_label {
            println!("{} ms  {label} {step} {what:?}", now.monotonic.0 / 1_000_000);
        }
    }

    fn on_replication(&mut self, message: &mut PeerMessage) {
        let position = match &mut message.content {
            PeerPayload::ToReplica(ToReplica::SnapshotPart { entries, through, .. }) => {
                self.snapshot_entries += entries.len();
                *through
            }
            PeerPayload::ToReplica(ToReplica::Entries { to, .. }) => Some(*to),
            PeerPayload::Resume(resume) => {
                match (self.omitted, self.stream_points.get(&message.slot)) {
                    (Some(OmittedRule::ReplicasResumed), _) => resume.from.epoch = Epoch(0),
                    (Some(OmittedRule::ResumedAtSamePoint), Some(point)) => resume.from = *point,
                    _ => {}
                }
                Some(resume.position)
            }
            _ => None,
        };
        if let Some(position) = position {
            let epoch = message.epoch;
            self.stream_points.insert(message.slot, StreamPoint { epoch, position });
        }
    }

    fn omit_from_resync(&self, resync: &mut Resync) {
        match self.omitted {
            Some(OmittedRule::CachedListsResynced) => resync.visible.clear(),
            Some(OmittedRule::RemovalsResynced) => resync.removed.clear(),
            _ => {}
        }
    }

    fn omit_from_request(&self, message: &mut ToData) {
        if let ToData::Remove { removal, .. } = message {
            removal.may_return |= self.omitted == Some(OmittedRule::UnregisteredAtOnce);
        }
    }
}

impl SimWorld {
    /// Whether the omitted rule drops this action of the membership, or forges its result.
    pub(in crate::world) fn is_action_omitted(&mut self, node: usize, action: &Action) -> bool {
        match (self.omitted, action) {
            (Some(OmittedRule::CoresProbed), Action::ProbeCore(core)) => {
                let probed = Event::CoreProbed { core: *core, links: self.silences(node, *core) };
                self.notify(node, self.now.monotonic, probed);
                true
            }
            (Some(OmittedRule::FollowsOverLinks), Action::StartFollowing(_)) => {
                node < self.scenario.meta_nodes
            }
            (Some(OmittedRule::CopiesRecorded), Action::Propose { command, .. }) => {
                matches!(command, ClusterCommand::Admin(_))
            }
            (Some(OmittedRule::ClientsMoved), Action::MoveClients(_))
            | (Some(OmittedRule::HeartbeatsSentOn), Action::SetCutOff(_))
            | (Some(OmittedRule::ListenersSpared), Action::SetBehind(_))
            | (Some(OmittedRule::DegradedMode), Action::SetUnreachable(_)) => true,
            _ => false,
        }
    }

    /// Whether the omitted rule keeps this input from the machine, and does only a part of its work.
    #[inline]
    pub(in crate::world) fn is_input_omitted(
        &mut self,
        node: usize,
        core: CoreId,
        input: &ChannelInput,
    ) -> bool {
        match (self.omitted, input) {
            (
                Some(OmittedRule::ResentAfterLink),
                ChannelInput::Sibling(_, SiblingMessage::LinkedFrom(sender)),
            ) => self.inject(node, core, data::Event::LinkedFrom(*sender)),
            (Some(OmittedRule::KeysReloaded), ChannelInput::Control(ToCore::Apply(_, command))) => {
                self.core_mut(node, core).engine.apply_setting(command.clone())
            }
            _ => return false,
        }
        true
    }

    /// The same for what arrives on a link.
    pub(in crate::world) fn is_arrival_omitted(
        &mut self,
        node: usize,
        core: CoreId,
        arrival: &PeerArrival,
    ) -> bool {
        let (Some(OmittedRule::ResentAfterLink), &PeerArrival::Linked(peer)) =
            (self.omitted, arrival)
        else {
            return false;
        };
        self.core_mut(node, core).engine.persistent().on_cluster_changed();
        self.inject(node, core, data::Event::Linked(peer));
        true
    }

    /// Applies the omitted rule to a peer's message. Returns false if that drops it.
    pub(in crate::world) fn passes_omission(
        &mut self,
        node: usize,
        from: NodeId,
        message: &mut PeerMessage,
    ) -> bool {
        self.relabel_incarnation(node, from, message);
        !self.is_answered_by_former(node, from, message) && !self.is_fenced_by_epoch(node, message)
    }

    /// Applies the omitted rule to a core that has just installed a slot table.
    pub(in crate::world) fn omit_after_table(
        &mut self,
        node: usize,
        core: CoreId,
        topology: &ClusterTopology,
    ) {
        let first = &mut self.core_mut(node, core).engine.observer.first_incarnation;
        if first.is_none() {
            *first = Some(Incarnation(topology.incarnation));
        } else {
            self.forge_resyncs(node, core, &topology.table);
            self.end_graces(node, core);
        }
    }

    /// Gives the shard of a core an event that only an omitted rule or a planted bug produces.
    pub(in crate::world) fn inject(&mut self, node: usize, core: CoreId, event: data::Event) {
        self.core_mut(node, core).wake().engine.handle_data_event(event);
    }

    /// Answers the requests of a client that have waited for half a second.
    pub(in crate::world) fn forge_answers(&mut self, client: usize) {
        let (Some(OmittedRule::SuccessAwaitsOwner), Some(wire)) =
            (self.omitted, self.clients[client].connection)
        else {
            return;
        };
        for index in 0..self.clients[client].publishers.len() {
            let one = &self.clients[client].publishers[index];
            let is_late = |at| self.now.monotonic.since(at) >= Duration::from_millis(500);
            if !one.is_answered && one.sent_at.is_some_and(is_late) {
                let answer = ClientResponse::Registered {
                    kind: RegistrationKind::Publisher,
                    register_id: RegisterId::new(&one.id.to_string()),
                    version: one.version,
                };
                self.on_answer(wire.node, wire.connect_id, ReplyTo::from_id(1), &answer);
            }
        }
    }

    /// Whether the omitted rule drops or delays this message.
    pub(in crate::world) fn is_omitted(
        &mut self,
        from: usize,
        to: usize,
        peer_message: &PeerMessage,
    ) -> bool {
        if let (Some(OmittedRule::ClaimsHeld), PeerPayload::ToData(request)) =
            (self.omitted, &peer_message.content)
        {
            self.end_with_hold(from, to, peer_message, request);
        }
        let known_incarnation = self.processes[from].as_ref().map_or(0, |it| it.number);
        match (self.omitted, &peer_message.content) {
            (
                Some(OmittedRule::InterestAgain),
                PeerPayload::ToData(ToData::Interest { data_info_id, .. }),
            ) => {
                let key = (from, known_incarnation, data_info_id.clone());
                let asked = self.interests_sent.entry(key).or_default();
                *asked += 1;
                *asked > 1
            }
            (Some(OmittedRule::OneStream), PeerPayload::Resync(_)) => {
                let at = self.later(1_000);
                let late = self.in_flight(from, at, peer_message);
                self.links.reordered.push((to, late));
                true
            }
            (Some(OmittedRule::ResyncAgain), PeerPayload::Resync(_)) => {
                peer_message.epoch > Epoch::FIRST
            }
            (Some(OmittedRule::PreviousReplicasQueried), PeerPayload::RecoveryRequest { .. }) => {
                true
            }
            _ => false,
        }
    }

    /// If a client registers again while its old registration is protected, schedules the removal
    /// of the new one for the end of the protection.
    fn end_with_hold(
        &mut self,
        from: usize,
        to: usize,
        peer_message: &PeerMessage,
        request: &ToData,
    ) {
        let now = self.now.monotonic;
        match request {
            ToData::Remove { data_info_id, register_id, removal, .. } if removal.may_return => {
                let id = (data_info_id.clone(), register_id.clone());
                self.protected.insert(id, now + limits::LIST_PROTECTION_PERIOD);
            }
            ToData::Put { data_info_id, publisher, token } => {
                let id = (data_info_id.clone(), publisher.register_id.clone());
                let Some(at) = self.protected.remove(&id).filter(|&at| at > now) else {
                    return;
                };
                let (data_info_id, register_id) = id;
                let removal = Box::new(Removal {
                    holder: publisher.holder,
                    precedence: publisher.precedence,
                    may_return: false,
                    successor: None,
                });
                let over = PeerMessage {
                    content: PeerPayload::ToData(ToData::Remove {
                        data_info_id,
                        register_id,
                        removal,
                        token: *token,
                    }),
                    ..peer_message.clone()
                };
                let late = self.in_flight(from, at, &over);
                self.links.reordered.push((to, late));
            }
            _ => {}
        }
    }

    /// Relabels a session's message with the session's current incarnation.
    fn relabel_incarnation(&self, node: usize, from: NodeId, peer_message: &mut PeerMessage) {
        let process = self.processes[node].as_ref();
        let Some((table, _)) = process.and_then(|process| process.installed.as_ref()) else {
            return;
        };
        let is_of_session = matches!(
            peer_message.content,
            PeerPayload::ToData(_) | PeerPayload::Resync(_) | PeerPayload::Digests(_)
        );
        if self.omitted == Some(OmittedRule::SessionsFencedByIncarnation) && is_of_session {
            peer_message.incarnation = table.session(from).unwrap_or(peer_message.incarnation);
        }
    }

    /// Makes the previous owner of a slot confirm a registration from a session with an outdated
    /// table. Returns whether it did.
    fn is_answered_by_former(&mut self, node: usize, from: NodeId, request: &PeerMessage) -> bool {
        let process = self.processes[node].as_ref();
        let follows = process.and_then(|process| process.installed.as_ref());
        let (Some(OmittedRule::FormerOwnerSilent), Some((table, _))) = (self.omitted, follows)
        else {
            return false;
        };
        let (is_over, cores) =
            (request.epoch < table.row(request.slot).epoch, process.map_or(1, |it| it.cores()));
        let PeerPayload::ToData(ToData::Put { token, .. }) = request.content else {
            return false;
        };
        if is_over {
            let refused = None;
            let done = PeerMessage {
                content: PeerPayload::ToSession(ToSession::Done { token, refused }),
                ..request.clone()
            };
            self.send(node, request.slot.core(cores), from, Box::new(done));
        }
        is_over
    }

    /// The incarnation of a starting process.
    pub(in crate::world) fn starting_incarnation(&self, node: usize, fresh: u64) -> u64 {
        let former = self.meta.incarnation(self.node_ids[node]);
        let former = former.filter(|_| self.omitted == Some(OmittedRule::NewIncarnation));
        former.map_or(fresh, |former| former.0)
    }

    /// The slot table as the engines get it.
    pub(in crate::world) fn table_for_engines(&self, table: &Arc<SlotTable>) -> Arc<SlotTable> {
        let is_clean_takeover = match self.omitted {
            Some(OmittedRule::OnlyFirstReplicaIsWhole) => true,
            Some(OmittedRule::VersionsKept) => false,
            _ => return Arc::clone(table),
        };
        let rows = table.rows().map(|(_, row)| SlotRow { is_clean_takeover, ..row.clone() });
        let (nodes, sessions) = (table.nodes().to_vec(), table.sessions().to_vec());
        Arc::new(SlotTable::new(table.version(), nodes, sessions, rows.collect()))
    }

    /// Ends the grace period for the clients of dead sessions.
    fn end_graces(&mut self, node: usize, core: CoreId) {
        if self.omitted == Some(OmittedRule::GraceForDeadSessions) {
            let all = ClientSelector::by_addresses([CLIENTS_AT.ip()]);
            self.inject(node, core, data::Event::Expel(all));
        }
    }

    /// The forged reply to this message, if the omitted rule needs one.
    pub(in crate::world) fn forged(
        &mut self,
        to: NodeId,
        peer_message: &PeerMessage,
    ) -> Option<data::Event> {
        let content = match (self.omitted?, &peer_message.content) {
            (
                OmittedRule::ReplicaFirst,
                PeerPayload::ToReplica(
                    ToReplica::SnapshotPart { attempt, through: Some(position), .. }
                    | ToReplica::Entries { attempt, to: position, .. },
                )
                | PeerPayload::Resume(StreamResume { attempt, position, .. })
                | PeerPayload::RetainedEntries { attempt, to: position, .. },
            ) => PeerPayload::ReplicaAck { attempt: *attempt, position: *position },
            (OmittedRule::PreviousReplicasQueried, PeerPayload::RecoveryRequest { .. }) => {
                PeerPayload::RecoveryResponse(Vec::new(), CopyProgress::NONE)
            }
            _ => return None,
        };
        let incarnation = self.meta.incarnation(to)?;
        let peer_message = PeerMessage { incarnation, content, ..peer_message.clone() };
        Some(data::Event::FromNode { node: to, message: Box::new(peer_message) })
    }

    /// Whether a session drops this message only because it has a newer slot table.
    fn is_fenced_by_epoch(&self, node: usize, peer_message: &PeerMessage) -> bool {
        let process = self.processes[node].as_ref();
        let follows = process.and_then(|process| process.installed.as_ref());
        self.omitted == Some(OmittedRule::FencedByEpoch)
            && matches!(peer_message.content, PeerPayload::ToSession(_))
            && follows.is_some_and(|(table, _)| table.version() > peer_message.table_version)
    }

    /// Gives a new owner an empty resync from every session.
    fn forge_resyncs(&mut self, node: usize, core: CoreId, table: &SlotTable) {
        let process = self.processes[node].as_ref().expect("it runs");
        let cores = process.cores();
        if self.omitted != Some(OmittedRule::ResyncedByAll) {
            return;
        }
        for (slot, row) in table.rows().filter(|(slot, _)| slot.core(cores) == core) {
            if row.owner != self.node_ids[node] || !self.forged.insert((slot, row.epoch)) {
                continue;
            }
            for session in table.sessions() {
                let peer_message = PeerMessage {
                    slot,
                    epoch: row.epoch,
                    incarnation: session.incarnation,
                    table_version: table.version(),
                    content: PeerPayload::Resync(Resync::default()),
                };
                let declared =
                    data::Event::FromNode { node: session.node, message: Box::new(peer_message) };
                self.inject(node, core, declared);
            }
        }
    }

    /// Reports every learner as in sync at once.
    pub(in crate::world) fn report_in_sync_early(&mut self, node: usize, table: &SlotTable) {
        if self.omitted != Some(OmittedRule::InSyncOnly) {
            return;
        }
        let id = self.node_ids[node];
        for (slot, row) in table.rows().filter(|(_, row)| row.owner == id) {
            let learner = row.learner().filter(|_| row.is_complete);
            let known_incarnation = learner.and_then(|learner| table.node(learner.node));
            if let (Some(learner), Some(known_incarnation)) = (learner, known_incarnation) {
                let report = OwnerReport::InSync(InSyncReport {
                    slot,
                    epoch: row.epoch,
                    learner: learner.node,
                    incarnation: known_incarnation.incarnation,
                    since: learner.since,
                });
                self.notify(node, self.now.monotonic, Event::Owner(report));
            }
        }
    }
}
