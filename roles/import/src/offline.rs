//! Keeps the ephemeral instances offline that are disabled in Nacos. Their clients would register as enabled.
//!
//! The owner of an instance cannot lift a pinned override, so one is pinned only while Nacos lists its address and Rollcall does
//! not. A placeholder keeps an unpinned override from expiring, and it applies to the client that arrives.

mod arrival;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use rollcall_base::admin_api::instances::OverrideList;
use rollcall_base::admin_client::escaped;
use rollcall_core::limits;
use rollcall_core::migration::ledger::CopyMark;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use serde_json::{Value, json};

use super::Fallible;
use super::catalog::{NacosCatalog, label};
use super::job::ImportJob;
use super::placeholders::read_list;
use super::tally::CopyOutcome;
use super::tally::ItemKind::Offline;
use super::target::service_query;

pub(super) type ServiceAddress = (DataInfoId, InstanceAddress);

/// What has become of a copied offline state. The numbers are part of the stored ledger.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OfflineStage {
    /// It is not pinned, and its client has not arrived.
    Waiting = 0,
    Pinned = 1,
    /// Its client has arrived as enabled, so the override stays.
    Held = 2,
    /// Its client has arrived as disabled, so the override was lifted.
    Released = 3,
}

impl OfflineStage {
    fn of(job: &ImportJob<'_>, name: &str) -> Option<Self> {
        let is_own = job.mark(Offline, name)?.rollcall == job.version("");
        Self::of_any_source(job, name).filter(|_| is_own)
    }

    /// Includes a copy from another URL.
    pub(super) fn of_any_source(job: &ImportJob<'_>, name: &str) -> Option<Self> {
        let number = job.mark(Offline, name)?.nacos;
        [Self::Waiting, Self::Pinned, Self::Held, Self::Released]
            .into_iter()
            .find(|&it| it as u64 == number)
    }

    fn record(self, job: &ImportJob<'_>, name: &str) {
        let mark = CopyMark { nacos: self as u64, rollcall: job.version("") };
        job.set_mark(Offline, name, Some(mark));
    }
}

/// What Rollcall lists at an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum AddressHolder {
    Nobody,
    Placeholder,
    DisabledClient,
    EnabledClient,
}

/// What both sides have for one address.
#[derive(Clone, Copy, Debug)]
struct OfflineFacts {
    /// `None` if Nacos does not list it.
    is_enabled_in_nacos: Option<bool>,
    /// `None` if no override sets its state.
    is_enabled_by_override: Option<bool>,
    /// `None` if no import has copied its state.
    is_copy_pinned: Option<bool>,
    holder: AddressHolder,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OfflineStep {
    Copy {
        is_pinned: bool,
    },
    SetPin {
        is_pinned: bool,
    },
    Lift,
    /// The copy is gone, and Nacos has enabled the address.
    Forget,
    Unchanged,
    Keep,
    /// The address has no offline state to follow.
    Ignore,
}

impl OfflineFacts {
    fn step(self) -> OfflineStep {
        let is_pinned = self.holder == AddressHolder::Nobody;
        match (self.is_enabled_in_nacos, self.is_copy_pinned, self.is_enabled_by_override) {
            // Once a client has moved, its state is up to its owner.
            (Some(false), Some(false), _) if self.holder == AddressHolder::EnabledClient => {
                OfflineStep::Keep
            }
            (Some(false), Some(false), _) if self.holder == AddressHolder::DisabledClient => {
                OfflineStep::Unchanged
            }
            (Some(false), None | Some(false), None) => OfflineStep::Copy { is_pinned },
            (Some(false), Some(was_pinned), Some(false)) if was_pinned != is_pinned => {
                OfflineStep::SetPin { is_pinned }
            }
            (Some(false), _, Some(false)) => OfflineStep::Unchanged,
            (Some(false), ..) => OfflineStep::Keep,
            (None, Some(true), Some(false)) => OfflineStep::SetPin { is_pinned: false },
            (Some(true), Some(_), Some(false)) => OfflineStep::Lift,
            (Some(true), Some(_), _) => OfflineStep::Forget,
            _ => OfflineStep::Ignore,
        }
    }
}

#[derive(Default)]
pub(super) struct OfflineCopier {
    /// When the last comparison was, and whether each address was enabled in Nacos.
    compared: Option<(Instant, BTreeMap<ServiceAddress, bool>)>,
    /// The `read_at` of the last catalog that was followed.
    catalog_at: Option<Instant>,
    /// Since when no further catalog has arrived.
    waiting_since: Option<Instant>,
    /// The names of the states that differed after the last comparison.
    differing: BTreeSet<String>,
    has_pins: bool,
    /// Whether a copy may be at the stage `Waiting`.
    awaits_clients: bool,
}

impl OfflineCopier {
    /// Whether a copy is waiting for its instance.
    pub(super) fn has_pins(&self) -> bool {
        self.has_pins
    }

    /// Copies from each catalog once. The last one of a stopped Nacos would otherwise restore states that have ended since.
    pub(super) fn follow(
        &mut self,
        job: &ImportJob<'_>,
        latest: Option<&NacosCatalog>,
    ) -> Fallible {
        if let Some(catalog) = latest.filter(|it| self.catalog_at != Some(it.read_at)) {
            self.round(job, Some(catalog))?;
            (self.catalog_at, self.waiting_since) = (Some(catalog.read_at), None);
        } else if self.waiting_since.get_or_insert_with(Instant::now).elapsed() >= job.args.grace {
            self.round(job, None)?;
        } else {
            self.settle_arrivals(job)?;
        }
        Ok(())
    }

    /// Without a catalog, it copies nothing and removes the pins.
    pub(super) fn round(
        &mut self,
        job: &ImportJob<'_>,
        catalog: Option<&NacosCatalog>,
    ) -> Fallible {
        self.compare(job, catalog)?;
        self.settle_arrivals(job)
    }

    fn settle_arrivals(&mut self, job: &ImportJob<'_>) -> Fallible {
        if self.awaits_clients && !job.args.dry_run {
            self.awaits_clients = arrival::settle(job)?;
        }
        Ok(())
    }

    fn compare(&mut self, job: &ImportJob<'_>, catalog: Option<&NacosCatalog>) -> Fallible {
        let enabled = catalog.map(states_in).unwrap_or_default();
        let is_current = self.compared.as_ref().is_some_and(|(at, compared)| {
            at.elapsed() < limits::IMPORT_REVIEW_INTERVAL && *compared == enabled
        });
        if is_current && !self.has_pins {
            return Ok(());
        }
        (self.compared, self.has_pins, self.awaits_clients) = (None, false, true);
        let (overrides, mut resolved) = (read_overrides(job)?, self.differing.clone());
        let was_read = |id: &DataInfoId| catalog.is_none_or(|it| it.has_namespace_of(id));
        let dropped = overrides.keys().filter(|it| !enabled.contains_key(it) && was_read(&it.0));
        for at in enabled.keys().chain(dropped) {
            let name = name_of(at);
            let facts = OfflineFacts {
                is_enabled_in_nacos: enabled.get(at).copied(),
                is_enabled_by_override: overrides.get(at).copied(),
                is_copy_pinned: OfflineStage::of(job, &name).map(|it| it == OfflineStage::Pinned),
                holder: AddressHolder::Nobody,
            };
            let Some(result) = self.copy(job, at, &name, facts).transpose() else {
                continue;
            };
            let outcome = CopyOutcome::of(result)?;
            resolved.remove(&name);
            match outcome {
                CopyOutcome::Kept | CopyOutcome::Failed(_) => self.differing.insert(name.clone()),
                _ => self.differing.remove(&name),
            };
            job.tally.record(Offline, &name, outcome);
        }
        for name in resolved.iter().filter(|_| catalog.is_some()) {
            self.differing.remove(name);
            job.tally.forget(Offline, name);
        }
        job.save_ledger()?;
        self.compared = Some((Instant::now(), enabled));
        Ok(())
    }

    /// Returns `None` if the address has no offline state.
    fn copy(
        &mut self,
        job: &ImportJob<'_>,
        at: &ServiceAddress,
        name: &str,
        mut facts: OfflineFacts,
    ) -> Fallible<Option<CopyOutcome>> {
        // No other step depends on the list.
        if facts.is_enabled_in_nacos == Some(false) {
            facts.holder = read_holder(job, at)?;
        }
        let change = |action: &str, body: Value| change_override(job, at, action, &body);
        let (is_pinned, outcome) = match facts.step() {
            OfflineStep::Copy { is_pinned } => {
                change("override", json!({"enabled": false, "pinned": is_pinned}))?;
                (Some(is_pinned), Some(CopyOutcome::Copied))
            }
            OfflineStep::SetPin { is_pinned } => {
                change("override", json!({"pinned": is_pinned}))?;
                (Some(is_pinned), Some(CopyOutcome::Unchanged))
            }
            OfflineStep::Lift => {
                change("lift", Value::Null)?;
                (None, Some(CopyOutcome::Deleted))
            }
            OfflineStep::Forget => (None, None),
            OfflineStep::Unchanged => (facts.is_copy_pinned, Some(CopyOutcome::Unchanged)),
            OfflineStep::Keep => return Ok(Some(CopyOutcome::Kept)),
            OfflineStep::Ignore => return Ok(None),
        };
        self.has_pins |= is_pinned == Some(true);
        if is_pinned != facts.is_copy_pinned || outcome == Some(CopyOutcome::Copied) {
            match is_pinned {
                Some(true) => OfflineStage::Pinned.record(job, name),
                Some(false) => OfflineStage::Waiting.record(job, name),
                None => job.set_mark(Offline, name, None),
            }
        }
        Ok(outcome)
    }
}

/// The name of an address in reports. The ledger uses it too, so it must never change.
pub(super) fn name_of((service, address): &ServiceAddress) -> String {
    format!("{} at {address}", label(service))
}

fn change_override(
    job: &ImportJob<'_>,
    at: &ServiceAddress,
    action: &str,
    body: &Value,
) -> Fallible {
    let (service, address) = (service_query(&at.0), escaped(&at.1.to_string()));
    job.change(&format!("/api/instances/{action}?{service}&address={address}"), body)
}

/// Whether each address with an ephemeral instance is enabled in Nacos.
fn states_in(catalog: &NacosCatalog) -> BTreeMap<ServiceAddress, bool> {
    let mut enabled = BTreeMap::new();
    for (id, service) in &catalog.services {
        for instance in service.instances.iter().filter(|it| it.ephemeral) {
            if let Some(address) = InstanceAddress::new(&instance.ip, instance.port) {
                *enabled.entry((id.clone(), address)).or_default() |= instance.enabled;
            }
        }
    }
    // A frozen catalog only assumes that an instance is enabled, which must not lift an offline state.
    enabled.retain(|_, is_enabled| !(catalog.is_frozen && *is_enabled));
    enabled
}

/// The states that the overrides in Rollcall set.
pub(super) fn read_overrides(job: &ImportJob<'_>) -> Fallible<BTreeMap<ServiceAddress, bool>> {
    let listed: OverrideList = job.target.get("/api/instances/overrides")?;
    let states = listed.overrides.iter().filter_map(|it| {
        let address: InstanceAddress = it.address.parse().ok()?;
        Some(((it.id(), address), it.enabled?))
    });
    Ok(states.collect())
}

fn read_holder(job: &ImportJob<'_>, (id, address): &ServiceAddress) -> Fallible<AddressHolder> {
    let listed = read_list(job, id)?.into_iter();
    let holders = listed
        .filter(|it| {
            InstanceAddress::new(&it.instance.ip, it.instance.port).as_ref() == Some(address)
        })
        .map(|it| match (it.placeholder, it.instance.enabled) {
            (Some(_), _) => AddressHolder::Placeholder,
            (None, false) => AddressHolder::DisabledClient,
            (None, true) => AddressHolder::EnabledClient,
        });
    Ok(holders.max().unwrap_or(AddressHolder::Nobody))
}

#[cfg(test)]
mod tests {
    use super::AddressHolder::*;
    use super::OfflineStep::{Forget, Ignore, Keep, Lift, Unchanged};
    use super::*;

    #[test]
    fn a_copy_is_pinned_only_while_it_waits_and_never_undoes_what_an_owner_did() {
        let (on, off) = (Some(true), Some(false));
        let (pinned, unpinned) = (Some(true), Some(false));
        let copy = |is_pinned| OfflineStep::Copy { is_pinned };
        let pin = |is_pinned| OfflineStep::SetPin { is_pinned };
        for (is_enabled_in_nacos, is_copy_pinned, is_enabled_by_override, holder, step) in [
            (off, None, None, Nobody, copy(true)),
            (off, None, None, Placeholder, copy(false)),
            (off, None, None, EnabledClient, copy(false)),
            (off, pinned, off, Nobody, Unchanged),
            (off, pinned, off, Placeholder, pin(false)),
            (off, pinned, off, DisabledClient, pin(false)),
            (None, pinned, off, Nobody, pin(false)),
            (off, unpinned, off, Placeholder, Unchanged),
            (off, unpinned, off, DisabledClient, Unchanged),
            // The owner or an operator has lifted it.
            (off, unpinned, None, EnabledClient, Keep),
            (off, unpinned, off, EnabledClient, Keep),
            (off, unpinned, on, Placeholder, Keep),
            (off, pinned, None, Nobody, Keep),
            // The client has gone back to Nacos.
            (off, unpinned, off, Nobody, pin(true)),
            (off, unpinned, None, Placeholder, copy(false)),
            // Nacos has enabled it.
            (on, unpinned, off, Placeholder, Lift),
            (on, unpinned, None, Placeholder, Forget),
            // The override is not a copy.
            (off, None, off, Placeholder, Unchanged),
            (on, None, off, Placeholder, Ignore),
        ] {
            let facts = OfflineFacts {
                is_enabled_in_nacos,
                is_enabled_by_override,
                is_copy_pinned,
                holder,
            };
            assert_eq!(facts.step(), step, "{facts:?}");
        }
    }
}
