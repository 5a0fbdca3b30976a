//! The connection side of a session: the connections of this core, their subscribers and pushes.
//!
//! This side never calls the service side. It returns the messages for home cores to the router,
//! and receives their replies in [`ConnectionSide::on_message`].
//!
//! When a disabled consumer is enabled again, its first real list can have a lower version than its empty ones. The
//! same list then follows with a higher version.

pub mod connections;
mod credits;
mod in_flight;
mod index;
mod intrusive_list;
mod paged_slab;
mod publishing;
pub mod pushes;
pub mod queries;
mod revoked;
mod subscriptions;

use std::net::SocketAddr;
use std::sync::Arc;

use rollcall_cluster::admission::WorkProgress;
use rollcall_cluster::stats::Stats;
use rollcall_meta_core::RegistrationSide;
use rollcall_meta_core::address_lists::AddressList;
use rollcall_meta_core::centers::Center;
use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::model::boxes::Boxes;
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::memory;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Name, RegisterId};
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::budget::ConsumerShare;
use rollcall_protocol::support::tables::Seed;

use super::context::SessionContext;
use super::core_message::{CountChange, RequestOrigin, ServiceRefusal, ToHome, ToSocket};
use super::event::Effect;
use super::identity::SessionIdentity;
use super::introduction::{Introduction, ServerStatus};
use super::options::SessionOptions;
use super::refusal::{RefusalReason, RefusedRegistration};
use super::request::RegistrationInfo;
use super::response::{ClientResponse, RegistrationKind};
use crate::access::Revocation;
use crate::limits;
use crate::query::topic::{Projection, TopicKey};
use connections::{ClientConnection, ConnectionTable};
use credits::Credits;
use index::ConnectionIndex;
use pushes::{PushAction, PushContent, PushScheduler, PushSuffix};
use queries::ConnectionQueries;
use revoked::{LostRegistration, RevokedRegistrations};
use subscriptions::SubscriptionHandler;
pub(super) use subscriptions::SubscriptionRequest;

/// A message and the home core that the router must deliver it to.
pub(super) struct HomeMessage {
    pub(super) home: CoreId,
    pub(super) message: ToHome,
}

/// The state of the connections whose sockets are on this core.
#[derive(Debug)]
pub(super) struct ConnectionSide {
    connections: ConnectionTable,
    pushes: PushScheduler,
    credits: Credits,
    /// The clients' registrations and removals that went to a home core, and their results.
    pub(super) progress: WorkProgress,
    /// The other data centers that subscribers see, in the order in which they are reported.
    centers: Vec<Name>,
    /// Clients that were blocked and may subscribe again. They may still hold an empty list.
    unblocked: ClientSelector,
    /// The version of the empty lists. It stays the same, so that a long poll waits.
    pub(super) empty_version: Option<DatumVersion>,
    revoked: RevokedRegistrations,
    is_draining: bool,
    /// Queued by `pushes`, and drained by the router before the event ends.
    pub(super) actions: Vec<PushAction>,
}

impl ConnectionSide {
    pub(super) fn new(cores: u16, seed: Seed, options: &SessionOptions) -> Self {
        Self {
            connections: ConnectionTable::default(),
            pushes: PushScheduler::new(
                seed,
                Name::clone(&options.data_center),
                ConsumerShare::for_subscriptions(&options.memory),
            ),
            credits: Credits::new(cores),
            progress: WorkProgress::default(),
            centers: Vec::new(),
            unblocked: ClientSelector::default(),
            empty_version: None,
            revoked: RevokedRegistrations::default(),
            is_draining: false,
            actions: Vec::new(),
        }
    }

    pub(super) fn subscriptions(&mut self) -> SubscriptionHandler<'_> {
        SubscriptionHandler {
            connections: &mut self.connections,
            pushes: &mut self.pushes,
            centers: &self.centers,
            actions: &mut self.actions,
        }
    }

    pub(super) fn queries(&self) -> ConnectionQueries<'_> {
        ConnectionQueries { connections: &self.connections, pushes: &self.pushes }
    }

    pub(super) fn connection(&self, connect_id: ConnectId) -> Option<&ClientConnection> {
        Some(self.connections.get(self.connections.find(connect_id)?))
    }

    pub(super) fn connections_of(
        &self,
        clients: &ClientSelector,
    ) -> impl Iterator<Item = &ClientConnection> {
        self.connections.of_clients(clients)
    }

    pub(super) fn open(
        &mut self,
        now: Now,
        connect_id: ConnectId,
        stamp: u64,
        peer: SocketAddr,
        local: SocketAddr,
    ) {
        self.connections.open(now.wall_ms, connect_id, stamp, peer, local);
    }

    /// Removes a connection with its subscribers and pushes.
    pub(super) fn close(
        &mut self,
        connect_id: ConnectId,
        stats: &mut Stats,
    ) -> Option<ClientConnection> {
        let index = self.connections.find(connect_id)?;
        let connection = self.connections.close(connect_id)?;
        self.revoked.on_closed(connect_id);
        self.pushes.remove_connection(
            index,
            &connection.groups,
            &connection.unacknowledged,
            stats,
            &mut self.actions,
        );
        Some(connection)
    }

    /// Finds the connection of a request, and records its framing for later pushes.
    pub(super) fn begin_request(&mut self, origin: RequestOrigin) -> Option<ConnectionIndex> {
        let index = self.connections.find(origin.connect_id)?;
        self.connections.get_mut(index).framing = Some(origin.reply_to);
        Some(index)
    }

    /// Handles a client's registration, or without `boxes` its unregistration.
    #[inline]
    pub(super) fn on_publisher(
        &mut self,
        now: Now,
        context: &mut SessionContext,
        index: ConnectionIndex,
        origin: RequestOrigin,
        info: RegistrationInfo,
        boxes: Option<Boxes>,
    ) -> Result<HomeMessage, ClientResponse> {
        let Some(boxes) = boxes else {
            return Ok(self.on_unpublish(context, index, origin, info));
        };
        context.stats.requests_publish += origin.counted_requests();
        let result = self.on_publish(now, context, index, origin, info, boxes);
        self.progress.started += u64::from(result.is_ok());
        result
    }

    /// Redirects the subscription of a blocked client to the empty list.
    ///
    /// An unblocked client accepts only a version above that of its empty list. For such a client,
    /// returns the message that makes the home core raise the version of the service.
    pub(super) fn apply_client_state(
        &self,
        context: &SessionContext,
        request: &mut SubscriptionRequest,
    ) -> Option<HomeMessage> {
        if !request.registers {
            return None;
        }
        let peer = self.connections.get(request.group.connection).peer;
        let (key, app) = (&mut request.group.topic, &request.info.app);
        if key.projection != Projection::Config
            && !context.is_allowed(RegistrationSide::Subscriber, peer.ip(), app)
        {
            key.projection = Projection::Empty;
        }
        if self.unblocked.is_empty()
            || !self.unblocked.matches(peer, app)
            || key.projection.is_local()
        {
            return None;
        }
        let data_info_id = key.data_info_id.clone();
        Some(HomeMessage {
            home: context.identity.home(&data_info_id),
            message: ToHome::ClientUnblocked { data_info_id },
        })
    }

    /// Whether [`Self::apply_client_state`] would affect a subscription of this client.
    pub(super) fn is_or_was_blocked(
        &self,
        context: &SessionContext,
        peer: SocketAddr,
        app: &Name,
    ) -> bool {
        !context.is_allowed(RegistrationSide::Subscriber, peer.ip(), app)
            || self.unblocked.matches(peer, app)
    }

    /// Whether the stop-push switch applies to a client. A blocked client still gets its empty lists.
    pub(super) fn withholds_lists(
        &self,
        context: &SessionContext,
        peer: SocketAddr,
        app: &Name,
    ) -> bool {
        self.pushes.is_stopped_for(peer.ip())
            && context.is_allowed(RegistrationSide::Subscriber, peer.ip(), app)
    }

    /// Adds or removes a subscriber or configurator, and returns the response.
    pub(super) fn on_subscription(
        &mut self,
        now: Now,
        stats: &mut Stats,
        request: SubscriptionRequest,
    ) -> ClientResponse {
        let SubscriptionRequest { group, info, registers, awaits_renewal } = request;
        let arrived = awaits_renewal.then(|| group.clone());
        let kind = if group.topic.projection == Projection::Config {
            RegistrationKind::Configurator
        } else {
            RegistrationKind::Subscriber
        };
        let is_bolt = !self.connections.get(group.connection).connect_id.is_virtual();
        *match (kind, registers) {
            (RegistrationKind::Configurator, true) => &mut stats.requests_configure,
            (RegistrationKind::Configurator, false) => &mut stats.requests_unconfigure,
            (_, true) => &mut stats.requests_subscribe,
            (_, false) => &mut stats.requests_unsubscribe,
        } += u64::from(is_bolt);
        let (register_id, version) = (info.register_id.clone(), info.version);
        let index = group.connection;
        if !registers {
            self.subscriptions().unsubscribe(group, &register_id);
        } else if let Err(refusal) = self.subscriptions().subscribe(now, group, info) {
            let connect_id = self.connections.get(index).connect_id;
            return ClientResponse::refused(
                self.describe(connect_id, kind, version, refusal),
                stats,
            );
        }
        if let Some(group) = arrived {
            self.pushes.await_renewal(&self.connections, &group, &register_id);
        }
        ClientResponse::registered(kind, register_id, version, stats)
    }

    /// Lists the data centers whose lists the client may use, the local one first. A blocked client
    /// gets only the local one.
    pub(super) fn on_sync_config(
        &self,
        context: &SessionContext,
        index: ConnectionIndex,
    ) -> ClientResponse {
        let client = self.connections.get(index);
        let app = client.app().map_or("", |app| app);
        let others = self
            .centers
            .iter()
            .filter(|_| context.is_allowed(RegistrationSide::Subscriber, client.peer.ip(), app));
        let local = std::iter::once(&context.options.data_center);
        ClientResponse::SyncConfig { segments: local.chain(others).map(Name::clone).collect() }
    }

    /// Answers the follower of another data center.
    #[cold]
    pub(super) fn introduce(
        &self,
        context: &SessionContext,
        index: ConnectionIndex,
    ) -> ClientResponse {
        let client = self.connections.get(index);
        let (ip, app) = (client.peer.ip(), client.app().map_or("", |app| app));
        let status = ServerStatus {
            cluster: context.options.cluster.get(),
            hides_nacos: context.options.visibility.is_isolated,
            is_degraded: context.is_isolated,
            is_push_stopped: self.pushes.is_stopped_for(ip),
            is_blocked: !context.is_allowed(RegistrationSide::Subscriber, ip, app),
            has_revoked: self.revoked.has_lost(client.connect_id),
        };
        let data_center = Some(Name::clone(&context.options.data_center));
        ClientResponse::Introduction(Box::new(Introduction { data_center, status: Some(status) }))
    }

    /// Builds the request for the bodies of a topic that has its first subscriber.
    pub(super) fn watch(&mut self, context: &SessionContext, key: TopicKey) -> HomeMessage {
        let TopicKey { data_info_id, projection } = key;
        let home = context.identity.home(&data_info_id);
        self.charge(context, home, 1, ToHome::Watch { data_info_id, projection })
    }

    /// Handles a message from the service side of the core `home`, which may be this core.
    pub(super) fn on_message(
        &mut self,
        now: Now,
        context: &mut SessionContext,
        home: CoreId,
        message: ToSocket,
        out: &mut Vec<Effect>,
    ) {
        match message {
            ToSocket::Registered { origin, register_id, version, outcome } => {
                self.end_request(context, home, origin);
                let response = match outcome {
                    Ok(change) => {
                        self.count_publisher(origin.connect_id, change);
                        ClientResponse::registered(
                            RegistrationKind::Publisher,
                            register_id,
                            version,
                            &mut context.stats,
                        )
                    }
                    Err(refusal) => {
                        self.count_publisher(origin.connect_id, refusal.count_change);
                        self.raise_stamp(origin.connect_id, &refusal.refusal);
                        let refused = self.describe(
                            origin.connect_id,
                            RegistrationKind::Publisher,
                            version,
                            *refusal,
                        );
                        ClientResponse::refused(refused, &mut context.stats)
                    }
                };
                out.push(Effect::respond(origin, response));
            }
            ToSocket::Answered { origin, outcome } => {
                self.end_request(context, home, origin);
                let response = self.on_answered(context, origin.connect_id, outcome);
                out.push(Effect::respond(origin, response));
            }
            ToSocket::PublishersCounted { connect_id, change } => {
                if let Some(index) = self.connections.find(connect_id) {
                    let count = &mut self.connections.get_mut(index).publishers;
                    *count = count.saturating_add_signed(change);
                }
            }
            ToSocket::Body { data_info_id, projection, versions, body } => {
                let key = TopicKey { data_info_id, projection };
                self.pushes.on_paced_body(now.monotonic, &key, versions, body);
            }
            ToSocket::PublishersDropped { connect_id, publishers } => {
                self.on_publishers_dropped(connect_id, publishers)
            }
            ToSocket::PublishersRevoked { connect_id, publishers } => {
                self.on_publishers_revoked(connect_id, publishers, out)
            }
            ToSocket::BarrierPassed { number, result } => {
                out.push(Effect::BarrierPassed(number, result))
            }
            ToSocket::Credit(credit) => self.credits.refund(home, credit),
        }
    }

    #[inline]
    fn end_request(&mut self, context: &SessionContext, home: CoreId, origin: RequestOrigin) {
        if !context.is_local(home) {
            self.credits.refund(home, origin.credit.into());
        }
        self.progress.finished = self.progress.started.min(self.progress.finished + 1);
    }

    fn on_publishers_dropped(&mut self, connect_id: ConnectId, publishers: usize) {
        if let Some(index) = self.connections.find(connect_id) {
            let count = &mut self.connections.get_mut(index).publishers;
            *count = count.saturating_sub(publishers);
        }
    }

    fn on_publishers_revoked(
        &mut self,
        connect_id: ConnectId,
        publishers: Vec<(RegisterId, DataInfoId)>,
        out: &mut Vec<Effect>,
    ) {
        self.on_publishers_dropped(connect_id, publishers.len());
        if let Some(index) = self.connections.find(connect_id) {
            let lost = publishers
                .into_iter()
                .map(|(id, service)| LostRegistration::Publisher(id, service));
            let connection = self.connections.get(index);
            self.revoked.record(connection, lost.collect(), out);
        }
    }

    /// Ends the subscriptions of Bolt connections that the keys no longer allow.
    pub(super) fn on_keys_changed(&mut self, revocation: &Arc<Revocation>, out: &mut Vec<Effect>) {
        self.revoked.on_keys_changed(revocation, out);
        for (index, lost) in self.subscriptions().revoke(revocation) {
            self.revoked.record(self.connections.get(index), lost, out);
        }
    }

    pub(super) fn write_push(
        &mut self,
        connect_id: ConnectId,
        request_id: u32,
        stats: &mut Stats,
        out: &mut Vec<u8>,
    ) -> Option<PushSuffix> {
        let index = self.connections.find(connect_id)?;
        let protocol = self.connections.get_mut(index).framing?.protocol;
        match self.pushes.write(index, protocol, request_id, out) {
            Ok(written) => written,
            Err(_) => {
                stats.pushes_too_long += 1;
                self.pushes.cancel(&mut self.connections, index, request_id);
                None
            }
        }
    }

    pub(super) fn push_content(
        &mut self,
        connect_id: ConnectId,
        request_id: u32,
    ) -> Option<PushContent> {
        let index = self.connections.find(connect_id)?;
        self.pushes.push_content(index, request_id)
    }

    pub(super) fn pushed_version(
        &mut self,
        connect_id: ConnectId,
        request_id: u32,
    ) -> Option<(&DataInfoId, DatumVersion)> {
        let index = self.connections.find(connect_id)?;
        self.pushes.pushed_version(index, request_id)
    }

    pub(super) fn on_sent(
        &mut self,
        now: Now,
        connect_id: ConnectId,
        request_id: u32,
        stats: &mut Stats,
    ) {
        let connections = &mut self.connections;
        if let Some(index) = connections.find(connect_id) {
            self.pushes.on_sent(now.monotonic, connections, index, request_id, stats);
        }
    }

    pub(super) fn on_acknowledged(
        &mut self,
        now: Now,
        connect_id: ConnectId,
        request_id: u32,
        is_delivered: bool,
        stats: &mut Stats,
    ) {
        let connections = &mut self.connections;
        if let Some(index) = connections.find(connect_id) {
            self.pushes.on_acknowledged(now, connections, index, request_id, is_delivered, stats);
        }
    }

    pub(super) fn on_blocked(&mut self, connect_id: ConnectId, request_id: u32) {
        if let Some(index) = self.connections.find(connect_id) {
            self.pushes.on_blocked(&mut self.connections, index, request_id);
        }
    }

    pub(super) fn on_writable(&mut self, connect_id: ConnectId) {
        if let Some(index) = self.connections.find(connect_id) {
            self.pushes.on_writable(&mut self.connections, index);
        }
    }

    pub(super) fn has_credit(
        &self,
        identity: &SessionIdentity,
        data_info_id: &DataInfoId,
        ahead: usize,
    ) -> bool {
        // Nearly always every core has enough credit, which saves finding the home core.
        if self.credits.exceed_everywhere(ahead) {
            return true;
        }
        let home = identity.home(data_info_id);
        home == identity.me.core || self.credits.exceed(home, ahead)
    }

    pub(super) fn set_outbox_full(&mut self, home: CoreId, is_full: bool) {
        self.credits.set_suspended(home, is_full);
    }

    pub(super) fn is_outbox_full(&self, home: CoreId) -> bool {
        self.credits.is_suspended(home)
    }

    pub(super) fn park(&mut self, connect_id: ConnectId, home: CoreId) {
        self.credits.park(&self.connections, connect_id, home);
    }

    pub(super) fn resume_parked(&mut self, out: &mut Vec<Effect>) {
        self.credits.resume_parked(&self.connections, out);
    }

    pub(super) fn is_push_stopped(&self) -> bool {
        self.pushes.is_stopped()
    }

    pub(super) fn set_push_stopped(&mut self, is_stopped: bool) {
        self.pushes.set_stopped(is_stopped);
    }

    /// Reads the clients that receive pushes while pushes are stopped from the operator settings.
    pub(super) fn reload_gray_open(&mut self, context: &SessionContext) {
        let ips = AddressList::GrayOpen.read(&context.meta);
        self.pushes.set_exempt(ips.into_iter().collect());
    }

    /// Reads the other data centers from the operator settings.
    pub(super) fn reload_centers(&mut self, context: &SessionContext) {
        let names = Center::in_use(&context.meta).into_iter().map(|it| it.name);
        // The lists of a center with the local name would replace the local lists.
        self.centers = names.filter(|name| *name != context.options.data_center).collect();
    }

    pub(super) fn remember_unblocked(&mut self, clients: ClientSelector) {
        if self.unblocked.count() + clients.count() > limits::CLIENTS_OFF_MAX {
            // The clients that were unblocked earlier have long since reconnected.
            self.unblocked = ClientSelector::default();
        }
        self.unblocked.add(clients);
    }

    pub(super) fn drain(&mut self) {
        self.is_draining = true;
    }

    pub(super) fn is_draining(&self) -> bool {
        self.is_draining
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        if self.credits.can_resume() {
            return Some(Instant::default());
        }
        self.pushes.next_timeout()
    }

    pub(super) fn handle_timeout(&mut self, now: Now, stats: &mut Stats) {
        self.pushes.handle_timeout(now, &mut self.connections, stats, &mut self.actions);
    }

    /// Sets this side's gauges. The service side then adds its share to those that both have.
    pub(super) fn set_gauges(&self, stats: &mut Stats) {
        let counts = self.queries().counts();
        stats.connections = counts.connections;
        stats.connections_bolt = counts.connections - self.connections.virtual_count() as u64;
        stats.subscribers = counts.subscribers;
        stats.configurators = counts.configurators;
        stats.pushes_in_flight = self.pushes.unacknowledged() as u64;
        stats.published_bytes = self.pushes.bytes() as u64;
        stats.queue_parked_requests = self.credits.parked_count() as u64;
        stats.queue_behind = self.pushes.pending_visits() as u64;
        stats.memory_subscribers =
            (counts.subscribers + counts.configurators) * memory::SUBSCRIBER_BYTES as u64;
        stats.memory_services = (self.pushes.topic_count() * memory::TOPIC_BYTES) as u64;
        stats.memory_connections = counts.connections * size_of::<ClientConnection>() as u64;
    }

    /// Addresses a message that holds credit until it is answered. `Session::admit` has checked that
    /// there is some.
    fn charge(
        &mut self,
        context: &SessionContext,
        home: CoreId,
        credit: u16,
        message: ToHome,
    ) -> HomeMessage {
        if !context.is_local(home) {
            self.credits.spend(home, credit);
        }
        HomeMessage { home, message }
    }

    /// Adds the details that the response and the log need to a rejection.
    fn describe(
        &self,
        connect_id: ConnectId,
        kind: RegistrationKind,
        version: i64,
        refusal: ServiceRefusal,
    ) -> Box<RefusedRegistration> {
        let app = self.connection(connect_id).and_then(ClientConnection::app);
        let service = refusal.data_info_id.to_string();
        RefusedRegistration::new(
            kind,
            version,
            refusal.refusal,
            &service,
            app.map_or("", |app| app),
        )
    }

    /// Once a connection has learned of a removal, its requests rank after that removal, whatever
    /// the clocks show.
    fn raise_stamp(&mut self, connect_id: ConnectId, refusal: &RefusalReason) {
        if let RefusalReason::Superseded { by } = refusal
            && let Some(index) = self.connections.find(connect_id)
        {
            let stamp = &mut self.connections.get_mut(index).stamp;
            *stamp = (*stamp).max(by.stamp.saturating_add(1));
        }
    }

    fn count_publisher(&mut self, connect_id: ConnectId, change: CountChange) {
        let Some(index) = self.connections.find(connect_id) else {
            return;
        };
        let publishers = &mut self.connections.get_mut(index).publishers;
        *publishers = match change {
            CountChange::Added => *publishers + 1,
            CountChange::Unchanged => *publishers,
            CountChange::Removed => publishers.saturating_sub(1),
        };
    }
}
