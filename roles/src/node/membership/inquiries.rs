//! Requests from one node to another, mostly for the admin API.
//!
//! Nodes without the meta role link only to meta nodes, so a third node relays the request if there
//! is no direct link.

use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::meta::consensus::NotCommitted;
use rollcall_core::model::names::NodeId;
use rollcall_core::query::Counts;
use rollcall_io::executor::rt;
use serde::{Deserialize, Serialize};

use super::member::Member;
use super::messages::INQUIRE;
use crate::admin::Digest;
use crate::admin::Pending;
use crate::admin::api::digests;
use crate::meta::database::{decode, encode};
use crate::runtime::messages::Visit;

/// How long a node may take to count. It may be busy taking over slots, and `rollcall status` waits
/// slightly longer.
const COUNT_PATIENCE: Duration = Duration::from_secs(3);

/// How long a change of the meta nodes may take.
const META_PATIENCE: Duration = Duration::from_secs(45);

/// A request and the node that it is for.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Inquiry {
    of: NodeId,
    what: Matter,
}

#[derive(Debug, Serialize, Deserialize)]
enum Matter {
    /// The response is [`Counts`].
    Counts,
    /// An admin query. The response is JSON.
    Digest(Digest),
    /// To the leader. The response is the client count of each node.
    Clients,
    /// Start or stop the meta role. The response is success or a reason.
    RunMeta(bool),
    /// To a meta node: remove this dead node from the voters. The response is success or a reason.
    Dismiss(NodeId),
    /// A Nacos request for an instance whose heartbeats the recipient tracks. The response is JSON.
    Visit(Visit),
}

impl Matter {
    fn patience(&self) -> Duration {
        match self {
            Self::Counts | Self::Clients => COUNT_PATIENCE,
            Self::Digest(_) => digests::PATIENCE,
            Self::RunMeta(_) | Self::Dismiss(_) => META_PATIENCE,
            Self::Visit(_) => limits::NACOS_VISIT_MAX,
        }
    }
}

impl Member {
    /// The counts of a node; `None` if it does not respond. The request is sent before the future
    /// is polled.
    pub(crate) fn counts_of(self: &Rc<Self>, node: NodeId) -> Pending<Option<Counts>> {
        let told = self.inquire(node, Matter::Counts);
        Box::pin(async move { decode(&told.await?) })
    }

    /// Runs an admin query on a node; `None` on a timeout. The request is sent before the future is
    /// polled.
    pub(crate) fn digest_of(
        self: &Rc<Self>,
        node: NodeId,
        digest: Digest,
    ) -> Pending<Option<Vec<u8>>> {
        self.inquire(node, Matter::Digest(digest))
    }

    /// Forwards a Nacos request to another node; `None` on a timeout.
    pub(crate) fn pass_on(self: &Rc<Self>, home: NodeId, visit: Visit) -> Pending<Option<Vec<u8>>> {
        self.inquire(home, Matter::Visit(visit))
    }

    /// Fetches the client count of each node from the leader.
    pub(super) async fn clients_of_all(
        self: &Rc<Self>,
        leader: NodeId,
    ) -> Option<BTreeMap<NodeId, u64>> {
        decode(&self.inquire(leader, Matter::Clients).await?)
    }

    /// Starts or stops the meta role on a node. If a node that is to stop does not respond, the
    /// leader removes it from the voters.
    pub(crate) async fn change_meta(
        self: Rc<Self>,
        node: NodeId,
        runs: bool,
    ) -> Result<(), String> {
        let mut answer = self.inquire(node, Matter::RunMeta(runs)).await;
        if answer.is_none() && !runs {
            let leads = self.until(|| self.leader().is_some());
            let _ = rt::within(META_PATIENCE / 3, leads).await;
            let leader = self.leader();
            let leader = leader.ok_or_else(|| NotCommitted::NoLeader.to_string())?;
            answer = self.inquire(leader, Matter::Dismiss(node)).await;
        }
        let silent = || Err("the node did not respond".to_owned());
        let answer = answer.and_then(|answer| decode(&answer));
        answer.unwrap_or_else(silent)
    }

    /// Serves a request for this node, or relays it to its target.
    pub(super) async fn tell_of(self: Rc<Self>, inquiry: Inquiry) -> Option<Vec<u8>> {
        if inquiry.of != self.me().id {
            return self.ask(inquiry.of, &inquiry).await;
        }
        let node = self.node.admin.upgrade()?;
        match inquiry.what {
            Matter::Counts => Some(encode(&crate::admin::counts(&*node).await.ok()?)),
            Matter::Digest(digest) => digests::answer(node, digest).await,
            Matter::Clients => Some(encode(&self.clients.told())),
            Matter::RunMeta(runs) => Some(encode(&self.run_meta(runs).await)),
            Matter::Dismiss(node) => Some(encode(&self.dismiss(node).await)),
            Matter::Visit(visit) => self.node.execute_forwarded(visit).await,
        }
    }

    fn inquire(self: &Rc<Self>, of: NodeId, what: Matter) -> Pending<Option<Vec<u8>>> {
        let (tell, told) = oneshot::channel();
        let member = Rc::clone(self);
        rt::spawn(async move {
            let inquiry = Inquiry { of, what };
            let answer = if of == member.me().id || member.links.is_up(of) {
                member.tell_of(inquiry).await
            } else {
                member.ask_over_another(&inquiry).await
            };
            // The requester may have been cancelled.
            let _ = tell.send(answer);
        });
        Box::pin(async move { told.await.ok()? })
    }

    async fn ask_over_another(&self, inquiry: &Inquiry) -> Option<Vec<u8>> {
        let there = self.links.nodes();
        let leader = self.leader().filter(|leader| there.contains(leader));
        self.ask(leader.or(there.first().copied())?, inquiry).await
    }

    async fn ask(&self, node: NodeId, inquiry: &Inquiry) -> Option<Vec<u8>> {
        let (body, patience) = (encode(inquiry), inquiry.what.patience());
        let answer = self.links.ask(node, INQUIRE, &body, patience).await;
        answer.ok()
    }
}
