//! The services of the cluster that change most often, with their subscriber counts.

use std::collections::BTreeMap;

use rollcall_core::model::names::DataInfoId;
use rollcall_core::model::version::DatumVersion;
use rollcall_core::query::BusyRow;
use rollcall_io::http::Response;
use serde::{Deserialize, Serialize};

use super::Asked;
use crate::admin::node::Node;
use crate::admin::peer_query::Survey;
use crate::admin::reply;
use crate::admin::survey::busiest::{followed_here, here, most};
use crate::admin::survey::everywhere;

/// The response of `/api/services/busiest`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Busiest {
    /// The services, highest change rate first.
    pub(crate) services: Vec<Busy>,
    /// The nodes that did not respond.
    pub(crate) silent: Vec<String>,
}

/// A service that changed recently.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Busy {
    pub(crate) data_info_id: String,
    pub(crate) changes_per_second: f64,
    /// The time since the last change.
    pub(crate) changed_ms_ago: u64,
    pub(crate) publishers: u64,
    pub(crate) subscribers: u64,
}

/// `/api/services/busiest?named=`: the busiest services whose names contain `named`.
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

fn changed_ms(row: &BusyRow) -> u64 {
    let version = u64::try_from(row.datum.version).unwrap_or_default();
    DatumVersion::new(version).given_ms().unwrap_or_default()
}
