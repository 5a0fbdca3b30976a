//! UDP request server with TCP fallback for large responses.
//!
//! The core's event loop receives and answers datagrams in batches, with two system calls per
//! batch, which keeps each request cheap. Polling an idle server makes no system call.

mod batch;
mod tcp;

use std::io;
use std::net::{TcpListener, UdpSocket};
use std::os::fd::AsFd;

use crate::executor::WakeHandle;
use crate::runtime::ReadinessAlarm;
use crate::sys::Epoll;
use batch::DatagramBatch;

pub use batch::RequestSource;
pub use tcp::{TcpEndpoints, TcpFallback, TcpRequestHandler};

/// One core's sockets for a port.
#[derive(Debug, Default)]
pub struct UdpServerSockets {
    pub datagrams: Vec<UdpSocket>,
    pub streams: Vec<TcpListener>,
}

/// The UDP server of one core.
pub struct UdpServer {
    sockets: Vec<UdpSocket>,
    alarm: ReadinessAlarm,
    batch: DatagramBatch,
}

impl UdpServer {
    /// Serves `sockets`. A request wakes the core if it sleeps.
    pub fn new(sockets: Vec<UdpSocket>, wake_handle: &WakeHandle) -> io::Result<Self> {
        let readiness = Epoll::new()?;
        for (index, socket) in sockets.iter().enumerate() {
            batch::enable_packet_info(socket)?;
            readiness.add(socket.as_fd(), libc::EPOLLIN as u32, index as u64)?;
        }
        Ok(Self {
            alarm: ReadinessAlarm::new(&readiness, wake_handle)?,
            sockets,
            batch: DatagramBatch::new(),
        })
    }

    /// Receives one batch per socket, calls the handler with each request and a response buffer,
    /// and sends the responses. Returns the number of requests.
    pub fn serve(&mut self, mut handler: impl FnMut(&RequestSource, &[u8], &mut Vec<u8>)) -> usize {
        self.alarm.acknowledge();
        if self.alarm.is_armed() {
            return 0;
        }
        let mut total = 0;
        for (index, socket) in self.sockets.iter().enumerate() {
            let count = self.batch.receive(socket, index);
            total += count;
            self.batch.handle(count, &mut handler);
            self.batch.send(socket);
        }
        if total == 0 {
            self.alarm.arm();
        }
        total
    }

    /// Sends a deferred response. It is dropped if the kernel cannot take it at once.
    pub fn respond(&self, source: &RequestSource, response: &[u8]) {
        batch::send_one(&self.sockets[source.socket()], source, response);
    }

    /// Returns whether the core may sleep, which it may if the next request will wake it.
    pub fn prepare_sleep(&mut self) -> bool {
        self.alarm.acknowledge();
        self.alarm.is_armed()
    }
}
