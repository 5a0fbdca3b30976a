//! What a node asks of another, mostly for an operator; over a third where the two have no link: nodes without meta have links to meta nodes only.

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

/// How long another node may take to count: it may be busy taking over slots, and whoever asks by `rollcall status` waits a little longer.
const COUNT_PATIENCE: Duration = Duration::from_secs(3);

/// How long a change of the meta nodes may take.
const META_PATIENCE: Duration = Duration::from_secs(45);

/// Something that a node is to tell of itself, or to do.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Inquiry {
    of: NodeId,
    what: Matter,
}

#[derive(Debug, Serialize, Deserialize)]
enum Matter {
    /// Answered by [`Counts`].
    Counts,
    /// Answered by JSON.
    Digest(Digest),
    /// Answered by the leader: how many clients each node has.
    Clients,
    /// Run meta from here on, or no more. Answered by whether it does, or why not.
    RunMeta(bool),
    /// To a meta node: have this one taken out of the voters, which is gone. Answered alike.
    Dismiss(NodeId),
    /// Follow what a Nacos client asks whose home this is. Answered by JSON.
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
    /// What a node serves; `None` if it does not say. It is asked at once.
    pub(crate) fn counts_of(self: &Rc<Self>, node: NodeId) -> Pending<Option<Counts>> {
        let told = self.inquire(node, Matter::Counts);
        Box::pin(async move { decode(&told.await?) })
    }

    /// What a node tells of itself, if it does in time. It is asked at once.
    pub(crate) fn digest_of(
        self: &Rc<Self>,
        node: NodeId,
        digest: Digest,
    ) -> Pending<Option<Vec<u8>>> {
        self.inquire(node, Matter::Digest(digest))
    }

    /// What another node says to a Nacos client; nothing if the node did not respond soon.
    pub(crate) fn pass_on(self: &Rc<Self>, home: NodeId, visit: Visit) -> Pending<Option<Vec<u8>>> {
        self.inquire(home, Matter::Visit(visit))
    }

    /// How many clients each node has, as their leader knows it.
    pub(super) async fn clients_of_all(
        self: &Rc<Self>,
        leader: NodeId,
    ) -> Option<BTreeMap<NodeId, u64>> {
        decode(&self.inquire(leader, Matter::Clients).await?)
    }

    /// Has a node run meta from here on, or no more. If the node did not respond, the leader takes it out of those that do.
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

    /// Tells what was asked of this node, or asks the one that is meant.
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
            // Whoever asked may have left.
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
