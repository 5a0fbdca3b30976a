//! Counts the healthy instances of services, and selects and orders services by those counts.

use std::cmp::Reverse;

use rollcall_base::http::reply::ApiError;
use rollcall_core::limits;
use rollcall_core::query::{PageCursor, Query, QueryResult, Selection};
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::message;
use rollcall_protocol::model::names::DataInfoId;

use super::services::{HealthCounts, ServiceSummary, count_health};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::Survey;
use crate::queries::gather::{cores, deadline, too_slow};
use crate::queries::peers::{ask_all, peer_queries};

peer_queries! {
    Health(of: Vec<DataInfoId>) -> json(Vec<ServiceSummary>) = Console(Survey::Health(of));
}

/// Selects services by how many of their instances are healthy and online.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HealthFilter {
    /// Not all of them. This includes [`Self::Down`].
    Unhealthy,
    /// None, which is also true of a service that has only subscribers.
    Down,
    Healthy,
}

impl HealthFilter {
    /// The value of the parameter `health`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Unhealthy => "unhealthy",
            Self::Down => "down",
            Self::Healthy => "healthy",
        }
    }

    pub(super) fn parse(text: &str) -> Result<Self, ApiError> {
        let mut all = [Self::Unhealthy, Self::Down, Self::Healthy].into_iter();
        all.find(|it| it.as_str() == text).ok_or_else(|| ApiError::Parameter {
            name: "health",
            why: message!(
                "parameter_health",
                "must be unhealthy, down or healthy, not {text:?}",
                text
            ),
        })
    }

    pub(super) fn matches(self, summary: &ServiceSummary) -> bool {
        summary.known_health().is_some_and(|it| match self {
            Self::Unhealthy => !it.is_whole(),
            Self::Down => it.healthy == 0,
            Self::Healthy => it.is_whole(),
        })
    }
}

/// Sorts the lowest healthy share first, then the most failed instances. Unknown health is last.
pub(super) fn rank(summary: &ServiceSummary) -> (u128, Reverse<u64>) {
    summary.known_health().map_or((u128::MAX, Reverse(0)), |it| {
        let share = (u128::from(it.healthy) << 64) / u128::from(it.instances.max(1));
        (share, Reverse(it.instances.saturating_sub(it.healthy)))
    })
}

/// The instance counts of services, each from the node with its newest list. A node that does not
/// respond is added to `silent`, whose nodes are not asked.
pub(crate) async fn cluster_health(
    node: &dyn AdminNode,
    services: &[DataInfoId],
    silent: &mut Vec<NodeRecord>,
) -> Result<Vec<Option<HealthCounts>>, QueryError> {
    // A caller that may list a service sees these counts, even if it may not see the instances.
    let node = node.unscoped().map_or(node, |it| &**it);
    let (until, mut all) = (deadline(node), Vec::new());
    for batch in services.chunks(limits::CONSOLE_ROWS_MAX) {
        if node.monotonic() >= until {
            return Err(too_slow());
        }
        let is_asked =
            |peer: &NodeRecord| peer.roles.data && silent.iter().all(|it| it.id != peer.id);
        let others = ask_all(node, is_asked, Health(batch.to_vec()));
        let mut merged = local_health(node, batch).await?;
        for (peer, response) in others.await {
            match response {
                Ok(summaries) => {
                    let pairs = merged.iter_mut().zip(summaries);
                    pairs.for_each(|(merged, summary)| merged.add(summary));
                }
                Err(_) => silent.push(peer),
            }
        }
        all.extend(merged.into_iter().map(|summary| summary.health));
    }
    Ok(all)
}

/// The version and instance counts of each service, as far as this node stores it. A core gets the
/// queries for all of them at once.
pub(super) async fn local_health(
    node: &dyn AdminNode,
    services: &[DataInfoId],
) -> Result<Vec<ServiceSummary>, QueryError> {
    let services = &services[..services.len().min(limits::CONSOLE_ROWS_MAX)];
    let mut summaries = vec![ServiceSummary::default(); services.len()];
    for core in cores(node) {
        let find = |data_info_id| node.query_core(core, Query::Datum { data_info_id });
        let datums: Vec<_> = services.iter().cloned().map(find).collect();
        let mut stored = Vec::new();
        for (datum, summary) in datums.into_iter().zip(&mut summaries) {
            if let QueryResult::Datum(Some(datum)) = datum.await? {
                summary.version = datum.version;
                let query = Query::StoredPublishers {
                    selection: Selection::DataInfoId(datum.data_info_id.clone()),
                    after: PageCursor::Start,
                };
                stored.push((datum.data_info_id, summary, node.query_core(core, query)));
            }
        }
        for (id, summary, first_slice) in stored {
            let mut counts = HealthCounts::default();
            match first_slice.await? {
                QueryResult::Publishers(slice) if slice.next.is_none() => {
                    slice.rows.iter().for_each(|row| counts.add(node, row));
                }
                _ => counts = count_health(node, deadline(node), &id).await?,
            }
            summary.health = Some(counts);
        }
    }
    Ok(summaries)
}
