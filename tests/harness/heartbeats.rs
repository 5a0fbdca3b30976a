//! Background heartbeats for a raw client.

use std::io::Write;
use std::sync::mpsc::{self, RecvTimeoutError, Sender};
use std::time::Duration;

use crate::RawClient;
use crate::frame::Frame;

/// Short enough for the shortest idle timeout in the tests.
const HEARTBEAT_INTERVAL: Duration = Duration::from_millis(300);

/// Keeps a raw client's connection alive while the test waits for something else.
#[derive(Debug)]
pub struct Heartbeats(Sender<()>);

impl Heartbeats {
    /// Sends heartbeats on this connection until it is dropped.
    pub fn start(client: &RawClient) -> Self {
        let (end, ended) = mpsc::channel();
        let mut writer = client.writer();
        std::thread::spawn(move || {
            while ended.recv_timeout(HEARTBEAT_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                if writer.write_all(&Frame::heartbeat(1_000_000).encode()).is_err() {
                    return;
                }
            }
        });
        Self(end)
    }

    pub fn stop(self) {
        drop(self.0);
    }
}
