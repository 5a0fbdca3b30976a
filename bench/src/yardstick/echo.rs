//! The baseline for DNS: receives datagrams in batches and echoes them.

use std::io;
use std::net::{Ipv4Addr, UdpSocket};

use rollcall_io::executor::WakeHandle;
use rollcall_io::sockets::udp_server::UdpServer;
use rustix::event::{PollFd, PollFlags, poll};

/// Serves until the process is killed.
pub(super) fn serve() -> io::Result<()> {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
    let address = socket.local_addr()?;
    eprintln!(r#"{{"protocol":"dns","address":"{address}"}}"#);
    eprintln!(r#"{{"message":"ready"}}"#);
    let waiting = socket.try_clone()?;
    let mut server = UdpServer::new(vec![socket], &WakeHandle::new()?)?;
    loop {
        if server.serve(|_, question, out| out.extend_from_slice(question)) == 0 {
            poll(&mut [PollFd::new(&waiting, PollFlags::IN)], None)?;
        }
    }
}
