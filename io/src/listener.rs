//! Listening sockets: one per core and port, all bound before the first accepts, and none on a port
//! that another process serves.
//!
//! `SO_REUSEPORT` spreads connections over the cores, but would also let a second process share the
//! port silently. So each port is first probed without it, under a lock that excludes a process
//! starting at the same time.

mod refuser;

use std::io::{self, ErrorKind};
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::os::fd::AsFd;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net as unix;
use std::thread;
use std::time::{Duration, Instant};

use rollcall_cluster::limits;
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};

use crate::sys;

pub use refuser::{RefusedPort, Refuser};

/// How long to wait for another process that is binding the same port.
const PORT_LOCK_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for a port to become free. The kernel closes the sockets in a killed process's
/// rings shortly after it exits.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How often to retry.
const RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The idle time before the first keepalive probe.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// The range over which connections' first probes are spread.
const KEEPALIVE_SPREAD: Duration = Duration::from_secs(8);
/// How many unanswered probes end a connection.
const KEEPALIVE_PROBES: u32 = 3;
/// The time between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// A peer that acknowledges nothing for this long is disconnected. The kernel applies this to a
/// live peer that reads nothing too. [`limits::WRITE_STALL_MAX`] must expire first, because only
/// then do its publishers get a grace period.
const USER_TIMEOUT: Duration = Duration::from_secs(35);
const _: () = assert!(USER_TIMEOUT.as_secs() > limits::WRITE_STALL_MAX.as_secs());
/// The most unsent bytes that the kernel holds per connection. The rest stay in the process, where
/// newer versions can replace them.
const NOT_SENT_LOW_WATER_BYTES: u32 = 128 << 10;
/// How long a port that defers its accepts waits for a client's first bytes.
const ACCEPT_DEFERRAL_MAX: Duration = Duration::from_secs(1);

/// The receive buffer of a UDP socket. The kernel charges each datagram more than its length.
const UDP_RECEIVE_BUFFER_BYTES: usize = 4 << 20;

/// The sockets of one port.
#[derive(Debug)]
pub struct BoundPort {
    /// The address, with the port that was picked if 0 was asked for.
    pub address: SocketAddr,
    /// One listener per core.
    pub listeners: Vec<TcpListener>,
}

impl BoundPort {
    /// Leaves each connection in the kernel until its client has sent data, or for 1 s. Until then
    /// the client receives no close, whether this node refuses it, stops or crashes.
    ///
    /// SOFABolt for Java needs this. If a connection closes while the library is still setting it
    /// up, its pool for that address stays empty, and it never connects to the address again.
    pub fn defer_accepts(self) -> Result<Self, ListenError> {
        for listener in &self.listeners {
            sys::set_defer_accept(listener.as_fd(), ACCEPT_DEFERRAL_MAX)
                .map_err(|error| ListenError::new(self.address, error))?;
        }
        Ok(self)
    }
}

/// Why a port cannot be listened on.
#[derive(Debug, thiserror::Error)]
pub enum ListenError {
    /// Another socket is listening on the address.
    #[error(
        "{address} is in use: stop the process that listens there (ss -ltnp), or configure another port"
    )]
    InUse {
        /// The requested address.
        address: SocketAddr,
    },
    /// The address is not one of this host's.
    #[error(
        "{address} is not an address of this host: configure one that is, or 0.0.0.0 or [::] for all"
    )]
    NotLocal {
        /// The requested address.
        address: SocketAddr,
    },
    /// Ports this low need a privilege.
    #[error(
        "{address} is a privileged port: configure port 1024 or higher, or grant CAP_NET_BIND_SERVICE"
    )]
    NotAllowed {
        /// The requested address.
        address: SocketAddr,
    },
    /// Any other error.
    #[error("cannot listen on {address}: {error}")]
    Kernel {
        /// The requested address.
        address: SocketAddr,
        /// The OS error.
        error: io::Error,
    },
}

impl ListenError {
    fn new(address: SocketAddr, error: io::Error) -> Self {
        match error.kind() {
            ErrorKind::AddrInUse => Self::InUse { address },
            ErrorKind::AddrNotAvailable => Self::NotLocal { address },
            ErrorKind::PermissionDenied => Self::NotAllowed { address },
            _ => Self::Kernel { address, error },
        }
    }
}

/// Listens on `address` with one socket per core. With port 0, the first socket picks a port and
/// the others share it.
pub fn bind_all(address: SocketAddr, cores: usize) -> Result<BoundPort, ListenError> {
    let refused = |error| ListenError::new(address, error);
    let _lock =
        (address.port() != 0).then(|| lock_port(address.port())).transpose().map_err(refused)?;
    if address.port() != 0 {
        retry_while_in_use(PORT_RELEASE_TIMEOUT, || probe(address)).map_err(refused)?;
    }
    let mut bound = address;
    let mut sockets = Vec::with_capacity(cores);
    for _ in 0..cores.max(1) {
        let socket = bind(bound).map_err(refused)?;
        bound = local_address(&socket).map_err(refused)?;
        sockets.push(socket);
    }
    for socket in &sockets {
        socket.listen(limits::LISTEN_BACKLOG).map_err(refused)?;
    }
    Ok(BoundPort {
        address: bound,
        listeners: sockets.into_iter().map(TcpListener::from).collect(),
    })
}

/// Returns the error that [`bind_all`] would, without listening or waiting.
pub fn check(address: SocketAddr) -> Result<(), ListenError> {
    probe(address).map_err(|error| ListenError::new(address, error))
}

/// Binds one UDP socket per core, over which the kernel spreads the datagrams. Fails if the port is
/// in use.
pub fn bind_datagrams(address: SocketAddr, cores: usize) -> Result<Vec<UdpSocket>, ListenError> {
    let refused = |error| ListenError::new(address, error);
    let bind = |is_shared: bool| {
        let socket = Socket::new(Domain::for_address(address), Type::DGRAM, Some(Protocol::UDP))?;
        socket.set_reuse_port(is_shared)?;
        // The kernel caps this at its own limit.
        socket.set_recv_buffer_size(UDP_RECEIVE_BUFFER_BYTES)?;
        if address.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        socket.bind(&address.into())?;
        Ok(UdpSocket::from(socket))
    };
    drop(bind(false).map_err(refused)?);
    let sockets = (0..cores.max(1)).map(|_| bind(true));
    sockets.collect::<Result<_, _>>().map_err(refused)
}

/// Fails if any socket is already listening on `address`.
fn probe(address: SocketAddr) -> io::Result<()> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    if address.is_ipv6() {
        socket.set_only_v6(false)?;
    }
    socket.bind(&address.into())
}

fn bind(address: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    socket.set_reuse_port(true)?;
    if address.is_ipv6() {
        // [::] serves IPv4 clients too.
        socket.set_only_v6(false)?;
    }
    tune(&socket)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Sets the options that accepted sockets inherit.
fn tune(socket: &Socket) -> io::Result<()> {
    let socket = SockRef::from(socket);
    socket.set_tcp_nodelay(true)?;
    socket.set_tcp_notsent_lowat(NOT_SENT_LOW_WATER_BYTES)?;
    let keepalive = TcpKeepalive::new()
        .with_time(KEEPALIVE_IDLE)
        .with_interval(KEEPALIVE_INTERVAL)
        .with_retries(KEEPALIVE_PROBES);
    socket.set_tcp_keepalive(&keepalive)?;
    socket.set_tcp_user_timeout(Some(USER_TIMEOUT))
}

/// Spreads out the keepalive probes of connections that went idle together. The kernel's receive
/// backlog holds 1,000 packets by default, and a probe dropped there counts against its peer.
/// `number` is any value that varies between connections.
pub(crate) fn spread_keepalive(socket: &impl AsFd, number: usize) -> io::Result<()> {
    let spread = KEEPALIVE_SPREAD.as_secs();
    let later = Duration::from_secs(number as u64 % spread);
    let keepalive = TcpKeepalive::new().with_time(KEEPALIVE_IDLE + later);
    SockRef::from(socket).set_tcp_keepalive(&keepalive)
}

fn local_address(socket: &Socket) -> io::Result<SocketAddr> {
    let address = socket.local_addr()?;
    address.as_socket().ok_or_else(|| ErrorKind::AddrNotAvailable.into())
}

/// Takes a named lock that all Rollcall processes of this network namespace share. Dropping the socket releases it, and so does a crash.
pub(crate) fn take_host_lock(name: &str, timeout: Duration) -> io::Result<unix::UnixDatagram> {
    let name = unix::SocketAddr::from_abstract_name(format!("rollcall/{name}"))?;
    retry_while_in_use(timeout, || unix::UnixDatagram::bind_addr(&name))
}

/// Held while a port is probed and bound.
fn lock_port(port: u16) -> io::Result<unix::UnixDatagram> {
    take_host_lock(&format!("port/{port}"), PORT_LOCK_TIMEOUT)
}

/// Retries `attempt` while the address is in use, until the timeout.
fn retry_while_in_use<T>(
    timeout: Duration,
    mut attempt: impl FnMut() -> io::Result<T>,
) -> io::Result<T> {
    let started = Instant::now();
    loop {
        match attempt() {
            Err(error) if error.kind() == ErrorKind::AddrInUse && started.elapsed() < timeout => {
                thread::sleep(RETRY_INTERVAL);
            }
            ended => return ended,
        }
    }
}

/// Binds a single listener that does not share its port.
pub(crate) fn bind_exclusive(address: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let attempt = || {
        let socket = Socket::new(Domain::for_address(address), Type::STREAM, Some(Protocol::TCP))?;
        socket.set_reuse_address(true)?;
        socket.bind(&address.into())?;
        socket.listen(backlog)?;
        Ok(TcpListener::from(socket))
    };
    retry_while_in_use(PORT_RELEASE_TIMEOUT, attempt)
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::net::{Ipv4Addr, Ipv6Addr};
    use std::process::Command;

    use super::*;

    fn loopback(port: u16) -> SocketAddr {
        SocketAddr::from((Ipv4Addr::LOCALHOST, port))
    }

    #[test]
    fn a_port_that_is_served_is_refused_though_it_could_be_shared() {
        let first = bind_all(loopback(0), 2).expect("a free port");

        let second = bind_all(first.address, 2);

        assert!(
            matches!(second, Err(ListenError::InUse { address }) if address == first.address),
            "{second:?}"
        );
        drop(first);
    }

    #[test]
    fn a_port_that_another_process_serves_is_refused() {
        const IN_CHILD: &str = "ROLLCALL_TEST_LISTENS";
        if let Ok(port) = env::var(IN_CHILD) {
            let refused = bind_all(loopback(port.parse().expect("a port")), 1);
            assert!(matches!(refused, Err(ListenError::InUse { .. })), "{refused:?}");
            return;
        }
        let ours = bind_all(loopback(0), 2).expect("a free port");

        let child = Command::new(env::current_exe().expect("this test"))
            .args(["--exact", "listener::tests::a_port_that_another_process_serves_is_refused"])
            .env(IN_CHILD, ours.address.port().to_string())
            .output()
            .expect("a child process");

        // A filter that selects no test succeeds too.
        let has_run = String::from_utf8_lossy(&child.stdout).contains("ok. 1 passed;");
        assert!(child.status.success() && has_run, "{child:?}");
    }

    #[test]
    fn a_port_served_on_all_addresses_is_refused_for_one() {
        let all = bind_all(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)), 1).expect("a free port");

        let one = bind_all(loopback(all.address.port()), 1);

        assert!(matches!(one, Err(ListenError::InUse { .. })), "{one:?}");
        assert!(one.is_err_and(|error| error.to_string().contains("is in use")));
    }

    #[test]
    fn two_starts_at_once_never_share_a_port() {
        let free = bind_all(loopback(0), 1).expect("a free port").address;

        let starts: Vec<_> = (0..4).map(|_| thread::spawn(move || bind_all(free, 2))).collect();
        let results: Vec<_> =
            starts.into_iter().map(|start| start.join().expect("no panic")).collect();

        assert_eq!(results.iter().filter(|result| result.is_ok()).count(), 1, "{results:?}");
    }

    #[test]
    fn a_port_is_free_again_when_its_listeners_are_gone() {
        let address = bind_all(loopback(0), 2).expect("a free port").address;

        assert!(bind_all(address, 2).is_ok());
    }

    mod process_tier {
        use super::*;

        #[test]
        #[ignore = "process tier: needs IPv6"]
        fn ipv6_is_listened_on_too() {
            let listening =
                bind_all(SocketAddr::from((Ipv6Addr::LOCALHOST, 0)), 2).expect("a free port");

            assert_eq!(listening.listeners.len(), 2);
            assert!(listening.address.is_ipv6());
        }
    }

    #[test]
    fn keepalive_probes_are_spread_out() {
        let listening = bind_all(loopback(0), 1).expect("a free port");
        let times = (0..16).map(|number| {
            let _client = std::net::TcpStream::connect(listening.address).expect("a listener");
            let (accepted, _) = listening.listeners[0].accept().expect("a client");
            spread_keepalive(&accepted, number).expect("an open socket");
            SockRef::from(&accepted).tcp_keepalive_time().expect("an open socket")
        });

        let times: std::collections::BTreeSet<_> = times.collect();

        assert_eq!(times.len(), 8);
        assert!(times.first() == Some(&KEEPALIVE_IDLE));
    }

    #[test]
    fn accepted_sockets_inherit_how_their_peer_is_watched() {
        let listening = bind_all(loopback(0), 1).expect("a free port");
        let _client = std::net::TcpStream::connect(listening.address).expect("a listener");

        let (accepted, _) = listening.listeners[0].accept().expect("a client");

        let socket = SockRef::from(&accepted);
        assert!(socket.tcp_nodelay().expect("an open socket"));
        assert!(socket.keepalive().expect("an open socket"));
        assert_eq!(socket.tcp_keepalive_time().expect("an open socket"), KEEPALIVE_IDLE);
        assert_eq!(socket.tcp_user_timeout().expect("an open socket"), Some(USER_TIMEOUT));
        assert_eq!(socket.tcp_notsent_lowat().expect("an open socket"), NOT_SENT_LOW_WATER_BYTES);
    }

    #[test]
    fn a_remote_address_is_named_in_the_error() {
        let error = bind_all("192.0.2.1:0".parse().expect("an address"), 1).expect_err("not ours");

        assert!(
            error.to_string().starts_with("192.0.2.1:0 is not an address of this host"),
            "{error}"
        );
    }
}
