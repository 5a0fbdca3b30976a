//! The baseline for a change in a cluster: a process that only passes bytes on to the next hop.
//!
//! A connection starts with its route: the loopback ports of the remaining hops. Each hop takes the first.

use std::io::{self, Read};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::thread;

use crate::harness::link_proxy::forward;

/// Serves until the process is killed. Each hop is a thread that sleeps in a read.
pub(super) fn serve(listener: &TcpListener) -> io::Result<()> {
    loop {
        let (from, _) = listener.accept()?;
        thread::spawn(move || relay(&from));
    }
}

fn relay(mut from: &TcpStream) -> io::Result<()> {
    let mut port = [0; 2];
    from.read_exact(&mut port)?;
    let to = TcpStream::connect((Ipv4Addr::LOCALHOST, u16::from_be_bytes(port)))?;
    to.set_nodelay(true)?;
    forward(from, &to, |_| {});
    Ok(())
}
