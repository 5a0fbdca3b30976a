//! A proxy in front of a node's Bolt port that records the frames of each connection.

use std::net::{Shutdown, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard};

use rollcall_tests::Relay;
use rollcall_tests::frame::{Frame, FrameKind, REQUEST};
use rollcall_tests::relay::{Connection, Direction, Filter};

use super::*;

pub(super) struct Tap {
    pub(super) address: SocketAddr,
    connections: Arc<Mutex<Vec<Tapped>>>,
}

/// One connection. A frame is recorded before it is forwarded.
pub(super) struct Tapped {
    connection: Arc<Connection>,
    pub(super) to_server: Vec<Frame>,
    pub(super) to_client: Vec<Frame>,
}

impl Tap {
    pub(super) fn to(node: &Rollcall) -> Self {
        Self::on("127.0.0.1", node, |_| {})
    }

    /// Listens on a loopback address. `edit` may change the bytes of each frame from a client.
    pub(super) fn on(host: &str, node: &Rollcall, edit: fn(&mut [u8])) -> Self {
        let connections = Arc::<Mutex<Vec<Tapped>>>::default();
        let (ip, all) = (host.parse().expect("an IP address"), Arc::clone(&connections));
        let relay = Relay::with_filter(ip, node.addresses.bolt, move |connection| {
            Ok(recorder(connection, Arc::clone(&all), edit))
        });
        Self { address: relay.address, connections }
    }

    pub(super) fn settings(&self) -> Settings {
        Settings::servers([self.address.to_string()]).patience(WAIT_TIMEOUT)
    }

    pub(super) fn connections(&self) -> MutexGuard<'_, Vec<Tapped>> {
        self.connections.lock().expect("an unpoisoned lock")
    }

    /// The number of requests on each connection.
    pub(super) fn request_counts(&self) -> Vec<usize> {
        self.connections().iter().map(|it| it.requests().count()).collect()
    }
}

impl Tapped {
    /// The client's requests, including oneway ones.
    pub(super) fn requests(&self) -> impl Iterator<Item = &Frame> {
        self.to_server.iter().filter(|frame| frame.command == REQUEST)
    }

    pub(super) fn is_answered(&self, request: &Frame) -> bool {
        let mut frames = self.to_client.iter();
        frames.any(|it| it.id == request.id && matches!(it.kind, FrameKind::Response(_)))
    }

    pub(super) fn cut(&self) {
        let _ = self.connection.client.shutdown(Shutdown::Both);
    }
}

/// Adds a connection to `all`, and returns the filter that records its frames.
fn recorder(
    connection: Arc<Connection>,
    all: Arc<Mutex<Vec<Tapped>>>,
    edit: fn(&mut [u8]),
) -> Filter {
    let index = {
        let mut all = all.lock().expect("an unpoisoned lock");
        all.push(Tapped {
            connection: Arc::clone(&connection),
            to_server: Vec::new(),
            to_client: Vec::new(),
        });
        all.len() - 1
    };
    let buffers: [Mutex<Vec<u8>>; 2] = Default::default();
    Box::new(move |direction, chunk| {
        let mut bytes = buffers[direction as usize].lock().expect("an unpoisoned lock");
        bytes.extend(chunk);
        while let Some((frame, len)) = Frame::decode(&bytes) {
            let mut all = all.lock().expect("an unpoisoned lock");
            if direction == Direction::ToServer {
                edit(&mut bytes[..len]);
                all[index].to_server.push(frame);
            } else {
                all[index].to_client.push(frame);
            }
            drop(all);
            connection.send(direction, &bytes[..len])?;
            bytes.drain(..len);
        }
        Ok(())
    })
}
