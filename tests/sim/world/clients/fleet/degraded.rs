//! Checks the lists that the fleet gets from a node in degraded mode.
//!
//! Such a node cannot know what has changed elsewhere. But it must have each living instance that was listed
//! before the outage, wherever its client has moved since.

use std::time::Duration;

use super::SDKS;
use super::lists::InstanceList;
use crate::world::NEVER;
use crate::world::checks::exemption_tally::Exemption;
use crate::world::nodes::{SimWorld, node_index};
use crate::world::scenario::OutageKind;

/// The time within which a listed instance reaches every copy and every session node.
const SPREAD_TIME: Duration = Duration::from_secs(1);
/// A list of only the node's own providers has a date that is at least this far in the past.
const PARTIAL_AGE_MS_MIN: u64 = 365 * 24 * 3_600_000;

impl SimWorld {
    pub(super) fn note_listed(&mut self, list: &InstanceList) {
        for &app in list.instances.keys() {
            let provider = &mut self.fleet.apps[app].provider;
            if list.healthy(app) >= Some(provider.wanted_from) && provider.overridden_at.is_none() {
                provider.listed_at.get_or_insert(self.now.monotonic);
            }
        }
    }

    pub(super) fn check_degraded_list(
        &self,
        node: usize,
        list: &InstanceList,
    ) -> Result<(), String> {
        let is_degraded = self.process(node).degraded.as_ref().is_some_and(|it| it.end == NEVER);
        if !is_degraded || !self.outage.is_active() {
            return Ok(());
        }
        let date_ms = list.version.issued_ms().unwrap_or(list.encoded_time);
        let is_partial = date_ms + PARTIAL_AGE_MS_MIN < self.now.wall_ms;
        for (app, provider) in self.fleet.apps.iter().map(|it| &it.provider).enumerate() {
            let must_stay = provider.service == list.service
                && provider.is_wanted()
                && provider.listed_at.is_some_and(|at| at + SPREAD_TIME < self.outage.began_at);
            if must_stay
                && list.healthy(app).is_none()
                && !self.is_excused(app, Duration::ZERO)
                && !self
                    .exempts(Exemption::PartialList, is_partial && !self.reaches_copy(node, list))
            {
                let (node, sdk) = (node + 1, SDKS[app]);
                return Err(format!(
                    "degraded n{node} drops a living {sdk:?} instance: a{app} in {list:?}"
                ));
            }
        }
        Ok(())
    }

    /// Whether a node has a link to a replica of a list. An owner without its first replica may have to withhold it.
    fn reaches_copy(&self, node: usize, list: &InstanceList) -> bool {
        let Some((table, _)) = &self.process(node).installed else {
            return false;
        };
        let row = table.row(table.slot_of(&self.fleet.services[list.service]));
        let mut holders = row.holders().skip(1).map(node_index);
        self.outage.active_kind().is_some_and(OutageKind::hits_group)
            && !self.outage.second.has_struck
            && holders.any(|it| self.is_running(it) && self.network.is_connected(node, it))
    }
}
