//! The follower's task that fetches changes from one meta node at a time.

use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::task::Poll;

use rollcall_cluster::link::PieceSize;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_meta_core::cluster::ClusterCommand;
use rollcall_meta_core::consensus::{ConsensusEvent, LogIndex};
use rollcall_protocol::model::names::NodeId;
use rollcall_raft::database::{decode, encode};

use super::download::Download;
use super::{FollowerState, POLL_PAUSE, RETRY_INTERVAL};
use crate::membership::messages::{
    FollowRequest, Payload, PayloadContent, TRANSFER, TransferRequest, TransferResponse, Wanted,
};

/// How a poll ended.
enum PollOutcome {
    /// The node had changes, or is preparing them.
    Changes,
    /// The node has nothing that this one lacks.
    Idle,
    /// Another node has become the better source, or the follower has stopped.
    Abandoned,
}

pub(super) struct ChangeFetcher {
    follower: Rc<FollowerState>,
    /// The node that was polled last.
    source: NodeId,
    piece_size: PieceSize,
    /// Kept after a failure, in case the same payload is offered again.
    download: Option<Download>,
}

impl ChangeFetcher {
    pub(super) fn new(follower: Rc<FollowerState>) -> Self {
        Self { follower, source: NodeId(0), piece_size: PieceSize::default(), download: None }
    }

    pub(super) async fn run(mut self) {
        let follower = Rc::clone(&self.follower);
        let mut first = self.source;
        loop {
            let best = || follower.sources.borrow().best(Clock::monotonic(), first);
            // Later changes wait on the meta node until the consumer has taken the earlier ones.
            let can_poll = || follower.events.borrow().is_empty() && best().is_some();
            let is_due = || can_poll() || follower.is_finished();
            follower.changed.wait_until(is_due).await;
            let Some(node) = best().filter(|_| !follower.is_finished()) else {
                return;
            };
            if std::mem::replace(&mut self.source, node) != node {
                self.piece_size = PieceSize::default();
            }
            let outcome = self.poll().await;
            follower.changed.notify();
            // An idle node may be behind, so its equals take turns.
            first = NodeId(node.0.wrapping_add(1));
            match outcome {
                Some(PollOutcome::Changes) => first = node,
                Some(PollOutcome::Abandoned) => {}
                Some(PollOutcome::Idle) => rt::sleep(POLL_PAUSE).await,
                None => {
                    self.piece_size = PieceSize::default();
                    let now = Clock::monotonic();
                    follower.sources.borrow_mut().on_failure(now, node);
                    rt::sleep(RETRY_INTERVAL).await;
                }
            }
        }
    }

    /// Polls the source once and delivers what it has. `None` if that fails.
    async fn poll(&mut self) -> Option<PollOutcome> {
        let (follower, source) = (Rc::clone(&self.follower), self.source);
        let known = follower.sources.borrow().leader_known_to(source);
        let follow = FollowRequest {
            after: follower.last_index.get(),
            // Naming no leader makes a node that knows one answer at once.
            leader: known.filter(|_| follower.has_caught_up.get()),
        };
        let request = self.transfer_request(Wanted::Changes(follow));
        let (links, sent_at) = (&follower.links, Clock::monotonic());
        let reply = links.request(source, TRANSFER, &request, limits::STATE_REQUEST_TIMEOUT);
        let is_obsolete = || {
            let best = follower.sources.borrow().best(Clock::monotonic(), source);
            best.is_some_and(|best| best != source) || follower.is_finished()
        };
        let Some(reply) = unless(follower.changed.wait_until(is_obsolete), reply).await else {
            return Some(PollOutcome::Abandoned);
        };
        match TransferResponse::decode(&reply.ok()?)? {
            TransferResponse::Commands { commands, has_more } => {
                if has_more && !commands.is_empty() {
                    self.piece_size.on_piece(Clock::monotonic().since(sent_at));
                }
                Some(self.on_commands(commands, has_more))
            }
            TransferResponse::Offer(payload) if payload.index > follow.after => {
                self.fetch(payload).await
            }
            TransferResponse::Offer(_)
            | TransferResponse::Piece(_)
            | TransferResponse::Gone
            | TransferResponse::Compressed(_) => None,
        }
    }

    fn transfer_request(&self, wanted: Wanted) -> Vec<u8> {
        let bytes_max = self.piece_size.bytes();
        encode(&TransferRequest { wanted, bytes_max })
    }

    fn on_commands(
        &mut self,
        commands: Vec<(LogIndex, ClusterCommand)>,
        has_more: bool,
    ) -> PollOutcome {
        let follower = &self.follower;
        let known = follower.sources.borrow().leader_known_to(self.source);
        if !has_more && known.is_some() {
            follower.has_caught_up.set(true);
        }
        if commands.is_empty() {
            return if has_more { PollOutcome::Changes } else { PollOutcome::Idle };
        }
        self.download = None;
        for (index, command) in commands {
            follower.deliver(index, ConsensusEvent::Committed(index, command));
        }
        PollOutcome::Changes
    }

    /// Fetches a payload and delivers it. It stays with the source even if another becomes better,
    /// so that elections cannot keep a long transfer from ending.
    async fn fetch(&mut self, payload: Payload) -> Option<PollOutcome> {
        let Payload { index, bytes, .. } = payload;
        self.download = Download::resume(self.download.take(), payload);
        if self.download.is_none() {
            let max = limits::STATE_TRANSFER_BYTES_MAX;
            tracing::error!(target: "rollcall::cluster::member", bytes, max, "the cluster state is too large for this node to receive");
            rt::sleep(limits::STATE_REQUEST_TIMEOUT).await;
            return None;
        }
        if payload.content == PayloadContent::State {
            let node = format!("{:016x}", self.source.0);
            tracing::info!(target: "rollcall::cluster::member", node, index = index.0, bytes, "receiving the cluster state from a meta node");
        }
        while let Some(wanted) = self.download.as_ref()?.wanted() {
            if self.follower.is_finished() {
                return Some(PollOutcome::Abandoned);
            }
            self.fetch_piece(wanted).await?;
        }
        let download = self.download.take()?;
        // Decoding on this thread would delay the lease renewals.
        let change = rt::on_thread(move || download.finish()).await;
        let Some(change) = change.flatten() else {
            tracing::warn!(target: "rollcall::cluster::member", index = index.0, bytes, "cannot decode a change of the cluster state; retrying");
            return None;
        };
        self.follower.deliver(index, change);
        Some(PollOutcome::Changes)
    }

    async fn fetch_piece(&mut self, wanted: Wanted) -> Option<()> {
        let (request, sent_at) = (self.transfer_request(wanted), Clock::monotonic());
        let (links, timeout) = (&self.follower.links, limits::STATE_REQUEST_TIMEOUT);
        let reply = links.request(self.source, TRANSFER, &request, timeout).await;
        let TransferResponse::Piece(piece) = decode(&reply.ok()?)? else {
            return None;
        };
        if piece.len() == self.piece_size.bytes() {
            self.piece_size.on_piece(Clock::monotonic().since(sent_at));
        }
        self.download.as_mut()?.add(&piece).then_some(())
    }
}

/// The output of `work`, or `None` if `interruption` completes first.
async fn unless<T>(
    interruption: impl Future<Output = ()>,
    work: impl Future<Output = T>,
) -> Option<T> {
    let (mut interruption, mut work) = (pin!(interruption), pin!(work));
    poll_fn(|context| {
        if let Poll::Ready(output) = work.as_mut().poll(context) {
            return Poll::Ready(Some(output));
        }
        interruption.as_mut().poll(context).map(|()| None)
    })
    .await
}
