//! The state of the service side, which it lends to a [`ServiceHandler`] for each event.

use std::time::Duration;

use rollcall_cluster::lagging_peer::LaggingPeer;
use rollcall_cluster::peer_message::RetainedPuts;
use rollcall_cluster::stats::Stats;
use rollcall_meta_core::centers::Center;
use rollcall_meta_core::cluster_settings::absent_nodes_id;
use rollcall_meta_core::membership::failed_session_nodes;
use rollcall_meta_core::{overrides, time_scale};
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::model::memory::{self, SessionMemory};
use rollcall_protocol::model::names::{CoreId, DataInfoId, NodeId};
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;
use rollcall_protocol::nacos::ServiceSettings;
use rollcall_protocol::support::budget::RemovalAllowance;
use rollcall_protocol::support::tables::Seed;

use super::arrivals::Arrivals;
use super::batches::RecordedBatches;
use super::centers::RemoteCenters;
use super::cluster::SessionCluster;
use super::copy_reads::CopyReads;
use super::degraded::DegradedMode;
use super::interests::{InterestAction, Interests};
use super::leases::LeaseCalls;
use super::overrides::HomeOverrides;
use super::pinned::PinnedLists;
use super::queries::ServiceQueries;
use super::reads::Reads;
use super::refreshes::Refreshes;
use super::registrations::{RegistrationAction, SessionRegistrations};
use super::{ServiceHandler, prefetch};
use crate::session::connection_side::ConnectionSide;
use crate::session::context::SessionContext;
use crate::session::core_message::{CoreMessage, ToSocket};
use crate::session::event::{Effect, Event};
use crate::session::options::SessionOptions;

/// The state of the services whose home is this core.
#[derive(Debug)]
pub(in crate::session) struct ServiceSide {
    pub(super) registrations: SessionRegistrations,
    pub(super) recorded_batches: RecordedBatches,
    pub(super) interests: Interests,
    pub(super) centers: RemoteCenters,
    /// The data centers that services may fail over to, the preferred one first.
    pub(super) failover_centers: Vec<Center>,
    /// `None` on a standalone node.
    pub(super) cluster: Option<Box<SessionCluster>>,
    /// When this core got its first slot table, in Unix milliseconds. It is 0 until then.
    pub(super) joined_at_ms: u64,
    pub(super) degraded: DegradedMode,
    pub(super) arrivals: Arrivals,
    pub(super) overrides: HomeOverrides,
    pub(super) refreshes: Refreshes,
    pub(super) reads: Reads,
    pub(super) copy_reads: CopyReads,
    pub(super) leases: LeaseCalls,
    pub(super) pinned: PinnedLists,
    /// The credit of the watch requests handled and the responses delayed in this turn, by sending
    /// core.
    credit_owed: Vec<u32>,
    /// Whether any credit is owed, so that most turns do not visit every core.
    owes_credit: bool,
    /// The highest version of an empty list that any core has pushed to a blocked client.
    pub(super) empty_version: DatumVersion,
    /// Reused buffers, empty between events.
    pub(super) registration_actions: Vec<RegistrationAction>,
    pub(super) interest_actions: Vec<InterestAction>,
}

impl ServiceSide {
    pub(in crate::session) fn new(cores: u16, seed: Seed, options: &SessionOptions) -> Self {
        let mut leases = LeaseCalls::default();
        leases.outbox.allowance = RemovalAllowance::new(&options.memory);
        Self {
            registrations: SessionRegistrations::new(seed, options),
            recorded_batches: RecordedBatches::new(),
            interests: Interests::new(seed, options),
            centers: RemoteCenters::new(seed),
            failover_centers: Vec::new(),
            cluster: None,
            joined_at_ms: 0,
            degraded: DegradedMode::default(),
            arrivals: Arrivals::default(),
            overrides: HomeOverrides::default(),
            refreshes: Refreshes::default(),
            reads: Reads::default(),
            copy_reads: CopyReads::default(),
            leases,
            pinned: PinnedLists::default(),
            credit_owed: vec![0; usize::from(cores)],
            owes_credit: false,
            empty_version: DatumVersion::UNKNOWN,
            registration_actions: Vec::new(),
            interest_actions: Vec::new(),
        }
    }

    pub(in crate::session) fn handler<'a>(
        &'a mut self,
        now: Now,
        context: &'a mut SessionContext,
        connection_side: &'a mut ConnectionSide,
        out: &'a mut Vec<Effect>,
    ) -> ServiceHandler<'a> {
        ServiceHandler { now, side: self, context, connection_side, out }
    }

    pub(in crate::session) fn queries(&self) -> ServiceQueries<'_> {
        ServiceQueries {
            registrations: &self.registrations,
            interests: &self.interests,
            pinned: &self.pinned,
            degraded: &self.degraded,
        }
    }

    pub(in crate::session) fn prefetch(&self, events: &[Event]) {
        prefetch::registrations_of(events, &self.registrations);
    }

    pub(in crate::session) fn set_incarnation(&mut self, incarnation: u64) {
        self.registrations.set_incarnation(incarnation);
    }

    pub(in crate::session) fn on_stall(&mut self, length: Duration) {
        self.degraded.on_stall(length);
    }

    pub(in crate::session) fn set_obstacle(&mut self, now: Instant, is_ongoing: bool) {
        self.registrations.set_obstacle(now, is_ongoing);
    }

    pub(in crate::session) fn set_silent_peers(&mut self, nodes: Vec<NodeId>) {
        self.reads.silent_peers = nodes;
    }

    pub(in crate::session) fn check_invariants(&self) -> Result<(), String> {
        self.registrations.check_invariants()
    }

    pub(in crate::session) fn retained_puts(&self) -> Option<&RetainedPuts> {
        Some(&self.cluster.as_ref()?.retained)
    }

    pub(in crate::session) fn lagging_peer(&self, me: NodeId) -> Option<LaggingPeer<'_>> {
        let table = &self.cluster.as_ref()?.table;
        let late = self.registrations.late_changes();
        LaggingPeer::find(table, me, late.map(|(service, age)| (table.slot_of(service), age)))
    }

    pub(in crate::session) fn drain(&mut self) {
        self.registrations.drain();
    }

    /// Whether new subscribers must be reported to the home core of their service.
    pub(in crate::session) fn expects_arrivals(&self, now: Instant) -> bool {
        self.arrivals.are_expected(now)
    }

    /// Whether only new subscribers need a version of this service that changes no publisher.
    pub(super) fn is_renewal_selective(&self, now: Instant, service: &DataInfoId) -> bool {
        self.arrivals.are_renewals_selective(now) && !self.refreshes.contains(service)
    }

    pub(in crate::session) fn reload_centers(&mut self, context: &SessionContext) {
        self.failover_centers = Center::for_failover(&context.meta);
        self.failover_centers.retain(|it| it.name != context.options.data_center);
        self.centers.forget_idle();
    }

    pub(in crate::session) fn on_congestion(&mut self, core: CoreId, is_full: bool) {
        for interests in std::iter::once(&mut self.interests).chain(self.centers.all()) {
            if is_full {
                interests.on_congested(core);
            } else {
                interests.on_uncongested(core);
            }
        }
    }

    pub(super) fn owe_credit(&mut self, core: CoreId, credit: u16) {
        self.credit_owed[core.index()] += u32::from(credit);
        self.owes_credit |= credit > 0;
    }

    /// Returns the credit owed in this turn, in one message per core.
    pub(in crate::session) fn return_credit(&mut self, local: CoreId, out: &mut Vec<Effect>) {
        if !std::mem::take(&mut self.owes_credit) {
            return;
        }
        for (owed, core) in self.credit_owed.iter_mut().zip((0..).map(CoreId)) {
            let owed = std::mem::take(owed);
            if owed > 0 && core != local {
                let message = CoreMessage::ToSocket(ToSocket::Credit(owed));
                out.push(Effect::ToCore { core, message });
            }
        }
    }

    pub(in crate::session) fn next_timeout(&self) -> Option<Instant> {
        let parts = [
            self.registrations.next_timeout(),
            self.interests.next_timeout(),
            self.centers.next_timeout(),
            self.cluster.as_ref().map(|it| it.next_timeout()),
            self.degraded.next_timeout(),
            self.arrivals.next_timeout(),
            self.pinned.next_timeout(),
            self.copy_reads.next_timeout(),
            self.leases.next_timeout(),
            self.owes_credit.then(Instant::default),
        ];
        let next = earliest(parts);
        if !self.has_override_timers() {
            return next;
        }
        let parts = [next, self.overrides.next_timeout(), self.refreshes.next_timeout()];
        earliest(parts)
    }

    /// Whether any override exists, or any list waits for a version after such a change.
    #[inline]
    pub(in crate::session) fn has_override_timers(&self) -> bool {
        self.overrides.next_timeout().is_some() || !self.refreshes.is_empty()
    }

    /// Whether this core's shard knows which services it has. That of a single node has all.
    pub(in crate::session) fn has_joined(&self, context: &SessionContext) -> bool {
        self.cluster.is_some() || !context.options.is_cluster_node
    }

    /// Keeps the current lists for the clients that ask while pushes are stopped. Without `has_shard`,
    /// the lists of this core's shard are not those of the stop.
    pub(in crate::session) fn pin_lists(&mut self, has_shard: bool) {
        self.pinned.begin(&self.interests, has_shard);
        self.pinned.set_overrides(&self.overrides);
    }

    pub(in crate::session) fn unpin_lists(&mut self) {
        self.pinned.end();
    }

    #[inline]
    pub(in crate::session) fn has_pinned_work(&self) -> bool {
        self.pinned.next_timeout().is_some()
    }

    #[inline]
    pub(in crate::session) fn has_copy_reads(&self) -> bool {
        self.copy_reads.next_timeout().is_some()
    }

    #[inline]
    pub(in crate::session) fn has_lease_arrivals(&self) -> bool {
        !self.leases.arrived.is_empty()
    }

    pub(in crate::session) fn take_lease_lag(&mut self) -> bool {
        std::mem::take(&mut self.leases.has_late_response)
    }

    pub(in crate::session) fn is_degraded(&self, service: &DataInfoId) -> bool {
        self.degraded.slots.contains(service)
    }

    /// Rebuilds a degraded list, and ends the overrides of a deregistered instance.
    pub(in crate::session) fn on_persistent_changed(
        &mut self,
        service: &DataInfoId,
        deregistered: Option<&Publisher>,
    ) {
        self.degraded.on_owner_message(service);
        if let Some(publisher) = deregistered {
            self.overrides.on_deregistered(service, &publisher.register_id, deregistered);
        }
    }

    /// Reads all overrides, and refreshes the lists that may have missed a change before a restart.
    pub(in crate::session) fn load_settings(&mut self, context: &SessionContext) {
        self.overrides = HomeOverrides::default();
        for (id, _) in context.meta.all_provided() {
            self.on_stored_change(context, id);
        }
        self.pinned.set_overrides(&self.overrides);
    }

    /// Applies the change of a stored value, if it affects the lists of this core.
    pub(in crate::session) fn on_stored_change(
        &mut self,
        context: &SessionContext,
        id: &DataInfoId,
    ) {
        if *id == absent_nodes_id() {
            return self.arrivals.set_failed(&failed_session_nodes(&context.meta));
        }
        if *id == time_scale::id() {
            return self.refresh_nacos_lists();
        }
        let (service, address) = match (overrides::target(id), ServiceSettings::service(id)) {
            (Some((service, address)), _) => (service, Some(address)),
            (None, Some(service)) => (service, None),
            (None, None) => return,
        };
        if !context.is_local(context.identity.home(&service)) {
            return;
        }
        if let Some(address) = address {
            self.overrides.reload(context, &service, address);
        }
        self.interests.mark_outdated(&service);
        let shown = self.interests.shown(&service).map(|it| it.version);
        self.refreshes.on_change(&service, shown);
    }

    /// Has the lists encoded again that have `lastRefTime` on another scale.
    fn refresh_nacos_lists(&mut self) {
        let services = self.interests.services_from(None);
        for service in services.filter(|it| self.interests.has_nacos_lists(it)) {
            let shown = self.interests.shown(service).map(|it| it.version);
            self.refreshes.on_change(service, shown);
        }
    }

    pub(in crate::session) fn memory(&self) -> SessionMemory {
        let claim_bytes = self.registrations.count() * memory::SESSION_ENTRY_BYTES;
        SessionMemory {
            record_bytes: self.registrations.bytes() - claim_bytes,
            viewed: self.interests.totals().1,
            body_bytes: self.interests.cached_bytes() + self.centers.cached_bytes(),
        }
    }

    /// Sets this side's gauges, and adds its share to those that the connection side has set.
    pub(in crate::session) fn add_gauges(&self, node: NodeId, stats: &mut Stats) {
        let mut remote_share = 0.0;
        if let Some(cluster) = &self.cluster {
            remote_share = cluster.remote_share(node);
            cluster.set_gauges(stats);
            stats.memory_removals += (self.leases.outbox.bytes + self.degraded.held_bytes) as u64;
        }
        // The records of services that this node owns are shared with its shard, which counts them.
        let unshared = |bytes: usize| (bytes as f64 * remote_share) as u64;
        let registrations = &self.registrations;
        let (watched, viewed) = self.interests.totals();
        let claim_bytes = registrations.count() * memory::SESSION_ENTRY_BYTES;
        stats.publishers = registrations.count() as u64;
        stats.publishers_in_grace = registrations.in_grace() as u64;
        stats.services_degraded = self.degraded.served_count(&self.interests) as u64;
        stats.published_bytes += registrations.bytes() as u64;
        stats.bodies_bytes = (self.interests.cached_bytes() + self.centers.cached_bytes()) as u64;
        stats.memory_publishers =
            claim_bytes as u64 + unshared(registrations.bytes() - claim_bytes);
        stats.memory_services += (watched * memory::WATCHED_BYTES) as u64;
        stats.services_failed_over = self.queries().failed_over().count() as u64;
        stats.memory_lists = stats.bodies_bytes
            + self.interests.failover_bytes() as u64
            + viewed.list_entry_bytes() as u64
            + unshared(viewed.record_bytes());
    }
}
