//! What the surviving nodes report to a new owner that may lack updates.
//!
//! The owner applies the reports when it has all of them, so their order of arrival does not
//! matter.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rollcall_cluster::resync::{self, Resync, VisibleList};
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Precedence, Publisher};

/// A claim, identified by the removal that `resync::departure_of` returns for it.
pub(super) type Departure = (DataInfoId, RegisterId, Precedence);

/// The reports of sessions and previous replicas about one slot. They are bounded by the services
/// that are watched or stored, and by the claims and tombstones of the sessions.
#[derive(Debug, Default)]
pub(super) struct SurvivorReports {
    lists: BTreeMap<DataInfoId, ReportedList>,
    /// The claims that a session saw leave a list.
    departed: BTreeSet<Departure>,
    /// The claims that their own session has removed, and then received again unchanged.
    repeated: BTreeSet<Departure>,
    /// The resynced claims that a tombstone of their own version has hidden, as if they were
    /// delayed messages.
    late: Vec<(DataInfoId, Arc<Publisher>)>,
}

/// What the owner concludes from all reports.
pub(super) struct Conclusions {
    /// The hidden claims that may have existed before their tombstone, and so are valid.
    pub(super) admitted: Vec<(DataInfoId, Arc<Publisher>)>,
    /// The claims that have left a list for good.
    pub(super) departed: BTreeSet<Departure>,
    pub(super) lists: Vec<ReportedList>,
}

/// The reported lists of one service.
#[derive(Debug)]
pub(super) struct ReportedList {
    pub(super) newest: VisibleList,
    /// The highest version of each publisher in the older lists.
    older: BTreeMap<RegisterId, Precedence>,
}

impl SurvivorReports {
    /// Adds the lists of a session or a previous replica.
    pub(super) fn add_lists(&mut self, lists: Vec<VisibleList>) {
        for list in lists {
            if let Some(reported) = self.lists.get_mut(&list.data_info_id) {
                reported.merge(list);
            } else {
                let data_info_id = list.data_info_id.clone();
                let reported = ReportedList { newest: list, older: BTreeMap::new() };
                self.lists.insert(data_info_id, reported);
            }
        }
    }

    /// Adds the departures in a session's resync.
    pub(super) fn add_departures(&mut self, resync: &Resync) {
        let mut own_removals = BTreeMap::new();
        for (service, id, removal) in &resync.removed {
            if resync::is_departure(*removal) {
                self.departed.insert((service.clone(), id.clone(), *removal));
            } else {
                own_removals.insert((service, id), *removal);
            }
        }
        for (service, publisher) in &resync.claims {
            let (id, claim) = (&publisher.register_id, publisher.precedence);
            let removal = own_removals.get(&(service, id));
            if removal.is_some_and(|&it| it >= claim && !it.supersedes_late(claim)) {
                let departure = resync::departure_of(claim);
                self.repeated.insert((service.clone(), id.clone(), departure));
            }
        }
    }

    /// Adds a resynced claim that a tombstone of its own version has hidden.
    pub(super) fn add_late(&mut self, service: DataInfoId, publisher: Arc<Publisher>) {
        self.late.push((service, publisher));
    }

    /// Weighs the reports against each other. The newest list of a service decides.
    pub(super) fn conclude(self) -> Conclusions {
        let (lists, mut late, mut departed) = (self.lists, self.late, self.departed);
        let mut listed = BTreeMap::new();
        for (service, list) in &lists {
            for publisher in &list.newest.publishers {
                listed.insert((service, &publisher.register_id), publisher.precedence);
            }
        }
        late.retain(|(service, publisher)| {
            !lists.contains_key(service) || listed.contains_key(&(service, &publisher.register_id))
        });
        departed.retain(|departure| {
            let (service, id, removal) = departure;
            let listed = listed.get(&(service, id)).copied();
            !self.repeated.contains(departure) && listed.map(resync::departure_of) != Some(*removal)
        });
        Conclusions { admitted: late, departed, lists: lists.into_values().collect() }
    }
}

impl ReportedList {
    fn merge(&mut self, mut list: VisibleList) {
        if list.version == self.newest.version {
            return;
        }
        if list.version > self.newest.version {
            std::mem::swap(&mut list, &mut self.newest);
        }
        for publisher in list.publishers {
            if let Some(floor) = resync::version_floor(&publisher) {
                let highest = self.older.entry(publisher.register_id.clone());
                let highest = highest.or_insert(floor);
                *highest = floor.max(*highest);
            }
        }
    }

    /// Takes the version floors of the publishers that only older lists have.
    pub(super) fn take_floors(&mut self) -> BTreeMap<RegisterId, Precedence> {
        let mut floors = std::mem::take(&mut self.older);
        for publisher in &self.newest.publishers {
            floors.remove(&publisher.register_id);
        }
        floors
    }
}
