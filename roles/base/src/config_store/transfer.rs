//! Downloads and uploads of config entries within the node's memory, for the Nacos API and the console.

use std::any::Any;
use std::cell::Cell;
use std::io::{self, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender, TryRecvError};
use std::time::Duration;
use std::{mem, thread};

use bytes::Bytes;
use rollcall_core::limits;
use rollcall_io::buffer_budget::reserve_transfer;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, Interrupted};
use rollcall_meta_core::config_store::ConfigEntry;
use rollcall_protocol::message;
use rollcall_protocol::refusal::{Refusal, RefusalKind};
use rollcall_protocol::support::transfer_memory::{
    TransferKind, TransferMemory, TransferReservation,
};

use super::archive::{self, ExportFormat};

/// How often an export's connection looks for the next piece.
const PIECE_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The memory of a compressor and of the pieces in flight.
const EXPORT_BUFFER_BYTES: usize = 1 << 20;

/// The refusal of a transfer that has waited in vain.
pub fn no_memory() -> Refusal {
    Refusal::new(
        RefusalKind::Busy,
        message!(
            "large_memory_busy",
            "the memory for large requests and responses is in use; retry"
        ),
    )
}

/// A zip file that a thread compresses while it is sent. `permit` is held until that thread ends.
pub async fn export_body(
    node: &Arc<TransferMemory>,
    entries: Vec<Arc<ConfigEntry>>,
    format: ExportFormat,
    permit: Box<dyn Any>,
) -> Result<HttpBody, Refusal> {
    let bytes = EXPORT_BUFFER_BYTES + entries.len() * limits::CONFIG_ARCHIVED_FILE_BYTES;
    let memory =
        reserve_transfer(node, TransferKind::Response, bytes).await.ok_or_else(no_memory)?;
    let (sender, pieces) = mpsc::sync_channel(limits::CONFIG_EXPORT_PIECES_MAX);
    rt::spawn(async move {
        let _held = (permit, memory);
        rt::on_thread(move || compress(entries, format, &sender)).await;
    });
    let until = Clock::monotonic() + limits::HTTP_RESPONSE_TIMEOUT;
    let body = HttpBody::produced(async move |mut sink| {
        while Clock::monotonic() < until {
            match pieces.try_recv() {
                Ok(Some(piece)) => sink.send(piece).await,
                Ok(None) => return Ok(()),
                Err(TryRecvError::Empty) => rt::sleep(PIECE_CHECK_INTERVAL).await,
                Err(TryRecvError::Disconnected) => break,
            }
        }
        Err(Interrupted(message!("export_unfinished", "the export did not finish; retry")))
    });
    body.await.map_err(|it| Refusal::new(RefusalKind::Unavailable, it.0))
}

/// Sends the pieces of a zip file, and then `None` if it is complete.
fn compress(
    entries: Vec<Arc<ConfigEntry>>,
    format: ExportFormat,
    sender: &SyncSender<Option<Bytes>>,
) {
    let is_read = &Cell::new(true);
    let writer = PieceWriter { sender, is_read, piece: Vec::new() };
    let entries = entries.into_iter().take_while(|_| is_read.get());
    if archive::write(writer, entries, format).is_ok() {
        // The client may be gone.
        let _ = sender.send(None);
    }
}

/// It never fails, because a zip writer that cannot finish prints to standard error.
struct PieceWriter<'a> {
    sender: &'a SyncSender<Option<Bytes>>,
    is_read: &'a Cell<bool>,
    piece: Vec<u8>,
}

impl Write for PieceWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let length = bytes.len().min(limits::HTTP_CHUNK_BYTES - self.piece.len());
        self.piece.extend_from_slice(&bytes[..length]);
        if self.piece.len() == limits::HTTP_CHUNK_BYTES {
            self.flush()?;
        }
        Ok(length)
    }

    fn flush(&mut self) -> io::Result<()> {
        let sent = self.sender.send(Some(mem::take(&mut self.piece).into()));
        self.is_read.set(sent.is_ok());
        Ok(())
    }
}

/// The memory of an import, which grows with what it unpacks.
pub struct ImportMemory {
    node: Arc<TransferMemory>,
    used: usize,
    steps: Vec<TransferReservation>,
    waited: Duration,
}

impl ImportMemory {
    /// Too large for the reserve of small writes.
    const STEP_BYTES: usize = 2 * limits::TRANSFER_SMALL_BYTES_MAX;

    /// Starts with nothing reserved.
    pub fn new(node: Arc<TransferMemory>) -> Self {
        Self { node, used: 0, steps: Vec::new(), waited: Duration::ZERO }
    }

    /// Blocks until the node has the memory.
    pub fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        let limit = self.node.limit() / Self::STEP_BYTES * Self::STEP_BYTES;
        self.used = self.used.saturating_add(bytes);
        if self.used > limit {
            let message = message!(
                "file_unpacked_too_large",
                "the unpacked file is too large for this node's memory: limit is {limit} bytes; use `rollcall config import`",
                limit
            );
            return Err(Refusal::new(RefusalKind::TooLarge, message));
        }
        while self.steps.len() * Self::STEP_BYTES < self.used {
            match self.node.try_reserve(TransferKind::Write, Self::STEP_BYTES) {
                Some(step) => self.steps.push(step),
                None if self.waited >= limits::TRANSFER_MEMORY_WAIT => return Err(no_memory()),
                None => {
                    thread::sleep(limits::TRANSFER_RETRY_INTERVAL);
                    self.waited += limits::TRANSFER_RETRY_INTERVAL;
                }
            }
        }
        Ok(())
    }
}
