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
use crate::raw::RawClient;

/// A running relay.
#[derive(Debug)]
pub struct Relay {
    /// The server discovery endpoint for clients.
    pub endpoint: SocketAddr,
    connections: Arc<RelayState>,
}

#[derive(Debug)]
struct RelayState {
    node: Addresses,
    core: Mutex<Option<usize>>,
    hold: AtomicBool,
    open: Mutex<Vec<RelayedConnection>>,
    held: Mutex<Vec<TcpStream>>,
}

#[derive(Debug)]
struct RelayedConnection {
    client: TcpStream,
    server: TcpStream,
    /// Whether the client has sent data. Until then, it may not consider the connection
    /// established, so a cut would not make it reconnect.
    has_sent_data: Arc<AtomicBool>,
}

impl Relay {
    /// Starts a relay to a node.
    pub fn to(node: Addresses) -> Self {
        let listen = || TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).expect("a port is free");
        let (bolt, discovery) = (listen(), listen());
        let connections = Arc::new(RelayState {
            node,
            core: Mutex::default(),
            hold: AtomicBool::default(),
            open: Mutex::default(),
            held: Mutex::default(),
        });
        let endpoint = discovery.local_addr().expect("a bound socket");
        let servers = bolt.local_addr().expect("a bound socket").to_string();
        std::thread::spawn(move || answer_discovery(&discovery, &servers));
        let accepting = Arc::clone(&connections);
        std::thread::spawn(move || accepting.accept(&bolt));
        Self {
            endpoint,
            connections,
        }
    }

    /// Makes further connections land on this core of the node.
    pub fn land_on(&self, core: usize) {
        *self.connections.core.lock().expect("no holder panics") = Some(core);
    }

    /// Disconnects every client. The session's side stays open until [`Self::release`].
    pub fn cut_clients(&self) {
        self.connections.hold.store(true, Ordering::SeqCst);
        for connection in self
            .connections
            .open
            .lock()
            .expect("no holder panics")
            .drain(..)
        {
            self.connections
                .held
                .lock()
                .expect("no holder panics")
                .push(connection.server);
            let _ = connection.client.shutdown(Shutdown::Both);
        }
    }

    /// Closes the session's side of the connections that were cut.
    pub fn release(&self) {
        for server in self
            .connections
            .held
            .lock()
            .expect("no holder panics")
            .drain(..)
        {
            let _ = server.shutdown(Shutdown::Both);
        }
    }

    /// The number of relayed connections on which the client has sent data.
    pub fn connections(&self) -> usize {
        let open = self.connections.open.lock().expect("no holder panics");
        let spoken = open
            .iter()
            .filter(|connection| connection.has_sent_data.load(Ordering::SeqCst));
        spoken.count()
    }
}

impl RelayState {
    fn accept(self: &Arc<Self>, bolt: &TcpListener) {
        for client in bolt.incoming().map_while(Result::ok) {
            let Some(server) = self.connect() else {
                continue;
            };
            let twin = |stream: &TcpStream| stream.try_clone().expect("a descriptor is left");
            let has_sent_data = Arc::<AtomicBool>::default();
            let connection = RelayedConnection {
                client: twin(&client),
                server: twin(&server),
                has_sent_data: Arc::clone(&has_sent_data),
            };
            self.open.lock().expect("no holder panics").push(connection);
            let (there, back) = (Arc::clone(self), Arc::clone(self));
            let (from_client, to_server) = (twin(&client), twin(&server));
            std::thread::spawn(move || there.pump(from_client, to_server, Some(&has_sent_data)));
            std::thread::spawn(move || back.pump(server, client, None));
        }
    }

    fn connect(&self) -> Option<TcpStream> {
        let wanted = *self.core.lock().expect("no holder panics");
        let mut others = Vec::new();
        while others.len() < 200 {
            let mut client = RawClient::try_connect(self.node.bolt).ok()?;
            let is_wanted = wanted.is_none_or(|wanted| {
                // The response shows that a core has accepted the connection.
                client.heartbeat();
                self.node.core_of(client.address()) == Some(wanted)
            });
            if is_wanted {
                let stream = client.writer();
                return stream.set_read_timeout(None).ok().map(|()| stream);
            }
            others.push(client);
        }
        None
    }

    /// Forwards bytes in one direction. The flag, passed only for bytes from the client, is set
    /// on the first read.
    fn pump(&self, mut from: TcpStream, mut to: TcpStream, has_sent_data: Option<&AtomicBool>) {
        let mut chunk = [0; 64 * 1024];
        while let Ok(length @ 1..) = from.read(&mut chunk) {
            if let Some(has_sent_data) = has_sent_data {
                has_sent_data.store(true, Ordering::SeqCst);
            }
            if to.write_all(&chunk[..length]).is_err() {
                break;
            }
        }
        if !(has_sent_data.is_some() && self.hold.load(Ordering::SeqCst) && self.is_held(&to)) {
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

fn answer_discovery(discovery: &TcpListener, servers: &str) {
    for mut stream in discovery.incoming().map_while(Result::ok) {
        let mut request = [0; 4096];
        let Ok(length) = stream.read(&mut request) else {
            continue;
        };
        let text = String::from_utf8_lossy(&request[..length]);
        let (status, body) = if text.starts_with("GET /api/servers/query?") {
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
