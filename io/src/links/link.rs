//! One link: a queue with a bound that a task writes in batches, a reader, and requests that wait for their reply.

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

/// So many received bytes are handled before others have their turn.
const READ_PER_TURN_BYTES: usize = 256 << 10;

/// A peer that has nothing long in hand and is silent for so long is gone.
const SILENCE_MAX: Duration = limits::LINK_LOOK_EVERY.saturating_mul(3);

/// Why something was not sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SendError {
    /// No link is up.
    #[error("no link to that node is up")]
    NotConnected,
    /// As much as may waits for that peer already.
    #[error("the send queue for that node is full")]
    Full,
    /// It is longer than a frame may be.
    #[error("frame of {bytes} bytes: limit is {max}", max = limits::LINK_FRAME_BYTES_MAX)]
    TooLong {
        /// Its length.
        bytes: usize,
    },
}

/// Why there is no reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AskError {
    /// It was not sent.
    #[error("{0}")]
    Unsent(SendError),
    /// Nothing came in time. The request may have been carried out.
    #[error("the request timed out")]
    Silent,
    /// The link ended before the reply came. The request may have been carried out.
    #[error("the link closed before the response arrived")]
    Ended,
    /// The other side takes no such requests, or has no reply.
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
    /// The kernel says that it is broken.
    #[error("{0}")]
    Broken(String),
    /// What came is no frame.
    #[error("{0}")]
    Rubbish(FrameError),
    /// The other side gave no sign of life for so long.
    #[error("no heartbeat for {} s", .0.as_secs())]
    Silent(Duration),
    /// The other side took nothing for too long.
    #[error("the peer read nothing for {} s", limits::LINK_FULL_MAX.as_secs())]
    Full,
    /// The other side will not have us after all.
    #[error("refused by the peer: {0}")]
    Refused(Reason),
    /// We do not want it any more.
    #[error("no longer needed")]
    LetGo,
    /// It went through another node, and the other side is reached without that again.
    #[error("replaced by a direct link")]
    Direct,
    /// What was said over it was not all taken, and is to begin anew.
    #[error("closed because a message could not be queued")]
    Cut,
}

/// What a peer may do on a link, by what the link is for.
#[derive(Clone, Copy)]
struct Allowance {
    /// How long it may give no sign of life.
    silence: Duration,
    /// Its longest frame.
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
    /// Whether one that said nothing for so long says that it is there. Looks are a second apart or a little less, and each may have to.
    fn wants_sign_after(self, quiet: Duration) -> bool {
        quiet >= self.silence / 4
    }
}

type Waiting = oneshot::Sender<Result<Vec<u8>, AskError>>;

/// A link that is up, or has just ended.
pub(super) struct Link {
    /// Which of all links of this node.
    number: u64,
    peer: Rc<Peer>,
    direction: Direction,
    /// Given back when the link ends: whoever still holds it, to answer a request of it, holds nothing that is up.
    entry: RefCell<Option<Entry>>,
    wire: Wire,
    service: Rc<dyn Service>,
    /// Received behind the handshake.
    unread: RefCell<Vec<u8>>,
    /// What was said in its stream so far, or heard: what follows is told by it.
    told: RefCell<Told>,
    heard: RefCell<Heard>,
    queue: RefCell<Vec<u8>>,
    /// Bytes that the writer has taken from the queue, and the kernel has not.
    in_flight: Cell<usize>,
    full_since: Cell<Option<Instant>>,
    writer: RefCell<Option<Waker>>,
    waiting: RefCell<BTreeMap<u64, Waiting>>,
    next_number: Cell<u64>,
    /// Requests of the other side that are being answered, and who waits for them to be fewer.
    answering: Cell<usize>,
    reader: RefCell<Option<Waker>>,
    now: Rc<Cell<Instant>>,
    heard_at: Cell<Instant>,
    said_at: Cell<Instant>,
    allowance: Allowance,
    end: RefCell<Option<End>>,
}

impl Link {
    /// A link that came through the door.
    pub(super) fn arrived(arrived: Arrived, links: &Shared) -> Result<Rc<Self>, Failed> {
        let Arrived {
            wire,
            peer,
            unread,
            from,
        } = arrived;
        let way = Way {
            // The reactor refuses a socket only when the host is out of memory or watches.
            wire: wire
                .plug()
                .map_err(|_| Failed::RefusedByPeer(Reason::Full))?,
            address: from,
            relay: None,
        };
        Self::new(way, peer, unread, Direction::In, links)
    }

    /// A link that we have dialled.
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
                // The other side has no fault; it is told so and counts it.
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

    /// As it is listed; nothing once it has ended.
    pub(super) fn facts(&self) -> Option<LinkFacts> {
        self.entry.borrow().as_ref().map(Entry::facts)
    }

    fn list_queue(&self, bytes: usize) {
        if let Some(entry) = &*self.entry.borrow() {
            entry.queue_is(bytes);
        }
    }

    /// Carries frames until the link ends; says why it did.
    pub(super) async fn run(self: &Rc<Self>) -> End {
        rt::spawn(Rc::clone(self).write());
        let end = self.read().await;
        if let (End::Rubbish(error), Some(entry)) = (&end, &*self.entry.borrow()) {
            let peer = &*self.peer.hello.identity.name;
            tracing::warn!(target: "rollcall_io::links::link", peer, %error, "closed because a message cannot be decoded");
            entry.count_unreadable();
        }
        self.end(end);
        // Whoever waits for a reply hears that none will come.
        drop(self.waiting.take());
        drop(self.entry.take());
        self.end.borrow().clone().unwrap_or(End::Closed)
    }

    /// Ends the link; the first reason counts.
    pub(super) fn end(&self, why: End) {
        self.end.borrow_mut().get_or_insert(why);
        self.wire.end();
        wake(&self.writer);
        wake(&self.reader);
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end.borrow().is_some()
    }

    /// Gives a sign of life, and ends the link if none came, or if the other side takes nothing.
    pub(super) fn look_after(&self, now: Instant) {
        if self.reader.borrow().is_some() {
            // What there is to hear waits for room here.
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
            // Where there is no room for it, enough else is under way.
            let _ = self.send(Kind::Alive, Topic::default(), 0, &[]);
        }
    }

    /// Whether the other side is reached through a third node meanwhile, and not by this link.
    fn has_lost_its_way(&self) -> bool {
        let entry = self.entry.borrow();
        entry.as_ref().is_some_and(Entry::has_lost_its_way)
    }

    /// There is something to say in its stream.
    pub(super) fn speak(&self) {
        wake(&self.writer);
    }

    /// There is room for what comes.
    pub(super) fn listen(&self) {
        wake(&self.reader);
    }

    /// Asks and waits for the reply.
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
        // Taken back also where whoever asks gives up before.
        let _taken_back = TakeBack { link: self, number };
        self.send(Kind::Request, topic, number, body)?;
        match rt::within(within, reply).await {
            Some(Ok(reply)) => reply,
            Some(Err(oneshot::Canceled)) => Err(AskError::Ended),
            None => Err(AskError::Silent),
        }
    }

    /// Says something that wants no reply.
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

    /// Writes all that was queued meanwhile in one piece.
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

    /// Goes on with the stream, if there is more to say: in one frame, written in its place.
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

    /// The kernel took so many bytes, and so many of the batch are left.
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

    /// Handles all whole frames; says how many bytes those were.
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
        // Whoever asked may have given up.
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
            // Who takes nothing hears nothing, and gives up by itself.
            let _ = link.send(kind, topic, number, &body);
            link.answering.set(link.answering.get() - 1);
            wake(&link.reader);
        });
    }

    /// Reads no more of a peer while so much of it is being answered, or nothing more can be taken up.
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

/// A request that is not waited for any more when this is dropped.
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
