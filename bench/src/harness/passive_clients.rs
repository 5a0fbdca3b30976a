//! Well-behaved clients that acknowledge every push and count what they receive, without checking
//! its content.

use std::io;
use std::time::Duration;

use rollcall_protocol::bolt::{Frame, Kind, Status};
use rollcall_protocol::sofa::{RegisterResponse, received_data};

use crate::harness::clients::{Clients, FrameHandler};
use crate::harness::wire;

/// Connections that send their registrations before the responses are awaited.
const BATCH: usize = 500;
/// The time limit for one batch.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Counters of what a group of clients has received.
#[derive(Debug)]
pub(crate) struct PassiveClients {
    acknowledgement: Vec<u8>,
    /// Accepted registrations.
    pub(crate) accepted: usize,
    /// Refused registrations.
    pub(crate) refused: usize,
    /// Pushes received.
    pub(crate) pushes: usize,
    /// Heartbeat responses received.
    pub(crate) heartbeats: usize,
    /// Connections closed by the server.
    pub(crate) closed: usize,
}

impl Default for PassiveClients {
    fn default() -> Self {
        Self {
            acknowledgement: wire::acknowledgement(),
            accepted: 0,
            refused: 0,
            pushes: 0,

            heartbeats: 0,
            closed: 0,
        }
    }
}

impl PassiveClients {
    /// Sends the frames that `write` produces for each connection, in batches. Waits for every
    /// response and for `pushes_each` pushes per connection.
    pub(crate) fn register(
        &mut self,
        clients: &mut Clients,
        connections: std::ops::Range<usize>,
        pushes_each: usize,
        mut write: impl FnMut(usize, &mut Vec<u8>) -> usize,
    ) -> io::Result<()> {
        let mut frames = Vec::new();
        let (mut responses, mut pushes) = (self.accepted + self.refused, self.pushes);
        let mut next = connections.start;
        while next < connections.end {
            let end = connections.end.min(next + BATCH);
            for connection in next..end {
                frames.clear();
                responses += write(connection, &mut frames);
                pushes += pushes_each;
                clients.register(connection, &frames)?;
            }
            next = end;
            let done = clients.poll_until(TIMEOUT, self, |passive| {
                passive.accepted + passive.refused >= responses && passive.pushes >= pushes
            })?;
            if !done {
                let missing = responses - self.accepted - self.refused;
                return Err(io::Error::other(format!("{missing} registrations were not answered")));
            }
        }
        Ok(())
    }

    /// Describes the server's misbehavior, if any.
    pub(crate) fn problem(&self) -> Option<String> {
        let Self { refused, closed, .. } = self;
        (refused + closed > 0)
            .then(|| format!("{refused} registrations refused, {closed} connections ended"))
    }
}

impl FrameHandler for PassiveClients {
    fn on_frame(&mut self, _: usize, frame: &Frame<'_>, out: &mut Vec<u8>) {
        match frame.kind {
            Kind::Request { .. } => {
                self.pushes += usize::from(frame.class == received_data::CLASS.as_bytes());
                wire::append_as(out, &self.acknowledgement, frame.request_id);
            }
            Kind::Response { status: Status::Success } if is_accepted(frame) => self.accepted += 1,
            Kind::HeartbeatAck { .. } => self.heartbeats += 1,
            _ => self.refused += 1,
        }
    }

    fn on_close(&mut self, _: usize) {
        self.closed += 1;
    }
}

/// Whether a response accepts the registration.
pub(crate) fn is_accepted(frame: &Frame<'_>) -> bool {
    RegisterResponse::decode(frame.content)
        .is_ok_and(|response| response.success && !response.refused)
}
