//! Decides when overrides end, and paces the requests that remove them.
//!
//! The owner of a service counts how long each overridden instance has been missing from its list.
//! The count is not stored: after a restart or a failover it starts again, so an outage of the
//! registry never ends an override.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::limits;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, RegisterId};
use rollcall_protocol::model::publisher::{Publisher, Publishers};
use rollcall_protocol::model::version::DatumVersion;

use super::ending::{EndReason, Ending};
use super::record::{Author, Override, Registration, Scope};
use super::service::ServiceOverrides;

/// A service and an address.
type Target = (DataInfoId, InstanceAddress);

/// The overrides of one core that are about to end.
#[derive(Debug, Default)]
pub struct OverrideEnds {
    absences: BTreeMap<DataInfoId, Absences>,
    /// The endings that the stored overrides do not show yet; one per scope and reason.
    pending: BTreeMap<Target, Vec<Ending>>,
    /// When the first ending of each target was requested.
    requested: BTreeMap<Target, Instant>,
}

/// The entries of one service whose instances are missing.
#[derive(Debug)]
struct Absences {
    /// The version of the list that was compared with the current overrides.
    compared: Option<DatumVersion>,
    counted_at: Instant,
    missing_for: BTreeMap<(InstanceAddress, Scope), Duration>,
}

impl OverrideEnds {
    /// Records that a stored override has changed. It is empty if it was removed.
    pub fn on_changed(
        &mut self,
        service: &DataInfoId,
        address: &InstanceAddress,
        current: &Override,
    ) {
        if let Some(absences) = self.absences.get_mut(service) {
            absences.compared = None;
        }
        let target = (service.clone(), address.clone());
        self.requested.remove(&target);
        if let Some(endings) = self.pending.get_mut(&target) {
            endings.retain(|ending| current.ended(ending) != *current);
            if endings.is_empty() {
                self.pending.remove(&target);
            }
        }
    }

    /// Ends the overrides of a registration that its provider has removed. `publisher` is `None` if
    /// this node did not hold it.
    pub fn on_deregistered(
        &mut self,
        overrides: &ServiceOverrides,
        register_id: &RegisterId,
        publisher: Option<&Publisher>,
    ) {
        let (owner, digest) = (Scope::of(register_id.owner_tag()), register_id.digest());
        let was_made_for_it = |stored: &Override| {
            let entries = stored.entries().iter();
            let mut registrations = entries.filter_map(|it| it.registration(owner));
            registrations.any(|it| it.id == digest)
        };
        let addresses: BTreeSet<_> = match publisher {
            Some(publisher) => InstanceAddress::all_of(publisher).collect(),
            None => {
                let found = overrides.iter().filter(|(_, it)| was_made_for_it(it));
                found.map(|(address, _)| address.clone()).collect()
            }
        };
        for address in &addresses {
            self.end(overrides, address, owner, EndReason::Deregistered);
        }
    }

    /// Ends the overrides that were made for a deregistered publisher, also after it has left. `successor` has its id now.
    pub fn on_removed_at_owner(
        &mut self,
        overrides: &ServiceOverrides,
        publisher: &Publisher,
        successor: Option<&Publisher>,
    ) {
        let owner = Scope::of_publisher(publisher);
        let is_gone = |it: &Registration| {
            it.id == publisher.register_id.digest()
                && it.registered_ms <= publisher.registered.wall_ms()
                && successor.is_none_or(|next| next.registered.wall_ms() != it.registered_ms)
        };
        for address in InstanceAddress::all_of(publisher) {
            let Some(stored) = overrides.get(&address) else {
                continue;
            };
            let recorded = stored.entries().iter().filter_map(|it| it.registration(owner));
            let mut recorded = recorded.filter(|it| !it.is_expected()).peekable();
            let is_for_it = match recorded.peek() {
                Some(_) => recorded.all(is_gone),
                // A shutdown may take its instance offline too late. A weight is meant for the next one.
                None => stored.applying_to(owner).is_some_and(|entry| {
                    entry.edits.enabled == Some(false)
                        && entry.registrations.iter().all(Registration::is_expected)
                }),
            };
            if is_for_it {
                self.end(overrides, &address, owner, EndReason::Deregistered);
            }
        }
    }

    /// Ends the entries whose authors may not publish the service. An entry for the instance of a
    /// teammate stays, so that removing a person sends no traffic to an instance that was taken offline.
    pub fn check_authors(
        &mut self,
        overrides: &ServiceOverrides,
        may_publish: impl Fn(&Author) -> bool,
    ) {
        for (address, stored) in overrides.iter() {
            let own = stored.entries().iter().filter(|it| !it.is_by_teammate());
            for entry in own.filter(|it| !may_publish(&it.author)) {
                self.end(overrides, address, entry.scope, EndReason::Revoked);
            }
        }
    }

    /// Starts a review of the lists. An instance may have returned since the last one.
    pub fn begin_review(&mut self) {
        self.pending.retain(|_, endings| {
            endings.retain(|ending| ending.reason != EndReason::Gone);
            !endings.is_empty()
        });
    }

    /// Compares the overrides of a service with its list, which this core owns.
    pub fn review(
        &mut self,
        now: Instant,
        overrides: &ServiceOverrides,
        version: DatumVersion,
        publishers: &Publishers,
    ) {
        let absences = self.absences.entry(overrides.service().clone());
        let absences = absences.or_insert_with(|| Absences {
            compared: None,
            counted_at: now,
            missing_for: BTreeMap::new(),
        });
        // No provider can register while this core is stalled.
        let elapsed = now.since(std::mem::replace(&mut absences.counted_at, now));
        let elapsed = elapsed.min(2 * limits::OVERRIDE_REVIEW_INTERVAL);
        absences.missing_for.values_mut().for_each(|it| *it += elapsed);
        if absences.compared.replace(version) != Some(version) {
            let missing = missing_entries(overrides, publishers).into_iter();
            let counted = |entry| absences.missing_for.get(&entry).copied();
            let missing = missing.map(|it| (it.clone(), counted(it).unwrap_or_default()));
            absences.missing_for = missing.collect();
        }
        let counts = absences.missing_for.iter();
        let gone = counts.filter(|&(_, &time)| time >= limits::OVERRIDE_TTL);
        for (address, scope) in gone.map(|(it, _)| it.clone()).collect::<Vec<_>>() {
            self.end(overrides, &address, scope, EndReason::Gone);
        }
    }

    /// Stops counting for a service that has no overrides, or whose list is not known here.
    pub fn forget(&mut self, service: &DataInfoId) {
        self.absences.remove(service);
    }

    /// Returns the endings to request. Each is repeated until the stored override changes.
    pub fn take_due(&mut self, now: Instant) -> Vec<Ending> {
        self.requested.retain(|_, &mut at| now.since(at) < limits::OVERRIDE_END_RETRY);
        let mut due = Vec::new();
        for (target, endings) in &self.pending {
            if self.requested.len() >= limits::OVERRIDE_ENDS_IN_FLIGHT_MAX {
                break;
            }
            if !self.requested.contains_key(target) {
                self.requested.insert(target.clone(), now);
                due.extend(endings.first().cloned());
            }
        }
        due
    }

    fn end(
        &mut self,
        overrides: &ServiceOverrides,
        address: &InstanceAddress,
        scope: Scope,
        reason: EndReason,
    ) {
        let Some(seen) = overrides.get(address) else {
            return;
        };
        let ending = Ending {
            service: overrides.service().clone(),
            address: address.clone(),
            reason,
            scope,
            seen: seen.clone(),
        };
        if seen.ended(&ending) == *seen {
            return;
        }
        // Bounded by the stored overrides and the keys: `on_changed` drops what has no effect.
        let target = (ending.service.clone(), address.clone());
        let endings = self.pending.entry(target).or_default();
        endings.retain(|it| (it.scope, it.reason) != (scope, reason));
        endings.push(ending);
    }
}

/// The entries that are not pinned and that no listed registration depends on.
fn missing_entries(
    overrides: &ServiceOverrides,
    publishers: &Publishers,
) -> BTreeSet<(InstanceAddress, Scope)> {
    let mut missing = BTreeSet::new();
    for (address, stored) in overrides.iter() {
        let entries = stored.entries().iter().filter(|entry| !entry.is_pinned);
        missing.extend(entries.map(|entry| (address.clone(), entry.scope)));
    }
    for publisher in publishers.iter() {
        if missing.is_empty() {
            break;
        }
        for address in InstanceAddress::all_of(publisher) {
            let Some(stored) = overrides.get(&address) else {
                continue;
            };
            let owner = Scope::of_publisher(publisher);
            if stored.applying_to(owner).is_some() {
                missing.remove(&(address.clone(), Scope::All));
            }
            missing.remove(&(address, owner));
        }
    }
    missing
}
