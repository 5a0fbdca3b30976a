//! One connection of the flood. It never blocks, so that one thread can serve hundreds.

use std::io::{self, ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpStream};

use rollcall_cluster::admission::OVERLOADED;

/// Nearly as many calls as a gRPC client may have open.
const OPEN_REQUESTS_MAX: usize = 120;

/// What has happened to the requests for one node.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct FloodCounts {
    pub(super) offered: usize,
    /// Requests that were due while their connection was full.
    pub(super) unsent: usize,
    pub(super) served: usize,
    /// Requests that were refused because of overload.
    pub(super) refused: usize,
    /// Requests that failed for another reason.
    pub(super) failed: usize,
    /// Connections that have ended.
    pub(super) closed: usize,
}

/// The success of a request, or the text of its failure.
pub(super) type FloodResponse = Result<(), String>;

/// The client's side of a protocol.
pub(super) trait FloodProtocol: Send {
    /// Appends the next request. Returns false if flow control forbids that.
    fn write_request(&mut self, output: &mut Vec<u8>) -> bool;

    /// Handles the first frame of `input` if it is complete. Returns its length, and the response that it completes.
    fn read_frame(
        &mut self,
        input: &[u8],
        output: &mut Vec<u8>,
    ) -> Option<(usize, Option<FloodResponse>)>;
}

pub(super) struct FloodConnection {
    socket: TcpStream,
    protocol: Box<dyn FloodProtocol>,
    input: Vec<u8>,
    output: Vec<u8>,
    open_requests: usize,
}

impl FloodConnection {
    pub(super) fn open(
        server: SocketAddr,
        preface: &[u8],
        protocol: impl FloodProtocol + 'static,
    ) -> Self {
        let mut socket = TcpStream::connect(server).expect("the node accepts connections");
        socket.write_all(preface).expect("an open connection");
        socket.set_nodelay(true).expect("a socket");
        socket.set_nonblocking(true).expect("a socket");
        Self {
            socket,
            protocol: Box::new(protocol),
            input: Vec::new(),
            output: Vec::new(),
            open_requests: 0,
        }
    }

    /// Counts the responses that have arrived, and sends `due` more requests. An error ends the connection.
    pub(super) fn exchange(&mut self, due: usize, counts: &mut FloodCounts) -> io::Result<()> {
        self.receive(counts)?;
        counts.offered += due;
        for _ in 0..due {
            if self.open_requests < OPEN_REQUESTS_MAX
                && self.protocol.write_request(&mut self.output)
            {
                self.open_requests += 1;
            } else {
                counts.unsent += 1;
            }
        }
        match self.socket.write(&self.output) {
            Ok(written) => drop(self.output.drain(..written)),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn receive(&mut self, counts: &mut FloodCounts) -> io::Result<()> {
        match self.socket.read_to_end(&mut self.input) {
            Ok(_) => return Err(ErrorKind::UnexpectedEof.into()),
            Err(error) if error.kind() == ErrorKind::WouldBlock => {}
            Err(error) => return Err(error),
        }
        let mut consumed = 0;
        while let Some((length, response)) =
            self.protocol.read_frame(&self.input[consumed..], &mut self.output)
        {
            consumed += length;
            let Some(response) = response else { continue };
            self.open_requests -= 1;
            match response {
                Ok(()) => counts.served += 1,
                Err(text) if text.contains(OVERLOADED) => counts.refused += 1,
                Err(text) => {
                    if counts.failed == 0 {
                        println!("a request of the flood failed: {text:?}");
                    }
                    counts.failed += 1;
                }
            }
        }
        self.input.drain(..consumed);
        Ok(())
    }
}
