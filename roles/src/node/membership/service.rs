//! Dispatches the requests that other nodes send to this node's control executor.

use std::cell::OnceCell;
use std::rc::Rc;

use rollcall_core::cluster::link::{Peer, Topic};
use rollcall_io::links::{Reply, Service};

use super::member::Member;
use super::messages::{FOLLOW, INQUIRE, PROPOSE, RENEW};
use crate::meta::database::{decode, encode};

/// Serves peer requests once the member exists.
pub(super) struct Desk {
    pub(super) member: OnceCell<Rc<Member>>,
}

impl Service for Desk {
    fn answer(&self, _: &Rc<Peer>, topic: Topic, body: Vec<u8>) -> Reply {
        let member = self.member.get().cloned();
        let to_meta = member.clone().filter(|member| member.runs_meta());
        match topic {
            FOLLOW => Box::pin(async move {
                let followed = to_meta?.followed(decode(&body)?).await;
                Some(encode(&followed))
            }),
            PROPOSE => Box::pin(async move {
                let placed = to_meta?.place_for(decode(&body)?).await;
                Some(encode(&placed))
            }),
            INQUIRE => Box::pin(async move { member?.tell_of(decode(&body)?).await }),
            _ => Box::pin(std::future::ready(None)),
        }
    }

    fn hear(&self, from: &Rc<Peer>, topic: Topic, body: Vec<u8>) {
        if let (RENEW, Some(member), Some(renewal)) = (topic, self.member.get(), decode(&body)) {
            member.renew(from.hello.identity.node, renewal);
        }
    }
}
