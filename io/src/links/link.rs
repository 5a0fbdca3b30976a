//! One link: its frames, a bounded send queue, and the requests awaiting a reply. A [`LinkDriver`] moves
//! its bytes.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use futures_channel::oneshot;
use rollcall_cluster::limits;
use rollcall_cluster::link::{
    HEADER_BYTES, HandshakeError, LinkFrame, LinkFrameError, LinkFrameKind, LinkNotice,
    LinkRefusalReason, LinkTopic, Peer, decode,
};
use rollcall_cluster::peer_message::{PeerDecoder, PeerEncoder};

use super::cluster_id::ClusterIds;
use super::dial::PeerRoute;
use super::errors::{LinkEnd, LinkRequestError, SendError, StreamError};
use super::inbox::AcceptedLink;
use super::liveness::Liveness;
use super::local::LinkEndpoint;
use super::security::LinkSecurity;
use super::table::{Direction, LinkInfo, LinkRejected, LinkTableEntry};
use super::{LinkService, LinksState};
use crate::clock::Clock;
use crate::executor::rt;
use crate::sockets::peer_socket::PeerSocket;
use crate::tls::PeerTrust;

type ReplySender = oneshot::Sender<Result<Vec<u8>, LinkRequestError>>;

/// Does the I/O of a link. These calls only schedule it, so the link may make them at any time.
pub(super) trait LinkDriver {
    /// [`NodeLink::fill_batch`] may have bytes.
    fn on_output(&self);
    /// The link may have room for input again.
    fn on_room(&self);
    /// The link has ended.
    fn on_end(&self);
}

/// How far a link has handled the received bytes.
pub(super) struct HandledInput {
    /// The length of the handled frames.
    pub(super) bytes: usize,
    /// Nothing more may be read until [`LinkDriver::on_room`]. Complete frames may be left.
    pub(super) is_paused: bool,
}

/// A link that is up, or has just ended.
pub(super) struct NodeLink {
    /// Unique among all links of this node.
    number: u64,
    peer: Rc<Peer>,
    direction: Direction,
    /// Released when the link ends, so that a task still answering a request does not keep it
    /// listed.
    entry: RefCell<Option<LinkTableEntry>>,
    /// The socket and the bytes received after the handshake, until a driver takes them.
    connection: RefCell<Option<(PeerSocket, Vec<u8>)>>,
    driver: RefCell<Option<Rc<dyn LinkDriver>>>,
    service: Rc<dyn LinkService>,
    /// The stream's encoder and decoder state. Each message is encoded relative to earlier ones.
    encoder: RefCell<PeerEncoder>,
    decoder: RefCell<PeerDecoder>,
    queue: RefCell<Vec<u8>>,
    /// Bytes that the driver has taken from the queue but not yet written.
    in_flight: Cell<usize>,
    sent_bytes: Cell<u64>,
    waiting: RefCell<BTreeMap<u64, ReplySender>>,
    next_number: Cell<u64>,
    /// The number of the peer's requests in progress. At the limit, reading pauses.
    answering: Cell<usize>,
    local: Arc<LinkEndpoint>,
    liveness: Liveness,
    cluster_ids: ClusterIds,
    /// The largest frame that the peer may send.
    frame_bytes_max: usize,
    end: RefCell<Option<LinkEnd>>,
}

impl NodeLink {
    pub(super) fn accepted(
        accepted: AcceptedLink,
        links: &LinksState,
    ) -> Result<Rc<Self>, HandshakeError> {
        let AcceptedLink { socket, peer, unread, from } = accepted;
        let route = PeerRoute {
            // The reactor refuses a socket only when the host is out of memory or epoll watches.
            socket: socket
                .attach()
                .map_err(|_| HandshakeError::RefusedByPeer(LinkRefusalReason::Full))?,
            address: from,
            relay: None,
        };
        Self::new(route, peer, unread, Direction::In, links)
    }

    /// A dialed link.
    pub(super) fn dialled(
        route: PeerRoute,
        peer: Peer,
        unread: Vec<u8>,
        links: &LinksState,
    ) -> Result<Rc<Self>, HandshakeError> {
        let is_relayed = route.relay.is_some();
        let link = Self::new(route, peer, unread, Direction::Out, links)?;
        if is_relayed {
            link.announce(&LinkNotice::Relayed);
        }
        Ok(link)
    }

    fn new(
        route: PeerRoute,
        peer: Peer,
        unread: Vec<u8>,
        direction: Direction,
        links: &LinksState,
    ) -> Result<Rc<Self>, HandshakeError> {
        let PeerRoute { socket, address, relay } = route;
        let entry = links.local.link_table().insert(LinkInfo {
            number: 0,
            hello: peer.hello.clone(),
            direction,
            purpose: links.purpose,
            protocol: peer.protocol,
            address,
            relay,
            security: LinkSecurity::of(&socket),
            age: Duration::ZERO,
            queue_bytes: 0,
            queue_age: Duration::ZERO,
        });
        let entry = entry.map_err(|refused| {
            let (reason, failed) = match refused {
                // The peer is not at fault. It receives the reason and counts the refusal.
                LinkRejected::Full => (
                    LinkRefusalReason::Full,
                    HandshakeError::RefusedByPeer(LinkRefusalReason::Full),
                ),
                LinkRejected::Twin(twin) => (twin.reason(), HandshakeError::Refused(twin)),
            };
            socket.refuse(reason);
            failed
        })?;
        Ok(Rc::new(Self {
            number: entry.number(),
            local: Arc::clone(&links.local),
            liveness: Liveness::new(links.purpose, Clock::monotonic()),
            cluster_ids: ClusterIds::new(&peer.hello.identity),
            frame_bytes_max: match links.purpose.data_core() {
                Some(_) => limits::LINK_STREAM_FRAME_BYTES_MAX,
                None => limits::LINK_FRAME_BYTES_MAX,
            },
            encoder: RefCell::default(),
            decoder: RefCell::default(),
            peer: Rc::new(peer),
            direction,
            entry: RefCell::new(Some(entry)),
            connection: RefCell::new(Some((socket, unread))),
            driver: RefCell::default(),
            service: Rc::clone(&links.service),
            queue: RefCell::default(),
            in_flight: Cell::default(),
            sent_bytes: Cell::default(),
            waiting: RefCell::default(),
            next_number: Cell::new(1),
            answering: Cell::default(),
            end: RefCell::default(),
        }))
    }

    pub(super) fn peer(&self) -> &Rc<Peer> {
        &self.peer
    }

    /// The peer's certificates, until a driver takes the connection.
    pub(super) fn trust(&self) -> Option<PeerTrust> {
        self.connection.borrow().as_ref()?.0.trust()
    }

    pub(super) fn local(&self) -> &Arc<LinkEndpoint> {
        &self.local
    }

    pub(super) fn liveness(&self) -> &Liveness {
        &self.liveness
    }

    pub(super) fn cluster_ids(&self) -> &ClusterIds {
        &self.cluster_ids
    }

    pub(super) fn is_dialled(&self) -> bool {
        self.direction == Direction::Out
    }

    /// The link's entry in the link table. `None` once it has ended.
    pub(super) fn info(&self) -> Option<LinkInfo> {
        self.entry.borrow().as_ref().map(LinkTableEntry::info)
    }

    fn report_queue(&self, bytes: usize) {
        if let Some(entry) = &*self.entry.borrow() {
            entry.set_queue_bytes(bytes);
        }
    }

    /// Publishes the backlog of the link's stream, and closes the link if it exceeds a limit.
    pub(super) fn check_backlog(&self) {
        let entry = self.entry.borrow();
        let Some(entry) = entry.as_ref().filter(|_| !self.has_ended()) else {
            return;
        };
        match self.service.check_stream(&self.peer, self.number, self.sent_bytes.get()) {
            Ok(backlog) => entry.set_backlog(backlog),
            Err(overload) => {
                entry.count_overload();
                self.end(LinkEnd::Overloaded(overload));
            }
        }
    }

    /// Gives up the socket, and the bytes received after the handshake. `None` if the link has ended.
    pub(super) fn take_connection(&self) -> Option<(PeerSocket, Vec<u8>)> {
        self.connection.take()
    }

    /// Sets the driver that has taken the connection.
    pub(super) fn set_driver(&self, driver: Rc<dyn LinkDriver>) {
        self.driver.replace(Some(driver));
    }

    /// Releases what an ended link holds, and returns why it ended.
    pub(super) fn finish(&self) -> LinkEnd {
        let end = self.end.borrow().clone().unwrap_or(LinkEnd::Closed);
        if let (LinkEnd::InvalidFrame(error), Some(entry)) = (&end, &*self.entry.borrow()) {
            let peer = &*self.peer.hello.identity.name;
            tracing::warn!(target: "rollcall_io::links::link", peer, %error, "closed because a message cannot be decoded");
            entry.count_unreadable();
        }
        // Fail the requests that await a reply.
        drop(self.waiting.take());
        drop(self.entry.take());
        end
    }

    /// Closes the link. The first reason is kept.
    pub(super) fn end(&self, why: LinkEnd) {
        self.end.borrow_mut().get_or_insert(why);
        if let Some((socket, _)) = self.connection.take() {
            socket.end();
        }
        if let Some(driver) = self.driver.take() {
            driver.on_end();
        }
    }

    pub(super) fn has_ended(&self) -> bool {
        self.end.borrow().is_some()
    }

    /// Sends a heartbeat, unless data that is being written serves as one.
    pub(super) fn send_heartbeat(&self) {
        if self.in_flight.get() == 0 {
            let _ = self.send(LinkFrameKind::Heartbeat, LinkTopic::default(), 0, &[]);
        }
    }

    /// Whether this link is direct although the peer is currently reached through a relay.
    pub(super) fn is_bypassed(&self) -> bool {
        self.has_entry(LinkTableEntry::is_bypassed)
    }

    pub(super) fn is_direct(&self) -> bool {
        self.has_entry(LinkTableEntry::is_direct)
    }

    pub(super) fn is_cut(&self) -> bool {
        self.has_entry(LinkTableEntry::is_cut)
    }

    fn has_entry(&self, predicate: impl FnOnce(&LinkTableEntry) -> bool) -> bool {
        self.entry.borrow().as_ref().is_some_and(predicate)
    }

    /// If this node's cluster id has changed, announces it and compares it with the peer's. It runs
    /// before anything is sent or handled.
    pub(super) fn verify_cluster(&self) {
        if let Some(id) = self.cluster_ids.refresh(&self.local) {
            self.close_if_foreign();
            self.announce(&LinkNotice::ClusterId(id));
        }
    }

    fn on_peer_cluster(&self, id: u64) {
        self.cluster_ids.set_theirs(id);
        self.close_if_foreign();
    }

    fn close_if_foreign(&self) {
        if let Some(refusal) = self.cluster_ids.conflict()
            && let Some(info) = self.info().filter(|_| !self.has_ended())
        {
            self.local.report_failed_handshake(info.address, &refusal.into());
            self.end(LinkEnd::ForeignCluster);
        }
    }

    /// Sends a notice about the link. No later frame may arrive without it.
    fn announce(&self, notice: &LinkNotice) {
        if self.notify(LinkNotice::TOPIC, &notice.encode()).is_err() {
            self.end(LinkEnd::Reset);
        }
    }

    /// Has the driver send, because the queue or the service has data.
    pub(super) fn wake_writer(&self) {
        self.driver.borrow().iter().for_each(|it| it.on_output());
    }

    /// Has the driver read, because there may be room.
    pub(super) fn resume_reading(&self) {
        self.driver.borrow().iter().for_each(|it| it.on_room());
    }

    /// Sends a request and waits for the reply.
    pub(super) async fn request(
        &self,
        topic: LinkTopic,
        body: &[u8],
        timeout: Duration,
    ) -> Result<Vec<u8>, LinkRequestError> {
        if self.waiting.borrow().len() >= limits::LINK_REQUESTS_MAX {
            return Err(SendError::Full.into());
        }
        let number = self.next_number.replace(self.next_number.get() + 1);
        let (waiting, reply) = oneshot::channel();
        self.waiting.borrow_mut().insert(number, waiting);
        // Unregisters the request even if the caller drops this future.
        let _guard = PendingRequestGuard { link: self, number };
        self.send(LinkFrameKind::Request, topic, number, body)?;
        match rt::timeout(timeout, reply).await {
            Some(Ok(reply)) => reply,
            Some(Err(oneshot::Canceled)) => Err(LinkRequestError::Ended),
            None => Err(LinkRequestError::TimedOut),
        }
    }

    /// Queues a message that has no reply.
    pub(super) fn notify(&self, topic: LinkTopic, body: &[u8]) -> Result<(), SendError> {
        self.send(LinkFrameKind::Notice, topic, 0, body)
    }

    fn send(
        &self,
        kind: LinkFrameKind,
        topic: LinkTopic,
        number: u64,
        body: &[u8],
    ) -> Result<(), SendError> {
        let bytes = body.len();
        self.verify_cluster();
        if self.has_ended() {
            return Err(SendError::NotConnected);
        }
        if bytes > limits::LINK_FRAME_BYTES_MAX {
            return Err(SendError::TooLong { bytes });
        }
        let mut queue = self.queue.borrow_mut();
        let queued = queue.len() + self.in_flight.get();
        if queued + HEADER_BYTES + bytes > limits::LINK_QUEUE_BYTES_MAX {
            self.liveness.on_queue_full(Clock::monotonic());
            return Err(SendError::Full);
        }
        let frame = LinkFrame { version: self.peer.protocol, kind, topic, number, body };
        frame.encode(&mut queue);
        self.report_queue(queued + HEADER_BYTES + bytes);
        drop(queue);
        self.wake_writer();
        Ok(())
    }

    /// Puts the next frames to send into the empty `batch`. Returns false if there are none, or the link has ended.
    pub(super) fn fill_batch(&self, batch: &mut Vec<u8>) -> bool {
        self.verify_cluster();
        if self.has_ended() {
            return false;
        }
        std::mem::swap(&mut *self.queue.borrow_mut(), batch);
        if self.is_dialled() && batch.is_empty() {
            self.append_stream(batch);
        } else if self.is_dialled() {
            // A steady flow of notices must not hold back the stream.
            let mut stream = Vec::new();
            self.append_stream(&mut stream);
            batch.append(&mut stream);
        }
        if self.has_ended() || batch.is_empty() {
            return false;
        }
        self.in_flight.set(batch.len());
        self.report_queue(batch.len());
        true
    }

    /// Encodes the service's pending stream data, if any, as one frame directly into `batch`.
    fn append_stream(&self, batch: &mut Vec<u8>) {
        batch.resize(HEADER_BYTES, 0);
        let encoder = &mut *self.encoder.borrow_mut();
        let messages = self.service.write_stream(&self.peer, self.number, encoder, batch);
        self.check_backlog();
        if batch.len() == HEADER_BYTES {
            return batch.clear();
        }
        if let Some(entry) = &*self.entry.borrow() {
            entry.count_sent_messages(messages);
        }
        let frame = LinkFrame {
            number: self.number,
            ..LinkFrame::bare(self.peer.protocol, LinkFrameKind::Stream)
        };
        frame.seal(batch);
    }

    /// Records that `bytes` were written and `left` bytes of the batch remain.
    pub(super) fn on_written(&self, bytes: usize, left: usize) {
        self.in_flight.set(left);
        self.sent_bytes.set(self.sent_bytes.get() + bytes as u64);
        let queued = self.queue.borrow().len() + left;
        if let Some(entry) = &*self.entry.borrow() {
            entry.count_sent(bytes);
            entry.set_queue_bytes(queued);
        }
        if queued < limits::LINK_QUEUE_BYTES_MAX / 2 {
            self.liveness.on_queue_drained();
        }
    }

    pub(super) fn on_received(&self, bytes: usize) {
        let now = Clock::monotonic();
        self.liveness.on_received(now);
        if let Some(entry) = &*self.entry.borrow() {
            entry.count_received(bytes, now);
        }
    }

    /// Handles the complete frames at the start of `bytes`, while there is room for them. An invalid one ends the link.
    pub(super) fn handle_frames(self: &Rc<Self>, bytes: &[u8]) -> HandledInput {
        let mut used = 0;
        while !self.has_ended() {
            if !self.check_room() {
                return HandledInput { bytes: used, is_paused: true };
            }
            match decode(&bytes[used..], self.frame_bytes_max) {
                Ok(Some((frame, length))) => {
                    used += length;
                    self.verify_cluster();
                    if !self.has_ended()
                        && let Err(end) = self.on_frame(frame)
                    {
                        self.end(end);
                    }
                }
                Ok(None) => break,
                Err(error) => self.end(LinkEnd::InvalidFrame(error)),
            }
        }
        HandledInput { bytes: used, is_paused: false }
    }

    fn on_frame(self: &Rc<Self>, frame: LinkFrame<'_>) -> Result<(), LinkEnd> {
        let number = frame.number;
        match frame.kind {
            LinkFrameKind::Heartbeat => {}
            LinkFrameKind::Request => self.on_request(frame.topic, number, frame.body.to_vec()),
            LinkFrameKind::Reply => self.on_reply(number, Ok(frame.body.to_vec())),
            LinkFrameKind::Unserved => self.on_reply(number, Err(LinkRequestError::Unserved)),
            LinkFrameKind::Notice if frame.topic == LinkNotice::TOPIC => {
                let malformed = LinkEnd::InvalidFrame(LinkFrameError::Body(LinkFrameKind::Notice));
                self.on_link_notice(&LinkNotice::decode(frame.body).ok_or(malformed)?);
            }
            LinkFrameKind::Notice => {
                self.service.on_notice(&self.peer, frame.topic, frame.body.to_vec())
            }
            LinkFrameKind::Stream => {
                let (service, decoder) = (&self.service, &mut *self.decoder.borrow_mut());
                let taken = service.read_stream(&self.peer, number, decoder, frame.body);
                taken.map_err(|error| match error {
                    StreamError::Malformed => {
                        LinkEnd::InvalidFrame(LinkFrameError::Body(LinkFrameKind::Stream))
                    }
                    StreamError::Superseded => LinkEnd::Superseded,
                })?;
            }
            LinkFrameKind::Refusal => {
                let byte = frame.body.first().copied();
                let reason = byte.and_then(LinkRefusalReason::from_byte);
                let reason = reason
                    .ok_or(LinkEnd::InvalidFrame(LinkFrameError::Body(LinkFrameKind::Refusal)))?;
                return Err(LinkEnd::Refused(reason));
            }
            kind => return Err(LinkEnd::InvalidFrame(LinkFrameError::Unexpected(kind))),
        }
        Ok(())
    }

    fn on_link_notice(&self, notice: &LinkNotice) {
        match notice {
            LinkNotice::ClusterId(id) => self.on_peer_cluster(*id),
            LinkNotice::Relayed => {
                let entry = self.entry.borrow();
                entry.iter().for_each(LinkTableEntry::mark_relayed);
            }
            // It is only sent on a probe connection.
            LinkNotice::PathCut { .. } => {}
        }
    }

    fn on_reply(&self, number: u64, reply: Result<Vec<u8>, LinkRequestError>) {
        // The requester may have given up.
        if let Some(waiting) = self.waiting.borrow_mut().remove(&number) {
            let _ = waiting.send(reply);
        }
    }

    fn on_request(self: &Rc<Self>, topic: LinkTopic, number: u64, body: Vec<u8>) {
        let link = Rc::clone(self);
        let reply = self.service.answer(&self.peer, topic, body);
        self.answering.set(self.answering.get() + 1);
        rt::spawn(async move {
            let reply = reply.await;
            let fits = |reply: &Vec<u8>| reply.len() <= limits::LINK_FRAME_BYTES_MAX;
            let (kind, body) = match reply.filter(fits) {
                Some(reply) => (LinkFrameKind::Reply, reply),
                None => (LinkFrameKind::Unserved, Vec::new()),
            };
            // If the queue is full, the reply is dropped and the peer's request times out.
            let _ = link.send(kind, topic, number, &body);
            link.answering.set(link.answering.get() - 1);
            link.resume_reading();
        });
    }

    /// Reading pauses while too many of the peer's requests are in progress, or the service is full.
    /// The peer's silence does not count meanwhile.
    pub(super) fn check_room(&self) -> bool {
        let has_room =
            self.answering.get() < limits::LINK_INBOUND_REQUESTS_MAX && self.service.has_room();
        if has_room {
            self.liveness.resume(Clock::monotonic);
        } else {
            self.liveness.pause();
        }
        has_room
    }
}

/// Unregisters a pending request when dropped.
struct PendingRequestGuard<'a> {
    link: &'a NodeLink,
    number: u64,
}

impl Drop for PendingRequestGuard<'_> {
    fn drop(&mut self) {
        self.link.waiting.borrow_mut().remove(&self.number);
    }
}
