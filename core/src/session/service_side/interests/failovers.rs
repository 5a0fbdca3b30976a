//! The watched services that may fail over: which remote lists they follow, and which they serve.

use rollcall_cluster::exchange::ToData;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::{DataInfoId, Name};
use rollcall_protocol::model::version::DatumVersion;

use super::candidate::{Audience, CenterNews};
use super::failover::{AvailabilityCheck, Failover, FailoverWaits, StandIn, Substitute};
use super::watched::WatchedService;
use super::{InterestAction, Interests};

impl Interests {
    /// Whether a service has Nacos or JSON consumers, or a list for them, and does not fail over yet.
    pub(in crate::session::service_side) fn lacks_failover(&self, id: &DataInfoId) -> bool {
        self.watched.get(id).is_some_and(|watched| {
            let mut projections = watched.interested.keys().chain(watched.bodies.keys());
            watched.failover.is_none() && projections.any(|it| Audience::of(it).is_some())
        })
    }

    /// Sets the centers that a service may fail over to, and follows its lists there.
    pub(in crate::session::service_side) fn set_failover_centers(
        &mut self,
        id: &DataInfoId,
        centers: &[Name],
        waits: FailoverWaits,
        actions: &mut Vec<InterestAction>,
    ) {
        let Some(watched) = self.watched.get_mut(id) else {
            return;
        };
        let previous = Vec::from_iter(watched.failover.iter().flat_map(|it| it.centers()).cloned());
        if previous == centers {
            return;
        }
        let failover = watched.failover.get_or_insert_with(|| Box::new(Failover::new(waits)));
        failover.set_centers(centers, waits);
        self.with_failover.insert(id.clone());
        for center in centers.iter().filter(|it| !previous.contains(it)) {
            actions.push(InterestAction::Follow(Name::clone(center), id.clone()));
        }
        for center in previous.into_iter().filter(|it| !centers.contains(it)) {
            actions.push(InterestAction::Unfollow(center, id.clone()));
        }
        self.mark_changed(id.clone());
    }

    /// Ends the failover of a service that is not watched any more.
    #[cold]
    pub(super) fn end_failover(
        &mut self,
        id: &DataInfoId,
        dropped: &WatchedService,
        actions: &mut Vec<InterestAction>,
    ) {
        self.with_failover.remove(id);
        let Some(failover) = &dropped.failover else {
            return;
        };
        actions
            .extend(failover.centers().map(|it| InterestAction::Unfollow(it.clone(), id.clone())));
        // This node stops following the remote instances, so their version must not stay current.
        if let Some(list) = dropped.shown().filter(|_| failover.in_use().is_some()) {
            let have = list.version.successor();
            actions
                .push(InterestAction::ToOwner(ToData::Interest { data_info_id: id.clone(), have }));
        }
    }

    /// Takes news of the list in another center, if the service may fail over to it.
    pub(in crate::session::service_side) fn on_center_news(
        &mut self,
        center: &Name,
        id: &DataInfoId,
        news: CenterNews<'_>,
    ) {
        let failover = self.watched.get_mut(id).and_then(|it| it.failover.as_mut());
        if failover.is_some_and(|it| it.on_news(center, news)) {
            self.mark_changed(id.clone());
        }
    }

    pub(in crate::session::service_side) fn may_fail_over_to(
        &self,
        center: &Name,
        id: &DataInfoId,
    ) -> bool {
        self.failover(id).is_some_and(|it| it.centers().any(|it| it == center))
    }

    /// The services that follow another center.
    pub(in crate::session::service_side) fn failover_services(
        &self,
    ) -> impl Iterator<Item = &DataInfoId> {
        self.with_failover.iter()
    }

    /// The remote list that these consumers of a service get.
    pub(in crate::session::service_side) fn substitute(
        &self,
        id: &DataInfoId,
        audience: Audience,
    ) -> Option<&Substitute> {
        self.failover(id)?.substitute(audience)
    }

    /// The remote list that any consumers of a service get.
    pub(in crate::session::service_side) fn substitute_in_use(
        &self,
        id: &DataInfoId,
    ) -> Option<&Substitute> {
        self.failover(id)?.in_use()
    }

    /// The remote instances for an earlier list of a service, which has no available local one.
    pub(in crate::session::service_side) fn stand_in(
        &self,
        now: Instant,
        version: DatumVersion,
        audience: Audience,
        check: AvailabilityCheck<'_>,
    ) -> StandIn {
        let failover = self.failover(check.service);
        failover.map_or(StandIn::NotKnownYet, |it| it.stand_in(now, version, audience, check))
    }

    /// The memory that the lists of other centers take.
    pub(in crate::session::service_side) fn failover_bytes(&self) -> usize {
        self.with_failover.iter().filter_map(|id| self.failover(id)).map(Failover::bytes).sum()
    }

    fn failover(&self, id: &DataInfoId) -> Option<&Failover> {
        self.watched.get(id)?.failover.as_deref()
    }
}
