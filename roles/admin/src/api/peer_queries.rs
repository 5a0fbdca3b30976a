//! Answers the queries of other nodes' admin servers, so that any node can report on the whole
//! cluster.

use std::rc::Rc;
use std::time::Duration;

use http_body_util::{BodyExt, Limited};
use rollcall_core::limits;
use serde_json::to_vec;

use super::session_nodes::{self, ClientServices};
use super::{centers, data, nacos, nodes, session, voter_list};
use crate::catalog;
use crate::node::AdminNode;
use crate::operations::{dns_names, history, overrides};
use crate::peer_query::{
    AdminPeerQuery, CatalogPeerQuery, HistoryQuery, OperatorQuery, ScopedQuery, Survey,
};
use crate::queries::scoped::ScopedNode;
use crate::queries::survey;

const TIMEOUT: Duration = Duration::from_secs(5);

/// How long to wait for another node's answer.
pub fn timeout(query: &AdminPeerQuery) -> Duration {
    match query {
        AdminPeerQuery::History(HistoryQuery::Search(_))
        | AdminPeerQuery::Scoped(_, ScopedQuery::History(_)) => {
            TIMEOUT + limits::history_query_timeout(limits::HISTORY_BYTES_MAX)
        }
        AdminPeerQuery::Console(Survey::Pressure) => limits::PRESSURE_QUERY_TIMEOUT,
        AdminPeerQuery::Console(Survey::CutOffs(_)) => limits::CUT_OFFS_TIMEOUT,
        AdminPeerQuery::Console(Survey::Centers) => limits::CENTER_REPORT_TIMEOUT,
        _ => TIMEOUT,
    }
}

/// This node's answer as JSON. Returns `None` if the answer would be incomplete or too large for a
/// peer link.
pub async fn answer(node: Rc<dyn AdminNode>, query: AdminPeerQuery) -> Option<Vec<u8>> {
    let response = match query {
        AdminPeerQuery::Registrations(kinds, id) => session::of_service(&node, kinds, id).await,
        AdminPeerQuery::Datum(id) => data::local_datum(&node, &id).await,
        AdminPeerQuery::Console(survey) => return survey::answer(&*node, &survey).await,
        AdminPeerQuery::Overrides(query) => return overrides::answer(&*node, query).await,
        AdminPeerQuery::Operator(query) => {
            let json = answer_operator(&*node, query).await?;
            return (json.len() <= limits::HTTP_DIGEST_BYTES_MAX).then_some(json);
        }
        AdminPeerQuery::Balance(query) => return nacos::moves::answer(&*node, query).await,
        AdminPeerQuery::Catalog(query) => return catalog::answer_peer(&*node, query).await,
        AdminPeerQuery::History(query) => return history::answer(&*node, query).await,
        AdminPeerQuery::Scoped(scope, query) => {
            return answer_scoped(&*ScopedNode::wrap(node, scope), query).await;
        }
        AdminPeerQuery::Services(_) => return None,
        AdminPeerQuery::Named(sought) => {
            let found = dns_names::resolve_local(&*node, &sought).await.ok()?;
            return to_vec(&found).ok();
        }
    };
    let body = Limited::new(response.ok()?.into_body(), limits::HTTP_DIGEST_BYTES_MAX);
    let collected = body.collect().await.ok()?;
    Some(collected.to_bytes().to_vec())
}

async fn answer_scoped(node: &dyn AdminNode, query: ScopedQuery) -> Option<Vec<u8>> {
    match query {
        ScopedQuery::Scan(request) => survey::answer(node, &Survey::Scan(request)).await,
        ScopedQuery::Page(request) => {
            catalog::answer_peer(node, CatalogPeerQuery::Page(request)).await
        }
        ScopedQuery::History(filter) => history::answer(node, HistoryQuery::Search(filter)).await,
        ScopedQuery::Subscribers(filter) => {
            history::answer(node, HistoryQuery::Subscribers(filter)).await
        }
    }
}

async fn answer_operator(node: &dyn AdminNode, query: OperatorQuery) -> Option<Vec<u8>> {
    let json = match query {
        OperatorQuery::DisabledVersion => to_vec(&session_nodes::applied_version(node).await.ok()?),
        OperatorQuery::DisabledAddresses => to_vec(&session_nodes::disabled_addresses(node)),
        OperatorQuery::Execute(command) => to_vec(&node.execute(command).await.ok()?),
        OperatorQuery::ClientServices(ips) => {
            to_vec(&ClientServices::gather(node, &ips).await.ok()?)
        }
        OperatorQuery::Voters => to_vec(&voter_list::of_this_node(&node.cluster()?)?),
        OperatorQuery::CenterIdentities(servers) => {
            to_vec(&centers::identity::look_up(node, &servers).await)
        }
        OperatorQuery::CenterNodes(role) => {
            to_vec(&nodes::remote::look_up(node, nodes::parse_role(&role).ok()?).await)
        }
    };
    json.ok()
}
