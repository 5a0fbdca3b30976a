//! Dispatches the requests that other nodes send to this node's control executor.

use std::cell::OnceCell;
use std::rc::Rc;

use rollcall_cluster::link::{LinkTopic, Peer};
use rollcall_io::links::{LinkService, ReplyFuture};
use rollcall_meta_core::membership::Event;
use rollcall_raft::database::{decode, encode};

use super::actions::{HEALTH_REPORT, HEALTH_SUMMARY};
use super::member::ClusterMember;
use super::messages::{FOLLOW, NODE_REQUEST, PROPOSE, READ_CLOCK, RENEW, ROUND_REQUEST, TRANSFER};

/// Serves peer requests once the member exists.
pub(super) struct MembershipService {
    pub(super) member: OnceCell<Rc<ClusterMember>>,
}

impl LinkService for MembershipService {
    fn answer(&self, _: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) -> ReplyFuture {
        let member = self.member.get().cloned();
        let to_meta = member.clone().filter(|member| member.runs_meta());
        match topic {
            FOLLOW | TRANSFER => Box::pin(async move {
                let member = to_meta?;
                let state = || (member.last_index(), member.state().clone());
                member.state_server.answer(topic, &body, state).await
            }),
            PROPOSE => Box::pin(async move {
                let placed = to_meta?.on_propose(decode(&body)?).await;
                Some(encode(&placed))
            }),
            NODE_REQUEST => Box::pin(async move { member?.on_node_request(decode(&body)?).await }),
            READ_CLOCK => {
                Box::pin(async move { Some(encode(&member?.on_read_clock(decode(&body)?))) })
            }
            _ => Box::pin(std::future::ready(None)),
        }
    }

    fn on_notice(&self, from: &Rc<Peer>, topic: LinkTopic, body: Vec<u8>) {
        let (Some(member), node) = (self.member.get(), from.hello.identity.node) else {
            return;
        };
        let event = match topic {
            RENEW => {
                if let Some(renewal) = decode(&body) {
                    member.on_lease_renewal(node, renewal);
                }
                None
            }
            HEALTH_REPORT => decode(&body).map(|report| Event::Report(node, report)),
            HEALTH_SUMMARY => decode(&body).map(|summary| Event::Summary(node, summary)),
            ROUND_REQUEST => decode(&body).map(|request| Event::RoundRequest(node, request)),
            _ => None,
        };
        if let Some(event) = event {
            member.handle(event);
        }
    }
}
