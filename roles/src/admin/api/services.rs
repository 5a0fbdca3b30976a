//! Looks up service names across the cluster.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::search::{NameMatch, NameSearch, match_service};
use rollcall_core::query::{DatumRow, Query};

use crate::admin::gather::{deadline, for_each};
use crate::admin::node::{AdminNode, Pending, QueryError};
use crate::admin::peer_query::AdminPeerQuery;

/// The sorted names of all services with publishers in the tenant and group of `of`. Returns `None`
/// unless every data node responds.
pub(crate) async fn names(node: Rc<dyn AdminNode>, of: DataInfoId) -> Option<Vec<String>> {
    let pending = query_peers(&*node, &AdminPeerQuery::Services(of.clone()));
    let mut names: BTreeSet<String> = local_names(&*node, &of).await.ok()?.into_iter().collect();
    for response in pending {
        let response: Vec<String> = serde_json::from_slice(&response.await?).ok()?;
        names.extend(response);
    }
    Some(names.into_iter().collect())
}

/// Resolves DNS names against all services of the cluster that have publishers. Returns `None`
/// unless every data node responds.
pub(crate) async fn resolve(
    node: Rc<dyn AdminNode>,
    sought: Vec<NameSearch>,
) -> Option<Vec<NameMatch>> {
    let pending = query_peers(&*node, &AdminPeerQuery::Named(sought.clone()));
    let mut found = resolve_local(&*node, &sought).await.ok()?;
    for response in pending {
        let response: Vec<NameMatch> = serde_json::from_slice(&response.await?).ok()?;
        let pairs = found.iter_mut().zip(response);
        pairs.for_each(|(found, response)| found.merge(&response));
    }
    Some(found)
}

/// Sends the query to all other data nodes concurrently.
fn query_peers(node: &dyn AdminNode, query: &AdminPeerQuery) -> Vec<Pending<Option<Vec<u8>>>> {
    let cluster = node.cluster();
    let nodes = cluster.iter().flat_map(|cluster| {
        let others = cluster.nodes.iter();
        others.filter(|it| it.id != cluster.node && it.roles.data)
    });
    let pending = nodes.map(|other| node.query_peer(other.id, query.clone()));
    pending.collect()
}

/// Resolves DNS names against the services stored on this node.
pub(in crate::admin) async fn resolve_local(
    node: &dyn AdminNode,
    sought: &[NameSearch],
) -> Result<Vec<NameMatch>, QueryError> {
    let mut found = vec![NameMatch::default(); sought.len()];
    let query = |after| Query::Datums { after };
    for_each(node, deadline(node), query, async |datum: DatumRow| {
        if datum.publishers > 0 {
            match_service(&mut found, sought, &datum.data_info_id);
        }
        Ok(())
    })
    .await?;
    Ok(found)
}

/// The names of this node's services with publishers in the tenant and group of `of`.
pub(in crate::admin) async fn local_names(
    node: &dyn AdminNode,
    of: &DataInfoId,
) -> Result<Vec<String>, QueryError> {
    let mut names = Vec::new();
    let query = |after| Query::Datums { after };
    for_each(node, deadline(node), query, async |datum: DatumRow| {
        let id = datum.data_info_id;
        let is_match = (id.instance_id(), id.group()) == (of.instance_id(), of.group());
        if datum.publishers > 0 && is_match {
            names.push(id.data_id().to_owned());
        }
        Ok(())
    })
    .await?;
    Ok(names)
}
