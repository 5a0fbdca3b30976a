//! Sends typed queries to other nodes, so that no caller needs to know an encoding.

use rollcall_meta_core::cluster::NodeRecord;
use rollcall_protocol::model::names::NodeId;
pub(crate) use rollcall_raft::database::decode as bincode;
use serde::de::DeserializeOwned;

use crate::node::{AdminNode, Pending};
use crate::peer_query::{AdminPeerQuery, PeerError};

/// Ties a query to the type and the encoding of its response.
pub trait PeerQuery: Clone + 'static {
    type Response;

    /// The form on a link. It determines the first link protocol, which a relay must check too.
    fn into_wire(self) -> AdminPeerQuery;

    fn decode(response: &[u8]) -> Option<Self::Response>;
}

/// Declares queries as `Name(fields) -> encoding(Response) = variant of AdminPeerQuery;`.
macro_rules! peer_queries {
    ($($vis:vis $name:ident $(($($field:ident: $type:ty),+))?
        -> $encoding:ident($response:ty) = $variant:ident($($part:expr),+);)+) => {$(
        #[derive(Clone)]
        $vis struct $name $(($(pub $type),+))?;

        impl $crate::queries::peers::PeerQuery for $name {
            type Response = $response;

            fn into_wire(self) -> $crate::peer_query::AdminPeerQuery {
                $(let Self($($field),+) = self;)?
                $crate::peer_query::AdminPeerQuery::$variant($($part),+)
            }

            fn decode(response: &[u8]) -> Option<$response> {
                $crate::queries::peers::$encoding(response)
            }
        }
    )+};
}
pub(crate) use peer_queries;

/// The outcome of a query at one node.
pub(crate) type PeerResult<Q> = Result<<Q as PeerQuery>::Response, PeerError>;

/// Asks one node. The query is sent even if the future is never polled.
pub fn ask<Q: PeerQuery>(node: &dyn AdminNode, peer: NodeId, query: Q) -> Pending<PeerResult<Q>> {
    let response = node.query_peer(peer, query.into_wire());
    Box::pin(async move { Q::decode(&response.await?).ok_or(PeerError::Undecodable) })
}

/// Like [`ask`], for all selected members other than this node.
pub(crate) fn ask_all<Q: PeerQuery>(
    node: &dyn AdminNode,
    is_selected: impl Fn(&NodeRecord) -> bool,
    query: Q,
) -> Pending<Vec<(NodeRecord, PeerResult<Q>)>> {
    let mut pending = Vec::new();
    if let Some(cluster) = node.cluster() {
        let others = cluster.nodes.into_iter().filter(|it| it.id != cluster.node);
        let selected = others.filter(is_selected);
        pending.extend(selected.map(|it| (ask(node, it.id, query.clone()), it)));
    }
    Box::pin(async move {
        let mut results = Vec::new();
        for (result, peer) in pending {
            results.push((peer, result.await));
        }
        results
    })
}

pub fn json<T: DeserializeOwned>(response: &[u8]) -> Option<T> {
    serde_json::from_slice(response).ok()
}

/// For a response that is passed on or ignored.
pub fn raw(response: &[u8]) -> Option<Vec<u8>> {
    Some(response.to_vec())
}
