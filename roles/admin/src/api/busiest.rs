//! The services of the cluster that change most often, with their subscriber counts.

use std::collections::BTreeMap;

use rollcall_base::admin_api::services::{BusiestServices, BusyService};
use rollcall_base::http::reply;
use rollcall_core::query::BusyRow;
use rollcall_io::http::HttpResponse;
use rollcall_protocol::model::names::DataInfoId;
use rollcall_protocol::model::version::DatumVersion;

use super::ApiCall;
use crate::node::AdminNode;
use crate::peer_query::Survey;
use crate::queries::peers::peer_queries;
use crate::queries::survey::busiest::{local_busiest, local_subscriber_counts, merge_busiest};
use crate::queries::survey::survey_cluster;

peer_queries! {
    Busiest(named: String) -> json(Vec<BusyRow>) = Console(Survey::Busiest(named));
    Followed(of: Vec<DataInfoId>) -> json(Vec<(DataInfoId, u64)>) = Console(Survey::Followed(of));
}

/// `/api/services/busiest?named=`: the busiest services whose names contain `named`.
pub async fn show(node: &dyn AdminNode, call: &ApiCall) -> HttpResponse {
    let named = call.params.value("named").unwrap_or_default();
    let results = survey_cluster(node, Busiest(named.to_owned()), local_busiest(node, named)).await;
    let rows = merge_busiest(results.by_node.into_iter().flat_map(|(_, rows)| rows));
    let ids: Vec<_> = rows.iter().map(|row| row.datum.data_info_id.clone()).collect();
    let mut subscriber_counts = BTreeMap::<DataInfoId, u64>::new();
    if !ids.is_empty() {
        let survey = Followed(ids.clone());
        let results = survey_cluster(node, survey, local_subscriber_counts(node, &ids)).await;
        for (id, clients) in results.by_node.into_iter().flat_map(|(_, results)| results) {
            let total = subscriber_counts.entry(id).or_default();
            *total = total.saturating_add(clients);
        }
    }
    let services = rows.into_iter().map(|row| BusyService {
        changes_per_second: row.changes_per_second,
        changed_ms_ago: node.wall_ms().saturating_sub(changed_ms(&row)),
        publishers: row.datum.publishers,
        subscribers: subscriber_counts.remove(&row.datum.data_info_id).unwrap_or_default(),
        data_info_id: row.datum.data_info_id.to_string(),
    });
    reply::json(&BusiestServices {
        services: services.collect(),
        silent: results.unresponsive.iter().map(ToString::to_string).collect(),
    })
}

fn changed_ms(row: &BusyRow) -> u64 {
    let version = u64::try_from(row.datum.version).unwrap_or_default();
    DatumVersion::new(version).issued_ms().unwrap_or_default()
}
