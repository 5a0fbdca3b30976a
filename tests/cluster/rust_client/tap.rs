//! A proxy in front of a node's Bolt port that records the frames of each connection.

use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Mutex, MutexGuard};

use rollcall_tests::frame::{Frame, FrameKind, REQUEST};

use super::*;

pub(super) struct Tap {
    pub(super) address: SocketAddr,
    connections: Arc<Mutex<Vec<Tapped>>>,
}

/// One connection. A frame is recorded before it is forwarded.
pub(super) struct Tapped {
    client: TcpStream,
    pub(super) to_server: Vec<Frame>,
    pub(super) to_client: Vec<Frame>,
}

impl Tap {
    pub(super) fn to(node: &Rollcall) -> Self {
        Self::on("127.0.0.1", node, |_| {})
    }

    /// Listens on a loopback address. `edit` may change the bytes of each frame from a client.
    pub(super) fn on(host: &str, node: &Rollcall, edit: fn(&mut [u8])) -> Self {
        let listener = TcpListener::bind((host, 0)).expect("a port");
        let tap = Self {
            address: listener.local_addr().expect("a bound socket"),
            connections: Arc::default(),
        };
        let (bolt, all) = (node.addresses.bolt, Arc::clone(&tap.connections));
        std::thread::spawn(move || {
            for client in listener.incoming().map_while(Result::ok) {
                let Ok(server) = TcpStream::connect(bolt) else {
                    continue;
                };
                let twin = |stream: &TcpStream| stream.try_clone().expect("a descriptor");
                let mut connections = all.lock().expect("no holder panics");
                let index = connections.len();
                connections.push(Tapped {
                    client: twin(&client),
                    to_server: Vec::new(),
                    to_client: Vec::new(),
                });
                for (from, to, is_request) in [
                    (twin(&client), twin(&server), true),
                    (server, client, false),
                ] {
                    let all = Arc::clone(&all);
                    std::thread::spawn(move || {
                        forward(from, to, |frame, bytes| {
                            let mut connections = all.lock().expect("no holder panics");
                            if is_request {
                                edit(bytes);
                                connections[index].to_server.push(frame);
                            } else {
                                connections[index].to_client.push(frame);
                            }
                        });
                    });
                }
            }
        });
        tap
    }

    pub(super) fn settings(&self) -> Settings {
        Settings::servers([self.address.to_string()]).patience(WAIT_TIMEOUT)
    }

    pub(super) fn connections(&self) -> MutexGuard<'_, Vec<Tapped>> {
        self.connections.lock().expect("no holder panics")
    }

    /// The number of requests on each connection.
    pub(super) fn request_counts(&self) -> Vec<usize> {
        self.connections()
            .iter()
            .map(|it| it.requests().count())
            .collect()
    }
}

impl Tapped {
    /// The client's requests, including oneway ones.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Frame> {
        self.to_server
            .iter()
            .filter(|frame| frame.command == REQUEST)
    }

    pub(super) fn is_answered(&self, request: &Frame) -> bool {
        let mut frames = self.to_client.iter();
        frames.any(|it| it.id == request.id && matches!(it.kind, FrameKind::Response(_)))
    }

    pub(super) fn cut(&self) {
        let _ = self.client.shutdown(Shutdown::Both);
    }
}

fn forward(mut from: TcpStream, mut to: TcpStream, record: impl Fn(Frame, &mut [u8])) {
    let _ = to.set_nodelay(true);
    let (mut bytes, mut chunk) = (Vec::new(), [0; 16 << 10]);
    while let Ok(len @ 1..) = from.read(&mut chunk) {
        bytes.extend(&chunk[..len]);
        while let Some((frame, len)) = Frame::decode(&bytes) {
            record(frame, &mut bytes[..len]);
            let _ = to.write_all(&bytes[..len]);
            bytes.drain(..len);
        }
    }
    let _ = to.shutdown(Shutdown::Both);
}
