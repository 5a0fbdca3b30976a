//! Questions that wait for the first list of their name.

use std::net::IpAddr;

use futures_channel::oneshot;
use rollcall_core::limits;
use rollcall_core::machine::Instant;
use rollcall_core::protocol::dns::answer::write_fault;
use rollcall_core::protocol::dns::{Code, Name};
use rollcall_io::clock::Clock;
use rollcall_io::desk::Asker;

use super::{Asking, Dns};

/// A waiting question and its original message.
pub(super) struct Waiting {
    since: Instant,
    name: Name,
    from: IpAddr,
    bytes: Box<[u8]>,
    room: Option<usize>,
    way: Way,
}

/// Where to send an answer.
pub(super) enum Way {
    Datagram(Box<Asker>),
    Stream(oneshot::Sender<Vec<u8>>),
}

impl Dns {
    /// Queues a question until its name has a list.
    pub(super) fn wait(
        &self,
        now: Instant,
        name: Name,
        asking: &Asking<'_>,
        way: impl FnOnce() -> Way,
    ) {
        let mut waiting = self.waiting.borrow_mut();
        if waiting.len() >= limits::DNS_WAITING_MAX {
            // The client retries when it gets no answer.
            self.stats.borrow_mut().dns_unanswered += 1;
            return;
        }
        waiting.push(Waiting {
            since: now,
            name,
            from: asking.from,
            bytes: asking.bytes.into(),
            room: asking.room,
            way: way(),
        });
    }

    /// Answers the questions that wait for `name`. Those that cannot be answered yet are queued
    /// again.
    pub(super) fn tell_waiting(&self, name: &Name) {
        let now = Clock::monotonic();
        for waiting in self.take_waiting(|it| it.name == *name) {
            let (mut way, mut out) = (Some(waiting.way), Vec::new());
            let asking = Asking {
                from: waiting.from,
                bytes: &waiting.bytes,
                room: waiting.room,
            };
            let again = || way.take().expect("it is kept once");
            self.answer(now, &asking, again, &mut out);
            if let Some(way) = way.filter(|_| !out.is_empty()) {
                self.send(way, out);
            }
        }
    }

    /// Answers overdue questions with SERVFAIL.
    pub(super) fn disappoint(&self, now: Instant) {
        let is_overdue = |it: &Waiting| now.since(it.since) >= limits::DNS_WAIT_MAX;
        for waiting in self.take_waiting(is_overdue) {
            self.stats.borrow_mut().dns_unanswered += 1;
            let mut out = Vec::new();
            write_fault(&waiting.bytes, Code::ServFail, &mut out);
            self.send(waiting.way, out);
        }
    }

    fn take_waiting(&self, is_meant: impl Fn(&Waiting) -> bool) -> Vec<Waiting> {
        let mut waiting = self.waiting.borrow_mut();
        waiting.extract_if(.., |it| is_meant(it)).collect()
    }

    fn send(&self, way: Way, answer: Vec<u8>) {
        match way {
            Way::Datagram(asker) => {
                if let Some(desk) = &*self.desk.borrow() {
                    desk.answer(&asker, &answer);
                }
            }
            // The client may have disconnected.
            Way::Stream(asker) => drop(asker.send(answer)),
        }
    }
}
