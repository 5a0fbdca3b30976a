//! UDP request server with TCP fallback for large responses.
//!
//! The core's event loop receives and answers datagrams in batches, with two system calls per
//! batch, which keeps each request cheap. Polling an idle server makes no system call.

mod batch;
mod streams;

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::AsFd;

use crate::executor::Ringer;
use crate::runtime::Alarm;
use crate::sys::Epoll;
use batch::Batch;

pub use batch::Asker;
pub use streams::{Answers, Streams};

/// One core's sockets for a port.
#[derive(Debug, Default)]
pub struct Sockets {
    /// The UDP sockets.
    pub datagrams: Vec<UdpSocket>,
    /// The TCP listeners.
    pub streams: Vec<TcpListener>,
}

/// The UDP server of one core.
pub struct Desk {
    sockets: Vec<UdpSocket>,
    alarm: Alarm,
    batch: Batch,
}

impl Desk {
    /// Serves `sockets`. A request wakes the core if it sleeps.
    pub fn new(sockets: Vec<UdpSocket>, ringer: &Ringer) -> io::Result<Self> {
        let readiness = Epoll::new()?;
        for (index, socket) in sockets.iter().enumerate() {
            batch::tell_where_to(socket)?;
            readiness.add(socket.as_fd(), libc::EPOLLIN as u32, index as u64)?;
        }
        Ok(Self {
            alarm: Alarm::new(&readiness, ringer)?,
            sockets,
            batch: Batch::new(),
        })
    }

    /// Receives one batch per socket, calls the handler with each request and a response buffer,
    /// and sends the responses. Returns the number of requests.
    pub fn serve(&mut self, mut answer: impl FnMut(&Asker, &[u8], &mut Vec<u8>)) -> usize {
        self.alarm.acknowledge();
        if self.alarm.is_armed() {
            return 0;
        }
        let mut taken = 0;
        for (index, socket) in self.sockets.iter().enumerate() {
            let here = self.batch.receive(socket, index);
            taken += here;
            self.batch.answer(here, &mut answer);
            self.batch.send(socket);
        }
        if taken == 0 {
            self.alarm.arm();
        }
        taken
    }

    /// Sends a deferred response. It is dropped if the kernel cannot take it at once.
    pub fn answer(&self, asker: &Asker, answer: &[u8]) {
        batch::send_one(&self.sockets[asker.socket()], asker, answer);
    }

    /// Returns whether the core may sleep, which it may if the next request will wake it.
    pub fn prepare_sleep(&mut self) -> bool {
        self.alarm.acknowledge();
        self.alarm.is_armed()
    }
}
