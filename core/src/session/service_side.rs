//! The service side of a session: the services whose home is this core.
//!
//! It records what this node's clients publish and forwards it to the owner of each service. In the
//! other direction it follows the owner's changes, and sends encoded bodies to the cores that have
//! subscribers.

mod centers;
mod cluster;
mod interests;
mod queries;
mod registrations;
mod roster;

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::cluster::exchange::{ToData, ToSession};
use crate::cluster::peer_message::Parcel;
use crate::cluster::slots::{Slot, Table};
use crate::machine::{Instant, Now};
use crate::model::clients::Clients;
use crate::model::memory;
use crate::model::names::{ConnectId, CoreId, DataInfoId, Name, NodeId, RegisterId};
use crate::model::publisher::{Order, Publisher};
use crate::model::version::DatumVersion;
use crate::query::topic::Slice;
use crate::stats::Stats;
use crate::support::tables::Seed;

use super::connection_side::ConnectionSide;
use super::context::SessionContext;
use super::event::{Effect, Event, Told};
use super::lane::{Asked, Lane, ToHome, ToSocket};
use super::options::Rules;
use super::request::Request;
use centers::Centers;
use cluster::{SessionCluster, SessionClusterHandler};
use interests::Interests;
use queries::ServiceQueries;
use registrations::{LOOKED_AT, Publish, Registrations, Waiting};

/// The state of the services whose home is this core.
#[derive(Debug)]
pub(super) struct ServiceSide {
    registrations: Registrations,
    interests: Interests,
    centers: Centers,
    /// `None` on a standalone node.
    cluster: Option<Box<SessionCluster>>,
    /// The credit of the watch requests handled in this turn, by sending core.
    credit_owed: Vec<u32>,
    /// The highest version of an empty list that any core has pushed to a blocked client.
    empty_version: DatumVersion,
    /// Reused buffers, empty between events.
    registration_actions: Vec<registrations::Need>,
    interest_actions: Vec<interests::Need>,
}

/// Borrows the service side, and all that it can send to, for one event.
pub(super) struct ServiceHandler<'a> {
    now: Now,
    side: &'a mut ServiceSide,
    context: &'a mut SessionContext,
    /// Receives the messages for this core as plain calls.
    connection_side: &'a mut ConnectionSide,
    out: &'a mut Vec<Effect>,
}

impl ServiceSide {
    pub(super) fn new(cores: u16, seed: Seed, options: &Rules) -> Self {
        Self {
            registrations: Registrations::new(seed, options),
            interests: Interests::new(seed, options),
            centers: Centers::new(seed, options),
            cluster: None,
            credit_owed: vec![0; usize::from(cores)],
            empty_version: DatumVersion::NOTHING_KNOWN,
            registration_actions: Vec::new(),
            interest_actions: Vec::new(),
        }
    }

    pub(super) fn handler<'a>(
        &'a mut self,
        now: Now,
        context: &'a mut SessionContext,
        connection_side: &'a mut ConnectionSide,
        out: &'a mut Vec<Effect>,
    ) -> ServiceHandler<'a> {
        ServiceHandler {
            now,
            side: self,
            context,
            connection_side,
            out,
        }
    }

    pub(super) fn queries(&self) -> ServiceQueries<'_> {
        ServiceQueries {
            registrations: &self.registrations,
            interests: &self.interests,
        }
    }

    pub(super) fn prefetch(&self, events: &[Event]) {
        for events in events.chunks(LOOKED_AT) {
            let mut publishes = [None; LOOKED_AT];
            for (publish, event) in publishes.iter_mut().zip(events) {
                *publish = prefetch_target(event);
            }
            self.registrations.look_at(publishes);
        }
    }

    pub(super) fn set_incarnation(&mut self, incarnation: u64) {
        self.registrations.live_anew(incarnation);
    }

    pub(super) fn drain(&mut self) {
        self.registrations.drain();
    }

    pub(super) fn forget_idle_centers(&mut self) {
        self.centers.forget_idle();
    }

    pub(super) fn on_congestion(&mut self, core: CoreId, is_full: bool) {
        for interests in std::iter::once(&mut self.interests).chain(self.centers.all()) {
            if is_full {
                interests.on_congested(core);
            } else {
                interests.on_uncongested(core);
            }
        }
    }

    /// Returns the credit of this turn's watch requests, in one message per core.
    pub(super) fn return_credit(&mut self, local: CoreId, out: &mut Vec<Effect>) {
        for (owed, core) in self.credit_owed.iter_mut().zip((0..).map(CoreId)) {
            let owed = std::mem::take(owed);
            if owed > 0 && core != local {
                let message = Lane::ToSocket(ToSocket::Credit(owed));
                out.push(Effect::ToCore { core, message });
            }
        }
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        let owes_credit = self.credit_owed.iter().any(|&owed| owed > 0);
        let parts = [
            self.registrations.next_timeout(),
            self.interests.next_timeout(),
            self.centers.next_timeout(),
            self.cluster.as_ref().map(|it| it.next_timeout()),
            owes_credit.then(Instant::default),
        ];
        parts.into_iter().flatten().min()
    }

    /// Sets this side's gauges, and adds its share to those that the connection side has set.
    pub(super) fn add_gauges(&self, node: NodeId, stats: &mut Stats) {
        let mut remote_share = 0.0;
        if let Some(cluster) = &self.cluster {
            remote_share = cluster.remote_share(node);
            cluster.set_gauges(stats);
        }
        // The records of services that this node owns are shared with its shard, which counts them.
        let unshared = |bytes: usize| (bytes as f64 * remote_share) as u64;
        let registrations = &self.registrations;
        let (watched, viewed) = self.interests.stock();
        let claim_bytes = registrations.count() * memory::DECLARED_BYTES;
        stats.publishers = registrations.count() as u64;
        stats.publishers_in_grace = registrations.in_grace() as u64;
        stats.published_bytes += registrations.bytes() as u64;
        stats.bodies_bytes = (self.interests.held_bytes() + self.centers.held_bytes()) as u64;
        stats.memory_publishers =
            claim_bytes as u64 + unshared(registrations.bytes() - claim_bytes);
        stats.memory_services += (watched * memory::WATCHED_BYTES) as u64;
        stats.memory_lists =
            stats.bodies_bytes + viewed.listed_bytes() as u64 + unshared(viewed.record_bytes());
    }
}

impl ServiceHandler<'_> {
    /// Handles a message from the connection side of `core`, which may be this core.
    pub(super) fn on_message(&mut self, core: CoreId, message: ToHome) {
        let now = self.now.monotonic;
        let registrations = &mut self.side.registrations;
        let actions = &mut self.side.registration_actions;
        match message {
            ToHome::Register {
                asked,
                data_info_id,
                publisher,
            } => self.on_register(asked, data_info_id, publisher),
            ToHome::Unregister {
                asked,
                data_info_id,
                register_id,
                order,
            } => self.on_unregister(asked, data_info_id, register_id, order),
            ToHome::Withdraw {
                asked,
                data_info_id,
                register_id,
            } => {
                registrations.take_back(Waiting::new(asked, register_id, 0), data_info_id, actions);
                self.perform_registration_actions();
            }
            ToHome::TakenOff {
                connect_id,
                clients,
            } => self.on_drop_publishers(connect_id, &clients),
            ToHome::Closed {
                connect_id,
                ended_by,
            } => {
                registrations.on_closed(now, connect_id, ended_by, actions);
                self.perform_registration_actions();
            }
            ToHome::Watch {
                data_info_id,
                slice,
            } => self.on_watch(core, data_info_id, slice),
            ToHome::Unwatch {
                data_info_id,
                slice,
            } => self
                .interests_in(slice.center())
                .0
                .unwatch(now, core, data_info_id, slice),
            ToHome::BodyWanted {
                data_info_id,
                slice,
            } => self
                .interests_in(slice.center())
                .0
                .body_wanted(core, data_info_id, slice),
            ToHome::ShownNobody { version } => {
                self.side.empty_version = self.side.empty_version.max(version);
            }
            ToHome::LetBack { data_info_id } => self.raise_above_empty_lists(data_info_id),
        }
    }

    /// Handles a message from the data shard that owns a service.
    pub(super) fn on_owner_message(&mut self, message: ToSession) {
        let (now, side) = (self.now.monotonic, &mut *self.side);
        match message {
            ToSession::Done { token, refused } => {
                side.registrations
                    .on_done(token, refused, &mut side.registration_actions);
                return self.perform_registration_actions();
            }
            ToSession::Notice {
                data_info_id,
                from,
                to,
                changes,
            } => {
                if let Some(mut cluster) = self.cluster() {
                    cluster.record_removals(&data_info_id, from, &changes);
                }
                let (interests, actions) = self.interests_in(None);
                interests.on_notice(now, data_info_id, from, to, &changes, actions);
            }
            ToSession::Snapshot {
                data_info_id,
                version,
                publishers,
            } => {
                if let Some(mut cluster) = self.cluster() {
                    cluster.record_missing(&data_info_id, &publishers);
                }
                let (interests, actions) = self.interests_in(None);
                interests.on_snapshot(data_info_id, version, publishers, actions);
            }
            ToSession::Unchanged { data_info_id, .. } => {
                side.interests
                    .on_unchanged(data_info_id, &mut side.interest_actions);
            }
        }
        self.perform_interest_actions(None);
    }

    pub(super) fn on_center_list(&mut self, list: Told) {
        // The service was never published in that center.
        if list.version <= DatumVersion::NOTHING_KNOWN {
            return;
        }
        if !self.side.centers.make_room(&list) {
            self.context.stats.center_lists_refused += 1;
            return;
        }
        let publishers = centers::zone_publishers(self.now, list.zones);
        let (interests, actions) = self.interests_in(Some(&list.center));
        interests.on_snapshot(list.data_info_id, list.version, publishers, actions);
        self.perform_interest_actions(Some(&list.center));
    }

    /// Removes the publishers of these clients that wait for a reconnect, here and in the shard.
    pub(super) fn expel(&mut self, clients: &Clients) {
        self.side
            .registrations
            .expel(clients, &mut self.side.registration_actions);
        self.perform_registration_actions();
        self.out.push(Effect::Expel(clients.clone()));
    }

    pub(super) fn join(&mut self, seed: Seed, table: Arc<Table>) {
        self.context.identity.set_slot_count(table.count());
        self.side.cluster = Some(Box::new(SessionCluster::new(seed, table)));
        if let Some(slots) = self.cluster().map(|mut it| it.resync_all()) {
            self.resume_streams(&slots);
        }
    }

    pub(super) fn on_table(&mut self, table: Arc<Table>) {
        let Some(installed) = self.cluster().and_then(|mut it| it.install(table)) else {
            return;
        };
        self.resume_streams(&installed.restarted);
        for (node, message) in installed.released {
            self.on_peer_message(node, message);
        }
    }

    /// Restarts the streams to a node after messages to or from it may have been lost.
    pub(super) fn on_reconnected(&mut self, node: NodeId) {
        if let Some(slots) = self.cluster().map(|mut it| it.resync_with(node)) {
            self.resume_streams(&slots);
        }
    }

    pub(super) fn on_peer_message(&mut self, node: NodeId, message: Parcel) {
        if let Some(message) = self.cluster().and_then(|mut it| it.receive(node, message)) {
            self.on_owner_message(message);
        }
    }

    pub(super) fn handle_timeout(&mut self) {
        let now = self.now;
        if let Some(mut cluster) = self.cluster() {
            cluster.handle_timeout();
        }
        self.side
            .registrations
            .handle_timeout(now, &mut self.side.registration_actions);
        self.perform_registration_actions();
        let SessionContext { meta, stats, .. } = &mut *self.context;
        self.side
            .interests
            .handle_timeout(now, meta, stats, &mut self.side.interest_actions);
        self.perform_interest_actions(None);
        for center in self.side.centers.due(now.monotonic) {
            let SessionContext {
                options,
                meta,
                stats,
                ..
            } = &mut *self.context;
            let interests = self.side.centers.interests(&center, options);
            interests.handle_timeout(now, meta, stats, &mut self.side.interest_actions);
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
            out: self.out,
        })
    }

    /// The interests in another data center, or in the local one, with their action buffer.
    fn interests_in(
        &mut self,
        center: Option<&Name>,
    ) -> (&mut Interests, &mut Vec<interests::Need>) {
        let interests = match center {
            None => &mut self.side.interests,
            Some(center) => self.side.centers.interests(center, &self.context.options),
        };
        (interests, &mut self.side.interest_actions)
    }

    fn on_register(
        &mut self,
        origin: Asked,
        mut data_info_id: DataInfoId,
        mut publisher: Arc<Publisher>,
    ) {
        // The socket's core may not have learned of the current incarnation yet.
        Publisher::live_anew(&mut publisher, self.context.identity.incarnation);
        debug_assert!(
            self.context
                .is_local(self.context.identity.home(&data_info_id))
        );
        let pending = Waiting::new(
            origin,
            publisher.register_id.clone(),
            publisher.order.version,
        );
        let (stats, actions) = (&mut self.context.stats, &mut self.side.registration_actions);
        let registrations = &mut self.side.registrations;
        match registrations.register(pending, &mut data_info_id, &publisher, stats, actions) {
            Some(token) => self.send_to_owner(ToData::Put {
                data_info_id,
                publisher,
                token,
            }),
            None => self.perform_registration_actions(),
        }
    }

    fn on_unregister(
        &mut self,
        origin: Asked,
        data_info_id: DataInfoId,
        register_id: RegisterId,
        order: Order,
    ) {
        debug_assert!(
            self.context
                .is_local(self.context.identity.home(&data_info_id))
        );
        let pending = Waiting::new(origin, register_id.clone(), order.version);
        let holder = self.context.holder(origin.connect_id);
        let registrations = &mut self.side.registrations;
        let actions = &mut self.side.registration_actions;
        registrations.unregister(pending, data_info_id, register_id, holder, order, actions);
        self.perform_registration_actions();
    }

    fn on_drop_publishers(&mut self, connect_id: ConnectId, clients: &Clients) {
        let actions = &mut self.side.registration_actions;
        let publishers = self
            .side
            .registrations
            .take_off(connect_id, clients, actions);
        self.perform_registration_actions();
        self.send_to_socket(
            connect_id.core,
            ToSocket::TakenOff {
                connect_id,
                publishers,
            },
        );
    }

    fn on_watch(&mut self, core: CoreId, data_info_id: DataInfoId, slice: Slice) {
        self.side.credit_owed[core.index()] += 1;
        let (now, center) = (self.now.monotonic, slice.center().cloned());
        let (interests, actions) = self.interests_in(center.as_ref());
        interests.watch(now, core, data_info_id, slice, actions);
        self.perform_interest_actions(center.as_ref());
    }

    /// Makes the owner raise the version of a service above every empty list pushed so far.
    fn raise_above_empty_lists(&mut self, data_info_id: DataInfoId) {
        let empty_version = self.side.empty_version;
        if self.side.interests.version(&data_info_id) <= Some(empty_version) {
            let have = empty_version.successor();
            self.send_to_owner(ToData::Interest { data_info_id, have });
        }
    }

    /// Sends what follows the resync in the streams of these slots: the unconfirmed changes, then
    /// the interests.
    fn resume_streams(&mut self, slots: &BTreeSet<Slot>) {
        if slots.is_empty() {
            return;
        }
        let count = self.context.identity.slot_count();
        let is_selected = |id: &DataInfoId| slots.contains(&count.slot_of(id.ring_hash()));
        self.side
            .registrations
            .tell_anew(is_selected, &mut self.side.registration_actions);
        self.perform_registration_actions();
        // Interests go last: an owner that is already serving would answer without those changes.
        let now = self.now.monotonic;
        let (interests, actions) = self.interests_in(None);
        for &slot in slots {
            interests.ask_anew(now, count.hashes(slot), actions);
        }
        self.perform_interest_actions(None);
    }

    fn perform_registration_actions(&mut self) {
        let mut actions = std::mem::take(&mut self.side.registration_actions);
        for action in actions.drain(..) {
            match action {
                registrations::Need::Tell(message) => self.send_to_owner(message),
                registrations::Need::Answer { waiting, outcome } => {
                    let Waiting {
                        asked,
                        register_id,
                        version,
                        ..
                    } = waiting;
                    let message = ToSocket::Registered {
                        asked,
                        register_id,
                        version,
                        outcome,
                    };
                    self.send_to_socket(asked.connect_id.core, message);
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
                interests::Need::Tell(message) => match center {
                    None => self.send_to_owner(message),
                    Some(center) => self.send_to_center(center, message),
                },
                interests::Need::Body {
                    core,
                    data_info_id,
                    slice,
                    version,
                    body,
                } => {
                    let message = ToSocket::Body {
                        data_info_id,
                        slice,
                        version,
                        body,
                    };
                    self.send_to_socket(core, message);
                }
            }
        }
        self.side.interest_actions = actions;
    }

    fn send_to_owner(&mut self, message: ToData) {
        match self.cluster() {
            Some(mut cluster) => cluster.send_to_owner(message),
            None => self.out.push(Effect::ToData { message }),
        }
    }

    fn send_to_center(&mut self, center: &Name, message: ToData) {
        let center = Name::clone(center);
        match message {
            ToData::Interest { data_info_id, .. } => {
                // No retry is needed: the link to the center resubscribes after every reconnect.
                let (interests, actions) = self.interests_in(Some(&center));
                interests.on_unchanged(data_info_id.clone(), actions);
                self.out.push(Effect::Follow {
                    center,
                    data_info_id,
                });
            }
            ToData::NoInterest { data_info_id } => {
                self.side.centers.give_back(&center, &data_info_id);
                self.out.push(Effect::Unfollow {
                    center,
                    data_info_id,
                });
            }
            publishes => unreachable!("an interest never says {publishes:?}"),
        }
    }

    fn send_to_socket(&mut self, core: CoreId, message: ToSocket) {
        if self.context.is_local(core) {
            self.connection_side
                .on_message(self.now, self.context, core, message, self.out);
        } else {
            self.context
                .send_to_core(core, Lane::ToSocket(message), self.out);
        }
    }
}

/// The registration that this event will change, if any.
fn prefetch_target(event: &Event) -> Option<Publish<'_>> {
    match event {
        Event::Asked {
            request: Request::Publisher { declared, .. },
            ..
        } => Some(Publish {
            data_info_id: &declared.data_info_id,
            register_id: &declared.register_id,
            from_core: None,
        }),
        Event::FromCore {
            message:
                Lane::ToHome(ToHome::Register {
                    data_info_id,
                    publisher,
                    ..
                }),
            ..
        } => Some(Publish {
            data_info_id,
            register_id: &publisher.register_id,
            from_core: Some(publisher),
        }),
        _ => None,
    }
}
