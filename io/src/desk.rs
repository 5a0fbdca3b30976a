//! A port where anybody asks by datagram, or by a connection where the answer is too long for one.
//!
//! Datagrams are taken and answered in batches by whoever takes turns, with two calls of the kernel for each: what makes one of them cheap. While
//! there are none, a look costs no call.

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

/// The sockets of one core at such a port.
#[derive(Debug, Default)]
pub struct Sockets {
    /// Where datagrams come.
    pub datagrams: Vec<UdpSocket>,
    /// Where connections come.
    pub streams: Vec<TcpListener>,
}

/// The datagrams of a core.
pub struct Desk {
    sockets: Vec<UdpSocket>,
    alarm: Alarm,
    batch: Batch,
}

impl Desk {
    /// Takes what comes to these sockets. Whoever asks while the core sleeps rings.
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

    /// Hands on the questions that are there, up to a bound, each with room for its answer, and sends what was written. Says how many there were.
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

    /// Answers a question that was handed on before. What the kernel does not take at once is lost, as datagrams may be.
    pub fn answer(&self, asker: &Asker, answer: &[u8]) {
        batch::send_one(&self.sockets[asker.socket()], asker, answer);
    }

    /// Makes the next question ring the core's bell. False if there is one.
    pub fn prepare_sleep(&mut self) -> bool {
        self.alarm.acknowledge();
        self.alarm.is_armed()
    }
}
