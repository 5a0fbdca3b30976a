//! Reads the services of a node that runs a release without the catalog, with the slower queries of
//! the console.

use std::collections::BTreeSet;

use rollcall_base::http::params::data_info_id;
use rollcall_core::model::names::{DataInfoId, NodeId};

use crate::copies::CopySources;
use crate::peer_query::{ScanFilter, ServiceFilter};
use crate::survey::ServicesQuery;

use super::context::Pacer;

/// The matching services that the node stores, or `None` if it does not respond.
pub(super) async fn services(
    pacer: &Pacer<'_>,
    sources: &CopySources<'_>,
    peer: NodeId,
    filter: &ScanFilter,
) -> Option<BTreeSet<DataInfoId>> {
    let (mut found, mut next) = (BTreeSet::new(), Some(String::new()));
    while let Some(after) = next {
        pacer.pace().await.ok()?;
        let named = filter.data_id.clone().unwrap_or_default();
        let query = ServicesQuery(ServiceFilter { named, after });
        let rows;
        (rows, next) = sources.ask(peer, query).await.ok()?.page();
        let published = rows.iter().filter(|(_, summary)| summary.publishers > 0);
        let ids = published.filter_map(|(id, _)| data_info_id("id", id).ok());
        found.extend(ids.filter(|id| filter.matches(id)));
    }
    Some(found)
}
