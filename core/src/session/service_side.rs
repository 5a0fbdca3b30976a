//! The service side of a session: the services whose home is this core.
//!
//! It records what this node's clients publish and forwards it to the owner of each service. In the
//! other direction it follows the owner's changes, and sends encoded bodies to the cores that have
//! subscribers.

mod arrivals;
mod batches;
mod centers;
mod cluster;
mod copy_reads;
mod degraded;
mod failover;
mod interests;
mod lease_outbox;
mod leases;
mod list_requests;
mod list_source;
mod overrides;
mod pinned;
mod prefetch;
mod publishing;
pub(super) mod queries;
mod reads;
mod refreshes;
mod registrations;
mod service_index;
mod state;

use std::collections::BTreeSet;
use std::sync::Arc;

use rollcall_cluster::exchange::{ToData, ToSession};
use rollcall_cluster::history::CauseHint;
use rollcall_cluster::peer_message::PeerMessage;
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_meta_core::membership::failed_session_nodes;
use rollcall_protocol::machine::Now;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::names::{CoreId, DataInfoId, Name, NodeCore, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

use super::connection_side::ConnectionSide;
use super::context::SessionContext;
use super::core_message::{CoreMessage, Fallback, ToHome, ToSocket};
use super::event::{CenterList, CenterListState, Effect};
use crate::data::Data;
use crate::limits;
use crate::query::topic::Projection;
use cluster::{PeerInput, SessionCluster, SessionClusterHandler};
use degraded::{DegradedHandler, WantedCopy};
use interests::{CenterNews, Interests, ListRules, RemoteList};
use refreshes::RefreshHandler;
pub(super) use state::ServiceSide;

/// Borrows the service side, and all that it can send to, for one event.
pub(super) struct ServiceHandler<'a> {
    now: Now,
    side: &'a mut ServiceSide,
    context: &'a mut SessionContext,
    /// Receives the messages for this core as plain calls.
    connection_side: &'a mut ConnectionSide,
    out: &'a mut Vec<Effect>,
}

impl ServiceHandler<'_> {
    /// Handles a message from the connection side of `core`, which may be this core.
    pub(super) fn on_message(&mut self, core: CoreId, message: ToHome) {
        let now = self.now.monotonic;
        match message {
            ToHome::Register { origin, data_info_id, publisher } => {
                self.on_register(origin, data_info_id, publisher)
            }
            ToHome::Batch(call) => self.on_batch(*call),
            ToHome::Unregister { origin, data_info_id, register_id, precedence } => {
                self.on_unregister(origin, data_info_id, register_id, precedence)
            }
            ToHome::Withdraw { origin, data_info_id, register_id, cause } => {
                self.on_withdraw(origin, data_info_id, register_id, cause)
            }
            ToHome::Barrier(barrier) => self.on_barrier(core, barrier),
            ToHome::LeaseDates(dates) => self.on_lease_dates(dates),
            ToHome::Deregistering { connect_id, data_info_id, register_id } => {
                self.on_deregistering(connect_id, &data_info_id, &register_id)
            }
            ToHome::DropPublishers { connect_id, clients } => {
                self.on_drop_publishers(connect_id, &clients)
            }
            ToHome::Revoke(revocation) => self.on_revoke(core, &revocation),
            ToHome::Closed { connect_id, closed_by } => self.on_closed(connect_id, closed_by),
            ToHome::Watch { data_info_id, projection } => {
                self.on_watch(core, data_info_id, projection)
            }
            ToHome::Unwatch { data_info_id, projection } => self
                .interests_in(projection.center())
                .0
                .unwatch(now, core, data_info_id, projection),
            ToHome::RequestBody { data_info_id, projection } => self
                .interests_in(projection.center())
                .0
                .request_body(core, data_info_id, projection),
            ToHome::EmptyListPushed { version } => {
                self.side.empty_version = self.side.empty_version.max(version);
            }
            ToHome::ClientUnblocked { data_info_id } => self.raise_above_empty_lists(data_info_id),
            ToHome::SubscriberArrived { data_info_id, registered_ms } => {
                self.on_arrival(data_info_id, registered_ms)
            }
        }
    }

    /// Handles a message from the data shard that owns a service.
    pub(super) fn on_owner_message(&mut self, message: ToSession) {
        let (now, side) = (self.now.monotonic, &mut *self.side);
        if let Some(data_info_id) = message.data_info_id() {
            side.degraded.on_owner_message(data_info_id);
        }
        match message {
            ToSession::Done { token, refused } => return self.on_done(token, refused),
            ToSession::Version { data_info_id, token, version } => {
                return self.on_version(&data_info_id, token, version);
            }
            ToSession::CopyChecked { token, is_current } => {
                return self.on_copy_checked(token, is_current);
            }
            ToSession::Deregistered { data_info_id, register_id, precedence } => {
                return self.on_deregistered(&data_info_id, &register_id, precedence);
            }
            ToSession::BatchDone { data_info_id, token, verdict } => {
                return self.on_batch_done(&data_info_id, token, *verdict);
            }
            ToSession::LeaseDone { token, response } => {
                return self.on_lease_done(token, *response);
            }
            ToSession::Report(report) => return self.on_report(*report),
            ToSession::Notice { data_info_id, from, to, changes } => {
                if changes.is_empty()
                    && side.is_renewal_selective(now, &data_info_id)
                    && side.interests.try_renew(&data_info_id, to, |view| view.version == from)
                {
                    return;
                }
                if let Some(mut cluster) = self.cluster() {
                    cluster.record_removals(&data_info_id, from, &changes);
                }
                let stats = &mut self.context.stats;
                self.side.interests.sample_notice(self.now, &data_info_id, to, stats);
                let (interests, actions) = self.interests_in(None);
                interests.on_notice(now, data_info_id, from, to, &changes, actions);
            }
            ToSession::Snapshot { data_info_id, version, publishers } => {
                if let Some(mut cluster) = self.cluster() {
                    cluster.on_list_answer(&data_info_id);
                    cluster.record_missing(&data_info_id, version, &publishers);
                }
                self.set_view(&data_info_id, version, publishers);
            }
            ToSession::Unchanged { data_info_id, .. } => {
                if let Some(mut cluster) = self.cluster() {
                    cluster.on_list_answer(&data_info_id);
                }
                let side = &mut *self.side;
                side.interests.on_unchanged(data_info_id, &mut side.interest_actions);
            }
        }
        self.perform_interest_actions(None);
    }

    /// Replaces the view of a service, unless it is at least as new.
    fn set_view(
        &mut self,
        service: &DataInfoId,
        version: DatumVersion,
        publishers: Vec<Arc<Publisher>>,
    ) {
        let side = &mut *self.side;
        if side.is_renewal_selective(self.now.monotonic, service)
            && side.interests.try_renew(service, version, |view| view.looks_like(&publishers))
        {
            return;
        }
        side.interests.on_snapshot(
            service.clone(),
            version,
            publishers,
            &mut side.interest_actions,
        );
        // The owner may not have applied a recent change yet.
        if side.refreshes.contains(service) || side.overrides.of(service).is_some() {
            side.interests.mark_outdated(service);
        }
    }

    pub(super) fn on_center_list(&mut self, list: CenterList) {
        let CenterList { center, data_info_id, version, zones, nacos_zones, state } = list;
        let publishers = centers::zone_publishers(self.now, zones);
        let nacos_publishers = nacos_zones.map(|it| centers::zone_publishers(self.now, it));
        let is_current = state == CenterListState::Current;
        let list = RemoteList { version, is_current, publishers, nacos_publishers };
        let news = match state {
            CenterListState::Current | CenterListState::LastKnown => CenterNews::List(&list),
            CenterListState::Unseen | CenterListState::Refused => CenterNews::NoList(state),
        };
        self.side.interests.on_center_news(&center, &data_info_id, news);
        if !self.side.centers.is_watched(&center, &data_info_id) {
            return self.unfollow_if_unused(center, data_info_id);
        }
        // Bolt subscribers get no list of a service that the center does not know.
        if version > DatumVersion::UNKNOWN {
            let (interests, actions) = self.interests_in(Some(&center));
            interests.on_snapshot(data_info_id, version, list.publishers, actions);
            self.perform_interest_actions(Some(&center));
        }
    }

    /// Removes the publishers of these clients that wait for a reconnect, here and in the shard.
    pub(super) fn expel(&mut self, clients: &ClientSelector) {
        self.side.registrations.expel(clients, &mut self.side.registration_actions);
        self.perform_registration_actions();
        self.out.push(Effect::Expel(clients.clone()));
    }

    pub(super) fn join(&mut self, seed: Seed, table: Arc<SlotTable>) {
        self.side.joined_at_ms = self.now.wall_ms;
        self.context.identity.set_slot_count(table.count());
        self.side.registrations.sum_by_slot(table.count());
        // The slot count decides which services have their home here. Their owners know the changes.
        self.side.load_settings(self.context);
        self.side.arrivals.on_joined(self.now, &table, &failed_session_nodes(&self.context.meta));
        self.side.refreshes = refreshes::Refreshes::default();
        self.side.degraded.slots.table = Some(Arc::clone(&table));
        self.update_degraded_slots();
        self.side.cluster =
            Some(Box::new(SessionCluster::new(seed, table, &self.context.options.memory)));
        if let Some(slots) = self.cluster().map(|mut it| it.resync_all()) {
            self.resume_streams(&slots);
        }
    }

    pub(super) fn on_table(&mut self, table: Arc<SlotTable>) {
        let install = |mut it: SessionClusterHandler<'_>| it.install(Arc::clone(&table));
        let Some(mut installed) = self.cluster().and_then(install) else {
            return;
        };
        if let Some(previous) = self.side.degraded.slots.table.replace(Arc::clone(&table)) {
            self.side.arrivals.on_table(self.now.monotonic, &previous, &table);
        }
        installed.restarted.extend(self.update_degraded_slots());
        self.resume_streams(&installed.restarted);
        for (node, message) in installed.released {
            self.on_peer_message(node, message);
        }
    }

    pub(super) fn set_unreachable(&mut self, nodes: &[NodeId]) {
        let side = &mut *self.side;
        side.degraded.slots.unreachable = nodes.iter().copied().collect();
        side.arrivals.set_isolated(self.now.monotonic, !nodes.is_empty());
        let healed = self.update_degraded_slots();
        self.side
            .registrations
            .set_isolated(!nodes.is_empty(), &mut self.side.registration_actions);
        self.perform_registration_actions();
        self.resume_streams(&healed);
    }

    /// Ends the overrides that are due, and has the lists renewed whose overrides have changed.
    pub(super) fn serve_overrides(&mut self, shard: &Data) {
        let (now, side) = (self.now.monotonic, &mut *self.side);
        let shard = side.has_joined(self.context).then_some(shard);
        side.overrides.handle_timeout(now, self.context, shard, self.out);
        side.refreshes.handle_timeout(RefreshHandler {
            now,
            shard,
            interests: &side.interests,
            degraded: &mut side.degraded,
            actions: &mut side.interest_actions,
            out: self.out,
        });
        self.perform_interest_actions(None);
    }

    /// Refreshes the degraded lists that are due.
    pub(super) fn serve_degraded(&mut self, shard: &Data) {
        let side = &mut *self.side;
        if side.degraded.next_timeout().is_none() {
            return;
        }
        let mut handler = DegradedHandler {
            now: self.now,
            mode: &mut side.degraded,
            identity: &self.context.identity,
            shard,
            registrations: &mut side.registrations,
            interests: &mut side.interests,
            registration_actions: &mut side.registration_actions,
            interest_actions: &mut side.interest_actions,
            is_cut_off: self.context.is_cut_off,
        };
        handler.handle_timeout();
        for (id, wanted) in std::mem::take(&mut self.side.degraded.wanted_copies) {
            let Some(mut cluster) = self.cluster() else {
                break;
            };
            match wanted {
                WantedCopy::Missing => {
                    cluster.cluster.list_requests.forget_copies(&id);
                    cluster.request_copies(&id, Fallback::AnyCopy);
                }
                WantedCopy::StillMissing => cluster.request_copies(&id, Fallback::AnyCopy),
                WantedCopy::Newer => cluster.request_remote_copies(&id),
            }
        }
        self.perform_registration_actions();
        self.answer_visible_leases();
        self.perform_interest_actions(None);
    }

    /// Restarts the streams to a node after messages to it may have been lost.
    pub(super) fn on_reconnected(&mut self, node: NodeId) {
        if let Some(slots) = self.cluster().map(|mut it| it.resync_with(node)) {
            self.resume_streams(&slots);
        }
    }

    /// Repeats the requests whose responses or notices a peer's link may have lost.
    pub(super) fn on_linked_from(&mut self, sender: NodeCore) {
        if let Some(slots) = self.cluster().map(|mut it| it.follow_link(sender)) {
            self.resume_streams(&slots);
        }
    }

    pub(super) fn on_peer_message(&mut self, node: NodeId, message: PeerMessage) {
        match self.cluster().and_then(|mut it| it.receive(node, message)) {
            Some(PeerInput::FromOwner(message)) => self.on_owner_message(message),
            // While pushes are stopped, shards answer with the lists that they had at the stop.
            Some(PeerInput::Copy(list)) if self.side.pinned.is_active() => {
                self.side.pinned.on_copy(*list)
            }
            Some(PeerInput::Copy(list)) => self.side.copy_reads.arrived.push(*list),
            Some(PeerInput::LeaseDates(dates)) => self.on_lease_dates(dates),
            None => {}
        }
    }

    pub(super) fn handle_timeout(&mut self) {
        let now = self.now;
        if let Some(resynced) = self.cluster().map(|mut it| it.handle_timeout()) {
            self.repeat_requests(&resynced);
        }
        self.handle_overdue_batches();
        self.handle_lease_timeouts();
        let side = &mut *self.side;
        let is_degraded = |id: &DataInfoId| side.degraded.slots.contains(id);
        let resend_after =
            if side.cluster.is_some() { limits::PEER_RESEND_AFTER } else { limits::RESEND_AFTER };
        side.registrations.handle_timeout(
            now,
            is_degraded,
            resend_after,
            &mut side.registration_actions,
        );
        self.perform_registration_actions();
        let side = &mut *self.side;
        let is_degraded = |id: &DataInfoId| side.degraded.slots.contains(id);
        let (context, overrides) = (&mut *self.context, Some(&side.overrides));
        let rules = ListRules { options: &context.options, meta: &context.meta, overrides };
        side.interests.handle_timeout(
            now,
            is_degraded,
            rules,
            &mut context.stats,
            &mut side.interest_actions,
        );
        let (degraded, actions) = (&mut side.degraded, &mut side.interest_actions);
        side.arrivals.renew_due(now, &mut side.interests, degraded, actions);
        self.perform_interest_actions(None);
        for center in self.side.centers.due(now.monotonic) {
            let SessionContext { options, meta, stats, .. } = &mut *self.context;
            let interests = self.side.centers.interests(&center, options);
            let rules = ListRules { options, meta, overrides: None };
            interests.handle_timeout(now, |_| false, rules, stats, &mut self.side.interest_actions);
            self.perform_interest_actions(Some(&center));
        }
    }

    /// The only check for cluster mode on the event path. Returns `None` on a standalone node.
    fn cluster(&mut self) -> Option<SessionClusterHandler<'_>> {
        Some(SessionClusterHandler {
            cluster: self.side.cluster.as_deref_mut()?,
            now: self.now.monotonic,
            context: self.context,
            registrations: &self.side.registrations,
            interests: &self.side.interests,
            outbox: &self.side.leases.outbox,
            degraded: &self.side.degraded,
            out: self.out,
        })
    }

    /// The interests in another data center, or in the local one, with their action buffer.
    fn interests_in(
        &mut self,
        center: Option<&Name>,
    ) -> (&mut Interests, &mut Vec<interests::InterestAction>) {
        let interests = match center {
            None => &mut self.side.interests,
            Some(center) => self.side.centers.interests(center, &self.context.options),
        };
        (interests, &mut self.side.interest_actions)
    }

    fn on_watch(&mut self, core: CoreId, data_info_id: DataInfoId, projection: Projection) {
        self.side.owe_credit(core, 1);
        let (now, center) = (self.now.monotonic, projection.center().cloned());
        let may_fail_over = (!self.side.failover_centers.is_empty()).then(|| data_info_id.clone());
        let (interests, actions) = self.interests_in(center.as_ref());
        interests.watch(now, core, data_info_id, projection, actions);
        if let Some(service) = may_fail_over.filter(|_| center.is_none()) {
            self.offer_failover(&service);
        }
        self.perform_interest_actions(center.as_ref());
    }

    fn on_arrival(&mut self, data_info_id: DataInfoId, registered_ms: u64) {
        if self.side.interests.is_watched(&data_info_id) {
            self.side.arrivals.on_arrival(self.now.monotonic, data_info_id, registered_ms);
        }
    }

    /// Makes the owner raise the version of a service above every empty list pushed so far.
    fn raise_above_empty_lists(&mut self, data_info_id: DataInfoId) {
        let empty_version = self.side.empty_version;
        if self.side.interests.version(&data_info_id) <= Some(empty_version) {
            if self.side.cluster.is_some() {
                let refreshes = &mut self.side.refreshes;
                refreshes.await_above(self.now.monotonic, &data_info_id, empty_version);
            }
            let have = empty_version.successor();
            self.send_to_owner(ToData::Interest { data_info_id, have });
        }
    }

    /// Starts to serve the slots that have become degraded, and returns those that have healed.
    fn update_degraded_slots(&mut self) -> BTreeSet<Slot> {
        let (side, identity) = (&mut *self.side, &self.context.identity);
        let changes =
            side.degraded.update_slots(identity, &mut side.registrations, &side.interests);
        if !changes.degraded.is_empty() {
            self.isolate_leases(&changes.degraded);
        }
        changes.healed
    }

    /// Sends what follows the resync in the streams of these slots: the unconfirmed changes, then
    /// the interests.
    fn resume_streams(&mut self, slots: &BTreeSet<Slot>) {
        if slots.is_empty() {
            return;
        }
        self.repeat_requests(slots);
        let count = self.context.identity.slot_count();
        // Interests go last: an owner that is already serving would answer without those changes.
        let now = self.now.monotonic;
        let (interests, actions) = self.interests_in(None);
        for &slot in slots {
            interests.resend_interests(now, count.hashes(slot), actions);
        }
        self.perform_interest_actions(None);
    }

    /// Resends the unconfirmed changes of these slots, and lets the unanswered requests for their
    /// lists be repeated.
    fn repeat_requests(&mut self, slots: &BTreeSet<Slot>) {
        if slots.is_empty() {
            return;
        }
        let (side, count) = (&mut *self.side, self.context.identity.slot_count());
        let is_selected = |id: &DataInfoId| slots.contains(&count.slot_of(id.ring_hash()));
        if let Some(cluster) = &mut side.cluster {
            cluster.list_requests.forget(is_selected);
        }
        side.registrations.resend_unconfirmed(is_selected, &mut side.registration_actions);
        self.perform_registration_actions();
        for message in self.side.registrations.batches.resend(is_selected) {
            self.send_to_owner(message);
        }
        self.repeat_lease_calls(slots);
    }

    fn perform_registration_actions(&mut self) {
        let mut actions = std::mem::take(&mut self.side.registration_actions);
        for action in actions.drain(..) {
            match action {
                registrations::RegistrationAction::ToOwner(message) => self.send_to_owner(message),
                registrations::RegistrationAction::Cause(id, hint) => self.send_cause(&id, hint),
                registrations::RegistrationAction::ReturnCredit { core, credit } => {
                    self.side.owe_credit(core, credit);
                }
                registrations::RegistrationAction::AnswerWhenVisible { data_info_id, token } => {
                    self.side.degraded.answer_when_visible(&data_info_id, token)
                }
                registrations::RegistrationAction::Respond { pending, outcome } => {
                    self.respond(pending, outcome);
                }
            }
        }
        self.side.registration_actions = actions;
    }

    /// Performs the actions of the interests in another data center, or in the local one.
    fn perform_interest_actions(&mut self, center: Option<&Name>) {
        let mut actions = std::mem::take(&mut self.side.interest_actions);
        for action in actions.drain(..) {
            match action {
                interests::InterestAction::ToOwner(message) => match center {
                    None => self.send_to_owner(message),
                    Some(center) => self.send_to_center(center, message),
                },
                interests::InterestAction::ToSocket(core, message) => {
                    self.send_to_socket(core, message)
                }
                interests::InterestAction::Follow(center, data_info_id) => {
                    self.out.push(Effect::Follow { center, data_info_id })
                }
                interests::InterestAction::Unfollow(center, id) => {
                    self.unfollow_if_unused(center, id)
                }
                interests::InterestAction::Seek(center, id) => {
                    self.out.push(Effect::Seek(center, id))
                }
                interests::InterestAction::RenewForFailover(id) => self.renew_for_failover(&id),
                interests::InterestAction::FailoverChanged(id, center) => {
                    self.on_failover_changed(&id, center.as_ref())
                }
            }
        }
        self.side.interest_actions = actions;
    }

    fn send_to_owner(&mut self, message: ToData) {
        if self.side.degraded.slots.contains(message.data_info_id()) {
            // The message is still sent, because the owner may be able to store it.
            self.side.degraded.on_request(&message);
        }
        if self.side.registrations.batches.holds_back(&message) {
            return;
        }
        match self.cluster() {
            Some(mut cluster) => cluster.send_to_owner(message),
            None => self.out.push(Effect::ToData { message }),
        }
    }

    fn send_cause(&mut self, service: &DataInfoId, hint: CauseHint) {
        match self.cluster() {
            Some(mut cluster) => cluster.send_cause(service, hint),
            None => self.out.push(Effect::Cause(hint)),
        }
    }

    fn send_to_center(&mut self, center: &Name, message: ToData) {
        let center = Name::clone(center);
        match message {
            ToData::Interest { data_info_id, .. } => {
                // No retry is needed: the link to the center resubscribes after every reconnect.
                let (interests, actions) = self.interests_in(Some(&center));
                interests.on_unchanged(data_info_id.clone(), actions);
                self.out.push(Effect::Follow { center, data_info_id });
            }
            ToData::NoInterest { data_info_id } => self.unfollow_if_unused(center, data_info_id),
            publishes => unreachable!("unexpected {publishes:?} from an interest"),
        }
    }

    fn send_to_socket(&mut self, core: CoreId, message: ToSocket) {
        if self.context.is_local(core) {
            self.connection_side.on_message(self.now, self.context, core, message, self.out);
        } else {
            self.context.send_to_core(core, CoreMessage::ToSocket(message), self.out);
        }
    }
}
