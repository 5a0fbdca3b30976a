//! A TCP relay between a third-party client and a session, for simulating network failures.
//!
//! It answers server discovery with its own address and forwards bytes. It can connect from a port
//! that lands on a chosen core, and it can drop the client while the session's side of the
//! connection stays open.

use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use crate::program::Addresses;

/// A running relay.
#[derive(Debug)]
pub struct Relay {
    /// The server discovery endpoint for clients.
    pub endpoint: SocketAddr,
    ways: Arc<Ways>,
}

#[derive(Debug)]
struct Ways {
    node: Addresses,
    core: Mutex<Option<usize>>,
    hold: AtomicBool,
    open: Mutex<Vec<Way>>,
    held: Mutex<Vec<TcpStream>>,
}

#[derive(Debug)]
struct Way {
    client: TcpStream,
    server: TcpStream,
    /// Whether the client has sent data. Until then, it may not consider the connection
    /// established, so a cut would not make it reconnect.
    has_spoken: Arc<AtomicBool>,
}

impl Relay {
    /// Starts a relay to a node.
    pub fn to(node: Addresses) -> Self {
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let (bolt, discovery) = (listen(), listen());
        let ways = Arc::new(Ways {
            node,
            core: Mutex::default(),
            hold: AtomicBool::default(),
            open: Mutex::default(),
            held: Mutex::default(),
        });
        let endpoint = discovery.local_addr().expect("a bound socket");
        let servers = bolt.local_addr().expect("a bound socket").to_string();
        std::thread::spawn(move || answer_discovery(&discovery, &servers));
        let accepting = Arc::clone(&ways);
        std::thread::spawn(move || accepting.accept(&bolt));
        Self { endpoint, ways }
    }

    /// Makes further connections land on this core of the node.
    pub fn land_on(&self, core: usize) {
        *self.ways.core.lock().expect("no holder panics") = Some(core);
    }

    /// Disconnects every client. The session's side stays open until [`Self::release`].
    pub fn cut_clients(&self) {
        self.ways.hold.store(true, Ordering::SeqCst);
        for way in self.ways.open.lock().expect("no holder panics").drain(..) {
            self.ways
                .held
                .lock()
                .expect("no holder panics")
                .push(way.server);
            let _ = way.client.shutdown(Shutdown::Both);
        }
    }

    /// Closes the session's side of the connections that were cut.
    pub fn release(&self) {
        for server in self.ways.held.lock().expect("no holder panics").drain(..) {
            let _ = server.shutdown(Shutdown::Both);
        }
    }

    /// The number of relayed connections on which the client has sent data.
    pub fn ways(&self) -> usize {
        let open = self.ways.open.lock().expect("no holder panics");
        let spoken = open
            .iter()
            .filter(|way| way.has_spoken.load(Ordering::SeqCst));
        spoken.count()
    }
}

impl Ways {
    fn accept(self: &Arc<Self>, bolt: &TcpListener) {
        for client in bolt.incoming().map_while(Result::ok) {
            let Some(server) = self.connect() else {
                continue;
            };
            let twin = |stream: &TcpStream| stream.try_clone().expect("a descriptor is left");
            let has_spoken = Arc::<AtomicBool>::default();
            let way = Way {
                client: twin(&client),
                server: twin(&server),
                has_spoken: Arc::clone(&has_spoken),
            };
            self.open.lock().expect("no holder panics").push(way);
            let (there, back) = (Arc::clone(self), Arc::clone(self));
            let (from_client, to_server) = (twin(&client), twin(&server));
            std::thread::spawn(move || there.pump(from_client, to_server, Some(&has_spoken)));
            std::thread::spawn(move || back.pump(server, client, None));
        }
    }

    fn connect(&self) -> Option<TcpStream> {
        let wanted = *self.core.lock().expect("no holder panics");
        let mut others = Vec::new();
        while others.len() < 200 {
            let stream = TcpStream::connect(self.node.bolt).ok()?;
            let _ = stream.set_nodelay(true);
            let Some(wanted) = wanted else {
                return Some(stream);
            };
            let address = stream.local_addr().ok()?;
            if core_soon(&self.node, address) == Some(wanted) {
                return Some(stream);
            }
            others.push(stream);
        }
        None
    }

    /// Forwards bytes in one direction. The flag, passed only for bytes from the client, is set
    /// on the first read.
    fn pump(&self, mut from: TcpStream, mut to: TcpStream, has_spoken: Option<&AtomicBool>) {
        let mut chunk = [0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut chunk) {
            if let Some(has_spoken) = has_spoken {
                has_spoken.store(true, Ordering::SeqCst);
            }
            if to.write_all(&chunk[..length]).is_err() {
                break;
            }
        }
        if !(has_spoken.is_some() && self.hold.load(Ordering::SeqCst) && self.is_held(&to)) {
            let _ = to.shutdown(Shutdown::Both);
        }
    }

    fn is_held(&self, server: &TcpStream) -> bool {
        let address = |stream: &TcpStream| stream.local_addr().ok();
        self.held
            .lock()
            .expect("no holder panics")
            .iter()
            .any(|held| address(held) == address(server))
    }
}

/// The core of a connection that may not have been accepted yet.
fn core_soon(node: &Addresses, address: SocketAddr) -> Option<usize> {
    (0..50).find_map(|_| node.core_of(address))
}

fn answer_discovery(discovery: &TcpListener, servers: &str) {
    for mut stream in discovery.incoming().map_while(Result::ok) {
        let mut request = [0; 4096];
        let Ok(length) = stream.read(&mut request) else {
            continue;
        };
        let asked = String::from_utf8_lossy(&request[..length]);
        let (status, body) = if asked.starts_with("GET /api/servers/query?") {
            ("200 OK", servers)
        } else {
            ("404 Not Found", "")
        };
        let head = format!(
            "HTTP/1.1 {status}\r\nContent-Type: text/plain\r\nContent-Length: {}\r\nConnection: close\r\n\r\n",
            body.len()
        );
        let _ = stream.write_all(format!("{head}{body}").as_bytes());
    }
}
