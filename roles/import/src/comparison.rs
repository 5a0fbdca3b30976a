//! Compares the instance lists of Nacos and Rollcall. The verdict depends only on the lists and the time.
//!
//! Providers start and stop all the time, so the two sides are never equal at one instant. A comparison therefore starts with all
//! addresses, and then waits only for those that differed.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rollcall_core::migration::mirror::ListedInstance;
use rollcall_protocol::instance_text::InstanceAddress;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::nacos::Instance;

use super::catalog::label;

/// How long an address must be healthy on both sides to count as registered twice. Until then it may be what a switch back has
/// left in Rollcall, which turns unhealthy after 15 seconds.
pub(super) const BOTH_SIDES_WAIT: Duration = Duration::from_secs(20);
/// How long lists may differ after a start. What a switch back has left in Rollcall expires in 30 seconds.
pub(super) const SETTLING_TIME_MAX: Duration = Duration::from_secs(45);

/// How an address differs between the two sides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ListDifference {
    Missing,
    MissingPersistent,
    OfflineInNacos,
    OfflineInRollcall,
    OnBothSides,
    OtherAttributes,
    OnlyPlaceholder,
    /// It is not reported, but stays in the comparison, because its client may be on its way back to Nacos.
    Moved,
}

impl ListDifference {
    /// Whether it stands in the way of a switch when it has lasted this long.
    fn is_blocking(self, age: Duration) -> bool {
        match self {
            Self::Missing
            | Self::MissingPersistent
            | Self::OfflineInNacos
            | Self::OfflineInRollcall => true,
            Self::OnBothSides => age < BOTH_SIDES_WAIT,
            Self::OtherAttributes | Self::OnlyPlaceholder | Self::Moved => false,
        }
    }

    fn phrase(self) -> &'static str {
        match self {
            Self::Missing => "is healthy in Nacos, and missing or unhealthy in Rollcall",
            Self::MissingPersistent => "is persistent in Nacos, and missing in Rollcall",
            Self::OfflineInNacos => "is offline only in Nacos",
            Self::OfflineInRollcall => "is offline only in Rollcall",
            Self::OnBothSides => "is registered in both Nacos and Rollcall",
            Self::OtherAttributes => "has another weight or other metadata in Rollcall",
            Self::OnlyPlaceholder => "has left Nacos, and still has a placeholder",
            Self::Moved => "has moved to Rollcall",
        }
    }
}

/// The two lists of a service.
pub(super) struct ListPair<'a> {
    pub(super) service: DataInfoId,
    pub(super) nacos: &'a [Instance],
    pub(super) rollcall: Vec<ListedInstance>,
}

#[derive(Debug, Default, PartialEq)]
pub(super) struct ListVerdict {
    /// What stands in the way of a switch.
    pub(super) differences: Vec<String>,
    /// What differs without harm.
    pub(super) notes: Vec<String>,
    /// Whether an instance lacks its placeholder.
    pub(super) has_missing: bool,
    /// Whether an address has been on both sides for less than [`BOTH_SIDES_WAIT`].
    pub(super) has_undecided: bool,
}

/// The addresses of a service that differ, each with the time since when it has differed in this way.
type ServiceDifferences = BTreeMap<InstanceAddress, (ListDifference, Instant)>;

#[derive(Default)]
pub(super) struct ListComparison {
    /// `None` before the first round.
    differing: Option<BTreeMap<DataInfoId, ServiceDifferences>>,
}

impl ListComparison {
    /// The services that the next round needs, or `None` for all.
    pub(super) fn services(&self) -> Option<BTreeSet<DataInfoId>> {
        Some(self.differing.as_ref()?.keys().cloned().collect())
    }

    /// Takes the lists of [`Self::services`].
    pub(super) fn on_lists(&mut self, now: Instant, lists: &[ListPair<'_>]) -> ListVerdict {
        let mut differing = BTreeMap::<_, ServiceDifferences>::new();
        let mut verdict = ListVerdict::default();
        for pair in lists {
            for (address, difference) in compare(pair.nacos, &pair.rollcall) {
                let before = self.differing.as_ref();
                let since = match before.map(|it| it.get(&pair.service)?.get(&address)) {
                    // The two sides have agreed on it in an earlier round.
                    Some(None) => continue,
                    Some(Some(&(known, since))) if known == difference => since,
                    _ => now,
                };
                let line = format!("{} at {address} {}", label(&pair.service), difference.phrase());
                if difference.is_blocking(now - since) {
                    verdict.differences.push(line);
                    verdict.has_missing |= difference == ListDifference::Missing;
                    verdict.has_undecided |= difference == ListDifference::OnBothSides;
                } else if difference != ListDifference::Moved {
                    verdict.notes.push(line);
                }
                let service = differing.entry(pair.service.clone()).or_default();
                service.insert(address, (difference, since));
            }
        }
        self.differing = Some(differing);
        verdict.differences.sort();
        verdict.notes.sort();
        verdict
    }
}

/// The instances at one address.
#[derive(Default)]
struct AddressSides<'a> {
    nacos: Vec<&'a Instance>,
    registered: Vec<&'a Instance>,
    placeholders: Vec<&'a Instance>,
}

impl AddressSides<'_> {
    /// The most serious difference.
    fn difference(mut self) -> Option<ListDifference> {
        if self.nacos.is_empty() && self.registered.is_empty() {
            return Some(ListDifference::OnlyPlaceholder);
        }
        // An ephemeral instance without heartbeats has stopped or moved.
        self.nacos.retain(|it| it.healthy || !it.ephemeral);
        if self.nacos.is_empty() {
            return (!self.registered.is_empty()).then_some(ListDifference::Moved);
        }
        // Consumers get no placeholder for an address that a client has registered.
        let served = if self.registered.is_empty() { &self.placeholders } else { &self.registered };
        let is_ephemeral = self.nacos.iter().all(|it| it.ephemeral);
        let is_enabled = |side: &[&Instance]| side.iter().any(|it| it.enabled);
        let has_equal = |one: &&Instance| {
            served.iter().any(|it| it.weight == one.weight && it.metadata == one.metadata)
        };
        if !is_ephemeral && self.registered.is_empty() {
            return Some(ListDifference::MissingPersistent);
        }
        if is_ephemeral && !served.iter().any(|it| it.healthy) {
            return Some(ListDifference::Missing);
        }
        match (is_enabled(&self.nacos), is_enabled(served)) {
            (false, true) => Some(ListDifference::OfflineInNacos),
            (true, false) => Some(ListDifference::OfflineInRollcall),
            _ if is_ephemeral && !self.registered.is_empty() => Some(ListDifference::OnBothSides),
            _ if self.nacos.iter().all(has_equal) => None,
            _ => Some(ListDifference::OtherAttributes),
        }
    }
}

fn compare(
    nacos: &[Instance],
    rollcall: &[ListedInstance],
) -> Vec<(InstanceAddress, ListDifference)> {
    let mut addresses = BTreeMap::<_, AddressSides<'_>>::new();
    let address_of = |it: &Instance| InstanceAddress::new(&it.ip, it.port);
    for instance in nacos {
        addresses.entry(address_of(instance)).or_default().nacos.push(instance);
    }
    for listed in rollcall {
        let sides = addresses.entry(address_of(&listed.instance)).or_default();
        match listed.placeholder {
            Some(_) => sides.placeholders.push(&listed.instance),
            None => sides.registered.push(&listed.instance),
        }
    }
    let all = addresses.into_iter();
    all.filter_map(|(address, sides)| address.zip(sides.difference())).collect()
}
