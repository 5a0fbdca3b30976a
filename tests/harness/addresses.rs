//! Ports and loopback addresses that belong to one test until it ends.
//!
//! A test reserves blocks of ports. The lock on a block is an abstract Unix socket, so it also excludes other test processes, and the kernel
//! releases it if the process dies. A node that restarts therefore finds its ports free.

use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{self, UnixDatagram};
use std::sync::atomic::{AtomicU32, Ordering};

use socket2::{Domain, Socket, Type};

use crate::context;

/// Nacos gRPC clients connect to the HTTP port plus this offset.
pub(crate) const NACOS_OFFSET: u16 = 1_000;
const FIRST_PORT: u16 = 22_000;
const BLOCKS: u32 = 250;
const BLOCK_PORTS: u16 = 20;

/// The blocks of one test.
#[derive(Default)]
pub(crate) struct Reservation {
    /// The number and the lock of each block.
    blocks: Vec<(u8, UnixDatagram)>,
    unused_ports: Range<u16>,
}

impl Reservation {
    fn add_block(&mut self) {
        static NEXT: AtomicU32 = AtomicU32::new(0);
        let mut locked = (0..BLOCKS).filter_map(|_| {
            let block = (std::process::id() + NEXT.fetch_add(1, Ordering::Relaxed)) % BLOCKS;
            let name = net::SocketAddr::from_abstract_name(format!("rollcall-test-ports-{block}"));
            let lock = UnixDatagram::bind_addr(&name.expect("a short name")).ok()?;
            Some((u8::try_from(block).expect("at most 256 blocks"), lock))
        });
        let (block, lock) = locked.next().expect("a block of ports is free");
        let index = u16::from(block) * BLOCK_PORTS;
        // Every other thousand is skipped, so that each port comes with its Nacos gRPC port.
        let first = FIRST_PORT + index / NACOS_OFFSET * 2 * NACOS_OFFSET + index % NACOS_OFFSET;
        self.unused_ports = first..first + BLOCK_PORTS;
        self.blocks.push((block, lock));
    }
}

/// Returns a port that no other test gets, on any address. It is outside the ephemeral range: a client that reconnects to an ephemeral port
/// while no server listens there can end up connected to itself.
pub fn free_port(ip: Ipv4Addr) -> SocketAddr {
    context::with(|test| {
        loop {
            let ports = test.reservation.unused_ports.by_ref();
            match ports.map(|port| SocketAddr::from((ip, port))).find(|address| is_free(*address)) {
                Some(address) => return address,
                None => test.reservation.add_block(),
            }
        }
    })
}

/// An address in a /24 loopback network that no other test uses. Fixed ports are free there, and a closed port stays closed.
pub fn own_ip(host: u8) -> Ipv4Addr {
    context::with(|test| {
        if test.reservation.blocks.is_empty() {
            test.reservation.add_block();
        }
        Ipv4Addr::new(127, 1, test.reservation.blocks[0].0, host)
    })
}

/// Whether a listener could be bound to the address. The check does not listen: a child process that
/// another thread is starting would hold the socket, and with it the port, until its `exec`.
pub(crate) fn is_free(address: SocketAddr) -> bool {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    socket.set_reuse_address(true).expect("a TCP socket");
    socket.bind(&address.into()).is_ok()
}

#[cfg(test)]
mod tests {
    use std::thread;

    use super::*;

    #[test]
    fn the_threads_of_a_test_share_its_network_and_another_test_gets_its_own() {
        let own = own_ip(1);
        let ip_on = |builder: thread::Builder| {
            builder.spawn(|| own_ip(1)).expect("a thread").join().expect("an address")
        };
        assert_eq!(ip_on(thread::Builder::new()), own);
        assert_ne!(ip_on(thread::Builder::new().name("another".into())), own);
    }
}
