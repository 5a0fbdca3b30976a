//! The services that change most, wherever in the cluster they lie, and how many follow each.

use std::collections::BTreeMap;
use std::sync::Arc;

use rollcall_core::limits;
use rollcall_core::model::names::DataInfoId;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::query::{Answer, BusyRow, Query};
use rollcall_io::http::Response;
use serde::{Deserialize, Serialize};

use crate::admin::console::{Survey, everywhere};
use crate::admin::node::{Node, Unanswered};
use crate::admin::{Asked, gather, reply};

/// The answer to `/api/services/busiest`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Busiest {
    /// Those first that change most.
    pub(crate) services: Vec<Busy>,
    /// Nodes that did not tell theirs.
    pub(crate) silent: Vec<String>,
}

/// A service that changed lately.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Busy {
    pub(crate) data_info_id: String,
    pub(crate) changes_per_second: f64,
    /// How long ago the last was.
    pub(crate) changed_ms_ago: u64,
    pub(crate) publishers: u64,
    pub(crate) subscribers: u64,
}

/// `/api/services/busiest?named=`: with this in their names.
pub(in crate::admin) async fn show(node: &dyn Node, asked: &Asked) -> Response {
    let named = asked.params.value("named").unwrap_or_default();
    let told = everywhere(node, Survey::Busiest(named.to_owned()), here(node, named)).await;
    let rows = most(told.by.into_iter().flat_map(|(_, rows)| rows));
    let ids: Vec<_> = rows
        .iter()
        .map(|row| row.datum.data_info_id.clone())
        .collect();
    let mut followed = BTreeMap::<DataInfoId, u64>::new();
    if !ids.is_empty() {
        let survey = Survey::Followed(ids.clone());
        let told = everywhere(node, survey, followed_here(node, &ids)).await;
        for (id, clients) in told.by.into_iter().flat_map(|(_, told)| told) {
            let total = followed.entry(id).or_default();
            *total = total.saturating_add(clients);
        }
    }
    let services = rows.into_iter().map(|row| Busy {
        changes_per_second: row.changes_per_second,
        changed_ms_ago: node.wall_ms().saturating_sub(changed_ms(&row)),
        publishers: row.datum.publishers,
        subscribers: followed.remove(&row.datum.data_info_id).unwrap_or_default(),
        data_info_id: row.datum.data_info_id.to_string(),
    });
    reply::json(&Busiest {
        services: services.collect(),
        silent: told.silent.iter().map(ToString::to_string).collect(),
    })
}

/// What the owners on this node say.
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

/// How many clients of this node subscribe to each of these. Their home cores know to which parts, and the sockets' cores how many that are.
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

/// Those of all that changed most. One that moved from an owner to another lately was changed by both.
fn most(rows: impl IntoIterator<Item = BusyRow>) -> Vec<BusyRow> {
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

fn changed_ms(row: &BusyRow) -> u64 {
    let version = u64::try_from(row.datum.version).unwrap_or_default();
    DatumVersion::new(version).given_ms().unwrap_or_default()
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
