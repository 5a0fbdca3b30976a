//! The session role of one core: handles client requests and pushes provider lists to subscribers.
//!
//! A session has two sides, and [`Session`] routes events between them:
//!
//! - The *connection side* owns the connections whose sockets are on this core, with their
//!   subscribers and pushes.
//! - The *service side* owns the services whose *home* is this core: their registrations, and the
//!   views that subscribers are served from. It talks to the data shard that owns each service.
//!
//! The sides exchange the messages of [`core_message`]. A message crosses cores at most once in each
//! direction, and is a plain call when the socket and the home are on the same core.

mod connection_side;
mod context;
pub mod core_message;
mod event;
mod identity;
pub mod introduction;
mod operator;
mod options;
pub mod refusal;
pub mod request;
pub mod response;
mod service_side;
mod write_epoch;

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use rollcall_cluster::admission::WorkProgress;
use rollcall_cluster::history::Cause;
use rollcall_cluster::lagging_peer::LaggingPeer;
use rollcall_cluster::peer_message::RetainedPuts;
use rollcall_cluster::slots::SlotTable;
use rollcall_cluster::stats::Stats;
use rollcall_meta_core::MetaState;
use rollcall_protocol::machine::{Instant, Machine, Now, earliest};
use rollcall_protocol::model::clients::ClientSelector;
use rollcall_protocol::model::memory::SessionMemory;
use rollcall_protocol::model::names::{ConnectId, CoreId, DataInfoId, Incarnation, NodeId, Scope};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::support::tables::Seed;

use crate::data::Data;
use crate::query::topic::{Projection, TopicKey};
use crate::query::{self, CoreCounts, Query};
use connection_side::pushes::{PushAction, PushContent, PushSuffix};
use connection_side::queries::TransportInfo;
use connection_side::{ConnectionSide, HomeMessage, SubscriptionRequest};
use context::SessionContext;
use core_message::{Barrier, BarrierKind, BarrierResult, CoreMessage, RequestOrigin, ToHome};
use request::{ClientRequest, RegistrationInfo};
use service_side::{ServiceHandler, ServiceSide};

pub use connection_side::{connections, pushes, queries};
pub use core_message::ClosedBy;
pub use event::{CenterList, CenterListState, Effect, Event, ListFinding, SoughtList};
pub use identity::SessionIdentity;
pub use options::{EmptyStart, Pacing, SessionOptions};
pub use refusal::{RefusalReason, RefusedRegistration};
pub use write_epoch::WriteEpoch;

/// The session state machine of one core.
#[derive(Debug)]
pub struct Session {
    context: SessionContext,
    connection_side: ConnectionSide,
    service_side: ServiceSide,
}

impl Session {
    /// Creates an empty session with the default options.
    pub fn new(identity: SessionIdentity, seed: Seed) -> Self {
        Self::with_options(identity, seed, SessionOptions::default())
    }

    /// Creates an empty session.
    pub fn with_options(identity: SessionIdentity, seed: Seed, options: SessionOptions) -> Self {
        Self {
            connection_side: ConnectionSide::new(identity.cores, seed, &options),
            service_side: ServiceSide::new(identity.cores, seed, &options),
            context: SessionContext {
                identity,
                options,
                meta: MetaState::default(),
                is_isolated: false,
                is_cut_off: false,
                stats: Stats::default(),
            },
        }
    }

    /// Enters cluster mode with this slot table, and resyncs with the owner of every slot.
    pub fn join(&mut self, now: Now, seed: Seed, table: Arc<SlotTable>, out: &mut Vec<Effect>) {
        self.services(now, out).join(seed, table);
        self.send_hold_graces(out);
    }

    /// Takes a new incarnation after the cluster declared this session dead while it was running.
    ///
    /// The session keeps its clients and views. It resyncs everything once a slot table lists the
    /// new incarnation.
    pub fn set_incarnation(&mut self, incarnation: Incarnation) {
        self.context.identity.incarnation = incarnation.0;
        self.service_side.set_incarnation(incarnation.0);
    }

    /// Sets whether an obstacle postpones the ends of grace periods.
    pub(crate) fn set_obstacle(&mut self, now: Instant, is_ongoing: bool) {
        self.service_side.set_obstacle(now, is_ongoing);
    }

    pub(crate) fn on_stall(&mut self, length: Duration) {
        self.service_side.on_stall(length);
    }

    /// Sets the peers that have missed a heartbeat.
    pub(crate) fn set_silent_peers(&mut self, nodes: Vec<NodeId>) {
        self.service_side.set_silent_peers(nodes);
    }

    pub(crate) fn is_cluster_node(&self) -> bool {
        self.context.options.is_cluster_node
    }

    /// Whether this core serves a service in degraded mode.
    pub(crate) fn is_degraded(&self, service: &DataInfoId) -> bool {
        self.service_side.is_degraded(service)
    }

    /// Handles a change of a persistent instance in this core's shard. `deregistered` is the
    /// publisher that the shard has removed at its client's request.
    pub(crate) fn on_persistent_changed(
        &mut self,
        service: &DataInfoId,
        deregistered: Option<&Publisher>,
    ) {
        self.service_side.on_persistent_changed(service, deregistered);
    }

    pub(crate) fn check_invariants(&self) -> Result<(), String> {
        self.service_side.check_invariants()
    }

    /// The registrations in flight that this node's replicas will need. `None` on a standalone node.
    pub(crate) fn retained_puts(&self) -> Option<&RetainedPuts> {
        self.service_side.retained_puts()
    }

    /// Sets the nodes that this isolated node cannot reach, and with them the degraded slots.
    pub(crate) fn set_unreachable(&mut self, now: Now, nodes: &[NodeId], out: &mut Vec<Effect>) {
        self.context.is_isolated = !nodes.is_empty();
        self.services(now, out).set_unreachable(nodes);
        self.send_hold_graces(out);
    }

    /// Refreshes the degraded lists that are due. They build on the copies in this core's shard.
    pub(crate) fn serve_degraded(&mut self, now: Now, shard: &Data, out: &mut Vec<Effect>) {
        self.services(now, out).serve_degraded(shard);
    }

    /// Handles the timers of overrides. They depend on the lists in this core's shard.
    #[inline]
    pub(crate) fn serve_overrides(&mut self, now: Now, shard: &Data, out: &mut Vec<Effect>) {
        if self.service_side.has_override_timers() {
            self.services(now, out).serve_overrides(shard);
        }
    }

    /// Serves the lists of a stop of pushes. They include the copies in this core's shard.
    #[inline]
    pub(crate) fn serve_pinned(&mut self, now: Now, shard: &mut Data, out: &mut Vec<Effect>) {
        if self.service_side.has_pinned_work() {
            self.services(now, out).serve_pinned(shard);
        }
    }

    /// Serves the queries that missed the cache from the copies in this core's shard.
    #[inline]
    pub(crate) fn serve_copy_reads(&mut self, now: Now, shard: &Data, out: &mut Vec<Effect>) {
        if self.service_side.has_copy_reads() {
            self.services(now, out).serve_copy_reads(shard);
        }
    }

    /// Passes on the calls about leases that have arrived. Their tickets include the dates in this core's shard.
    #[inline]
    pub(crate) fn serve_lease_calls(&mut self, now: Now, shard: &Data, out: &mut Vec<Effect>) {
        if self.service_side.has_lease_arrivals() {
            self.services(now, out).serve_lease_calls(shard);
        }
    }

    /// Whether an owner has answered a heartbeat late since the last call.
    pub(crate) fn take_lease_lag(&mut self) -> bool {
        self.service_side.take_lease_lag()
    }

    /// Sets whether this node is isolated while other session nodes may be up.
    pub(crate) fn set_cut_off(&mut self, is_cut_off: bool) {
        self.context.is_cut_off = is_cut_off;
    }

    /// The core of this node that holds the state of a service.
    pub fn home(&self, data_info_id: &DataInfoId) -> CoreId {
        self.context.identity.home(data_info_id)
    }

    /// Prefetches the memory that these events will touch. Changes nothing.
    ///
    /// A publish usually replaces a registration that is not in the CPU cache. Loading a batch
    /// overlaps the cache misses, which would otherwise stall the core one after another.
    pub fn prefetch(&self, events: &[Event]) {
        self.service_side.prefetch(events);
    }

    /// When a connection was accepted, on the clock that orders registrations.
    pub fn accept_stamp(&self, connect_id: ConnectId) -> Option<u64> {
        Some(self.connection_side.connection(connect_id)?.stamp)
    }

    /// The client's address.
    pub fn peer(&self, connect_id: ConnectId) -> Option<SocketAddr> {
        Some(self.connection_side.connection(connect_id)?.peer)
    }

    /// Whether the connection has publishers, according to the replies of the home cores.
    pub fn has_publishers(&self, connect_id: ConnectId) -> bool {
        let connection = self.connection_side.connection(connect_id);
        connection.is_some_and(connections::ClientConnection::has_publishers)
    }

    /// Whether a request about this service can be handled. If not, the connection is parked, and
    /// the caller must hold the request back until [`Effect::Resume`].
    pub fn admit(&mut self, connect_id: ConnectId, data_info_id: &DataInfoId) -> bool {
        if self.has_credit(data_info_id, 0) {
            return true;
        }
        self.connection_side.park(connect_id, self.home(data_info_id));
        self.context.stats.mesh_waits += 1;
        false
    }

    /// Whether the home core of this service accepts another request after `ahead` others.
    pub fn has_credit(&self, data_info_id: &DataInfoId, ahead: usize) -> bool {
        self.connection_side.has_credit(&self.context.identity, data_info_id, ahead)
    }

    /// How many registrations and removals of this core's clients have begun, and have been answered.
    #[inline]
    pub fn registration_progress(&self) -> WorkProgress {
        self.connection_side.progress
    }

    /// The peer that alone delays confirmations. The services whose home is this core stand for all.
    pub fn lagging_peer(&self) -> Option<LaggingPeer<'_>> {
        self.service_side.lagging_peer(self.context.identity.me.node)
    }

    /// Appends the per-connection bytes of a push to `out`, and returns what must follow them.
    ///
    /// Returns `None` if the push was cancelled, or if its list exceeds the frame limit. In that
    /// case its subscribers wait for the next version.
    pub fn write_push(
        &mut self,
        connect_id: ConnectId,
        request_id: u32,
        out: &mut Vec<u8>,
    ) -> Option<PushSuffix> {
        self.connection_side.write_push(connect_id, request_id, &mut self.context.stats, out)
    }

    /// The content of a push, for protocols other than Bolt. `None` if the push was cancelled.
    pub fn push_content(&mut self, connect_id: ConnectId, request_id: u32) -> Option<PushContent> {
        self.connection_side.push_content(connect_id, request_id)
    }

    /// The service and version of an unacknowledged push.
    pub fn pushed_version(
        &mut self,
        connect_id: ConnectId,
        request_id: u32,
    ) -> Option<(&DataInfoId, DatumVersion)> {
        self.connection_side.pushed_version(connect_id, request_id)
    }

    /// Reports that the connection's send buffer is full. The push stays due until
    /// [`Event::Writable`].
    pub fn on_blocked(&mut self, connect_id: ConnectId, request_id: u32) {
        self.connection_side.on_blocked(connect_id, request_id);
    }

    /// Answers an admin query. Returns `None` if the query is not for the session role.
    pub fn query(
        &self,
        query: &Query,
        transport_info: impl Fn(ConnectId) -> TransportInfo,
    ) -> Option<query::QueryResult> {
        let (connections, services) = (self.connection_side.queries(), self.service_side.queries());
        if let Query::Counts = query {
            let publishers = services.publisher_count();
            return Some(query::QueryResult::Counts(CoreCounts {
                publishers,
                ..connections.counts()
            }));
        }
        connections.answer(query, transport_info).or_else(|| services.answer(query))
    }

    pub(crate) fn service_queries(&self) -> service_side::queries::ServiceQueries<'_> {
        self.service_side.queries()
    }

    /// Refreshes the gauges, and returns them with the counters.
    pub fn refresh_stats(&mut self) -> &Stats {
        let is_first_core = self.context.is_local(CoreId(0));
        let SessionContext { identity, options, stats, .. } = &mut self.context;
        self.connection_side.set_gauges(stats);
        self.service_side.add_gauges(identity.me.node, stats);
        if is_first_core {
            // All cores share one limit, and the gauges of a node are summed over its cores.
            stats.published_bytes_max = options.memory.limit() as u64;
            stats.published_bytes += options.memory.charged_bytes() as u64;
        }
        stats
    }

    /// What this core holds of the services whose home it is.
    pub(crate) fn memory(&self) -> SessionMemory {
        self.service_side.memory()
    }

    /// Borrows the service side for one event.
    fn services<'a>(&'a mut self, now: Now, out: &'a mut Vec<Effect>) -> ServiceHandler<'a> {
        self.service_side.handler(now, &mut self.context, &mut self.connection_side, out)
    }

    fn on_request(
        &mut self,
        now: Now,
        origin: RequestOrigin,
        request: ClientRequest,
        out: &mut Vec<Effect>,
    ) {
        let (side, context) = (&mut self.connection_side, &mut self.context);
        let Some(connection) = side.begin_request(origin) else {
            return;
        };
        let subscription = |info, projection, scope, registers| {
            SubscriptionRequest::new(connection, info, projection, scope, registers)
        };
        let subscription = match request {
            ClientRequest::Publisher { info, boxes } => {
                return match side.on_publisher(now, context, connection, origin, info, boxes) {
                    Ok(message) => self.forward(now, message, out),
                    Err(response) => out.push(Effect::respond(origin, response)),
                };
            }
            ClientRequest::Batch(info, batch) => {
                return match side.on_batch(now, context, connection, origin, info, *batch) {
                    Ok(message) => self.forward(now, message, out),
                    Err(response) => out.push(Effect::respond(origin, response)),
                };
            }
            ClientRequest::Deregister(info) => return self.on_deregister(now, origin, info, out),
            ClientRequest::Withdraw(info, cause) => {
                let message = side.on_withdraw(context, origin, info, cause);
                return self.forward(now, message, out);
            }
            ClientRequest::Subscriber { info, scope, compression, registers } => {
                let projection = Projection::for_subscriber(scope, &info.zone, compression);
                subscription(info, projection, scope, registers)
            }
            ClientRequest::Instances { info, filter, registers } => {
                subscription(info, Projection::Instances(filter), Scope::Global, registers)
            }
            ClientRequest::Json { info, registers } => {
                subscription(info, Projection::Json, Scope::DataCenter, registers)
            }
            ClientRequest::Configurator { info, registers } => {
                subscription(info, Projection::Config, Scope::DataCenter, registers)
            }
            ClientRequest::SyncConfig => {
                context.stats.requests_sync_config += 1;
                let response = side.on_sync_config(context, connection);
                return out.push(Effect::respond(origin, response));
            }
            ClientRequest::Introduce => {
                context.stats.requests_sync_config += 1;
                return out.push(Effect::respond(origin, side.introduce(context, connection)));
            }
            ClientRequest::CancelAddresses(addresses) => {
                return self.on_cancel(now, origin, &addresses, out);
            }
            ClientRequest::Refused(refused) => {
                let response = response::ClientResponse::refused(refused, &mut context.stats);
                return out.push(Effect::respond(origin, response));
            }
        };
        self.on_subscription(now, origin, subscription, out);
    }

    /// Withdraws a claim at its provider's request, which also ends its overrides.
    fn on_deregister(
        &mut self,
        now: Now,
        origin: RequestOrigin,
        info: RegistrationInfo,
        out: &mut Vec<Effect>,
    ) {
        let notice = ToHome::Deregistering {
            connect_id: origin.connect_id,
            data_info_id: info.data_info_id.clone(),
            register_id: info.register_id.clone(),
        };
        let (side, context) = (&mut self.connection_side, &mut self.context);
        let withdrawal = side.on_withdraw(context, origin, info, Cause::Deregistered);
        self.send_to_home(now, withdrawal.home, notice, out);
        self.forward(now, withdrawal, out);
    }

    /// Subscribers and configurators belong to this core, so the response is sent at once. The
    /// first push follows when the body arrives.
    fn on_subscription(
        &mut self,
        now: Now,
        origin: RequestOrigin,
        mut request: SubscriptionRequest,
        out: &mut Vec<Effect>,
    ) {
        if let Some(message) = self.connection_side.apply_client_state(&self.context, &mut request)
        {
            self.forward(now, message, out);
        }
        let arrived = request
            .versioned_service()
            .filter(|_| self.service_side.expects_arrivals(now.monotonic))
            .cloned();
        request.awaits_renewal = arrived.is_some();
        let response = self.connection_side.on_subscription(now, &mut self.context.stats, request);
        out.push(Effect::respond(origin, response));
        self.perform_push_actions(now, out);
        if let Some(data_info_id) = arrived {
            let home = self.home(&data_info_id);
            let message = ToHome::SubscriberArrived { data_info_id, registered_ms: now.wall_ms };
            self.send_to_home(now, home, message, out);
        }
    }

    #[inline(never)]
    fn on_barrier(&mut self, now: Now, mut barrier: Barrier, out: &mut Vec<Effect>) {
        let home = self.home(&barrier.service);
        let (side, context) = (&self.connection_side, &self.context);
        match &mut barrier.kind {
            BarrierKind::Lookup(lookup) => {
                lookup.is_pinned = side.withholds_lists(context, lookup.peer, &lookup.app);
                // These clients need an empty list or a new version, which a subscription gives them.
                let needs_subscription = !lookup.is_pinned
                    && (side.is_or_was_blocked(context, lookup.peer, &lookup.app)
                        || self.service_side.expects_arrivals(now.monotonic));
                // A subscription can also wait for room in the outbox.
                if needs_subscription || side.is_outbox_full(home) {
                    let result = BarrierResult::LookedUp(None);
                    return out.push(Effect::BarrierPassed(barrier.number, result));
                }
            }
            BarrierKind::Read(_) if side.is_push_stopped() => {
                out.push(Effect::BarrierPassed(barrier.number, BarrierResult::PushesStopped));
            }
            BarrierKind::Read(_) | BarrierKind::Write | BarrierKind::Lease(_) => {}
        }
        self.send_to_home(now, home, ToHome::Barrier(barrier), out);
    }

    fn on_closed(
        &mut self,
        now: Now,
        connect_id: ConnectId,
        closed_by: ClosedBy,
        out: &mut Vec<Effect>,
    ) {
        let Some(connection) = self.connection_side.close(connect_id, &mut self.context.stats)
        else {
            return;
        };
        self.perform_push_actions(now, out);
        // Clients of a draining node reconnect to another node, so their publishers stay. A
        // deregistration without a version can end those only if their home knows of the close.
        let closed_by = match self.connection_side.is_draining() {
            false => closed_by,
            true if connect_id.is_virtual() => ClosedBy::Redirect,
            true => return,
        };
        for home in connection.homes() {
            self.send_to_home(now, home, ToHome::Closed { connect_id, closed_by }, out);
        }
    }

    fn on_core_message(
        &mut self,
        now: Now,
        from: CoreId,
        message: CoreMessage,
        out: &mut Vec<Effect>,
    ) {
        match message {
            CoreMessage::ToHome(message) => self.services(now, out).on_message(from, message),
            CoreMessage::ToSocket(message) => {
                self.connection_side.on_message(now, &mut self.context, from, message, out);
            }
            CoreMessage::DropClients(addresses) => {
                self.drop_clients(
                    now,
                    &ClientSelector::by_connections(addresses.iter().copied()),
                    out,
                );
            }
        }
    }

    /// Turns the actions that the connection side queued into effects and messages to home cores.
    fn perform_push_actions(&mut self, now: Now, out: &mut Vec<Effect>) {
        let mut actions = std::mem::take(&mut self.connection_side.actions);
        for action in actions.drain(..) {
            match action {
                PushAction::Push { connect_id, request_id } => {
                    out.push(Effect::Push { connect_id, request_id })
                }
                PushAction::Watch(key) | PushAction::RequestBody(key)
                    if key.projection.is_local() =>
                {
                    self.build_local_body(now, key, out);
                }
                PushAction::Unwatch(key) if key.projection.is_local() => {}
                PushAction::Watch(key) => {
                    let message = self.connection_side.watch(&self.context, key);
                    self.forward(now, message, out);
                }
                PushAction::Unwatch(TopicKey { data_info_id, projection }) => {
                    let home = self.home(&data_info_id);
                    self.send_to_home(now, home, ToHome::Unwatch { data_info_id, projection }, out);
                }
                PushAction::RequestBody(TopicKey { data_info_id, projection }) => {
                    let home = self.home(&data_info_id);
                    self.send_to_home(
                        now,
                        home,
                        ToHome::RequestBody { data_info_id, projection },
                        out,
                    );
                }
            }
        }
        self.connection_side.actions = actions;
    }

    fn forward(&mut self, now: Now, addressed: HomeMessage, out: &mut Vec<Effect>) {
        self.send_to_home(now, addressed.home, addressed.message, out);
    }

    fn send_to_home(&mut self, now: Now, home: CoreId, message: ToHome, out: &mut Vec<Effect>) {
        if self.context.is_local(home) {
            self.services(now, out).on_message(home, message);
        } else {
            self.context.send_to_core(home, CoreMessage::ToHome(message), out);
        }
    }
}

impl Machine for Session {
    type Event = Event;
    type Effect = Effect;

    fn handle(&mut self, now: Now, event: Event, out: &mut Vec<Effect>) {
        let (side, stats) = (&mut self.connection_side, &mut self.context.stats);
        match event {
            Event::Opened { connect_id, stamp, peer, local } => {
                stats.connections_opened += 1;
                side.open(now, connect_id, stamp, peer, local);
            }
            Event::Request { connect_id, reply_to, request } => {
                let origin = RequestOrigin { connect_id, reply_to, credit: 1 };
                self.on_request(now, origin, request, out);
            }
            Event::Acknowledged { connect_id, request_id, is_delivered } => {
                side.on_acknowledged(now, connect_id, request_id, is_delivered, stats)
            }
            Event::Sent { connect_id, request_id } => {
                side.on_sent(now, connect_id, request_id, stats)
            }
            Event::Barrier(barrier) => self.on_barrier(now, barrier, out),
            Event::Writable(connect_id) => side.on_writable(connect_id),
            Event::Closed { connect_id, closed_by } => {
                self.on_closed(now, connect_id, closed_by, out)
            }
            Event::FromCore { core, message } => self.on_core_message(now, core, message, out),
            Event::FromData(message) => self.services(now, out).on_owner_message(message),
            Event::FromNode { node, message } => {
                self.services(now, out).on_peer_message(node, *message)
            }
            Event::Table(table) => self.services(now, out).on_table(table),
            Event::Linked(node) => self.services(now, out).on_reconnected(node),
            Event::LinkedFrom(sender) => self.services(now, out).on_linked_from(sender),
            Event::FromCenter(list) => self.services(now, out).on_center_list(list),
            Event::Sought(list) => self.services(now, out).on_sought_list(*list),
            Event::Congested { core, is_full } => self.service_side.on_congestion(core, is_full),
            Event::OutboxFull { core, is_full } => side.set_outbox_full(core, is_full),
            Event::Meta(command) => self.on_meta_command(now, command, out),
            Event::MetaState(state) => self.on_meta_state(now, *state, out),
            Event::KeysChanged(revocation) => self.on_keys_changed(now, revocation, out),
            Event::AdminCommand(command) => self.on_admin_command(now, command, out),
            Event::Draining => {
                side.drain();
                self.service_side.drain();
            }
        }
    }

    fn next_timeout(&self) -> Option<Instant> {
        let sides = [self.connection_side.next_timeout(), self.service_side.next_timeout()];
        earliest(sides)
    }

    fn handle_timeout(&mut self, now: Now, out: &mut Vec<Effect>) {
        self.services(now, out).handle_timeout();
        self.connection_side.handle_timeout(now, &mut self.context.stats);
        self.perform_push_actions(now, out);
        self.service_side.return_credit(self.context.identity.me.core, out);
        self.connection_side.resume_parked(out);
    }
}

#[cfg(test)]
mod tests;
