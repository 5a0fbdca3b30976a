//! Finds the services of one node that change most often, and counts their subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::query::{BusyRow, Query, QueryResult};
use rollcall_protocol::model::names::DataInfoId;

use crate::node::{AdminNode, QueryError};
use crate::queries::gather;

/// The busiest services that this node owns.
pub(crate) async fn local_busiest(
    node: &dyn AdminNode,
    name_filter: &str,
) -> Result<Vec<BusyRow>, QueryError> {
    let mut all = Vec::new();
    for core in gather::cores(node) {
        let name_filter = name_filter.to_owned();
        match node.query_core(core, Query::Busiest { name_filter }).await? {
            QueryResult::Busiest(rows) => all.extend(rows),
            other => return Err(gather::unexpected_answer(core, &other)),
        }
    }
    Ok(merge_busiest(all))
}

/// The number of this node's clients that subscribe to each service. The home cores know a
/// service's topics, and the connection cores know each topic's subscribers.
pub(crate) async fn local_subscriber_counts(
    node: &dyn AdminNode,
    services: &[DataInfoId],
) -> Result<Vec<(DataInfoId, u64)>, QueryError> {
    let services = Arc::<[_]>::from(services);
    let mut topics = Vec::new();
    for core in gather::cores(node) {
        let services = Arc::clone(&services);
        match node.query_core(core, Query::Topics { services }).await? {
            QueryResult::Topics(existing) => topics.extend(existing),
            other => return Err(gather::unexpected_answer(core, &other)),
        }
    }
    let topics = Arc::<[_]>::from(topics);
    let mut counts = BTreeMap::<_, u64>::new();
    for core in gather::cores(node) {
        let topics = Arc::clone(&topics);
        match node.query_core(core, Query::SubscribedTo { topics }).await? {
            QueryResult::Subscribed(slice) => slice.rows.into_iter().for_each(|row| {
                *counts.entry(row.data_info_id).or_default() += row.clients;
            }),
            other => return Err(gather::unexpected_answer(core, &other)),
        }
    }
    Ok(counts.into_iter().collect())
}

/// Merges rows and keeps the busiest. A service that recently changed owner has a row from each,
/// and their rates are added.
pub(crate) fn merge_busiest(rows: impl IntoIterator<Item = BusyRow>) -> Vec<BusyRow> {
    let mut all = BTreeMap::<DataInfoId, BusyRow>::new();
    for row in rows {
        let id = row.datum.data_info_id.clone();
        match all.get_mut(&id) {
            Some(existing) => {
                existing.changes_per_second += row.changes_per_second;
                if existing.datum.version < row.datum.version {
                    existing.datum = row.datum;
                }
            }
            None => drop(all.insert(id, row)),
        }
    }
    let mut all: Vec<_> = all.into_values().collect();
    all.sort_by(|one, other| {
        let by_rate = other.changes_per_second.total_cmp(&one.changes_per_second);
        by_rate.then_with(|| other.datum.version.cmp(&one.datum.version))
    });
    all.truncate(limits::BUSIEST_MAX);
    all
}

#[cfg(test)]
mod tests {
    use rollcall_core::query::DatumRow;

    use super::*;

    fn row(name: &str, changes_per_second: f64, version: i64) -> BusyRow {
        BusyRow {
            datum: DatumRow {
                data_info_id: DataInfoId::new(name, "", ""),
                version,
                publishers: version.unsigned_abs(),
                is_listed_at_stop: None,
            },
            changes_per_second,
        }
    }

    #[test]
    fn rows_from_two_owners_merge_with_the_newer_datum() {
        let rows =
            [row("quiet", 0.0, 9), row("moved", 1.0, 3), row("busy", 1.5, 1), row("moved", 2.0, 2)];

        let most = merge_busiest(rows);

        let expected = [row("moved", 3.0, 3), row("busy", 1.5, 1), row("quiet", 0.0, 9)];
        assert_eq!(most, expected);
    }
}
