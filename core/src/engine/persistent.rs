//! Joins the listing of persistent instances to the settings, the slot table and the shard of its core.
//!
//! Settings and slot tables arrive in the order of the Raft log. The listing is brought up to date before
//! each table, so a new owner knows every instance that the previous one has listed.

use std::net::IpAddr;
use std::sync::Arc;

use rollcall_cluster::history::Cause;
use rollcall_cluster::slots::{SlotCount, SlotTable};
use rollcall_meta_core::cluster_settings::absent_nodes_id;
use rollcall_meta_core::{MetaCommand, MetaState};
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::probe::ProbeResult;

use super::{Engine, EngineOptions, Observer};
use crate::persistent::probes::ProbePolicy;
use crate::persistent::{
    InstanceChange, InstanceKey, ListingCore, ListingEffect, ListingOptions, PersistentListing,
    Probe,
};
use crate::session::{self, Session};

/// An engine's state for persistent instances.
#[derive(Debug, Default)]
pub(super) struct PersistentState {
    listing: PersistentListing,
    /// `None` on a single node, and until a cluster node has one.
    table: Option<Arc<SlotTable>>,
    /// [`PersistentHandler::poll`] has work.
    needs_poll: bool,
}

/// Borrows an engine for an input that concerns persistent instances.
#[derive(Debug)]
pub struct PersistentHandler<'a, O>(&'a mut Engine<O>);

impl<O: Observer> Engine<O> {
    /// Applies a committed change of the settings.
    pub fn apply_setting(&mut self, command: MetaCommand) {
        let id = command.value_id().cloned();
        self.enqueue(session::Event::Meta(command));
        if let Some(id) = id {
            self.persistent().update(|listing, core| listing.on_changed(&id, core));
            if id == absent_nodes_id() {
                self.update_silent_sessions();
            }
        }
    }

    /// Replaces all settings.
    pub fn replace_settings(&mut self, state: Box<MetaState>) {
        self.persistent().update(|listing, core| listing.on_replaced(core.meta(), &state));
        self.enqueue(session::Event::MetaState(state));
        self.update_silent_sessions();
    }

    /// The persistent instances of this core's services.
    pub fn persistent(&mut self) -> PersistentHandler<'_, O> {
        PersistentHandler(self)
    }

    /// Whether the driver must call [`PersistentHandler::poll`].
    #[inline]
    pub fn has_persistent_work(&self) -> bool {
        self.persistent.needs_poll
    }
}

impl<O: Observer> PersistentHandler<'_, O> {
    /// Reads all instances from the settings, at startup. It changes no list.
    pub fn load(&mut self, options: ListingOptions) {
        self.0.persistent.listing = PersistentListing::new(options);
        self.outdate_all();
        self.catch_up();
    }

    /// Lists the instances of a single node, whose journal is ready.
    pub fn serve_standalone(&mut self) {
        self.0.data.list_persistent_standalone(self.0.now);
    }

    /// Does a slice of the pending work, and returns what the driver must do.
    pub fn poll(&mut self) -> Vec<ListingEffect> {
        self.update(|listing, core| listing.advance(core));
        let persistent = &mut self.0.persistent;
        persistent.needs_poll = persistent.listing.is_busy();
        std::mem::take(&mut persistent.listing.effects)
    }

    /// Whether the driver must call [`Self::run_round`] at intervals.
    pub fn needs_rounds(&self) -> bool {
        !self.0.persistent.listing.is_empty()
    }

    /// Whether those rounds need a policy.
    pub fn has_probe_targets(&self) -> bool {
        self.0.persistent.listing.has_probe_targets()
    }

    /// The number of instances that this core serves.
    pub fn served_count(&self) -> u64 {
        self.0.persistent.listing.served_count() as u64
    }

    /// Starts the probes that are due. Without a policy, they wait.
    pub fn run_round(&mut self, policy: Option<&ProbePolicy>) {
        self.update(|listing, core| listing.run_round(core.now, policy));
        let overfull = self.0.data.retry_persistent(self.0.now).cloned();
        self.0.persistent.listing.effects.extend(overfull.map(ListingEffect::NoRoom));
    }

    /// Takes the addresses of a host name. There are none if the lookup has failed.
    pub fn on_resolved(&mut self, host: &str, addresses: Vec<IpAddr>) {
        self.update(|listing, core| listing.on_resolved(core.now, host, addresses));
    }

    /// Records the result of a probe.
    pub fn on_probed(&mut self, probe: &Probe, result: ProbeResult) {
        self.0.persistent.listing.on_probed(probe, result);
        self.0.persistent.needs_poll = true;
        if let Some((key, change)) = self.0.persistent.listing.changes.pop()
            && self.apply(&key, change)
        {
            let is_healthy = result == ProbeResult::Passed;
            let changed = ListingEffect::HealthChanged(key.service, probe.address, is_healthy);
            self.0.persistent.listing.effects.push(changed);
        }
    }

    /// Takes a slot table, before the shard does.
    pub(super) fn on_table(&mut self, table: &Arc<SlotTable>) {
        let previous = self.0.persistent.table.replace(Arc::clone(table));
        // The number of slots determines the home core of each service.
        if slot_count(previous.as_deref()) != table.count() {
            self.outdate_all();
        }
        self.catch_up();
        self.on_cluster_changed();
    }

    /// Schedules a review of the instances, after a change of the table, the degraded slots or the links.
    pub fn on_cluster_changed(&mut self) {
        self.update(|listing, _| listing.on_slots_changed());
    }

    fn outdate_all(&mut self) {
        self.update(|listing, core| listing.on_replaced(&MetaState::default(), core.meta()));
    }

    fn catch_up(&mut self) {
        while self.0.persistent.listing.is_outdated() {
            self.update(|listing, core| listing.advance(core));
        }
    }

    /// Gives the listing an input, and passes its changes to the shard.
    fn update(&mut self, input: impl FnOnce(&mut PersistentListing, &CoreView<'_>)) {
        let engine = &mut *self.0;
        engine.handle_queued();
        let core = CoreView {
            now: engine.now.monotonic,
            options: engine.options,
            table: engine.persistent.table.as_deref(),
            session: &engine.session,
        };
        input(&mut engine.persistent.listing, &core);
        engine.persistent.needs_poll = true;
        for (key, change) in std::mem::take(&mut engine.persistent.listing.changes) {
            self.apply(&key, change);
        }
    }

    /// Returns whether the shard has written the change as the owner.
    fn apply(&mut self, key: &InstanceKey, change: InstanceChange) -> bool {
        let Engine { now, session, data, .. } = &mut *self.0;
        let deregistered = match change {
            InstanceChange::Removed(Cause::Deregistered) => data.persistent_claim(key).cloned(),
            _ => None,
        };
        let is_repeat =
            matches!(change, InstanceChange::Health(it, _) if data.probed_health(key) == Some(it));
        let is_written = data.change_persistent(*now, key, change);
        if !is_repeat {
            session.on_persistent_changed(
                &key.service,
                deregistered.as_deref().filter(|_| is_written),
            );
        }
        is_written
    }
}

struct CoreView<'a> {
    now: Instant,
    options: EngineOptions,
    table: Option<&'a SlotTable>,
    session: &'a Session,
}

impl ListingCore for CoreView<'_> {
    fn now(&self) -> Instant {
        self.now
    }

    fn meta(&self) -> &MetaState {
        self.session.settings()
    }

    fn has(&self, service: &DataInfoId) -> bool {
        let slot = slot_count(self.table).slot_of(service.ring_hash());
        slot.core(self.options.cores) == self.options.me.core
    }

    fn serves(&self, service: &DataInfoId) -> bool {
        let Some(table) = self.table else {
            return !self.session.is_cluster_node();
        };
        table.row(table.slot_of(service)).owner == self.options.me.node
            || self.session.is_degraded(service)
    }
}

fn slot_count(table: Option<&SlotTable>) -> SlotCount {
    table.map_or(SlotCount::DEFAULT, SlotTable::count)
}
