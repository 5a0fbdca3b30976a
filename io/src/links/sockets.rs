//! Drives the links of a data core from its event loop, on the same kind of transport as its clients.
//!
//! A message then costs no task and no system call of its own for reading. In each turn the core calls
//! [`LinkSockets::poll`] first, and [`LinkSockets::flush`] when it has queued its output.

mod connection;

use std::cell::{Cell, RefCell};
use std::io;
use std::net::Shutdown;
use std::rc::Rc;

use futures_channel::oneshot;
use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use slab::Slab;

use super::errors::LinkEnd;
use super::link::{LinkDriver, NodeLink};
use crate::net::{self, NetOptions, SocketEvent, SocketKey, SocketTransport, TransportKind};
use crate::wake_handle::WakeHandle;
use connection::LinkConnection;

/// The transport wants the time for timers and for measuring its lag, and links use neither.
const NO_TIME: Instant = Instant(0);
/// After reading this much at once, a poll looks for more, because the buffers may have run out.
const LONG_READ_BYTES: usize = 4 * limits::RECEIVE_BUFFER_BYTES as usize;

/// The sockets of one core's links.
pub(super) struct LinkSockets {
    transport: Box<dyn SocketTransport>,
    /// By the slot of their key. A connection stays until the transport has released its socket.
    connections: Slab<LinkConnection>,
    last_generation: u32,
    due: Rc<DueLinks>,
    /// Swapped with the list in `due` while that is served, so that both keep their capacity.
    serving: Vec<SocketKey>,
    sends_in_flight: usize,
}

/// The links that need attention in the next flush, each once.
struct DueLinks {
    keys: RefCell<Vec<SocketKey>>,
    wake_handle: WakeHandle,
}

/// What a link has of its socket.
struct SocketHandle {
    key: SocketKey,
    due: Rc<DueLinks>,
    is_due: Cell<bool>,
    /// Dropped when the link ends.
    running: Cell<Option<oneshot::Sender<()>>>,
}

impl SocketHandle {
    fn schedule(&self) {
        if !self.is_due.replace(true) {
            self.due.keys.borrow_mut().push(self.key);
            self.due.wake_handle.wake_if_asleep();
        }
    }
}

impl LinkDriver for SocketHandle {
    fn on_output(&self) {
        self.schedule();
    }

    fn on_room(&self) {
        self.schedule();
    }

    fn on_end(&self) {
        self.running.take();
        self.schedule();
    }
}

impl LinkSockets {
    /// Creates the transport. Its I/O, and output that tasks queue, wake the core.
    pub(super) fn new(kind: TransportKind, wake_handle: WakeHandle) -> io::Result<Self> {
        let options =
            NetOptions { receive_buffers: limits::LINK_RECEIVE_BUFFERS, ..NetOptions::default() };
        Ok(Self {
            transport: net::open_transport(kind, Vec::new(), &wake_handle, &options)?,
            connections: Slab::new(),
            last_generation: 0,
            due: Rc::new(DueLinks { keys: RefCell::default(), wake_handle }),
            serving: Vec::new(),
            sends_in_flight: 0,
        })
    }

    /// Takes over the socket of a link. The returned channel closes when the link ends.
    pub(super) fn adopt(&mut self, link: &Rc<NodeLink>) -> oneshot::Receiver<()> {
        let (running, ended) = oneshot::channel();
        if let Err(error) = self.try_adopt(link, running) {
            link.end(LinkEnd::Broken(error.to_string()));
        }
        ended
    }

    fn try_adopt(&mut self, link: &Rc<NodeLink>, running: oneshot::Sender<()>) -> io::Result<()> {
        let Some((socket, unread)) = link.take_connection() else {
            return Ok(());
        };
        let (descriptor, tls) = socket.into_parts()?;
        self.last_generation = self.last_generation.wrapping_add(1);
        let slot = u32::try_from(self.connections.vacant_key()).expect("LINKS_MAX fits in u32");
        let key = SocketKey { slot, generation: self.last_generation };
        self.transport.adopt(key, descriptor)?;
        let handle = Rc::new(SocketHandle {
            key,
            due: Rc::clone(&self.due),
            is_due: Cell::new(false),
            running: Cell::new(Some(running)),
        });
        link.set_driver(Rc::clone(&handle) as _);
        handle.schedule();
        self.connections.insert(LinkConnection::new(Rc::clone(link), handle, tls, unread));
        Ok(())
    }

    /// Passes what has arrived to the links.
    pub(super) fn poll(&mut self) {
        let mut total = 0;
        loop {
            let bytes = self.handle_events();
            total += bytes;
            if bytes < LONG_READ_BYTES || total >= limits::DATA_LINK_BYTES_PER_TURN_MAX {
                return;
            }
            self.transport.submit();
        }
    }

    /// Polls from a task. That ends the effect of [`Self::prepare_sleep`], so the core must take a turn.
    pub(super) fn poll_between_turns(&mut self) {
        self.poll();
        self.due.wake_handle.wake_if_asleep();
    }

    /// Sends the queued output, until the sockets are full or the turn's budget is spent.
    pub(super) fn flush(&mut self) {
        let mut total = 0;
        loop {
            total += self.serve_due();
            // This also restarts the receives that have run out of buffers.
            self.transport.submit();
            while self.sends_in_flight > 0
                && let Some(event) = self.transport.next_sent()
            {
                self.on_event(event);
            }
            // The completion may be behind those of input. One batch per turn would be too little.
            if self.sends_in_flight > 0 {
                total += self.handle_events();
            }
            if self.due.keys.borrow().is_empty() || total >= limits::DATA_LINK_BYTES_PER_TURN_MAX {
                return;
            }
        }
    }

    /// Makes the next event wake the core. Returns false if there is work already.
    pub(super) fn prepare_sleep(&mut self) -> bool {
        self.due.keys.borrow().is_empty() && self.transport.prepare_sleep(NO_TIME, None)
    }

    /// Closes, resumes and starts to send on the links that are due. Returns the bytes to be sent.
    fn serve_due(&mut self) -> usize {
        let mut bytes = 0;
        std::mem::swap(&mut self.serving, &mut *self.due.keys.borrow_mut());
        while let Some(key) = self.serving.pop() {
            let Some(connection) = find(&mut self.connections, key) else {
                continue;
            };
            connection.handle.is_due.set(false);
            if connection.is_releasing {
                continue;
            }
            if connection.resume_reading() {
                self.transport.receive(key, true);
            }
            if connection.link.has_ended() {
                connection.is_releasing = true;
                self.transport.shutdown(key, Shutdown::Both);
                self.transport.release(key);
            } else if let Some(send) = connection.next_send() {
                bytes += send.unsent_bytes();
                self.transport.send(key, send);
                self.sends_in_flight += 1;
            }
        }
        bytes
    }

    /// Returns the number of received bytes.
    fn handle_events(&mut self) -> usize {
        let mut bytes = 0;
        self.transport.poll(NO_TIME);
        while bytes < limits::DATA_LINK_BYTES_PER_TURN_MAX
            && let Some(event) = self.transport.next_event()
        {
            bytes += self.on_event(event);
        }
        bytes
    }

    /// Returns the number of received bytes.
    fn on_event(&mut self, event: SocketEvent) -> usize {
        match event {
            SocketEvent::Received(key, chunk) => {
                let bytes = chunk.len;
                if let Some(connection) = find(&mut self.connections, key)
                    && !connection.on_received(self.transport.bytes(&chunk))
                {
                    self.transport.receive(key, false);
                }
                self.transport.recycle(chunk);
                return bytes;
            }
            SocketEvent::ReceiveEnded(key, error) => {
                let end = error.map_or(LinkEnd::Closed, |it| LinkEnd::Broken(it.to_string()));
                find(&mut self.connections, key).into_iter().for_each(|it| it.on_closed(&end));
            }
            SocketEvent::Sent(key, send, result) => {
                self.sends_in_flight -= 1;
                if let Some(connection) = find(&mut self.connections, key) {
                    connection.on_sent(send, result);
                }
            }
            SocketEvent::Released(key) => drop(self.connections.remove(key.slot as usize)),
            SocketEvent::Lost => self.on_lost(),
            // The transport has no listener.
            SocketEvent::Accepted(_) | SocketEvent::AcceptStopped(_) => {}
        }
        0
    }

    /// Any link may have lost bytes, so all start over.
    #[cold]
    fn on_lost(&mut self) {
        for (_, connection) in &mut self.connections {
            connection.link.end(LinkEnd::Broken("the kernel dropped completions".to_owned()));
            connection.is_releasing = true;
            let key = connection.handle.key;
            self.transport.shutdown(key, Shutdown::Both);
            self.transport.release(key);
            self.transport.abandon(key);
        }
        self.sends_in_flight = 0;
    }
}

fn find(connections: &mut Slab<LinkConnection>, key: SocketKey) -> Option<&mut LinkConnection> {
    connections.get_mut(key.slot as usize).filter(|it| it.handle.key == key)
}
