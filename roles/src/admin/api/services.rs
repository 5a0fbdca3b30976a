//! Looks up service names across the cluster.

use std::collections::BTreeSet;
use std::rc::Rc;

use rollcall_core::model::names::DataInfoId;
use rollcall_core::protocol::dns::sought::{Found, Sought, look};
use rollcall_core::query::{DatumRow, Query};

use crate::admin::gather::{deadline, for_each};
use crate::admin::node::{Node, Pending, Unanswered};
use crate::admin::peer_query::Digest;

/// The sorted names of all services with publishers in the tenant and group of `of`. Returns `None`
/// unless every data node responds.
pub(crate) async fn names(node: Rc<dyn Node>, of: DataInfoId) -> Option<Vec<String>> {
    let asked = ask_others(&*node, &Digest::Services(of.clone()));
    let mut names: BTreeSet<String> = own(&*node, &of).await.ok()?.into_iter().collect();
    for told in asked {
        let told: Vec<String> = serde_json::from_slice(&told.await?).ok()?;
        names.extend(told);
    }
    Some(names.into_iter().collect())
}

/// Resolves DNS names against all services of the cluster that have publishers. Returns `None`
/// unless every data node responds.
pub(crate) async fn named(node: Rc<dyn Node>, sought: Vec<Sought>) -> Option<Vec<Found>> {
    let asked = ask_others(&*node, &Digest::Named(sought.clone()));
    let mut found = own_named(&*node, &sought).await.ok()?;
    for told in asked {
        let told: Vec<Found> = serde_json::from_slice(&told.await?).ok()?;
        let pairs = found.iter_mut().zip(told);
        pairs.for_each(|(found, told)| found.add(&told));
    }
    Some(found)
}

/// Sends the query to all other data nodes concurrently.
fn ask_others(node: &dyn Node, digest: &Digest) -> Vec<Pending<Option<Vec<u8>>>> {
    let cluster = node.cluster();
    let nodes = cluster.iter().flat_map(|cluster| {
        let others = cluster.nodes.iter();
        others.filter(|it| it.id != cluster.node && it.roles.data)
    });
    let asked = nodes.map(|other| node.digest_of(other.id, digest.clone()));
    asked.collect()
}

/// Resolves DNS names against the services stored on this node.
pub(in crate::admin) async fn own_named(
    node: &dyn Node,
    sought: &[Sought],
) -> Result<Vec<Found>, Unanswered> {
    let mut found = vec![Found::default(); sought.len()];
    let query = |after| Query::Datums { after };
    for_each(node, deadline(node), query, async |datum: DatumRow| {
        if datum.publishers > 0 {
            look(&mut found, sought, &datum.data_info_id);
        }
        Ok(())
    })
    .await?;
    Ok(found)
}

/// The names of this node's services with publishers in the tenant and group of `of`.
pub(in crate::admin) async fn own(
    node: &dyn Node,
    of: &DataInfoId,
) -> Result<Vec<String>, Unanswered> {
    let mut names = Vec::new();
    let query = |after| Query::Datums { after };
    for_each(node, deadline(node), query, async |datum: DatumRow| {
        let id = datum.data_info_id;
        let is_meant = (id.instance_id(), id.group()) == (of.instance_id(), of.group());
        if datum.publishers > 0 && is_meant {
            names.push(id.data_id().to_owned());
        }
        Ok(())
    })
    .await?;
    Ok(names)
}
