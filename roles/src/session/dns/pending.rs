//! Questions that wait for the first list of their name.

use std::net::IpAddr;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::protocol::dns::answer::write_error;
use rollcall_core::protocol::dns::{Code, Name};
use rollcall_io::clock::Clock;
use rollcall_io::udp_server::RequestSource;

use super::{Dns, DnsRequest};

/// A waiting question and its original message.
pub(super) struct PendingQuestion {
    since: Instant,
    name: Name,
    from: IpAddr,
    bytes: Box<[u8]>,
    size_limit: Option<usize>,
    reply_to: DnsReplyTo,
}

/// Where to send an answer.
pub(super) enum DnsReplyTo {
    Datagram(Box<RequestSource>),
    Stream(oneshot::Sender<Vec<u8>>),
}

impl Dns {
    /// Queues a question until its name has a list.
    pub(super) fn defer(
        &self,
        now: Instant,
        name: Name,
        request: &DnsRequest<'_>,
        reply_to: impl FnOnce() -> DnsReplyTo,
    ) {
        let mut pending = self.pending.borrow_mut();
        if pending.len() >= limits::DNS_WAITING_MAX {
            // The client retries when it gets no answer.
            self.stats.borrow_mut().dns_unanswered += 1;
            return;
        }
        pending.push(PendingQuestion {
            since: now,
            name,
            from: request.from,
            bytes: request.bytes.into(),
            size_limit: request.size_limit,
            reply_to: reply_to(),
        });
    }

    /// Answers the questions that wait for `name`. Those that cannot be answered yet are queued
    /// again.
    pub(super) fn answer_pending(&self, name: &Name) {
        let now = Clock::monotonic();
        for pending in self.take_pending(|it| it.name == *name) {
            let (mut reply_to, mut out) = (Some(pending.reply_to), Vec::new());
            let request = DnsRequest {
                from: pending.from,
                bytes: &pending.bytes,
                size_limit: pending.size_limit,
            };
            let again = || {
                reply_to
                    .take()
                    .expect("the reply address is taken only once")
            };
            self.answer(now, &request, again, &mut out);
            if let Some(reply_to) = reply_to.filter(|_| !out.is_empty()) {
                self.send(reply_to, out);
            }
        }
    }

    /// Answers overdue questions with SERVFAIL.
    pub(super) fn fail_overdue(&self, now: Instant) {
        let is_overdue = |it: &PendingQuestion| now.since(it.since) >= limits::DNS_WAIT_TIMEOUT;
        for pending in self.take_pending(is_overdue) {
            self.stats.borrow_mut().dns_unanswered += 1;
            let mut out = Vec::new();
            write_error(&pending.bytes, Code::ServFail, &mut out);
            self.send(pending.reply_to, out);
        }
    }

    fn take_pending(&self, is_selected: impl Fn(&PendingQuestion) -> bool) -> Vec<PendingQuestion> {
        let mut pending = self.pending.borrow_mut();
        pending.extract_if(.., |it| is_selected(it)).collect()
    }

    fn send(&self, reply_to: DnsReplyTo, answer: Vec<u8>) {
        match reply_to {
            DnsReplyTo::Datagram(client) => {
                if let Some(udp) = &*self.udp.borrow() {
                    udp.respond(&client, &answer);
                }
            }
            // The client may have disconnected.
            DnsReplyTo::Stream(client) => drop(client.send(answer)),
        }
    }
}
