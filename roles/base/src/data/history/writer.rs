//! The thread that appends to the history files, and writes the optional log lines.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, mpsc};
use std::time::Duration;

use rollcall_cluster::history::{Block, HistoryEntry, Note, Series, entries_in};
use rollcall_core::limits;
use rollcall_io::log_limit::LogLimiter;
use rollcall_protocol::model::names::NodeId;

use super::files::{ALL_SERIES, SeriesWriter};
use super::{HistoryOptions, SharedHistory};

/// How often a disk that keeps failing is logged.
const FAILURE_LOG_INTERVAL: Duration = Duration::from_secs(600);

/// Work for the writer thread.
#[derive(Debug)]
pub(super) enum Job {
    Block(Block),
    Note {
        note: Note,
        is_own: bool,
    },
    /// The labels of the cluster's nodes.
    Labels(Arc<BTreeMap<NodeId, String>>),
    /// Signals that the earlier jobs are done.
    Confirm(mpsc::SyncSender<()>),
}

pub(super) struct HistoryWriter {
    shared: Arc<SharedHistory>,
    writers: [SeriesWriter; 3],
    is_logged: bool,
    failures: LogLimiter,
}

impl HistoryWriter {
    pub(super) fn new(shared: Arc<SharedHistory>, options: &HistoryOptions) -> Self {
        let disk = rustix::fs::statvfs(&options.data_dir).ok();
        // Some file systems report no size.
        let disk = disk.map(|it| it.f_blocks.saturating_mul(it.f_frsize));
        let share = disk.filter(|&it| it > 0).unwrap_or(u64::MAX) / limits::HISTORY_DISK_DIVISOR;
        let bytes_max = options.bytes_max.min(share);
        Self {
            writers: ALL_SERIES
                .map(|series| SeriesWriter::new(&shared.directory, series, bytes_max)),
            shared,
            is_logged: options.is_logged,
            failures: LogLimiter::new(1, FAILURE_LOG_INTERVAL),
        }
    }

    pub(super) fn run(mut self, queue: &mpsc::Receiver<Job>) {
        for job in queue {
            match job {
                Job::Block(block) => self.write_block(&block),
                Job::Note { note, is_own } => self.write_note(&note, is_own),
                Job::Labels(labels) => self.shared.set_labels(&labels),
                Job::Confirm(done) => _ = done.try_send(()),
            }
        }
    }

    fn write_block(&mut self, block: &Block) {
        if let Err(error) = self.writers[block.series() as usize].append(block.records()) {
            self.on_failure(&error, entries_in(block.records()).count());
        }
        if self.is_logged {
            let own = entries_in(block.records()).filter(|it| !it.is_copy);
            own.for_each(|entry| self.log(&entry));
        }
    }

    fn write_note(&mut self, note: &Note, is_own: bool) {
        let json = serde_json::to_vec(note).map_err(io::Error::other);
        if let Err(error) = json.and_then(|it| self.writers[Series::Notes as usize].append(&it)) {
            self.on_failure(&error, 1);
        }
        if let Note::Override(entry) = note
            && self.is_logged
            && is_own
        {
            self.log(entry);
        }
    }

    fn on_failure(&self, error: &io::Error, changes: usize) {
        self.shared.pool.count_dropped(changes as u64);
        if self.failures.allow().is_some() {
            let directory = self.shared.directory.display();
            tracing::warn!(target: "rollcall::history", %directory, %error, "cannot write the history; changes are missing from it");
        }
    }

    fn log(&self, entry: &HistoryEntry) {
        let node = entry.node.and_then(|it| self.shared.names().get(&it).cloned());
        tracing::info!(
            target: "rollcall::history",
            time_ms = entry.at_ms,
            service = entry.service.data_id(),
            group = entry.service.group(),
            instance_id = entry.service.instance_id(),
            address = entry.address,
            app = entry.app,
            client = entry.client.map(tracing::field::display),
            node,
            version = entry.version,
            change = entry.change.as_str(),
            cause = entry.cause.as_str(),
            by = entry.by,
            detail = entry.detail,
            "instance changed"
        );
    }
}
