//! Keeps publishers listed for a grace period after a restart or a lost session, so that lists do not
//! shrink while their clients reconnect. They leave by the rule of [`crate::expiry`].

mod comeback;
pub(super) mod countdowns;
pub(super) mod deregistration;
pub(super) mod empty_datums;
pub(super) mod expiry;
mod lost_sessions;
pub(super) mod protection;
pub(super) mod restart;
pub(super) mod revocation;
mod withheld;

use std::time::Duration;

use crate::cluster::deadlines::{GraceGroup, SlotDeadlines};
use crate::cluster::slots::{Slot, SlotTable};
use crate::expiry::Obstacles;
use crate::limits;
use crate::machine::{Instant, Now, earliest};
use crate::meta::membership::AbsentNode;
use crate::model::names::DataInfoId;
use crate::model::publisher::{Holder, Publisher};
use crate::model::version::DatumVersion;

use super::capacity::ShardCapacity;
use super::datum::Datum;
use super::journal::Journal;
use super::store::DatumStore;
use comeback::Comeback;
use countdowns::Countdowns;
use deregistration::DeregisteredClaims;
use lost_sessions::LostSessions;
use withheld::WithheldLists;

/// The restart and grace period state of a shard.
#[derive(Debug)]
pub(super) struct Retention {
    pub(super) obstacles: Obstacles,
    /// The cluster has no session node, so no client can be heard, and no time counts.
    is_in_outage: bool,
    /// A single node has restored its lists, but clients cannot reach it yet.
    is_comeback_pending: bool,
    comeback: Option<Comeback>,
    /// The services that still list publishers of a comeback that has ended.
    expired_services: Vec<DataInfoId>,
    countdowns: Countdowns,
    /// The requests for lists, while lists are withheld after a power loss.
    pub(super) withheld: Option<WithheldLists>,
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
    /// An operator has paused the expiry of grace periods.
    is_paused: bool,
    /// Versions up to this one may have been pushed but lost in a crash.
    uncertain_through: DatumVersion,
    /// The next index in the scan that gives those lists new versions.
    renew_cursor: Option<usize>,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            obstacles: Obstacles::default(),
            is_in_outage: false,
            is_comeback_pending: false,
            comeback: None,
            expired_services: Vec::new(),
            countdowns: Countdowns::default(),
            withheld: None,
            lost_sessions: LostSessions::default(),
            deregistered: DeregisteredClaims::default(),
            session_grace: limits::GRACE,
            return_grace: limits::RESTART_GRACE,
            awaited_count: 0,
            returning_until: Instant::default(),
            is_paused: false,
            uncertain_through: DatumVersion::new(0),
            renew_cursor: None,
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
        self.is_paused = is_paused;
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
        datum.awaited().for_each(|it| capacity.release_awaited(it.weight()));
    }

    /// An awaited publisher has returned. Its client may be about to register more.
    pub(super) fn on_publisher_returned(&mut self, now: Now) {
        let wait = limits::RESTART_GRACE_AFTER_RETURN.min(self.return_grace);
        self.returning_until = now.monotonic + wait;
    }

    /// After an outage of the session nodes, a publisher has returned when another session claims it.
    #[inline]
    pub(super) fn on_holder_moved(&mut self, now: Now, from: Holder, to: Holder) {
        if self.comeback.is_some_and(|it| it.awaits_sessions) && !from.is_same_session(to) {
            self.on_publisher_returned(now);
        }
    }

    fn start_comeback(
        &mut self,
        now: Instant,
        awaited: usize,
        datums: &DatumStore,
    ) -> &mut Comeback {
        self.stop_comeback();
        for (service, datum) in datums.iter() {
            self.countdowns.schedule_all(now, service, datum);
        }
        // The end of a shorter comeback would release the withheld lists early.
        let withheld_for = limits::WITHHELD_AFTER_POWER_LOSS * u32::from(self.withheld.is_some());
        self.comeback.insert(Comeback::new(now + self.return_grace.max(withheld_for), awaited))
    }

    fn stop_comeback(&mut self) {
        (self.comeback, self.is_comeback_pending) = (None, false);
        self.expired_services.clear();
        self.countdowns = Countdowns::default();
    }

    pub(super) fn start_restart_grace(&mut self, now: Instant, datums: &DatumStore) {
        if self.is_comeback_pending {
            self.start_comeback(now, self.awaited_count, datums);
        }
        if let Some(withheld) = &mut self.withheld {
            withheld.start(now);
        }
    }

    /// When withheld lists are released, or something is due for an awaited publisher.
    pub(super) fn restart_timeout(&self) -> Option<Instant> {
        let withheld = self.withheld.as_ref().and_then(WithheldLists::deadline);
        earliest([withheld, self.awaited_timeout()])
    }

    fn awaited_timeout(&self) -> Option<Instant> {
        if !self.is_time_running() {
            return None;
        }
        if !self.expired_services.is_empty() {
            return Some(Instant::default());
        }
        let comeback = self.comeback.map(|it| it.expiry(self.obstacles));
        earliest([comeback, self.countdowns.next_timeout(self.obstacles)])
    }

    fn is_time_running(&self) -> bool {
        !self.is_paused && !self.is_in_outage
    }

    /// Describes the missing publishers while the restart grace period is extended.
    pub(super) fn degraded_reason(&self) -> Option<String> {
        let (left, replayed) =
            (self.awaited_count, self.comeback.filter(|it| it.is_extended)?.awaited);
        Some(format!("{left} of {replayed} publishers have not registered again since the restart"))
    }

    /// Whether the scan that renews uncertain lists can make progress.
    pub(super) fn can_renew(&self, datums: &DatumStore, journal: &Journal) -> bool {
        let cursor = self.renew_cursor.filter(|_| journal.is_ready());
        cursor.is_some_and(|index| datums.next_from(index).is_some() || self.withheld.is_none())
    }

    /// Stops all that would change the replayed lists before [`Self::enter_cluster`].
    pub(super) fn await_cluster(&mut self) {
        self.stop_comeback();
        self.renew_cursor = None;
        if let Some(withheld) = &mut self.withheld {
            withheld.suspend();
        }
    }

    /// Drops the restart state of a single node. In a cluster, grace periods start and replayed
    /// lists get new versions when their slot is complete. Replicated lists are not uncertain.
    pub(super) fn enter_cluster(&mut self, now: Instant, table: &SlotTable) {
        self.is_in_outage = table.sessions().is_empty();
        self.stop_comeback();
        // A cluster node accepts clients only from here on.
        if let Some(withheld) = &mut self.withheld {
            withheld.start(now);
        }
        self.renew_cursor = None;
        self.uncertain_through = self.uncertain_through.min(DatumVersion::UNKNOWN);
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
        let sessions = previous.sessions().iter();
        for lost in sessions.filter(|it| table.session(it.node) != Some(it.incarnation)) {
            self.lost_sessions.on_lost(now, lost, self.session_grace);
            datums.for_each_mut(|datum| datum.remove_interest_of(lost.node));
        }
        if std::mem::replace(&mut self.is_in_outage, table.sessions().is_empty())
            && !self.is_in_outage
        {
            self.on_outage_ended(now, table, datums);
        }
    }

    /// The first session node has returned. Clients get as much time as after a restart of all nodes.
    fn on_outage_ended(&mut self, now: Instant, table: &SlotTable, datums: &DatumStore) {
        self.lost_sessions.on_outage_ended(now, self.return_grace);
        let listed = datums.iter().flat_map(|(_, datum)| datum.publishers().iter());
        let awaited = listed.filter(|it| GraceGroup::of(it.holder).is_down(table)).count();
        if awaited > 0 {
            self.start_comeback(now, awaited, datums).awaits_sessions = true;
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
        let comeback = self.comeback.filter(|_| awaited_in(slot, datums) > 0);
        deadlines.replayed = comeback.map(|it| it.export(now, self.obstacles));
        (deadlines != SlotDeadlines::default()).then_some(deadlines)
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
        let comeback = self
            .comeback
            .get_or_insert(inherited.unwrap_or(Comeback::new(now + self.return_grace, 0)));
        comeback.awaited += awaited;
        if let Some(inherited) = inherited {
            comeback.merge(now, self.return_grace, inherited);
        }
        for service in datums.ids_in_slot(slot) {
            if let Some(datum) = datums.get(&service) {
                self.countdowns.schedule_all(now, &service, datum);
            }
        }
    }

    /// When the next grace period of a lost session ends.
    pub(super) fn cluster_timeout(&self) -> Option<Instant> {
        self.lost_sessions.next_timeout(self.obstacles).filter(|_| self.is_time_running())
    }
}

fn awaited_in(slot: Slot, datums: &DatumStore) -> usize {
    datums.in_slot(slot).map(|it| it.awaited_count as usize).sum()
}
