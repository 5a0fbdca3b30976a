//! What is known of one data center across connections, and what that means for its lists.

use std::mem::Discriminant;
use std::sync::Arc;

use rollcall_protocol::machine::{Instant, Now};
use rollcall_protocol::message;
use rollcall_protocol::message::{Message, ToMessage};
use rollcall_protocol::model::names::Name;
use rollcall_protocol::model::version::DatumVersion;

use super::cause::{Cause, Problem};
use super::content::{ListSource, SourceRelation, VersionRule, ms};
use super::list::ListContext;
use super::lists::FollowedLists;
use crate::query::centers::{CenterProblem, CenterReport};
use crate::session::introduction::Introduction;

/// The part of a report whose changes are logged.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct LoggedState {
    cause: Option<Discriminant<Cause>>,
    has_refused: bool,
    has_stale: bool,
    has_warning: bool,
}

#[derive(Debug)]
pub(super) struct RemoteState {
    /// The name under which it was added.
    pub(super) name: Name,
    /// The latest response of one of its present servers.
    pub(super) introduction: Option<Introduction>,
    /// What keeps all lists from being current.
    pub(super) problem: Option<Problem>,
    /// The cluster of the latest connection.
    source: Option<Arc<ListSource>>,
    /// Above all versions that were served for an earlier configuration or cluster.
    floor: DatumVersion,
}

impl RemoteState {
    pub(super) fn new(name: Name) -> Self {
        let floor = DatumVersion::UNKNOWN;
        Self { name, introduction: None, problem: None, source: None, floor }
    }

    pub(super) fn raise_floor(&mut self, floor: DatumVersion) {
        self.floor = self.floor.max(floor);
    }

    pub(super) fn on_introduced(&mut self, introduction: Introduction, lists: &FollowedLists) {
        let (data_center, cluster) = (introduction.data_center.clone(), introduction.cluster());
        self.introduction = Some(introduction);
        let source = ListSource { data_center, cluster };
        if let Some(former) = &self.source {
            if former.data_center == source.data_center && former.cluster == source.cluster {
                return;
            }
            if former.relation(&source) == SourceRelation::Other {
                self.raise_floor(
                    lists.highest_version().map_or(self.floor, DatumVersion::successor),
                );
            }
        }
        self.source = Some(Arc::new(source));
    }

    /// The problem that the server has reported.
    pub(super) fn reported_cause(&self) -> Option<Cause> {
        Cause::of_status(self.introduction.as_ref()?.status?)
    }

    pub(super) fn cause(&self) -> Option<&Cause> {
        self.problem.as_ref().map(|it| &it.cause)
    }

    /// Sets or ends the problem. Returns whether more than its details have changed.
    pub(super) fn set_cause(&mut self, now: Instant, cause: Option<Cause>) -> bool {
        let is_alike = match (self.cause(), &cause) {
            (Some(one), Some(other)) => one.is_like(other),
            (one, other) => one.is_none() && other.is_none(),
        };
        let since = self.problem.as_ref().map_or(now, |it| it.since);
        self.problem = cause.map(|cause| Problem { cause, since });
        !is_alike
    }

    pub(super) fn list_context(&self, now: Now, is_subscribed: bool) -> ListContext<'_> {
        ListContext {
            versions: VersionRule { now, floor: self.floor },
            source: self.source.as_ref(),
            problem: self.cause(),
            can_ask: is_subscribed && self.problem.is_none(),
        }
    }

    /// Whether the remote has not reported the name under which it was added.
    pub(super) fn is_misnamed(&self) -> bool {
        self.introduction.as_ref().is_some_and(|it| it.data_center.as_ref() != Some(&self.name))
    }

    fn warning(&self) -> Option<Message> {
        let introduction = self.introduction.as_ref()?;
        let no_id = message!(
            "center_no_cluster_id",
            "it reports no cluster id, so a rebuild or a second name may go unnoticed"
        );
        match &introduction.data_center {
            None => Some(message!("center_no_identity", "it has not reported its identity")),
            Some(name) if self.is_misnamed() => {
                Some(message!("center_other_name", "it reports the name {name:?}", name))
            }
            Some(_) => introduction.status.is_none().then_some(no_id),
        }
    }

    pub(super) fn logged_state(&self, lists: &FollowedLists) -> LoggedState {
        let lacks_status = self.introduction.as_ref().is_some_and(|it| it.status.is_none());
        LoggedState {
            cause: self.cause().map(std::mem::discriminant),
            has_refused: self.problem.is_none() && lists.counts().refused > 0,
            has_stale: self.problem.is_none() && lists.counts().stale > 0,
            has_warning: self.is_misnamed() || lacks_status,
        }
    }

    pub(super) fn report(
        &self,
        now: Instant,
        lists: &FollowedLists,
        is_connected: bool,
    ) -> CenterReport {
        let oldest = lists.oldest_problem();
        let problem = match (&self.problem, oldest) {
            (Some(all), _) => {
                let since = oldest.map_or(all.since, |(_, one)| one.since.min(all.since));
                Some((&all.cause, since, None))
            }
            (None, one) => one.map(|(service, it)| (&it.cause, it.since, Some(service.clone()))),
        };
        CenterReport {
            name: Name::clone(&self.name),
            remote_name: self.introduction.as_ref().and_then(|it| it.data_center.clone()),
            is_connected,
            current: lists.counts().current,
            refused: lists.counts().refused,
            stale: lists.counts().stale,
            problem: problem.map(|(cause, since, service)| CenterProblem {
                cause: cause.to_message(),
                age_ms: ms(now.since(since)),
                service,
            }),
            warning: self.warning(),
        }
    }
}
