//! Finds the services of one node that change most often, and counts their subscribers.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::query::{Answer, BusyRow, Query};

use crate::admin::gather;
use crate::admin::node::{Node, Unanswered};

/// The busiest services that this node owns.
pub(crate) async fn here(node: &dyn Node, named: &str) -> Result<Vec<BusyRow>, Unanswered> {
    let mut all = Vec::new();
    for core in gather::cores(node) {
        let named = named.to_owned();
        match node.ask(core, Query::Busiest { named }).await? {
            Answer::Busiest(rows) => all.extend(rows),
            other => return Err(gather::misunderstood(core, &other)),
        }
    }
    Ok(most(all))
}

/// The number of this node's clients that subscribe to each service. The home cores know a
/// service's topics, and the connection cores know each topic's subscribers.
pub(crate) async fn followed_here(
    node: &dyn Node,
    of: &[DataInfoId],
) -> Result<Vec<(DataInfoId, u64)>, Unanswered> {
    let of = Arc::<[_]>::from(of);
    let mut parts = Vec::new();
    for core in gather::cores(node) {
        let of = Arc::clone(&of);
        match node.ask(core, Query::Parts { of }).await? {
            Answer::Parts(known) => parts.extend(known),
            other => return Err(gather::misunderstood(core, &other)),
        }
    }
    let parts = Arc::<[_]>::from(parts);
    let mut followed = BTreeMap::<_, u64>::new();
    for core in gather::cores(node) {
        let parts = Arc::clone(&parts);
        match node.ask(core, Query::SubscribedTo { parts }).await? {
            Answer::Subscribed(told) => told.rows.into_iter().for_each(|row| {
                *followed.entry(row.data_info_id).or_default() += row.clients;
            }),
            other => return Err(gather::misunderstood(core, &other)),
        }
    }
    Ok(followed.into_iter().collect())
}

/// Merges rows and keeps the busiest. A service that recently changed owner has a row from each,
/// and their rates are added.
pub(crate) fn most(rows: impl IntoIterator<Item = BusyRow>) -> Vec<BusyRow> {
    let mut all = BTreeMap::<DataInfoId, BusyRow>::new();
    for row in rows {
        let id = row.datum.data_info_id.clone();
        match all.get_mut(&id) {
            Some(known) => {
                known.changes_per_second += row.changes_per_second;
                if known.datum.version < row.datum.version {
                    known.datum = row.datum;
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
            },
            changes_per_second,
        }
    }

    #[test]
    fn what_two_owners_tell_of_a_service_is_one_row_as_the_newer_has_it() {
        let rows = [
            row("quiet", 0.0, 9),
            row("moved", 1.0, 3),
            row("busy", 1.5, 1),
            row("moved", 2.0, 2),
        ];

        let most = most(rows);

        let expected = [
            row("moved", 3.0, 3),
            row("busy", 1.5, 1),
            row("quiet", 0.0, 9),
        ];
        assert_eq!(most, expected);
    }
}
