//! Background heartbeats for a raw client.

use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::RawClient;
use crate::frame::Frame;

/// Short enough for the shortest idle timeout in the tests.
const HEARTBEATS_APART: Duration = Duration::from_millis(300);

/// Keeps a raw client's connection alive while the test waits for something else.
#[derive(Debug)]
pub struct Heartbeats(Sender<()>);

impl Heartbeats {
    /// Sends heartbeats on this connection until it is dropped.
    pub fn of(client: &RawClient) -> Self {
        let (end, ended) = mpsc::channel();
        let mut writer = client.writer();
        std::thread::spawn(move || {
            while ended.recv_timeout(HEARTBEATS_APART) == Err(RecvTimeoutError::Timeout) {
                if writer
                    .write_all(&Frame::heartbeat(1_000_000).encode())
                    .is_err()
                {
                    return;
                }
            }
        });
        Self(end)
    }

    /// Stops the heartbeats.
    pub fn end(self) {
        drop(self.0);
    }
}
