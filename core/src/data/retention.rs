//! Keeps publishers listed for a grace period after a restart or a lost session, so that lists do not
//! shrink while their clients reconnect.

pub(super) mod deregistration;
pub(super) mod empty_datums;
pub(super) mod expiry;
pub(super) mod graces;
pub(super) mod protection;
pub(super) mod restart;
mod restart_grace;
pub(super) mod revocation;
mod silence;
mod withheld;

use std::time::Duration;

use crate::cluster::slots::{Slot, SlotTable};
use crate::limits;
use crate::machine::{Instant, Now};
use crate::meta::membership::AbsentNode;
use crate::model::publisher::Publisher;
use crate::model::version::DatumVersion;

use super::capacity::ShardCapacity;
use super::datum::Datum;
use super::journal::Journal;
use super::store::DatumStore;
use deregistration::DeregisteredClaims;
use graces::{GraceLengths, GracePeriods};
use restart_grace::RestartGrace;
use withheld::WithheldLists;

/// The restart and grace period state of a shard.
#[derive(Debug)]
pub(super) struct Retention {
    /// The restart grace period of a single node, while it lasts.
    restart_grace: Option<RestartGrace>,
    /// The requests for lists, while lists are withheld after a power loss.
    pub(super) withheld: Option<WithheldLists>,
    /// The grace periods of a cluster node.
    pub(super) cluster_graces: GracePeriods,
    pub(super) deregistered: DeregisteredClaims,
    /// How long the publishers of a session node stay listed after it is gone.
    session_grace: Duration,
    /// The length of the restart grace period.
    return_grace: Duration,
    /// The number of listed publishers that await their client.
    awaited_count: usize,
    /// The restart grace period does not end before this time, because publishers are still returning.
    returning_until: Instant,
    /// The number of publishers removed because their client did not come back.
    expired_count: usize,
    /// An operator has paused the expiry of grace periods.
    is_paused: bool,
    /// How long grace periods outlast their deadlines, because a node delays registrations.
    grace_extension: Duration,
    /// Versions up to this one may have been pushed but lost in a crash.
    uncertain_through: DatumVersion,
    /// The next index in the scan that gives those lists new versions.
    renew_cursor: Option<usize>,
}

impl Default for Retention {
    fn default() -> Self {
        Self {
            restart_grace: None,
            withheld: None,
            cluster_graces: GracePeriods::default(),
            deregistered: DeregisteredClaims::default(),
            session_grace: limits::GRACE,
            return_grace: limits::RESTART_GRACE,
            awaited_count: 0,
            returning_until: Instant::default(),
            expired_count: 0,
            is_paused: false,
            grace_extension: Duration::ZERO,
            uncertain_through: DatumVersion::new(0),
            renew_cursor: None,
        }
    }
}

impl Retention {
    pub(super) fn set_session_grace(&mut self, grace: Duration) {
        self.session_grace = grace;
    }

    /// An operator who has shortened the grace period wants that for silent nodes too.
    pub(super) fn set_silent_sessions(&mut self, now: Now, silent: &[AbsentNode]) {
        if self.session_grace >= limits::GRACE {
            self.cluster_graces.set_silent_sessions(now, silent);
        }
    }

    pub(super) fn set_paused(&mut self, is_paused: bool) {
        self.is_paused = is_paused;
    }

    pub(super) fn set_grace_extension(&mut self, extension: Duration) {
        self.grace_extension = extension;
    }

    /// The grace periods with a deadline up to this time have ended.
    pub(super) fn ended_through(&self, now: Now) -> Instant {
        now.monotonic - self.grace_extension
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

    pub(super) fn start_restart_grace(&mut self, now: Instant) {
        if let Some(grace) = &mut self.restart_grace {
            grace.start(now);
        }
        if let Some(withheld) = &mut self.withheld {
            withheld.start(now);
        }
    }

    /// When the restart grace period ends, or withheld lists are released.
    pub(super) fn restart_timeout(&self) -> Option<Instant> {
        if let Some(withheld) = &self.withheld {
            return withheld.deadline();
        }
        let grace = self.restart_grace.as_ref().filter(|_| !self.is_paused);
        Some(grace?.next_timeout()? + self.grace_extension)
    }

    /// Describes the missing publishers while the restart grace period is extended.
    pub(super) fn degraded_reason(&self) -> Option<String> {
        let grace = self.restart_grace.as_ref().filter(|it| it.is_extended())?;
        let (left, replayed) = (self.awaited_count, grace.replayed());
        Some(format!("{left} of {replayed} publishers have not registered again since the restart"))
    }

    /// Whether the scan that renews uncertain lists can make progress.
    pub(super) fn can_renew(&self, datums: &DatumStore, journal: &Journal) -> bool {
        let cursor = self.renew_cursor.filter(|_| journal.is_ready());
        cursor.is_some_and(|index| datums.next_from(index).is_some() || self.withheld.is_none())
    }

    /// Stops all that would change the replayed lists before [`Self::enter_cluster`].
    pub(super) fn await_cluster(&mut self) {
        self.restart_grace = None;
        self.renew_cursor = None;
        if let Some(withheld) = &mut self.withheld {
            withheld.suspend();
        }
    }

    /// Drops the restart state of a single node. In a cluster, grace periods start and replayed
    /// lists get new versions when their slot is complete. Replicated lists are not uncertain.
    pub(super) fn enter_cluster(&mut self, now: Instant) {
        self.restart_grace = None;
        // A cluster node accepts clients only from here on.
        if let Some(withheld) = &mut self.withheld {
            withheld.start(now);
        }
        self.renew_cursor = None;
        self.uncertain_through = self.uncertain_through.min(DatumVersion::UNKNOWN);
        self.cluster_graces = GracePeriods::default();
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
            self.cluster_graces.prune(now, table);
        }
        let sessions = previous.sessions().iter();
        for lost in sessions.filter(|it| table.session(it.node) != Some(it.incarnation)) {
            self.cluster_graces.on_lost(now, lost, self.session_grace);
            datums.for_each_mut(|datum| datum.remove_interest_of(lost.node));
        }
    }

    /// Continues the grace periods in a slot that this node has taken over.
    pub(super) fn on_takeover(
        &mut self,
        now: Instant,
        slot: Slot,
        table: &SlotTable,
        datums: &DatumStore,
    ) {
        let lengths = GraceLengths { session: self.session_grace, restart: self.return_grace };
        let graces = &mut self.cluster_graces;
        graces.on_takeover(now, slot, lengths, table, datums);
    }

    /// When the next grace period of a cluster node ends.
    pub(super) fn cluster_timeout(&self) -> Option<Instant> {
        let next = self.cluster_graces.next_timeout();
        next.filter(|_| !self.is_paused).map(|at| at + self.grace_extension)
    }
}
