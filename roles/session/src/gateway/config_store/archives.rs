//! Exports and imports entries as zip files, each on a thread of its own.

use std::cell::Cell;
use std::io::{self, Cursor, Write};
use std::sync::Arc;
use std::sync::mpsc::{self, SyncSender, TryRecvError};
use std::time::Duration;
use std::{mem, thread};

use bytes::Bytes;
use rollcall_base::config_store::archive::{
    self, ArchiveError, Export, ExportFormat, UnlistedFiles,
};
use rollcall_core::auth::Permission;
use rollcall_core::gateway::config_store::{ImportPlan, ImportPolicy};
use rollcall_core::gateway::{Caller, Refusal, RefusalKind};
use rollcall_core::limits;
use rollcall_core::meta::config_store::{ConfigEntry, ConfigKey};
use rollcall_core::protocol::nacos::Form;
use rollcall_core::support::transfer_memory::{TransferKind, TransferMemory, TransferReservation};
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::{HttpBody, Interrupted};

use crate::gateway::{Gateway, no_memory, off_core};

/// How often an export's connection looks for the next piece.
const PIECE_CHECK_INTERVAL: Duration = Duration::from_millis(2);
/// The memory of a compressor and of the pieces in flight.
const EXPORT_BUFFER_BYTES: usize = 1 << 20;
/// The JSON around one name in the report of an import.
const REPORT_ITEM_BYTES: usize = 32;
/// The longest escape in JSON.
const JSON_ESCAPE_BYTES: usize = 6;

/// A request to import the zip file in a multipart form.
pub(crate) struct ImportUpload {
    pub(crate) content_type: Vec<u8>,
    pub(crate) body: Bytes,
    pub(crate) namespace: String,
    pub(crate) policy: ImportPolicy,
}

/// What an import has done.
pub(crate) struct ImportOutcome {
    pub(crate) written: usize,
    pub(crate) failed: Option<ConfigKey>,
    pub(crate) skipped: Vec<ConfigKey>,
    /// What else is left out, each as `NAME: reason`.
    pub(crate) unrecognized: Vec<String>,
    /// The memory for a response that names all of these.
    pub(crate) memory: TransferReservation,
}

/// Why an import has failed.
pub(crate) enum ImportFailure {
    Unusable(ArchiveError),
    Refused(Refusal),
}

impl From<Refusal> for ImportFailure {
    fn from(refusal: Refusal) -> Self {
        Self::Refused(refusal)
    }
}

impl Gateway {
    /// A zip file of entries that the caller may read, which is compressed while it is sent.
    pub(crate) async fn export_configs(
        &self,
        caller: &Caller,
        entries: Vec<Arc<ConfigEntry>>,
        format: ExportFormat,
    ) -> Result<HttpBody, Refusal> {
        let permit = self.configs.archives.acquire(caller.peer.ip()).await?;
        let bytes = EXPORT_BUFFER_BYTES + entries.len() * limits::CONFIG_ARCHIVED_FILE_BYTES;
        let memory = self.reserve(TransferKind::Response, bytes).await?;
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
            Err(Interrupted("the export did not finish; retry".to_owned()))
        });
        body.await.map_err(|it| Refusal::new(RefusalKind::Unavailable, it.0))
    }

    /// Stores the entries of a zip file, if the caller may write all of them.
    pub(crate) async fn import_configs(
        &self,
        caller: &Caller,
        upload: ImportUpload,
    ) -> Result<ImportOutcome, ImportFailure> {
        let (grant, permission) = (self.config_grant(caller), Permission::WriteConfig);
        self.guard.borrow().check_any_config(&grant, permission)?;
        let _permit = self.configs.archives.acquire(caller.peer.ip()).await?;
        let (guard, store, now_ms) =
            (self.guard.borrow().clone(), self.configs(), Clock::now().wall_ms);
        let mut memory = ImportMemory::new(Arc::clone(&self.transfer_memory));
        let planned = off_core(move || {
            let Export { entries, mut invalid, warnings, .. } = unpack(&upload, &mut memory)?;
            entries.iter().try_for_each(|it| guard.check_config(&grant, permission, it.key()))?;
            invalid.extend(warnings);
            let plan = ImportPlan::new(&store, entries, upload.policy, now_ms);
            let report_bytes = report_memory_bytes(&plan.skipped, &invalid);
            Ok::<_, ImportFailure>((plan, invalid, report_bytes, memory))
        });
        let (plan, unrecognized, report_bytes, _unpacked) = planned.await??;
        let ImportPlan { writes, failed, skipped } = plan;
        // A refusal after the writes would hide that they have happened.
        let memory = self.reserve(TransferKind::Response, report_bytes).await?;
        let mut written = 0;
        for (command, kept) in writes {
            let count = command.keys().count();
            let result =
                self.write_config(caller, command, kept, TransferReservation::default()).await;
            result.map_err(|it| {
                Refusal::new(
                    it.kind,
                    format!("the import stopped after {written} entries: {}", it.message),
                )
            })?;
            written += count;
        }
        Ok(ImportOutcome { written, failed, skipped, unrecognized, memory })
    }
}

/// The memory of a report, whose names exist twice while it is encoded.
fn report_memory_bytes(skipped: &[ConfigKey], unrecognized: &[String]) -> usize {
    let keys = skipped.iter().map(|it| it.group().len() + it.data_id().len());
    let lines = unrecognized.iter().map(|line| {
        let escaped = line.bytes().filter(|it| matches!(it, ..b' ' | b'"' | b'\\'));
        line.len() + escaped.count() * JSON_ESCAPE_BYTES
    });
    keys.chain(lines).map(|bytes| 2 * (REPORT_ITEM_BYTES + bytes)).sum()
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

/// A form without a file is an empty export.
fn unpack(upload: &ImportUpload, memory: &mut ImportMemory) -> Result<Export, ImportFailure> {
    let Some(zip) = Form::file(&upload.content_type, &upload.body, "file") else {
        return Ok(Export::default());
    };
    memory.add(zip.len().saturating_add(archive::directory_memory_bytes(zip)))?;
    let mut reserved = Ok(());
    let export = archive::read_within(
        Cursor::new(zip),
        &upload.namespace,
        UnlistedFiles::Skip,
        &mut |bytes| {
            reserved = memory.add(bytes);
            reserved.is_ok()
        },
    );
    reserved?;
    export.map_err(ImportFailure::Unusable)
}

/// The memory of an import, which grows with what it unpacks.
struct ImportMemory {
    node: Arc<TransferMemory>,
    used: usize,
    steps: Vec<TransferReservation>,
    waited: Duration,
}

impl ImportMemory {
    /// Too large for the reserve of small writes.
    const STEP_BYTES: usize = 2 * limits::TRANSFER_SMALL_BYTES_MAX;

    fn new(node: Arc<TransferMemory>) -> Self {
        Self { node, used: 0, steps: Vec::new(), waited: Duration::ZERO }
    }

    /// Blocks until the node has the memory.
    fn add(&mut self, bytes: usize) -> Result<(), Refusal> {
        let limit = self.node.limit() / Self::STEP_BYTES * Self::STEP_BYTES;
        self.used = self.used.saturating_add(bytes);
        if self.used > limit {
            let message = format!(
                "the unpacked file is too large for this node's memory: limit is {limit} bytes; use `rollcall config import`"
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
