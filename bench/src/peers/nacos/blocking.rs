//! A Nacos gRPC client that waits for each response, for scenarios that measure only the server's CPU time.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use serde_json::Value as Json;

use super::connection::Connection;
use crate::peers::http2::first_frame;

const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct BlockingClient {
    socket: TcpStream,
    connection: Connection,
    unread: Vec<u8>,
    responses: VecDeque<Vec<u8>>,
    pushes: VecDeque<Vec<u8>>,
}

impl BlockingClient {
    pub(crate) fn connect(server: SocketAddr) -> io::Result<Self> {
        let (mut socket, mut out) = (TcpStream::connect(server)?, Vec::new());
        socket.set_nodelay(true)?;
        socket.set_read_timeout(Some(TIMEOUT))?;
        let connection = Connection::open(&mut out);
        socket.write_all(&out)?;
        let (unread, responses, pushes) = Default::default();
        Ok(Self { socket, connection, unread, responses, pushes })
    }

    /// Returns the body of the response. A refusal is an error.
    pub(crate) fn call(&mut self, kind: &str, request: &Json) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        self.connection.call(kind, request, &mut out);
        self.socket.write_all(&out)?;
        self.next(|it| it.responses.pop_front())
    }

    /// Returns the next request of the server, which is acknowledged.
    pub(crate) fn next_push(&mut self) -> io::Result<Json> {
        Ok(serde_json::from_slice(&self.next(|it| it.pushes.pop_front())?)?)
    }

    fn next(&mut self, take: impl Fn(&mut Self) -> Option<Vec<u8>>) -> io::Result<Vec<u8>> {
        loop {
            if let Some(body) = take(self) {
                return Ok(body);
            }
            let (mut chunk, mut out, mut used) = ([0; 16 << 10], Vec::new(), 0);
            match self.socket.read(&mut chunk)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => self.unread.extend_from_slice(&chunk[..length]),
            }
            while let Some((frame, length)) = first_frame(&self.unread[used..])? {
                self.connection.on_frame(&frame, &mut out, |kind, body| {
                    let queue = if kind.ends_with(b"Response") {
                        &mut self.responses
                    } else {
                        &mut self.pushes
                    };
                    queue.push_back(body.to_vec());
                })?;
                used += length;
            }
            self.unread.drain(..used);
            self.socket.write_all(&out)?;
        }
    }
}
