//! Lists and searches the services, registrations and clients of all nodes, groups and namespaces.
//!
//! A node that does not respond is named in `silent`, so a partial result is recognizable.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::net::SocketAddr;
use std::rc::Rc;

use rollcall_base::admin_api::envelope::Envelope;
use rollcall_base::admin_api::services::{
    ClientList, ConnectedClient, RegistrationList, ServiceList,
};
use rollcall_base::http::reply::{self, ApiError};
use rollcall_core::persistent::Author;
use rollcall_core::query::ConnectionRow;
use rollcall_io::http::HttpResponse;
use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::model::names::{DataInfoId, Name};

use super::rows::RowResponse;
use super::{ApiCall, json as shape};
use crate::node::{AdminNode, QueryError};
use crate::peer_query::{RowFilter, ScanTable};
use crate::queries::scan::registration::{owner_name, text_bytes};
use crate::queries::scan::{ClusterScan, ResultBudget, ScanRow, search_rows};
use crate::queries::survey::listing::{ServiceListing, ServiceSearch};

/// `/api/services?service=&named=&instanceId=&group=&address=&sort=`.
pub async fn services(node: &Rc<dyn AdminNode>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let search = ServiceSearch::from_params(&call.params)?;
    RowResponse::respond(node, async move |out| {
        let node = Rc::clone(&out.node);
        let listing = ServiceListing::find(&*node, &search).await?;
        let (totals, silent) = (listing.totals, labels(&*node, &listing.silent));
        let envelope = Envelope::of(&ServiceList { services: Vec::new(), totals, silent });
        out.raw(&envelope.head).await;
        let services = listing.sorted(&*node, &search, 0..listing.count()).await;
        for (number, service) in services.into_iter().enumerate() {
            out.raw(if number == 0 { "" } else { "," }).await;
            out.value(&service.entry()).await;
            out.check()?;
        }
        out.raw(&envelope.tail).await;
        Ok(())
    })
    .await
}

/// `/api/registrations?address=`: the publishers of an address, and all that its clients have
/// registered.
pub async fn registrations(node: &dyn AdminNode, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let filter =
        RowFilter { named: String::new(), address: call.params.required("address")?.to_owned() };
    let mut scan = ClusterScan::new(node);
    let mut budget = ResultBudget::new(node);
    let mut found = BTreeMap::new();
    // The lists also have the publishers whose clients or nodes are gone.
    for table in
        [ScanTable::Publishers, ScanTable::Listed, ScanTable::Subscribers, ScanTable::Watchers]
    {
        let each = async |name: Name, row: ScanRow| {
            let ScanRow::Registration(alias, mut row) = row else {
                return Ok(());
            };
            let has_node = table != ScanTable::Listed && !name.is_empty();
            row.node = has_node.then(|| name.to_string()).or(row.node);
            if !has_node && row.client.parse::<SocketAddr>() == Ok(Author::ADDRESS) {
                // A persistent instance has no session.
                let service = DataInfoId::new(&row.service, &row.instance_id, &row.group);
                row.node = owner_name(node, &service);
            }
            let names = [&row.service, &row.instance_id, &row.group, &row.client];
            if let Entry::Vacant(entry) = found.entry((row.kind, names.map(String::clone), alias)) {
                budget.add(2 * text_bytes(&row))?;
                entry.insert(*row);
            }
            Ok(())
        };
        search_rows(&mut scan, table, &filter, each).await?;
    }
    Ok(reply::json(&RegistrationList {
        registrations: found.into_values().collect(),
        silent: labels(node, &scan.into_silent()),
    }))
}

/// `/api/clients?address=`: the connections of all session nodes.
pub async fn clients(node: &Rc<dyn AdminNode>, call: &ApiCall) -> Result<HttpResponse, ApiError> {
    let address = call.params.value("address").unwrap_or_default().to_owned();
    RowResponse::respond(node, async move |out| {
        let node = Rc::clone(&out.node);
        let filter = RowFilter { named: String::new(), address };
        let mut scan = ClusterScan::new(&*node);
        let mut separator = "";
        out.raw(&Envelope::of(&ClientList::default()).head).await;
        let each = async |name: Name, row: ScanRow| {
            let ScanRow::Connection(row) = row else {
                return Ok(());
            };
            write_client(out, std::mem::replace(&mut separator, ","), &name, &row).await
        };
        search_rows(&mut scan, ScanTable::Connections, &filter, each).await?;
        let silent = labels(&*node, &scan.into_silent());
        out.raw(&Envelope::of(&ClientList { clients: Vec::new(), silent }).tail).await;
        Ok(())
    })
    .await
}

async fn write_client(
    out: &mut RowResponse,
    separator: &str,
    node: &str,
    row: &ConnectionRow,
) -> Result<(), QueryError> {
    let client = ConnectedClient {
        connection: shape::connection(row),
        node: (!node.is_empty()).then(|| node.to_owned()),
    };
    out.raw(separator).await;
    out.value(&client).await;
    out.check()
}

/// A caller without an admin role gets no address of a node.
fn labels(node: &dyn AdminNode, nodes: &[NodeRecord]) -> Vec<String> {
    let label =
        |it: &NodeRecord| if node.scope().is_some() { it.name.to_string() } else { it.label() };
    nodes.iter().map(label).collect()
}
