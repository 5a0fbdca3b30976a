//! The transport on non-blocking sockets and epoll, for the epoll runtime and for kernels before 6.1.
//!
//! It costs one system call per read and per send, where the ring transport batches them.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read};
use std::net::{Shutdown, TcpListener};
use std::os::fd::{AsFd, OwnedFd};
use std::time::Duration;

use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use socket2::Socket as RawSocket;

use super::input_lag::ReadRounds;
use super::outgoing::InFlightSend;
use super::settings::NetOptions;
use super::transport::{
    Chunk, SocketEvent, SocketKey, SocketTransport, TransportErrors, lacks_resource,
};
use crate::runtime::ReadinessAlarm;
use crate::sys::{Epoll, TimerFd};
use crate::wake_handle::WakeHandle;

/// The epoll token of the timer. No slot is this large.
const TIMER: u64 = u64::MAX;
/// The flag in a listener's epoll token. The low bits hold its index.
const LISTENER: u64 = 1 << 62;
/// Connections accepted per listener and turn.
const ACCEPTS_PER_TURN_MAX: usize = 256;
/// Ready sockets handled per turn.
const READY_PER_TURN_MAX: usize = 1024;

const READABLE: u32 = libc::EPOLLIN as u32;
const WRITABLE: u32 = libc::EPOLLOUT as u32;
const BROKEN: u32 = (libc::EPOLLERR | libc::EPOLLHUP) as u32;

/// Sockets of a core, by slot.
pub(crate) struct PlainSockets {
    epoll: Epoll,
    alarm: ReadinessAlarm,
    timer: TimerFd,
    fires_at: Option<Instant>,
    listeners: Vec<TcpListener>,
    accepts: bool,
    sockets: Vec<Option<EpollSocket>>,
    ready: Vec<libc::epoll_event>,
    ready_count: usize,
    ready_next: usize,
    rounds: ReadRounds,
    /// The socket being read until it is drained or has used its budget.
    reading: Option<SocketKey>,
    /// The index of the ready listener, and how many more connections it may deliver in this turn.
    accepting: Option<(usize, usize)>,
    to_send: Vec<SocketKey>,
    events: VecDeque<SocketEvent>,
    scratch: Vec<u8>,
    errors: TransportErrors,
}

struct EpollSocket {
    generation: u32,
    socket: RawSocket,
    wants_bytes: bool,
    in_flight: Option<Box<InFlightSend>>,
    /// The events registered with epoll.
    watched: u32,
    waits_for_room: bool,
    is_read_closed: bool,
}

impl PlainSockets {
    /// Creates a transport that accepts from `listeners` and wakes the core on I/O.
    pub(crate) fn new(
        listeners: Vec<TcpListener>,
        wake_handle: &WakeHandle,
        settings: &NetOptions,
    ) -> io::Result<Self> {
        let epoll = Epoll::new()?;
        let timer = TimerFd::new()?;
        epoll.add(timer.file().as_fd(), READABLE, TIMER)?;
        for listener in &listeners {
            listener.set_nonblocking(true)?;
        }
        let alarm = ReadinessAlarm::new(&epoll, wake_handle)?;
        let no_event = libc::epoll_event { events: 0, u64: 0 };
        Ok(Self {
            epoll,
            alarm,
            timer,
            fires_at: None,
            listeners,
            accepts: false,
            sockets: Vec::new(),
            ready: vec![no_event; READY_PER_TURN_MAX],
            ready_count: 0,
            ready_next: 0,
            rounds: ReadRounds::default(),
            reading: None,
            accepting: None,
            to_send: Vec::new(),
            events: VecDeque::new(),
            scratch: vec![0; settings.receive_buffer_bytes as usize],
            errors: TransportErrors::default(),
        })
    }

    fn socket(&mut self, key: SocketKey) -> Option<&mut EpollSocket> {
        let socket = self.sockets.get_mut(key.slot as usize)?.as_mut()?;
        (socket.generation == key.generation).then_some(socket)
    }

    /// Updates the socket's epoll registration.
    fn watch(&mut self, key: SocketKey) {
        let Self { epoll, sockets, .. } = self;
        let Some(socket) = sockets.get_mut(key.slot as usize).and_then(Option::as_mut) else {
            return;
        };
        let reads = socket.wants_bytes && !socket.is_read_closed;
        let interest =
            if reads { READABLE } else { 0 } | if socket.waits_for_room { WRITABLE } else { 0 };
        if interest == socket.watched {
            return;
        }
        socket.watched = interest;
        // It fails only for a broken socket that is no longer watched, and a deadline closes that one.
        let _ = epoll.modify(socket.socket.as_fd(), interest, token_of(key));
    }

    fn take_ready(&mut self) -> Option<SocketEvent> {
        while self.ready_next < self.ready_count {
            let ready = self.ready[self.ready_next];
            self.ready_next += 1;
            let (events, data) = (ready.events, ready.u64);
            if data == TIMER {
                self.on_timer();
            } else if data & LISTENER != 0 {
                let index = usize::try_from(data & !LISTENER)
                    .expect("the event data is an index that fits in usize");
                self.accepting = Some((index, ACCEPTS_PER_TURN_MAX));
                if let Some(event) = self.accept_one() {
                    return Some(event);
                }
            } else if let Some(event) = self.on_ready(key_of(data), events) {
                return Some(event);
            }
            if let Some(event) = self.events.pop_front() {
                return Some(event);
            }
        }
        None
    }

    fn on_timer(&mut self) {
        self.rounds.end_round();
        self.fires_at = None;
        let mut count = [0; 8];
        // The timer is readable, so this read does not block.
        let _ = self.timer.file().read(&mut count);
    }

    /// Accepts one connection at a time, so that each is admitted or refused before the next takes a descriptor.
    fn accept_one(&mut self) -> Option<SocketEvent> {
        loop {
            let (index, left) = self.accepting.take().filter(|_| self.accepts)?;
            let accepted = self.listeners.get(index)?.accept();
            if accepted.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
                return None;
            }
            self.accepting = (left > 1).then(|| (index, left - 1));
            match accepted {
                Ok((stream, _)) => return Some(SocketEvent::Accepted(OwnedFd::from(stream))),
                Err(error) if lacks_resource(&error) => {
                    self.accept(false);
                    return Some(SocketEvent::AcceptStopped(error));
                }
                // The client disconnected before it was accepted. Continue with the next one.
                Err(_) => {}
            }
        }
    }

    fn on_ready(&mut self, key: SocketKey, events: u32) -> Option<SocketEvent> {
        let socket = self.socket(key)?;
        if socket.waits_for_room && events & (WRITABLE | BROKEN) != 0 {
            socket.waits_for_room = false;
            self.send_some(key);
            self.watch(key);
        }
        let socket = self.socket(key)?;
        if events & (READABLE | BROKEN) != 0 && !socket.is_read_closed && socket.wants_bytes {
            self.reading = Some(key);
            return self.read_some();
        }
        if events & BROKEN != 0 && !socket.is_read_closed {
            socket.is_read_closed = true;
            let error = socket.socket.take_error().ok().flatten();
            self.stop_watching(key);
            return Some(SocketEvent::ReceiveEnded(
                key,
                Some(error.unwrap_or(ErrorKind::ConnectionReset.into())),
            ));
        }
        if events & BROKEN != 0 {
            // The end of this socket has been reported, but its release can be seconds away. Until
            // then, epoll would report it in every turn.
            self.stop_watching(key);
        }
        None
    }

    /// Removes a socket from epoll, which would report a broken, unread socket forever.
    fn stop_watching(&mut self, key: SocketKey) {
        let Self { epoll, sockets, .. } = self;
        if let Some(socket) = sockets.get_mut(key.slot as usize).and_then(Option::as_mut) {
            // This fails only if it was already removed.
            let _ = epoll.remove(socket.socket.as_fd());
        }
    }

    /// Reads the next chunk of the current socket.
    fn read_some(&mut self) -> Option<SocketEvent> {
        let key = self.reading?;
        let Self { sockets, scratch, .. } = self;
        let socket = sockets.get_mut(key.slot as usize).and_then(Option::as_mut);
        let Some(socket) =
            socket.filter(|s| s.generation == key.generation && s.wants_bytes && !s.is_read_closed)
        else {
            self.reading = None;
            return None;
        };
        let end = match (&socket.socket).read(scratch) {
            Ok(0) => None,
            Ok(len) => {
                if len < scratch.len() {
                    self.reading = None;
                }
                return Some(SocketEvent::Received(key, Chunk { buffer: 0, len, skipped: 0 }));
            }
            Err(error)
                if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) =>
            {
                self.reading = None;
                return None;
            }
            Err(error) => Some(error),
        };
        socket.is_read_closed = true;
        self.reading = None;
        self.watch(key);
        Some(SocketEvent::ReceiveEnded(key, end))
    }

    fn send_some(&mut self, key: SocketKey) {
        let Some(socket) = self.socket(key) else {
            return;
        };
        let Some(in_flight) = socket.in_flight.as_deref() else {
            return;
        };
        let result = write_parts(&socket.socket, in_flight);
        if result.as_ref().is_err_and(|error| error.kind() == ErrorKind::WouldBlock) {
            socket.waits_for_room = true;
            return self.watch(key);
        }
        let in_flight = socket.in_flight.take().expect("the send was in flight just above");
        // Bounded by the sockets: each has one send in flight.
        self.events.push_back(SocketEvent::Sent(key, in_flight, result));
    }

    fn set_timer(&mut self, now: Instant, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return };
        if self.fires_at.is_some_and(|fires_at| fires_at <= deadline) {
            return;
        }
        self.fires_at = Some(deadline);
        self.timer
            .set(deadline.since(now), Duration::ZERO)
            .expect("the timer and the duration are valid");
    }
}

fn token_of(key: SocketKey) -> u64 {
    u64::from(key.slot) << 32 | u64::from(key.generation)
}

fn key_of(token: u64) -> SocketKey {
    SocketKey { slot: (token >> 32) as u32, generation: token as u32 }
}

fn write_parts(socket: &RawSocket, in_flight: &InFlightSend) -> io::Result<usize> {
    let mut parts = [IoSlice::new(&[]); limits::SEND_PARTS_MAX];
    let mut count = 0;
    in_flight.for_each_part(|part| {
        parts[count] = IoSlice::new(part);
        count += 1;
    });
    socket.send_vectored_with_flags(&parts[..count], libc::MSG_NOSIGNAL)
}

impl SocketTransport for PlainSockets {
    fn poll(&mut self, now: Instant) {
        self.alarm.acknowledge();
        self.ready_next = 0;
        // An interruption counts as no events. The next turn polls again.
        self.ready_count = self.epoll.take_ready(&mut self.ready).unwrap_or(0);
        let begins_round = self.rounds.on_poll(now);
        if self.ready_count < READY_PER_TURN_MAX {
            self.rounds.end_round();
        } else if begins_round {
            // Epoll reports in the order of readiness, so the timer marks the end of what is ready now.
            self.set_timer(now, Some(now + Duration::from_nanos(1)));
        }
    }

    fn read_until(&self) -> Instant {
        self.rounds.read_until()
    }

    fn next_event(&mut self) -> Option<SocketEvent> {
        if let Some(event) = self.events.pop_front() {
            return Some(event);
        }
        loop {
            if self.reading.is_some() {
                if let Some(event) = self.read_some() {
                    return Some(event);
                }
                continue;
            }
            return self.accept_one().or_else(|| self.take_ready());
        }
    }

    fn next_sent(&mut self) -> Option<SocketEvent> {
        self.events.pop_front_if(|it| matches!(it, SocketEvent::Sent(..)))
    }

    fn bytes(&self, chunk: &Chunk) -> &[u8] {
        &self.scratch[chunk.skipped..chunk.len]
    }

    fn recycle(&mut self, _: Chunk) {}

    fn accept(&mut self, on: bool) {
        if std::mem::replace(&mut self.accepts, on) == on {
            return;
        }
        if !on {
            for listener in &self.listeners {
                // The removal fails only if the listener could not be added to epoll.
                let _ = self.epoll.remove(listener.as_fd());
            }
            return;
        }
        let mut listeners = self.listeners.iter().zip(LISTENER..);
        let added =
            listeners.try_for_each(|(it, token)| self.epoll.add(it.as_fd(), READABLE, token));
        if let Err(error) = added {
            self.accept(false);
            // Bounded by the retries: the next one comes after this event.
            self.events.push_back(SocketEvent::AcceptStopped(error));
        }
    }

    fn close_listeners(&mut self) {
        self.accept(false);
        self.listeners.clear();
    }

    fn adopt(&mut self, key: SocketKey, fd: OwnedFd) -> io::Result<()> {
        let slot = key.slot as usize;
        if slot >= self.sockets.len() {
            self.sockets.resize_with(slot + 1, || None);
        }
        assert!(self.sockets[slot].is_none(), "slot {slot} still has a socket");
        let socket = RawSocket::from(fd);
        socket.set_nonblocking(true)?;
        self.epoll.add(socket.as_fd(), 0, token_of(key))?;
        self.sockets[slot] = Some(EpollSocket {
            generation: key.generation,
            socket,
            wants_bytes: false,
            in_flight: None,
            watched: 0,
            waits_for_room: false,
            is_read_closed: false,
        });
        Ok(())
    }

    fn receive(&mut self, key: SocketKey, on: bool) {
        let Some(socket) = self.socket(key) else {
            return;
        };
        if !socket.is_read_closed && socket.wants_bytes != on {
            socket.wants_bytes = on;
            self.watch(key);
        }
    }

    fn send(&mut self, key: SocketKey, in_flight: Box<InFlightSend>) {
        let socket = self.socket(key).expect("only an open connection sends");
        assert!(socket.in_flight.is_none(), "a connection may have only one send in flight");
        socket.in_flight = Some(in_flight);
        self.to_send.push(key);
    }

    fn shutdown(&mut self, key: SocketKey, how: Shutdown) {
        if let Some(socket) = self.socket(key) {
            // This fails only if the peer has reset the connection, which a read reports.
            let _ = socket.socket.shutdown(how);
        }
    }

    fn reset_on_close(&mut self, key: SocketKey) {
        if let Some(socket) = self.socket(key) {
            // If this fails, the peer sees a normal close after the buffered data, which is
            // harmless.
            let _ = socket.socket.set_linger(Some(Duration::ZERO));
        }
    }

    fn release(&mut self, key: SocketKey) {
        if self.socket(key).is_none() {
            return;
        }
        self.stop_watching(key);
        let socket = self.sockets[key.slot as usize].take();
        // Bounded by the sockets: each has one send in flight and is released once.
        if let Some(in_flight) = socket.and_then(|socket| socket.in_flight) {
            let ended = io::Error::from(ErrorKind::ConnectionAborted);
            self.events.push_back(SocketEvent::Sent(key, in_flight, Err(ended)));
        }
        self.events.push_back(SocketEvent::Released(key));
    }

    fn abandon(&mut self, key: SocketKey) {
        // This transport never has operations in the kernel.
        self.release(key);
    }

    fn submit(&mut self) {
        for index in 0..self.to_send.len() {
            self.send_some(self.to_send[index]);
        }
        self.to_send.clear();
    }

    fn prepare_sleep(&mut self, now: Instant, deadline: Option<Instant>) -> bool {
        self.set_timer(now, deadline);
        self.submit();
        self.events.is_empty() && self.reading.is_none() && self.alarm.arm()
    }

    fn errors(&self) -> TransportErrors {
        self.errors
    }
}
