//! The life of a registration at its owner. Publishers stay listed for a while without their clients, so that lists do
//! not shrink while those reconnect.
//!
//! # States of a registration
//!
//! Each session's registration of an id is a *claim*, and [`super::claims`] chooses the one that is listed. The state of a
//! claim follows from its record and the slot table, so a replica has it too. Only a complete owner runs the timers.
//!
//! | State | The claim | Its timer |
//! |---|---|---|
//! | Live | Belongs to a session in the table, or is a persistent instance or a lease | None, or that of the lease |
//! | Held | Belongs to one of many connections that closed at once | [`protection`] |
//! | Retained | Belongs to a session that has left the table | [`lost_sessions`] |
//! | Awaited | Has no session, and the default lifetime | [`comeback`] |
//! | Counting down | Has no session, and a lifetime of its own | [`countdowns`] |
//! | Removed | Is gone. A tombstone hides its late messages | [`empty_datums`], for the version of an empty list |
//!
//! | From | Event | To |
//! |---|---|---|
//! | Any | The client registers | Live. At another node that is a second claim, and a held or retained one keeps its timer |
//! | Live | Its session removes it | Removed, or held if the list would lose over half of its publishers |
//! | Live | Its session leaves the table | Retained |
//! | Any that is listed | The owner loads it from a journal | Awaited, or counting down if it has a lifetime of its own |
//! | Held, retained, awaited, counting down | The timer expires | Removed |
//! | Retained, awaited, counting down | The client [deregisters](deregistration) or replaces it, or its key is [revoked](revocation) | Removed |
//! | Awaited, counting down | An operator disables the client | Removed |
//!
//! Obstacles postpone all timers but that of a hold, by the rule of [`crate::expiry`].
//!
//! # States of a shard
//!
//! [`Retention`] has three, and each changes independently of the others.
//!
//! | State | Transitions |
//! |---|---|
//! | [`Clock`] | It stops while an operator pauses grace periods or no session node is left, and then only holds expire |
//! | [`ComebackPhase`] | `Idle` to `Pending` when a journal is loaded, and to `Running` when clients can connect. In a cluster, `Idle` to `Running` at a takeover with awaited claims, or when the first session node returns. Back to `Idle` at its expiry |
//! | [`Recovery`] | After a power loss it withholds lists and renews their versions, until both are done |
//!
//! [`invariants`] checks that every claim has the timer of its state.

mod comeback;
pub(super) mod countdowns;
pub(super) mod deregistration;
pub(super) mod empty_datums;
pub(super) mod expiry;
mod invariants;
mod lost_sessions;
pub(super) mod protection;
mod recovery;
pub(super) mod restart;
pub(super) mod revocation;
mod withheld;

use std::time::Duration;

use rollcall_cluster::deadlines::{GraceGroup, SlotDeadlines};
use rollcall_cluster::slots::{Slot, SlotTable};
use rollcall_meta_core::membership::AbsentNode;
use rollcall_protocol::machine::{Instant, Now, earliest};
use rollcall_protocol::message;
use rollcall_protocol::message::Message;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::publisher::{Holder, Publisher};

use super::capacity::ShardCapacity;
use super::datum::Datum;
use super::journal::Journal;
use super::store::DatumStore;
use crate::expiry::Obstacles;
use crate::limits;
use comeback::{Comeback, ComebackPhase, Outage};
use countdowns::Countdowns;
use deregistration::DeregisteredClaims;
use lost_sessions::LostSessions;
use recovery::Recovery;
use withheld::WithheldLists;

/// Whether time counts toward grace periods.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Clock {
    Running,
    /// An operator has paused the expiry of grace periods.
    Paused,
    /// The cluster has no session node, so no client can be heard.
    InOutage,
    PausedInOutage,
}

impl Clock {
    fn with_pause(self, is_paused: bool) -> Self {
        match self {
            Self::Running | Self::Paused if is_paused => Self::Paused,
            Self::Running | Self::Paused => Self::Running,
            Self::InOutage | Self::PausedInOutage if is_paused => Self::PausedInOutage,
            Self::InOutage | Self::PausedInOutage => Self::InOutage,
        }
    }

    fn with_table(self, table: &SlotTable) -> Self {
        let has_sessions = !table.sessions().is_empty();
        match self {
            Self::Running | Self::InOutage if has_sessions => Self::Running,
            Self::Running | Self::InOutage => Self::InOutage,
            Self::Paused | Self::PausedInOutage if has_sessions => Self::Paused,
            Self::Paused | Self::PausedInOutage => Self::PausedInOutage,
        }
    }

    fn is_in_outage(self) -> bool {
        matches!(self, Self::InOutage | Self::PausedInOutage)
    }
}

/// The restart and grace period state of a shard.
#[derive(Debug)]
pub(super) struct Retention {
    clock: Clock,
    comeback: ComebackPhase,
    pub(super) recovery: Recovery,
    pub(super) obstacles: Obstacles,
    /// The services that still list publishers of a comeback that has ended.
    expired_services: Vec<DataInfoId>,
    countdowns: Countdowns,
    pub(super) lost_sessions: LostSessions,
    pub(super) deregistered: DeregisteredClaims,
    /// How long the publishers of a session node stay listed after it is gone.
    session_grace: Duration,
    /// The length of the restart grace period.
    return_grace: Duration,
    /// The number of listed publishers that await their client.
    awaited_count: usize,
    /// The restart grace period does not end before this time, because publishers are still returning.
    returning_until: Instant,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            clock: Clock::Running,
            comeback: ComebackPhase::Idle,
            recovery: Recovery::default(),
            obstacles: Obstacles::default(),
            expired_services: Vec::new(),
            countdowns: Countdowns::default(),
            lost_sessions: LostSessions::default(),
            deregistered: DeregisteredClaims::default(),
            session_grace: limits::GRACE,
            return_grace: limits::RESTART_GRACE,
            awaited_count: 0,
            returning_until: Instant::default(),
        }
    }
}

impl Retention {
    pub(super) fn set_session_grace(&mut self, grace: Duration) {
        self.session_grace = grace;
    }

    pub(super) fn set_silent_sessions(&mut self, now: Now, silent: &[AbsentNode]) {
        self.lost_sessions.set_silent(now, silent, self.session_grace);
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.clock = self.clock.with_pause(is_paused);
    }

    pub(super) fn awaits_clients(&self) -> bool {
        self.comeback.running().is_some()
    }

    pub(super) fn return_grace(&self) -> Duration {
        self.return_grace
    }

    pub(super) fn awaited_count(&self) -> usize {
        self.awaited_count
    }

    /// Counts a listed publisher that awaits its client, and reserves memory for its return.
    pub(super) fn add_awaited(&mut self, publisher: &Publisher, capacity: &mut ShardCapacity) {
        self.awaited_count += 1;
        capacity.reserve_for_awaited(publisher.weight());
    }

    /// Reverses `add_awaited`.
    pub(super) fn remove_awaited(&mut self, publisher: &Publisher, capacity: &mut ShardCapacity) {
        self.awaited_count -= 1;
        capacity.release_awaited(publisher.weight());
    }

    /// Stops counting the awaited publishers of a datum that leaves this shard.
    pub(super) fn remove_datum(&mut self, datum: &Datum, capacity: &mut ShardCapacity) {
        self.awaited_count -= datum.awaited_count as usize;
        datum.awaited().for_each(|claim| capacity.release_awaited(claim.weight()));
    }

    /// An awaited publisher has returned. Its client may be about to register more.
    pub(super) fn on_publisher_returned(&mut self, now: Now) {
        let wait = limits::RESTART_GRACE_AFTER_RETURN.min(self.return_grace);
        self.returning_until = now.monotonic + wait;
    }

    /// After an outage of the session nodes, a publisher has returned when another session claims it.
    #[inline]
    pub(super) fn on_holder_moved(&mut self, now: Now, from: Holder, to: Holder) {
        if let ComebackPhase::Running(comeback) = &self.comeback
            && comeback.outage == Outage::SessionTier
            && !from.is_same_session(to)
            && !self.is_slow_client_in_time(now.monotonic, from, comeback.deadline)
        {
            self.on_publisher_returned(now);
        }
    }

    /// Whether a client has longer than the comeback's `deadline`, and time left. Its return then shows no obstacle.
    fn is_slow_client_in_time(&self, now: Instant, holder: Holder, deadline: Instant) -> bool {
        let client = holder.connect_id.client_class().times();
        let grace = client.grace_under(self.return_grace, limits::RESTART_GRACE);
        let extra = grace.saturating_sub(self.return_grace);
        !extra.is_zero() && now + limits::RESTART_GRACE_AFTER_RETURN < deadline + extra
    }

    fn start_comeback(
        &mut self,
        now: Instant,
        outage: Outage,
        awaited: usize,
        datums: &DatumStore,
    ) {
        self.stop_comeback();
        for (service, datum) in datums.iter() {
            self.countdowns.schedule_all(now, service, datum);
        }
        // The end of a shorter comeback would release the withheld lists early.
        let length = if self.recovery.is_withholding() {
            self.return_grace.max(limits::WITHHELD_AFTER_POWER_LOSS)
        } else {
            self.return_grace
        };
        self.comeback = ComebackPhase::Running(Comeback::new(now + length, outage, awaited));
    }

    fn stop_comeback(&mut self) {
        self.comeback = ComebackPhase::Idle;
        self.expired_services.clear();
        self.countdowns = Countdowns::default();
    }

    pub(super) fn start_restart_grace(&mut self, now: Instant, datums: &DatumStore) {
        if matches!(self.comeback, ComebackPhase::Pending) {
            self.start_comeback(now, Outage::Restart, self.awaited_count, datums);
        }
        if let Some(withheld) = self.recovery.withheld_mut() {
            withheld.start(now);
        }
    }

    /// When withheld lists are released, or something is due for an awaited publisher.
    pub(super) fn restart_timeout(&self) -> Option<Instant> {
        let withheld = self.recovery.withheld().and_then(WithheldLists::deadline);
        earliest([withheld, self.awaited_timeout()])
    }

    fn awaited_timeout(&self) -> Option<Instant> {
        if self.clock != Clock::Running {
            return None;
        }
        if !self.expired_services.is_empty() {
            return Some(Instant::default());
        }
        let comeback = self.comeback.running().map(|comeback| comeback.expiry(self.obstacles));
        earliest([comeback, self.countdowns.next_timeout(self.obstacles)])
    }

    /// Describes the missing publishers while the restart grace period is extended.
    pub(super) fn degraded_reason(&self) -> Option<Message> {
        let ComebackPhase::Running(Comeback { is_extended: true, awaited, .. }) = self.comeback
        else {
            return None;
        };
        let left = self.awaited_count;
        Some(message!(
            "health_awaiting",
            "{left} of {awaited} publishers have not registered again since the restart",
            left,
            awaited
        ))
    }

    /// Whether the scan that renews uncertain lists can make progress.
    pub(super) fn can_renew(&self, datums: &DatumStore, journal: &Journal) -> bool {
        self.recovery.can_renew(datums) && journal.is_ready()
    }

    /// Stops all that would change the replayed lists before [`Self::enter_cluster`].
    pub(super) fn await_cluster(&mut self) {
        self.stop_comeback();
        self.recovery.stop_renewing();
        if let Some(withheld) = self.recovery.withheld_mut() {
            withheld.suspend();
        }
    }

    /// Drops the restart state of a single node. In a cluster, grace periods start and replayed
    /// lists get new versions when their slot is complete.
    pub(super) fn enter_cluster(&mut self, now: Instant, table: &SlotTable) {
        self.clock = self.clock.with_table(table);
        self.stop_comeback();
        // A cluster node accepts clients only from here on.
        if let Some(withheld) = self.recovery.withheld_mut() {
            withheld.start(now);
        }
        self.recovery.enter_cluster();
        self.lost_sessions = LostSessions::default();
    }

    /// Starts a grace period for each session that is in `previous` but not in `table`, and
    /// unsubscribes its node from all datums.
    pub(super) fn on_table(
        &mut self,
        now: Instant,
        previous: &SlotTable,
        table: &SlotTable,
        datums: &mut DatumStore,
    ) {
        if previous.sessions() != table.sessions() {
            self.lost_sessions.prune(now, table);
        }
        for session in previous.sessions() {
            if table.session(session.node) != Some(session.incarnation) {
                self.lost_sessions.on_lost(now, session, self.session_grace);
                datums.for_each_mut(|datum| datum.remove_interest_of(session.node));
            }
        }
        let was_in_outage = self.clock.is_in_outage();
        self.clock = self.clock.with_table(table);
        if was_in_outage && !self.clock.is_in_outage() {
            self.on_outage_ended(now, table, datums);
        }
    }

    /// The first session node has returned. Clients get as much time as after a restart of all nodes.
    fn on_outage_ended(&mut self, now: Instant, table: &SlotTable, datums: &DatumStore) {
        self.lost_sessions.on_outage_ended(now, self.return_grace);
        let listed = datums.iter().flat_map(|(_, datum)| datum.publishers().iter());
        let awaited = listed.filter(|claim| GraceGroup::of(claim.holder).is_down(table)).count();
        if awaited > 0 {
            self.start_comeback(now, Outage::SessionTier, awaited, datums);
        }
    }

    /// The deadlines that the replicas of a slot need, if there are any.
    pub(super) fn export(
        &self,
        now: Instant,
        slot: Slot,
        table: &SlotTable,
        datums: &DatumStore,
    ) -> Option<SlotDeadlines> {
        let mut deadlines = self.lost_sessions.export(now, slot, table, datums);
        if let ComebackPhase::Running(comeback) = self.comeback
            && awaited_in(slot, datums) > 0
        {
            deadlines.replayed = Some(comeback.export(now, self.obstacles));
        }
        if deadlines == SlotDeadlines::default() { None } else { Some(deadlines) }
    }

    /// Continues the grace periods in a slot that this node has taken over.
    pub(super) fn on_takeover(
        &mut self,
        now: Instant,
        slot: Slot,
        table: &SlotTable,
        datums: &DatumStore,
    ) {
        let inherited =
            self.lost_sessions.on_takeover(now, slot, self.session_grace, table, datums);
        let awaited = awaited_in(slot, datums);
        if awaited == 0 {
            return;
        }
        let mut comeback = match (self.comeback.running(), inherited) {
            (Some(comeback), _) | (None, Some(comeback)) => comeback,
            (None, None) => Comeback::new(now + self.return_grace, Outage::Restart, 0),
        };
        comeback.awaited += awaited;
        if let Some(inherited) = inherited {
            comeback.merge(now, self.return_grace, inherited);
        }
        self.comeback = ComebackPhase::Running(comeback);
        for service in datums.ids_in_slot(slot) {
            if let Some(datum) = datums.get(&service) {
                self.countdowns.schedule_all(now, &service, datum);
            }
        }
    }

    /// When the next grace period of a lost session ends.
    pub(super) fn cluster_timeout(&self) -> Option<Instant> {
        match self.clock {
            Clock::Running => self.lost_sessions.next_timeout(self.obstacles),
            Clock::Paused | Clock::InOutage | Clock::PausedInOutage => None,
        }
    }
}

fn awaited_in(slot: Slot, datums: &DatumStore) -> usize {
    datums.in_slot(slot).map(|datum| datum.awaited_count as usize).sum()
}
