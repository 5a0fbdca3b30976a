//! Selects the services that may fail over to other data centers, and follows their lists there.
//!
//! A service is followed from its first Nacos or JSON consumer on, so that the remote list is at hand when the last
//! local instance leaves. `interests/failover.rs` makes the decision.

use std::time::Duration;

use rollcall_meta_core::centers::Center;
use rollcall_protocol::model::names::{DataInfoId, Name};

use super::ServiceHandler;
use super::interests::{CenterNews, FailoverWaits};
use crate::session::event::{Effect, SoughtList};

impl ServiceHandler<'_> {
    /// Starts the failover of a service that has got a consumer.
    #[cold]
    pub(super) fn offer_failover(&mut self, service: &DataInfoId) {
        if self.side.interests.lacks_failover(service) {
            self.select_centers(service);
        }
    }

    /// Applies a change of the data centers to all watched services.
    pub(in crate::session) fn reselect_centers(&mut self) {
        let interests = &self.side.interests;
        let candidates = interests.services_from(None).filter(|it| interests.lacks_failover(it));
        for service in Vec::from_iter(candidates.chain(interests.failover_services()).cloned()) {
            self.select_centers(&service);
        }
        self.perform_interest_actions(None);
    }

    fn select_centers(&mut self, service: &DataInfoId) {
        let selected = self.side.failover_centers.iter().filter(|it| it.is_failover_for(service));
        let names = Vec::from_iter(selected.clone().map(|it| Name::clone(&it.name)));
        let provider_wait = selected.map(|it| self.provider_wait(it)).max().unwrap_or_default();
        let waits = FailoverWaits {
            asked_at: self.now.monotonic,
            providers_until: self.now.monotonic + provider_wait,
        };
        let (interests, actions) = self.interests_in(None);
        interests.set_failover_centers(service, &names, waits, actions);
    }

    /// How much longer an unknown service may have providers that are only late. A center that was
    /// added after the start has not seen a restart.
    fn provider_wait(&self, center: &Center) -> Duration {
        let start = self.context.options.empty_start.filter(|it| center.changed_ms < it.at_ms);
        start.map_or(Duration::ZERO, |start| {
            let serves_since_ms = start.at_ms.max(self.side.joined_at_ms);
            let passed = Duration::from_millis(self.now.wall_ms.saturating_sub(serves_since_ms));
            start.return_grace.saturating_sub(passed)
        })
    }

    /// Ends a subscription in another center, unless a failover or a Bolt subscriber needs it.
    pub(super) fn unfollow_if_unused(&mut self, center: Name, data_info_id: DataInfoId) {
        if !self.side.centers.is_watched(&center, &data_info_id)
            && !self.side.interests.may_fail_over_to(&center, &data_info_id)
        {
            self.out.push(Effect::Unfollow { center, data_info_id });
        }
    }

    /// Takes what this cluster knows of a remote list.
    pub(in crate::session) fn on_sought_list(&mut self, list: SoughtList) {
        let SoughtList { center, service, finding } = list;
        self.side.pinned.on_finding(&service, &finding);
        self.side.interests.on_center_news(&center, &service, CenterNews::Found(finding));
    }

    /// Has the owner issue a version for lists whose remote instances have changed.
    pub(super) fn renew_for_failover(&mut self, service: &DataInfoId) {
        let side = &mut *self.side;
        if let Some(shown) = side.interests.shown(service).map(|it| it.version) {
            side.interests.mark_outdated(service);
            side.refreshes.on_failover_change(service, shown);
        }
    }

    /// The consumers of a service get the instances of this center, or the local ones again.
    pub(super) fn on_failover_changed(&mut self, service: &DataInfoId, center: Option<&Name>) {
        self.out.push(Effect::Failover(service.clone(), center.cloned()));
        self.context.stats.failovers += u64::from(center.is_some());
    }
}
