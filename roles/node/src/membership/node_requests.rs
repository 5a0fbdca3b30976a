//! Requests from one node to another, mostly for the admin API.
//!
//! All nodes link to the meta nodes, and session nodes also to the data nodes. A third node relays the request
//! if there is no direct link.

use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_admin::api::peer_queries;
use rollcall_admin::{AdminPeerQuery, LatePeers, PeerError, Pending};
use rollcall_core::limits;
use rollcall_core::persistent::probes::NodePorts;
use rollcall_core::query::CoreCounts;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host::interfaces;
use rollcall_meta_core::consensus::{LogIndex, NotCommitted};
use rollcall_protocol::model::names::{DataInfoId, NodeId};
use rollcall_raft::database::{decode, encode};
use rollcall_raft::store::VersionBytes;
use serde::{Deserialize, Serialize};

use super::config_store_sync::VersionsRequest;
use super::member::ClusterMember;
use super::messages::NODE_REQUEST;
use crate::core_client::total_affected;

/// How long a node may take to count. It may be busy taking over slots, and `rollcall status` waits
/// slightly longer.
const COUNT_TIMEOUT: Duration = Duration::from_secs(3);

/// How long a change of the meta nodes may take.
const META_CHANGE_TIMEOUT: Duration = Duration::from_secs(45);

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeRequest {
    #[serde(rename = "of")]
    target: NodeId,
    #[serde(rename = "what")]
    kind: NodeRequestKind,
}

#[derive(Debug, Serialize, Deserialize)]
enum NodeRequestKind {
    /// The response is [`Counts`].
    Counts,
    /// An admin query, which determines the encoding of its response.
    #[serde(rename = "Digest")]
    AdminQuery(AdminPeerQuery),
    /// To the leader. The response is the client count of each node.
    Clients,
    /// Start or stop the meta role. The response is success or a reason.
    RunMeta(bool),
    /// To a meta node: remove this dead node from the voters. The response is success or a reason.
    #[serde(rename = "Dismiss")]
    RemoveVoter(NodeId),
    /// The response is [`NodePorts`].
    Ports,
    /// The response is the memory that the node gives to config entries.
    ConfigShare,
    /// The response is a list of [`VersionBytes`].
    ConfigVersions(VersionsRequest),
    /// The response is empty, and is sent when the node's cores have applied the log up to this index.
    Applied(LogIndex),
}

impl NodeRequestKind {
    /// Whether the request changes nothing, and a client may be waiting for it.
    fn is_client_read(&self) -> bool {
        matches!(
            self,
            Self::AdminQuery(
                AdminPeerQuery::Catalog(_)
                    | AdminPeerQuery::Named(_)
                    | AdminPeerQuery::Overrides(_)
            )
        )
    }

    fn timeout(&self) -> Duration {
        match self {
            Self::Counts | Self::Clients | Self::ConfigShare => COUNT_TIMEOUT,
            Self::ConfigVersions(_) => limits::STATE_REQUEST_TIMEOUT,
            Self::AdminQuery(query) => peer_queries::timeout(query),
            Self::RunMeta(_) | Self::RemoveVoter(_) => META_CHANGE_TIMEOUT,
            Self::Ports => limits::NODE_PORTS_TIMEOUT,
            Self::Applied(_) => limits::READ_BARRIER_TIMEOUT,
        }
    }
}

impl ClusterMember {
    /// The counts of a node; `None` if it does not respond. The request is sent before the future
    /// is polled.
    pub(crate) fn counts_of(self: &Rc<Self>, node: NodeId) -> Pending<Option<CoreCounts>> {
        let response = self.request(node, NodeRequestKind::Counts);
        Box::pin(async move { decode(&response.await.ok()?) })
    }

    /// The ports of a node; `None` if it does not report them. The request is sent before the future
    /// is polled.
    pub(crate) fn ports_of(self: &Rc<Self>, node: NodeId) -> Pending<Option<NodePorts>> {
        let response = self.request(node, NodeRequestKind::Ports);
        Box::pin(async move { decode(&response.await.ok()?) })
    }

    /// Waits for a limited time until the owner of a service has applied all that this node has.
    pub(crate) async fn await_owner(self: &Rc<Self>, service: &DataInfoId) {
        let owner = self.state().slots().map(|table| table.row(table.slot_of(service)).owner);
        if let Some(owner) = owner {
            // An owner that does not respond applies it later, or its successor does.
            let _ = self.request(owner, NodeRequestKind::Applied(self.last_index())).await;
        }
    }

    async fn await_applied(&self, index: LogIndex) -> Option<Vec<u8>> {
        self.wait_until(|| self.last_index() >= index).await;
        let replies = self.node.settings.upgrade()?.sync_values();
        total_affected(replies).await.ok().map(|_| Vec::new())
    }

    pub(super) async fn config_share_of(self: &Rc<Self>, node: NodeId) -> Option<usize> {
        decode(&self.request(node, NodeRequestKind::ConfigShare).await.ok()?)
    }

    pub(super) async fn version_records_of(
        self: &Rc<Self>,
        node: NodeId,
        request: VersionsRequest,
    ) -> Option<Vec<VersionBytes>> {
        decode(&self.request(node, NodeRequestKind::ConfigVersions(request)).await.ok()?)
    }

    /// Runs an admin query on a node. The request is sent before the future is polled.
    pub(crate) fn query_node(
        self: &Rc<Self>,
        node: NodeId,
        query: AdminPeerQuery,
    ) -> Pending<Result<Vec<u8>, PeerError>> {
        self.request(node, NodeRequestKind::AdminQuery(query))
    }

    /// Fetches the client count of each node from the leader.
    pub(super) async fn fetch_client_counts(
        self: &Rc<Self>,
        leader: NodeId,
    ) -> Option<BTreeMap<NodeId, u64>> {
        decode(&self.request(leader, NodeRequestKind::Clients).await.ok()?)
    }

    /// Starts or stops the meta role on a node. If a node that is to stop does not respond, the
    /// leader removes it from the voters.
    pub(crate) async fn change_meta(
        self: Rc<Self>,
        node: NodeId,
        runs: bool,
    ) -> Result<(), String> {
        let mut answer = self.request(node, NodeRequestKind::RunMeta(runs)).await;
        if answer.is_err() && !runs {
            let leads = self.wait_until(|| self.leader().is_some());
            let _ = rt::timeout(META_CHANGE_TIMEOUT / 3, leads).await;
            let leader = self.leader();
            let leader = leader.ok_or_else(|| NotCommitted::NoLeader.to_string())?;
            answer = self.request(leader, NodeRequestKind::RemoveVoter(node)).await;
        }
        let silent = || Err("the node did not respond".to_owned());
        let answer = answer.ok().and_then(|answer| decode(&answer));
        answer.unwrap_or_else(silent)
    }

    /// Serves a request for this node, or relays it to its target.
    pub(super) async fn on_node_request(self: Rc<Self>, request: NodeRequest) -> Option<Vec<u8>> {
        if request.target != self.me().id {
            return self.send_request(request.target, &request).await.ok();
        }
        let node = self.node.admin.upgrade()?;
        match request.kind {
            NodeRequestKind::Counts => Some(encode(&rollcall_admin::counts(&*node).await.ok()?)),
            NodeRequestKind::AdminQuery(query) => peer_queries::answer(node, query).await,
            NodeRequestKind::Clients => Some(encode(&self.clients.by_node())),
            NodeRequestKind::RunMeta(runs) => Some(encode(&self.set_meta_role(runs).await)),
            NodeRequestKind::RemoveVoter(node) => Some(encode(&self.remove_voter(node).await)),
            NodeRequestKind::ConfigShare => {
                Some(encode(&self.node.settings.upgrade()?.config_memory.borrow().share()))
            }
            NodeRequestKind::ConfigVersions(request) => {
                Some(encode(&self.on_versions_request(request).await?))
            }
            NodeRequestKind::Applied(index) => {
                rt::timeout(limits::READ_BARRIER_TIMEOUT, self.await_applied(index)).await?
            }
            NodeRequestKind::Ports => {
                let interfaces = interfaces::all_addresses();
                Some(encode(&NodePorts::of_node(&self.node.listeners, &interfaces)))
            }
        }
    }

    fn request(
        self: &Rc<Self>,
        target: NodeId,
        kind: NodeRequestKind,
    ) -> Pending<Result<Vec<u8>, PeerError>> {
        let (responder, response) = oneshot::channel();
        let member = Rc::clone(self);
        rt::spawn(async move {
            let request = NodeRequest { target, kind };
            let answer = if target == member.me().id {
                member.on_node_request(request).await.ok_or(PeerError::Declined)
            } else if member.links.is_up(target) {
                member.send_request(target, &request).await
            } else {
                member.send_via_relay(&request).await
            };
            // The requester may have been cancelled.
            let _ = responder.send(answer);
        });
        Box::pin(async move { response.await.unwrap_or(Err(PeerError::Unreachable)) })
    }

    /// A frozen relay keeps its link for seconds, so the read of a client is repeated through another one.
    async fn send_via_relay(&self, request: &NodeRequest) -> Result<Vec<u8>, PeerError> {
        let node = self.node.admin.upgrade().ok_or(PeerError::Unreachable)?;
        let late_peers = node.late_peers();
        let mut relays = self.relays(late_peers).into_iter().peekable();
        while let Some(relay) = relays.next() {
            let mut response = pin!(self.send_request(relay, request));
            if let Some(response) = rt::timeout(limits::RELAY_LATE_AFTER, &mut response).await {
                return response;
            }
            let is_prompt = |&next: &NodeId| late_peers.late_at(Clock::monotonic(), next).is_none();
            let may_repeat = request.kind.is_client_read() && relays.peek().is_some_and(is_prompt);
            if !may_repeat || self.is_responding(relay).await {
                return response.await;
            }
            late_peers.insert(Clock::monotonic(), relay);
        }
        Err(PeerError::Unreachable)
    }

    /// The connected nodes, best relay first. Only meta nodes have links to all others.
    fn relays(&self, late_peers: &LatePeers) -> Vec<NodeId> {
        let now = Clock::monotonic();
        let leader = self.leader();
        let mut relays = self.links.nodes();
        relays.sort_by_key(|&relay| {
            let is_meta = self.state().node(relay).is_some_and(|it| it.roles.meta);
            (!is_meta, late_peers.late_at(now, relay), Some(relay) != leader)
        });
        relays
    }

    /// Distinguishes a silent relay from a silent target, with a request that costs the relay little.
    async fn is_responding(&self, relay: NodeId) -> bool {
        let probe = NodeRequest { target: relay, kind: NodeRequestKind::Clients };
        rt::timeout(limits::RELAY_LATE_AFTER, self.send_request(relay, &probe)).await.is_some()
    }

    async fn send_request(
        &self,
        node: NodeId,
        request: &NodeRequest,
    ) -> Result<Vec<u8>, PeerError> {
        let body = encode(request);
        let timeout = request.kind.timeout();
        let answer = self.links.request(node, NODE_REQUEST, &body, timeout).await;
        Ok(answer?)
    }
}
