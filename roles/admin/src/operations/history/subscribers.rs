//! Which version each subscriber in the cluster has acknowledged, and when.

use std::net::SocketAddr;

use rollcall_base::admin_api::history::{Acknowledged, SubscriberList, SubscriberStatus};
use rollcall_base::http::history::parse_filter;
use rollcall_base::http::params::{Params, canonical};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_base::http::time::utc;
use rollcall_cluster::history::HistoryFilter;
use rollcall_core::query::{Query, Selection, SubscriberRow};
use rollcall_io::http::HttpResponse;
use rollcall_protocol::model::names::{DataInfoId, Name};
use serde::{Deserialize, Serialize};

use super::notes;
use crate::node::AdminNode;
use crate::peer_query::HistoryQuery;
use crate::queries::gather::{deadline, for_each};
use crate::queries::peers::peer_queries;
use crate::queries::survey::survey_cluster;

peer_queries! {
    Subscribers(of: HistoryFilter) -> json(NodeSubscribers) = History(HistoryQuery::Subscribers(of));
}

/// One node's part of the answer.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct NodeSubscribers {
    subscribers: Vec<Subscriber>,
    is_truncated: bool,
    /// The version of the service's list, if the filter names one and this node owns it.
    version: Option<i64>,
}

#[derive(Serialize, Deserialize)]
struct Subscriber {
    service: DataInfoId,
    address: SocketAddr,
    app: Name,
    /// The version, and the time in Unix milliseconds.
    acknowledged: Option<(i64, u64)>,
}

/// `GET /api/subscribers?service=&group=&instanceId=&address=&app=&limit=`.
pub async fn list(node: &dyn AdminNode, params: &Params) -> Result<HttpResponse, ApiError> {
    let filter = parse_filter(params, node.wall_ms())?;
    let local = async { list_here(node, &filter).await.ok_or(()) };
    let results = survey_cluster(node, Subscribers(filter.clone()), local).await;
    let answers = results.by_node.iter();
    let version = answers.clone().filter_map(|(_, it)| it.version).max();
    let is_truncated = answers.clone().any(|(_, it)| it.is_truncated);
    let rows = answers.flat_map(|(node, it)| it.subscribers.iter().map(move |row| (node, row)));
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|&(_, row)| (row.service.data_id(), row.address));
    let is_truncated = is_truncated || rows.len() > filter.limit;
    let service = filter.service_id();
    let rows = rows.into_iter().take(filter.limit).map(|(node, row)| {
        let (acknowledged, at_ms) = row.acknowledged.unzip();
        let version = version.filter(|_| service.as_ref() == Some(&row.service));
        SubscriberStatus {
            service: row.service.data_id().to_owned(),
            group: row.service.group().to_owned(),
            instance_id: row.service.instance_id().to_owned(),
            address: row.address,
            app: row.app.clone(),
            node: node.clone(),
            acknowledged: Acknowledged {
                acknowledged_version: acknowledged,
                acknowledged_at_ms: at_ms,
                acknowledged_at: at_ms.map(utc),
                is_current: version.map(|version| acknowledged >= Some(version)),
            },
        }
    });
    Ok(reply::json(&SubscriberList {
        subscribers: rows.collect(),
        version,
        truncated: is_truncated,
        unanswered: results.unresponsive,
    }))
}

/// This node's subscribers that match the filter, or `None` if a core does not respond.
pub(super) async fn list_here(
    node: &dyn AdminNode,
    filter: &HistoryFilter,
) -> Option<NodeSubscribers> {
    let mut found = NodeSubscribers::default();
    if let Some(service) = &filter.service_id() {
        found.version = notes::version_here(node, service).await;
    }
    let selection = filter.exact_service();
    let query = |after| Query::Subscribers {
        selection: selection.clone().map_or(Selection::All, Selection::DataInfoId),
        after,
    };
    let add = async |row: SubscriberRow| {
        let (service, address) = (row.registration.data_info_id, row.registration.address);
        let app = row.registration.app.unwrap_or_default();
        if !filter.selects(&service, &app) || !filter.selects_address("", Some(address)) {
            return Ok(());
        }
        if found.subscribers.len() >= filter.limit {
            found.is_truncated = true;
            return Ok(());
        }
        found.subscribers.push(Subscriber {
            service,
            address: canonical(address),
            app,
            acknowledged: row.acknowledged.map(|it| (it.version.wire(), it.at_ms)),
        });
        Ok(())
    };
    for_each(node, deadline(node), query, add).await.ok()?;
    Some(found)
}
