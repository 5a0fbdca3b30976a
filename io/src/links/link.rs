//! One link: a bounded send queue that a task writes in batches, a reader, and the requests
//! awaiting a reply.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::rc::Rc;
use std::task::{Poll, Waker};
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_core::cluster::link::{
    Failed, Frame, FrameError, HEAD_BYTES, Kind, Peer, Purpose, Reason, Topic, decode,
};
use rollcall_core::cluster::peer_message::{Heard, Told};
use rollcall_core::limits;
use rollcall_core::machine::Instant;

use super::dial::Way;
use super::inbox::Arrived;
use super::register::{Direction, Entry, LinkFacts, Refused};
use super::{Service, Shared};
use crate::executor::rt;
use crate::wire::Wire;

/// The reader yields to other tasks after this many bytes.
const READ_PER_TURN_BYTES: usize = 256 << 10;

/// The heartbeat timeout for a peer that does no long-running work.
const SILENCE_MAX: Duration = limits::LINK_LOOK_EVERY.saturating_mul(3);

/// Why a message was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// No link is up.
    #[error("no link to that node is up")]
    NotConnected,
    /// The send queue for that peer is full.
    #[error("the send queue for that node is full")]
    Full,
    /// The message exceeds the frame limit.
    #[error("frame of {bytes} bytes: limit is {max}", max = limits::LINK_FRAME_BYTES_MAX)]
    TooLong {
        /// Its length.
        bytes: usize,
    },
}

/// Why a request got no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// It was not sent.
    #[error("{0}")]
    Unsent(SendError),
    /// The request timed out. It may have been carried out.
    #[error("the request timed out")]
    Silent,
    /// The link ended before the reply came. The request may have been carried out.
    #[error("the link closed before the response arrived")]
    Ended,
    /// The peer does not handle such requests, or has no reply.
    #[error("the peer cannot handle the request")]
    Unserved,
}

impl From<SendError> for AskError {
    fn from(error: SendError) -> Self {
        Self::Unsent(error)
    }
}

/// Why a link ended.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum End {
    /// The other side closed it.
    #[error("closed by the peer")]
    Closed,
    /// A socket error.
    #[error("{0}")]
    Broken(String),
    /// An invalid frame arrived.
    #[error("{0}")]
    Rubbish(FrameError),
    /// The peer sent nothing for this long.
    #[error("no heartbeat for {} s", .0.as_secs())]
    Silent(Duration),
    /// The peer read nothing for too long.
    #[error("the peer read nothing for {} s", limits::LINK_FULL_MAX.as_secs())]
    Full,
    /// The peer refused the link after the handshake.
    #[error("refused by the peer: {0}")]
    Refused(Reason),
    /// This node has stopped dialing the peer.
    #[error("no longer needed")]
    LetGo,
    /// The link was relayed, and a direct connection is available again.
    #[error("replaced by a direct link")]
    Direct,
    /// A message was dropped, so the stream must start over.
    #[error("closed because a message could not be queued")]
    Cut,
}

/// The limits of a link, which depend on its purpose.
#[derive(Clone, Copy)]
struct Allowance {
    /// How long the peer may be silent.
    silence: Duration,
    /// The largest frame that the peer may send.
    frame_bytes: usize,
}

impl Allowance {
    fn of(purpose: Purpose) -> Self {
        match purpose.data_core() {
            Some(_) => Self {
                silence: limits::LINK_STUCK_MAX,
                frame_bytes: limits::LINK_STREAM_FRAME_BYTES_MAX,
            },
            None => Self {
                silence: SILENCE_MAX,
                frame_bytes: limits::LINK_FRAME_BYTES_MAX,
            },
        }
    }
}

impl Allowance {
    /// Whether to send a heartbeat after sending nothing for `quiet`. Checks run a second apart or
    /// slightly less, and each may need to send one.
    fn wants_sign_after(self, quiet: Duration) -> bool {
        quiet >= self.silence / 4
    }
}

type Waiting = oneshot::Sender<Result<Vec<u8>, AskError>>;

/// A link that is up, or has just ended.
pub(super) struct Link {
    /// Unique among all links of this node.
    number: u64,
    peer: Rc<Peer>,
    direction: Direction,
    /// Released when the link ends, so that a task still answering a request does not keep it
    /// listed.
    entry: RefCell<Option<Entry>>,
    wire: Wire,
    service: Rc<dyn Service>,
    /// Bytes received after the handshake.
    unread: RefCell<Vec<u8>>,
    /// The stream's encoder and decoder state. Each message is encoded relative to earlier ones.
    told: RefCell<Told>,
    heard: RefCell<Heard>,
    queue: RefCell<Vec<u8>>,
    /// Bytes that the writer has taken from the queue but not yet written.
    in_flight: Cell<usize>,
    full_since: Cell<Option<Instant>>,
    writer: RefCell<Option<Waker>>,
    waiting: RefCell<BTreeMap<u64, Waiting>>,
    next_number: Cell<u64>,
    /// The number of the peer's requests in progress. At the limit, the reader waits on the waker
    /// below.
    answering: Cell<usize>,
    reader: RefCell<Option<Waker>>,
    now: Rc<Cell<Instant>>,
    heard_at: Cell<Instant>,
    said_at: Cell<Instant>,
    allowance: Allowance,
    end: RefCell<Option<End>>,
}

impl Link {
    /// An accepted link.
    pub(super) fn arrived(arrived: Arrived, links: &Shared) -> Result<Rc<Self>, Failed> {
        let Arrived {
            wire,
            peer,
            unread,
            from,
        } = arrived;
        let way = Way {
            // The reactor refuses a socket only when the host is out of memory or epoll watches.
            wire: wire
                .plug()
                .map_err(|_| Failed::RefusedByPeer(Reason::Full))?,
            address: from,
            relay: None,
        };
        Self::new(way, peer, unread, Direction::In, links)
    }

    /// A dialed link.
    pub(super) fn dialled(
        way: Way,
        peer: Peer,
        unread: Vec<u8>,
        links: &Shared,
    ) -> Result<Rc<Self>, Failed> {
        Self::new(way, peer, unread, Direction::Out, links)
    }

    fn new(
        way: Way,
        peer: Peer,
        unread: Vec<u8>,
        direction: Direction,
        links: &Shared,
    ) -> Result<Rc<Self>, Failed> {
        let Way {
            wire,
            address,
            relay,
        } = way;
        let entry = links.local.register().enter(LinkFacts {
            number: 0,
            hello: peer.hello.clone(),
            direction,
            purpose: links.purpose,
            address,
            relay,
            is_sealed: wire.is_sealed(),
            age: Duration::ZERO,
            queue_bytes: 0,
        });
        let entry = entry.map_err(|refused| {
            let (reason, failed) = match refused {
                // The peer is not at fault. It receives the reason and counts the refusal.
                Refused::Full => (Reason::Full, Failed::RefusedByPeer(Reason::Full)),
                Refused::Twin(twin) => (twin.reason(), Failed::Refused(twin)),
            };
            wire.refuse(reason);
            failed
        })?;
        let now = Rc::clone(&links.now);
        Ok(Rc::new(Self {
            number: entry.number(),
            peer: Rc::new(peer),
            direction,
            entry: RefCell::new(Some(entry)),
            wire,
            service: Rc::clone(&links.service),
            unread: RefCell::new(unread),
            told: RefCell::default(),
            heard: RefCell::default(),
            queue: RefCell::default(),
            in_flight: Cell::default(),
            full_since: Cell::default(),
            writer: RefCell::default(),
            waiting: RefCell::default(),
            next_number: Cell::new(1),
            answering: Cell::default(),
            reader: RefCell::default(),
            heard_at: Cell::new(now.get()),
            said_at: Cell::new(now.get()),
            now,
            allowance: Allowance::of(links.purpose),
            end: RefCell::default(),
        }))
    }

    pub(super) fn peer(&self) -> &Rc<Peer> {
        &self.peer
    }

    pub(super) fn is_dialled(&self) -> bool {
        self.direction == Direction::Out
    }

    /// The link's entry in the link table. `None` once it has ended.
    pub(super) fn facts(&self) -> Option<LinkFacts> {
        self.entry.borrow().as_ref().map(Entry::facts)
    }

    fn list_queue(&self, bytes: usize) {
        if let Some(entry) = &*self.entry.borrow() {
            entry.queue_is(bytes);
        }
    }

    /// Sends and receives frames until the link ends, and returns the reason.
    pub(super) async fn run(self: &Rc<Self>) -> End {
        rt::spawn(Rc::clone(self).write());
        let end = self.read().await;
        if let (End::Rubbish(error), Some(entry)) = (&end, &*self.entry.borrow()) {
            let peer = &*self.peer.hello.identity.name;
            tracing::warn!(target: "rollcall_io::links::link", peer, %error, "closed because a message cannot be decoded");
            entry.count_unreadable();
        }
        self.end(end);
        // Fail the requests that await a reply.
        drop(self.waiting.take());
        drop(self.entry.take());
        self.end.borrow().clone().unwrap_or(End::Closed)
    }

    /// Closes the link. The first reason is kept.
    pub(super) fn end(&self, why: End) {
        self.end.borrow_mut().get_or_insert(why);
        self.wire.end();
        wake(&self.writer);
        wake(&self.reader);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end.borrow().is_some()
    }

    /// Closes the link if the peer is silent or does not read, and otherwise sends a heartbeat if
    /// one is due.
    pub(super) fn look_after(&self, now: Instant) {
        if self.reader.borrow().is_some() {
            // Reading is paused on this side, so the silence is not the peer's.
            self.heard_at.set(now);
        }
        let full = self.full_since.get();
        let silence = now.since(self.heard_at.get());
        if silence >= self.allowance.silence || silence >= SILENCE_MAX && self.has_lost_its_way() {
            self.end(End::Silent(silence));
        } else if full.is_some_and(|since| now.since(since) >= limits::LINK_FULL_MAX) {
            self.end(End::Full);
        } else if self.in_flight.get() == 0
            && self
                .allowance
                .wants_sign_after(now.since(self.said_at.get()))
        {
            // If the queue is full, its contents serve as the heartbeat.
            let _ = self.send(Kind::Alive, Topic::default(), 0, &[]);
        }
    }

    /// Whether this link is direct although the peer is currently reached through a relay.
    fn has_lost_its_way(&self) -> bool {
        let entry = self.entry.borrow();
        entry.as_ref().is_some_and(Entry::has_lost_its_way)
    }

    /// Wakes the writer, because the service has stream data.
    pub(super) fn speak(&self) {
        wake(&self.writer);
    }

    /// Wakes the reader, because the service has room.
    pub(super) fn listen(&self) {
        wake(&self.reader);
    }

    /// Sends a request and waits for the reply.
    pub(super) async fn ask(
        &self,
        topic: Topic,
        body: &[u8],
        within: Duration,
    ) -> Result<Vec<u8>, AskError> {
        if self.waiting.borrow().len() >= limits::LINK_REQUESTS_MAX {
            return Err(SendError::Full.into());
        }
        let number = self.next_number.replace(self.next_number.get() + 1);
        let (waiting, reply) = oneshot::channel();
        self.waiting.borrow_mut().insert(number, waiting);
        // Unregisters the request even if the caller drops this future.
        let _taken_back = TakeBack { link: self, number };
        self.send(Kind::Request, topic, number, body)?;
        match rt::within(within, reply).await {
            Some(Ok(reply)) => reply,
            Some(Err(oneshot::Canceled)) => Err(AskError::Ended),
            None => Err(AskError::Silent),
        }
    }

    /// Queues a message that has no reply.
    pub(super) fn tell(&self, topic: Topic, body: &[u8]) -> Result<(), SendError> {
        self.send(Kind::Notice, topic, 0, body)
    }

    fn send(&self, kind: Kind, topic: Topic, number: u64, body: &[u8]) -> Result<(), SendError> {
        let bytes = body.len();
        if self.has_ended() {
            return Err(SendError::NotConnected);
        }
        if bytes > limits::LINK_FRAME_BYTES_MAX {
            return Err(SendError::TooLong { bytes });
        }
        let mut queue = self.queue.borrow_mut();
        let queued = queue.len() + self.in_flight.get();
        if queued + HEAD_BYTES + bytes > limits::LINK_QUEUE_BYTES_MAX {
            let since = self.full_since.get().unwrap_or(self.now.get());
            self.full_since.set(Some(since));
            return Err(SendError::Full);
        }
        let frame = Frame {
            version: self.peer.protocol,
            kind,
            topic,
            number,
            body,
        };
        frame.encode(&mut queue);
        self.list_queue(queued + HEAD_BYTES + bytes);
        drop(queue);
        wake(&self.writer);
        Ok(())
    }

    /// Writes the queue in batches until the link ends.
    async fn write(self: Rc<Self>) {
        let mut batch = Vec::new();
        while self.next_batch(&mut batch).await {
            let mut sent = 0;
            while sent < batch.len() {
                match self.wire.write(&batch[sent..]).await {
                    Ok(bytes) => {
                        sent += bytes;
                        self.took(bytes, batch.len() - sent);
                    }
                    Err(error) => return self.end(End::Broken(error.to_string())),
                }
            }
            batch.clear();
            if batch.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
                batch = Vec::new();
            }
        }
    }

    async fn next_batch(&self, batch: &mut Vec<u8>) -> bool {
        poll_fn(|context| {
            if self.has_ended() {
                return Poll::Ready(false);
            }
            std::mem::swap(&mut *self.queue.borrow_mut(), batch);
            if batch.is_empty() && self.is_dialled() {
                self.go_on(batch);
            }
            if batch.is_empty() {
                self.writer.replace(Some(context.waker().clone()));
                return Poll::Pending;
            }
            self.in_flight.set(batch.len());
            self.said_at.set(self.now.get());
            Poll::Ready(true)
        })
        .await
    }

    /// Encodes the service's pending stream data, if any, as one frame directly into `batch`.
    fn go_on(&self, batch: &mut Vec<u8>) {
        batch.resize(HEAD_BYTES, 0);
        let told = &mut *self.told.borrow_mut();
        self.service.speak(&self.peer, self.number, told, batch);
        if batch.len() == HEAD_BYTES {
            return batch.clear();
        }
        let frame = Frame {
            number: self.number,
            ..Frame::bare(self.peer.protocol, Kind::Stream)
        };
        frame.seal(batch);
    }

    /// Records that `bytes` were written and `left` bytes of the batch remain.
    fn took(&self, bytes: usize, left: usize) {
        self.in_flight.set(left);
        let queued = self.queue.borrow().len() + left;
        if let Some(entry) = &*self.entry.borrow() {
            entry.count_sent(bytes);
            entry.queue_is(queued);
        }
        if queued < limits::LINK_QUEUE_BYTES_MAX / 2 {
            self.full_since.set(None);
        }
    }

    async fn read(self: &Rc<Self>) -> End {
        let mut unread = self.unread.take();
        let mut of_turn = 0;
        loop {
            let used = match self.take_all(&unread).await {
                Ok(used) => used,
                Err(end) => return end,
            };
            unread.drain(..used);
            if unread.is_empty() && unread.capacity() > limits::POOLED_BUFFER_BYTES_MAX {
                unread = Vec::new();
            }
            match self.wire.read(&mut unread).await {
                Ok(0) => return End::Closed,
                Ok(bytes) => {
                    of_turn += bytes;
                    self.on_received(bytes);
                }
                Err(error) => return End::Broken(error.to_string()),
            }
            if of_turn >= READ_PER_TURN_BYTES {
                of_turn = 0;
                rt::yield_now().await;
            }
        }
    }

    fn on_received(&self, bytes: usize) {
        self.heard_at.set(self.now.get());
        if let Some(entry) = &*self.entry.borrow() {
            entry.count_received(bytes);
        }
    }

    /// Handles all complete frames, and returns their total length.
    async fn take_all(self: &Rc<Self>, bytes: &[u8]) -> Result<usize, End> {
        let mut used = 0;
        let max = self.allowance.frame_bytes;
        while let Some((frame, length)) = decode(&bytes[used..], max).map_err(End::Rubbish)? {
            used += length;
            self.take(frame)?;
            self.wait_for_room().await;
            if self.has_ended() {
                return Err(End::Closed);
            }
        }
        Ok(used)
    }

    fn take(self: &Rc<Self>, frame: Frame<'_>) -> Result<(), End> {
        let number = frame.number;
        match frame.kind {
            Kind::Alive => {}
            Kind::Request => self.answer(frame.topic, number, frame.body.to_vec()),
            Kind::Reply => self.replied(number, Ok(frame.body.to_vec())),
            Kind::Unserved => self.replied(number, Err(AskError::Unserved)),
            Kind::Notice => self
                .service
                .hear(&self.peer, frame.topic, frame.body.to_vec()),
            Kind::Stream => {
                let (service, heard) = (&self.service, &mut *self.heard.borrow_mut());
                let taken = service.listen(&self.peer, number, heard, frame.body);
                taken.map_err(|_| End::Rubbish(FrameError::Body(Kind::Stream)))?;
            }
            Kind::Refusal => {
                let byte = frame.body.first().copied();
                let reason = byte.and_then(Reason::of);
                let reason = reason.ok_or(End::Rubbish(FrameError::Body(Kind::Refusal)))?;
                return Err(End::Refused(reason));
            }
            kind => return Err(End::Rubbish(FrameError::Unexpected(kind))),
        }
        Ok(())
    }

    fn replied(&self, number: u64, reply: Result<Vec<u8>, AskError>) {
        // The requester may have given up.
        if let Some(waiting) = self.waiting.borrow_mut().remove(&number) {
            let _ = waiting.send(reply);
        }
    }

    fn answer(self: &Rc<Self>, topic: Topic, number: u64, body: Vec<u8>) {
        let link = Rc::clone(self);
        let reply = self.service.answer(&self.peer, topic, body);
        self.answering.set(self.answering.get() + 1);
        rt::spawn(async move {
            let reply = reply.await;
            let fits = |reply: &Vec<u8>| reply.len() <= limits::LINK_FRAME_BYTES_MAX;
            let (kind, body) = match reply.filter(fits) {
                Some(reply) => (Kind::Reply, reply),
                None => (Kind::Unserved, Vec::new()),
            };
            // If the queue is full, the reply is dropped and the peer's request times out.
            let _ = link.send(kind, topic, number, &body);
            link.answering.set(link.answering.get() - 1);
            wake(&link.reader);
        });
    }

    /// Pauses reading while too many of the peer's requests are in progress, or the service is
    /// full.
    async fn wait_for_room(&self) {
        poll_fn(|context| {
            let is_few = self.answering.get() < limits::LINK_ANSWERING_MAX;
            if is_few && self.service.has_room() || self.has_ended() {
                self.reader.take();
                return Poll::Ready(());
            }
            self.reader.replace(Some(context.waker().clone()));
            Poll::Pending
        })
        .await;
    }
}

/// Unregisters a pending request when dropped.
struct TakeBack<'a> {
    link: &'a Link,
    number: u64,
}

impl Drop for TakeBack<'_> {
    fn drop(&mut self) {
        self.link.waiting.borrow_mut().remove(&self.number);
    }
}

fn wake(waker: &RefCell<Option<Waker>>) {
    if let Some(waker) = waker.take() {
        waker.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn looks_a_little_less_than_a_second_apart_each_give_a_sign_of_life() {
        let allowance = Allowance::of(Purpose::PRESENCE);
        let a_little_less = limits::LINK_LOOK_EVERY - Duration::from_millis(20);

        assert!(allowance.wants_sign_after(a_little_less));
        assert!(!allowance.wants_sign_after(a_little_less / 2));
    }
}
