//! What a node knows of one service in one data center that it may fail over to.
//!
//! A list that was never received is not an empty one: consumers may hold it, from another node or from before
//! a restart. The node then takes the list of another node, or sends none. [`Candidate::counts_as_empty`] has the exceptions.

use std::sync::Arc;

use rollcall_protocol::model::names::Name;
use rollcall_protocol::model::publisher::Publisher;
use rollcall_protocol::model::version::DatumVersion;

use crate::query::topic::Projection;
use crate::session::event::{CenterListState, ListFinding};

/// The consumers that can fail over. They differ in the publishers that they see.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::session::service_side) enum Audience {
    Nacos,
    /// `/v1` and DNS.
    Json,
}

impl Audience {
    pub(in crate::session::service_side) const ALL: [Self; 2] = [Self::Nacos, Self::Json];

    pub(in crate::session::service_side) fn of(projection: &Projection) -> Option<Self> {
        match projection {
            Projection::Instances(_) => Some(Self::Nacos),
            Projection::Json => Some(Self::Json),
            _ => None,
        }
    }
}

/// The list of a service in another data center.
#[derive(Clone, Debug)]
pub(in crate::session::service_side) struct RemoteList {
    pub(in crate::session::service_side) version: DatumVersion,
    pub(in crate::session::service_side) is_current: bool,
    pub(in crate::session::service_side) publishers: Vec<Arc<Publisher>>,
    /// The Nacos instances, if the center keeps them apart.
    pub(in crate::session::service_side) nacos_publishers: Option<Vec<Arc<Publisher>>>,
}

impl RemoteList {
    pub(super) fn for_audience(&self, audience: Audience) -> &[Arc<Publisher>] {
        let nacos = self.nacos_publishers.as_ref().filter(|_| audience == Audience::Nacos);
        nacos.unwrap_or(&self.publishers)
    }
}

/// What a node learns about a remote list.
pub(in crate::session::service_side) enum CenterNews<'a> {
    List(&'a RemoteList),
    /// The follower has failed to get a first list.
    NoList(CenterListState),
    Found(ListFinding),
}

/// The state of a service that has no available instance here.
#[derive(Clone, Copy)]
pub(super) struct Shortage {
    pub(super) audience: Audience,
    /// The service has no version. A failover would have given it one, so no consumer holds a list.
    pub(super) is_unknown: bool,
    /// The first answer of a data center is not overdue.
    pub(super) may_wait: bool,
    /// The other nodes have had time to answer.
    pub(super) has_searched: bool,
    /// This node has sent instances that are gone.
    pub(super) had_instances: bool,
}

/// A data center that the service may fail over to.
#[derive(Debug)]
pub(super) struct Candidate {
    pub(super) center: Name,
    /// `None` until the follower or another node has supplied it.
    pub(super) list: Option<RemoteList>,
    /// Why the follower has not.
    failure: Option<CenterListState>,
    /// The result of the last search that found no list.
    finding: Option<ListFinding>,
}

impl Candidate {
    pub(super) fn new(center: Name) -> Self {
        Self { center, list: None, failure: None, finding: None }
    }

    pub(super) fn on_news(&mut self, news: CenterNews<'_>) {
        match news {
            CenterNews::List(list) => match &mut self.list {
                Some(held) if held.version >= list.version => held.is_current = list.is_current,
                _ => self.list = Some(list.clone()),
            },
            CenterNews::NoList(state) => self.failure = Some(state),
            CenterNews::Found(ListFinding::Served(publishers)) => {
                self.list.get_or_insert(RemoteList {
                    version: DatumVersion::UNKNOWN,
                    is_current: false,
                    publishers,
                    nacos_publishers: None,
                });
            }
            CenterNews::Found(finding) => self.finding = Some(finding),
        }
    }

    /// Whether the follower has yet to report anything.
    pub(super) fn is_awaited(&self) -> bool {
        self.list.is_none() && self.failure.is_none()
    }

    /// Whether a search may change the decision.
    pub(super) fn is_sought(&self, is_unknown: bool) -> bool {
        let is_absent = self.is_refused() || matches!(self.finding, Some(ListFinding::NotNamed));
        self.list.is_none() && !(is_unknown && is_absent)
    }

    /// Whether consumers get the local list although the remote one is missing.
    pub(super) fn counts_as_empty(&self, shortage: Shortage) -> bool {
        // Consumers must stop calling a removed instance, and a refusal may last forever.
        if shortage.has_searched && (shortage.had_instances || self.is_refused()) {
            return true;
        }
        // DNS tries spellings that name no service before it finds a local one, so it cannot wait for them.
        let is_json = shortage.audience == Audience::Json;
        shortage.is_unknown
            && match self.finding {
                _ if self.is_refused() => true,
                Some(ListFinding::NotNamed) => true,
                Some(ListFinding::Nothing) => is_json,
                Some(ListFinding::Named | ListFinding::Served(_)) => false,
                None => is_json && !shortage.may_wait,
            }
    }

    fn is_refused(&self) -> bool {
        self.failure == Some(CenterListState::Refused)
    }
}
