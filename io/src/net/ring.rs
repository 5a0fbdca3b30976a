//! The preferred transport: accept, receive and send on the core's io_uring.
//!
//! It uses multishot accept and receive with one ring of provided buffers, and one send per dirty
//! connection and turn. Completions run when the core polls, and wake it only while it
//! sleeps.

mod buffers;
mod operation;
mod queues;
mod sending;

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::io;
use std::net::{Shutdown, TcpListener};
use std::os::fd::{AsRawFd, BorrowedFd, OwnedFd, RawFd};
use std::time::Duration;

use io_uring::{cqueue, opcode, types};
use rollcall_cluster::limits;
use rollcall_protocol::machine::Instant;
use socket2::SockRef;

use super::input_lag::BufferWait;
use super::outgoing::InFlightSend;
use super::settings::NetOptions;
use super::transport::{
    Chunk, SocketEvent, SocketKey, SocketTransport, TransportErrors, lacks_resource,
};
use crate::runtime::Completion;
use buffers::SharedBuffers;
use operation::{RingOperation, key_of, user_data};
use queues::RingQueues;
use sending::SendMessage;

const TIMER_KEY: SocketKey = SocketKey { slot: 0, generation: 0 };

/// The sockets of one protocol. It is created, used and dropped on the core's thread.
pub(crate) struct NetRing {
    queues: RingQueues,
    buffers: SharedBuffers,
    listeners: Vec<RingListener>,
    accepts: bool,
    sockets: Vec<RingSocket>,
    /// Receives to start with the next submit.
    to_arm: Vec<SocketKey>,
    /// The sockets whose receives have found no buffer, by the start of their wait.
    awaiting_buffers: BinaryHeap<Reverse<(Instant, SocketKey)>>,
    released: VecDeque<SocketKey>,
    #[expect(
        clippy::vec_box,
        reason = "the kernel holds the address of an in-flight send, so it must not move"
    )]
    idle_messages: Vec<Box<SendMessage>>,
    timer: RingTimer,
}

struct RingListener {
    socket: Option<TcpListener>,
    is_armed: bool,
    /// How often this listener's accept may have been lost. It serves as the generation of its key.
    times_lost: u32,
}

#[derive(Default)]
struct RingSocket {
    generation: u32,
    fd: Option<OwnedFd>,
    wants_bytes: bool,
    receive: ReceiveState,
    /// It is in `to_arm` or in `awaiting_buffers`.
    is_to_arm: bool,
    buffer_wait: Option<BufferWait>,
    sending: Option<Box<SendMessage>>,
    is_releasing: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum ReceiveState {
    #[default]
    Idle,
    Armed,
    Cancelled,
}

struct RingTimer {
    /// Read by the kernel when the operation is submitted, so it has a fixed address.
    duration: Box<types::Timespec>,
    fires_at: Option<Instant>,
}

impl NetRing {
    /// Creates a ring that accepts from `listeners` and signals the given eventfd.
    pub(crate) fn new(
        listeners: Vec<TcpListener>,
        eventfd: BorrowedFd<'_>,
        settings: &NetOptions,
    ) -> io::Result<Self> {
        for listener in &listeners {
            listener.set_nonblocking(false)?;
        }
        let queues = RingQueues::new(eventfd)?;
        let (count, bytes) = (settings.receive_buffers, settings.receive_buffer_bytes);
        let buffers = queues.lane.with_submitter(|it| {
            SharedBuffers::register(it, queues.lane.buffer_group(), count, bytes)
        })?;
        let listening =
            |socket| RingListener { socket: Some(socket), is_armed: false, times_lost: 0 };
        Ok(Self {
            queues,
            buffers,
            listeners: listeners.into_iter().map(listening).collect(),
            accepts: false,
            sockets: Vec::new(),
            to_arm: Vec::new(),
            awaiting_buffers: BinaryHeap::new(),
            released: VecDeque::new(),
            idle_messages: Vec::new(),
            timer: RingTimer { duration: Box::default(), fires_at: None },
        })
    }

    fn socket(&mut self, key: SocketKey) -> Option<&mut RingSocket> {
        let socket = self.sockets.get_mut(key.slot as usize)?;
        (socket.generation == key.generation && socket.fd.is_some()).then_some(socket)
    }

    fn want_armed(&mut self, key: SocketKey) {
        if let Some(socket) = self.socket(key)
            && !socket.is_to_arm
        {
            socket.is_to_arm = true;
            self.to_arm.push(key);
        }
    }

    #[inline]
    fn arm_receives(&mut self) {
        if !self.to_arm.is_empty() {
            self.arm_listed_receives();
        }
    }

    #[inline(never)]
    fn arm_listed_receives(&mut self) {
        for key in std::mem::take(&mut self.to_arm) {
            self.arm_receive(key);
        }
    }

    /// Returns false if the socket needs no receive any more.
    fn arm_receive(&mut self, key: SocketKey) -> bool {
        let Some(socket) = self.socket(key) else {
            return false;
        };
        socket.is_to_arm = false;
        if socket.receive != ReceiveState::Idle || !socket.wants_bytes || socket.is_releasing {
            return false;
        }
        socket.receive = ReceiveState::Armed;
        let fd = fd_of(socket);
        let entry = opcode::RecvMulti::new(types::Fd(fd), self.queues.lane.buffer_group()).build();
        self.queues.push(entry.user_data(user_data(RingOperation::Receive, key)));
        true
    }

    /// Offers each free buffer to one of the sockets that have waited longest. If all of them tried, their
    /// failures would fill the turns, and chance would decide which are read.
    #[cold]
    fn offer_buffers(&mut self) {
        let mut free = self.buffers.count().saturating_sub(self.queues.buffers_held());
        while let Some(&Reverse((since, key))) = self.awaiting_buffers.peek() {
            let wait = self.queues.rounds.on_retry(since);
            if free == 0 {
                return;
            }
            self.awaiting_buffers.pop();
            if self.arm_receive(key) {
                self.sockets[key.slot as usize].buffer_wait = Some(wait);
                free -= 1;
            }
        }
    }

    fn listener_key(&self, index: usize) -> SocketKey {
        SocketKey {
            slot: u32::try_from(index).expect("listener indices fit in u32"),
            generation: self.listeners[index].times_lost,
        }
    }

    #[inline]
    fn arm_accepts(&mut self) {
        if self.accepts && self.listeners.iter().any(|it| !it.is_armed) {
            self.start_accepts();
        }
    }

    #[cold]
    fn start_accepts(&mut self) {
        for index in 0..self.listeners.len() {
            let key = self.listener_key(index);
            let listening = &mut self.listeners[index];
            let Some(socket) = &listening.socket else {
                continue;
            };
            if listening.is_armed {
                continue;
            }
            listening.is_armed = true;
            let entry = opcode::AcceptMulti::new(types::Fd(socket.as_raw_fd()))
                .flags(libc::SOCK_CLOEXEC)
                .build();
            self.queues.push(entry.user_data(user_data(RingOperation::Accept, key)));
        }
    }

    /// Rearms the accepts and the timer, whose completions may have been dropped.
    fn rearm_after_loss(&mut self) {
        for index in 0..self.listeners.len() {
            let key = self.listener_key(index);
            self.queues.cancel(RingOperation::Accept, key);
            let listening = &mut self.listeners[index];
            listening.times_lost += 1;
            listening.is_armed = false;
        }
        self.timer.fires_at = None;
    }

    fn on_accept(&mut self, key: SocketKey, completion: &Completion) -> Option<SocketEvent> {
        let index = key.slot as usize;
        if !cqueue::more(completion.flags) && key == self.listener_key(index) {
            self.listeners[index].is_armed = false;
        }
        if completion.result >= 0 {
            return Some(SocketEvent::Accepted(crate::sys::own_completed(completion.result)));
        }
        let error = io::Error::from_raw_os_error(-completion.result);
        let is_local_error = lacks_resource(&error);
        self.accepts &= !is_local_error;
        is_local_error.then_some(SocketEvent::AcceptStopped(error))
    }

    fn on_receive(&mut self, key: SocketKey, completion: &Completion) -> Option<SocketEvent> {
        let buffer = cqueue::buffer_select(completion.flags);
        let ended = !cqueue::more(completion.flags);
        let Some(socket) = self.socket(key) else {
            self.queues.errors.stale_completions += 1;
            buffer.into_iter().for_each(|buffer| self.buffers.provide(buffer));
            return None;
        };
        if ended {
            socket.receive = ReceiveState::Idle;
        }
        let wants_bytes = socket.wants_bytes && !socket.is_releasing;
        let earlier_wait = socket.buffer_wait.take();
        if completion.result == -libc::ENOBUFS && wants_bytes {
            socket.is_to_arm = true;
            let since = self.queues.rounds.wait_began_at(earlier_wait);
            // Bounded by the sockets: none has another receive before it leaves this queue.
            self.awaiting_buffers.push(Reverse((since, key)));
        }
        let event = match (completion.result, buffer) {
            (1.., Some(buffer)) => {
                let len =
                    usize::try_from(completion.result).expect("the result is positive in this arm");
                Some(SocketEvent::Received(key, Chunk { buffer, len, skipped: 0 }))
            }
            (result, buffer) => {
                buffer.into_iter().for_each(|buffer| self.buffers.provide(buffer));
                self.receive_end(key, -result)
            }
        };
        let is_over = matches!(event, Some(SocketEvent::ReceiveEnded(..)));
        if ended && wants_bytes && !is_over {
            self.want_armed(key);
        }
        self.settle(key);
        event
    }

    fn receive_end(&mut self, key: SocketKey, error: i32) -> Option<SocketEvent> {
        match error {
            0 => Some(SocketEvent::ReceiveEnded(key, None)),
            libc::ENOBUFS => {
                self.queues.errors.no_buffers += 1;
                None
            }
            libc::ECANCELED | libc::EINTR | libc::EAGAIN => None,
            error => {
                Some(SocketEvent::ReceiveEnded(key, Some(io::Error::from_raw_os_error(error))))
            }
        }
    }

    fn on_send(&mut self, key: SocketKey, completion: &Completion) -> Option<SocketEvent> {
        let Some(mut sending) = self.socket(key).and_then(|socket| socket.sending.take()) else {
            self.queues.errors.stale_completions += 1;
            return None;
        };
        let in_flight = sending.unload();
        if self.idle_messages.len() < limits::POOLED_BUFFERS_MAX {
            self.idle_messages.push(sending);
        }
        self.settle(key);
        let result = usize::try_from(completion.result)
            .map_err(|_| io::Error::from_raw_os_error(-completion.result));
        Some(SocketEvent::Sent(key, in_flight, result))
    }

    /// Closes a socket that is being released, once it has no operation in flight.
    fn settle(&mut self, key: SocketKey) {
        let Some(socket) = self.socket(key) else {
            return;
        };
        if socket.is_releasing && socket.receive == ReceiveState::Idle && socket.sending.is_none() {
            *socket = RingSocket { generation: key.generation, ..RingSocket::default() };
            // Bounded by the sockets: each is released once.
            self.released.push_back(key);
        }
    }

    fn arm_timer(&mut self, now: Instant, deadline: Option<Instant>) {
        let Some(deadline) = deadline else { return };
        if self.timer.fires_at.is_some_and(|fires_at| fires_at <= deadline) {
            return;
        }
        let was_armed = self.timer.fires_at.replace(deadline).is_some();
        let left = deadline.since(now).max(Duration::from_nanos(1));
        *self.timer.duration = types::Timespec::from(left);
        let timespec: *const types::Timespec = &raw const *self.timer.duration;
        let timer = user_data(RingOperation::Timer, TIMER_KEY);
        if was_armed {
            let entry =
                opcode::TimeoutUpdate::new(self.queues.lane.target(timer), timespec).build();
            self.queues.push_timer_update(entry);
        } else {
            self.queues.push(opcode::Timeout::new(timespec).build().user_data(timer));
        }
    }
}

fn fd_of(socket: &RingSocket) -> RawFd {
    socket.fd.as_ref().expect("a socket in the table is open").as_raw_fd()
}

impl SocketTransport for NetRing {
    fn poll(&mut self, now: Instant) {
        self.queues.poll(now);
    }

    fn read_until(&self) -> Instant {
        self.queues.rounds.read_until()
    }

    fn next_event(&mut self) -> Option<SocketEvent> {
        loop {
            if let Some(key) = self.released.pop_front() {
                return Some(SocketEvent::Released(key));
            }
            if self.queues.take_lost() {
                self.rearm_after_loss();
                return Some(SocketEvent::Lost);
            }
            let Some(completion) = self.queues.next() else {
                if !self.awaiting_buffers.is_empty() {
                    self.offer_buffers();
                }
                return None;
            };
            let key = key_of(completion.user_data);
            let event = match RingOperation::of(completion.user_data) {
                Some(RingOperation::Accept) => self.on_accept(key, &completion),
                Some(RingOperation::Receive) => self.on_receive(key, &completion),
                Some(RingOperation::Send) => self.on_send(key, &completion),
                Some(RingOperation::Timer) => {
                    self.timer.fires_at = None;
                    None
                }
                // The target's own completion shows the outcome.
                Some(RingOperation::Cancel | RingOperation::TimerUpdate) | None => None,
            };
            if event.is_some() {
                return event;
            }
        }
    }

    fn next_sent(&mut self) -> Option<SocketEvent> {
        let completion = self.queues.next_sent()?;
        self.on_send(key_of(completion.user_data), &completion)
    }

    fn bytes(&self, chunk: &Chunk) -> &[u8] {
        &self.buffers.bytes(chunk)[chunk.skipped..]
    }

    fn recycle(&mut self, chunk: Chunk) {
        self.buffers.provide(chunk.buffer);
    }

    fn accept(&mut self, on: bool) {
        self.accepts = on;
        if on {
            return;
        }
        for index in 0..self.listeners.len() {
            if self.listeners[index].is_armed {
                let key = self.listener_key(index);
                self.queues.cancel(RingOperation::Accept, key);
            }
        }
    }

    fn close_listeners(&mut self) {
        self.accept(false);
        // The pending accept holds the socket until its cancel has completed.
        self.queues.lane.enter_until_posted();
        for listening in &mut self.listeners {
            listening.socket = None;
        }
    }

    fn adopt(&mut self, key: SocketKey, fd: OwnedFd) -> io::Result<()> {
        let slot = key.slot as usize;
        if slot >= self.sockets.len() {
            self.sockets.resize_with(slot + 1, RingSocket::default);
        }
        assert!(self.sockets[slot].fd.is_none(), "slot {slot} still has a socket");
        self.sockets[slot] =
            RingSocket { generation: key.generation, fd: Some(fd), ..RingSocket::default() };
        Ok(())
    }

    fn receive(&mut self, key: SocketKey, on: bool) {
        let Some(socket) = self.socket(key) else {
            return;
        };
        if socket.is_releasing {
            return;
        }
        socket.wants_bytes = on;
        match (on, socket.receive) {
            (true, ReceiveState::Idle) => self.want_armed(key),
            (false, ReceiveState::Armed) => {
                socket.receive = ReceiveState::Cancelled;
                self.queues.cancel(RingOperation::Receive, key);
            }
            // Either the state is as requested, or the completion of the cancelled receive rechecks
            // it.
            _ => {}
        }
    }

    fn send(&mut self, key: SocketKey, in_flight: Box<InFlightSend>) {
        let mut sending = self.idle_messages.pop().unwrap_or_else(SendMessage::empty);
        let socket = self.socket(key).expect("only an open connection sends");
        assert!(socket.sending.is_none(), "a connection may have only one send in flight");
        let entry = sending.load(in_flight, types::Fd(fd_of(socket)));
        socket.sending = Some(sending);
        self.queues.push(entry.user_data(user_data(RingOperation::Send, key)));
    }

    fn shutdown(&mut self, key: SocketKey, how: Shutdown) {
        if let Some(fd) = self.socket(key).and_then(|socket| socket.fd.as_ref()) {
            // This fails only if the peer has reset the connection, which the receive reports.
            let _ = SockRef::from(fd).shutdown(how);
        }
    }

    fn reset_on_close(&mut self, key: SocketKey) {
        if let Some(fd) = self.socket(key).and_then(|socket| socket.fd.as_ref()) {
            // If this fails, the peer sees a normal close after the buffered data, which is
            // harmless.
            let _ = SockRef::from(fd).set_linger(Some(Duration::ZERO));
        }
    }

    fn release(&mut self, key: SocketKey) {
        let Some(socket) = self.socket(key) else {
            return;
        };
        if std::mem::replace(&mut socket.is_releasing, true) {
            return;
        }
        let receives = socket.receive == ReceiveState::Armed;
        let sends = socket.sending.is_some();
        if receives {
            socket.receive = ReceiveState::Cancelled;
            self.queues.cancel(RingOperation::Receive, key);
        }
        if sends {
            self.queues.cancel(RingOperation::Send, key);
        }
        self.settle(key);
    }

    fn abandon(&mut self, key: SocketKey) {
        let Some(socket) = self.socket(key) else {
            return;
        };
        let receives = socket.receive != ReceiveState::Idle;
        let sending = socket.sending.take();
        *socket = RingSocket { generation: key.generation, ..RingSocket::default() };
        self.queues.abandon(usize::from(receives) + usize::from(sending.is_some()));
        // Leak the buffer, because the kernel may still read from it.
        std::mem::forget(sending);
        self.queues.errors.abandoned += 1;
        // Bounded by the sockets: each is in it once.
        self.released.push_back(key);
    }

    fn submit(&mut self) {
        self.arm_receives();
        self.arm_accepts();
        self.queues.lane.enter();
    }

    fn prepare_sleep(&mut self, now: Instant, deadline: Option<Instant>) -> bool {
        // These operations are only queued here. The system call that sleeps submits them.
        self.arm_timer(now, deadline);
        self.arm_receives();
        self.arm_accepts();
        self.released.is_empty() && self.awaiting_buffers.is_empty() && self.queues.prepare_sleep()
    }

    fn errors(&self) -> TransportErrors {
        TransportErrors {
            completion_overflows: self.queues.lane.overflows,
            failed_submits: self.queues.lane.failed_submits,
            ..self.queues.errors
        }
    }
}

impl Drop for NetRing {
    fn drop(&mut self) {
        self.accept(false);
        self.queues.cancel(RingOperation::Timer, TIMER_KEY);
        for slot in 0..self.sockets.len() {
            self.release(SocketKey {
                slot: slot as u32,
                generation: self.sockets[slot].generation,
            });
        }
        if !self.queues.finish() {
            // The kernel may still read the sends and write to the buffers, so they must be leaked.
            self.buffers.leak();
            std::mem::forget(std::mem::take(&mut self.sockets));
        }
    }
}
