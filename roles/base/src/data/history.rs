//! A node's history files. One thread writes them, and each search reads them on a thread of its
//! own, so no disk can delay a core or the control executor.

mod files;
mod writer;

use std::collections::BTreeMap;
use std::io;
use std::path::PathBuf;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc};
use std::time::{Duration, Instant};

use rollcall_cluster::history::{Block, BlockPool, HistoryPage, Note, Search, Series, entries_in};
use rollcall_core::limits;
use rollcall_io::executor::rt;
use rollcall_protocol::model::names::NodeId;

use writer::{HistoryWriter, Job};

/// The notes that may wait for the writer, besides all blocks.
const NOTES_QUEUED_MAX: usize = 1_024;
/// The names of nodes that are remembered, including those that have left.
const NAMES_MAX: usize = 4_096;

/// Where and how a node keeps its history.
pub struct HistoryOptions {
    /// The node's data directory.
    pub data_dir: PathBuf,
    /// The most disk space that the history files may take.
    pub bytes_max: u64,
    /// Whether each change is also logged.
    pub is_logged: bool,
    /// The id and the name that the node has outside a cluster.
    pub standalone: (NodeId, String),
}

/// A handle to the history of this node.
#[derive(Clone, Debug)]
pub struct HistoryStore {
    shared: Arc<SharedHistory>,
    jobs: mpsc::SyncSender<Job>,
}

#[derive(Debug)]
struct SharedHistory {
    directory: PathBuf,
    pool: Arc<BlockPool>,
    standalone: NodeId,
    names: Mutex<BTreeMap<NodeId, String>>,
    /// The searches that run or wait.
    searches: AtomicUsize,
    /// Held by the one search that runs.
    search_lock: Mutex<()>,
    search_timeout: Duration,
}

/// A place among the searches that run or wait.
struct SearchPermit(HistoryStore);

impl HistoryStore {
    /// Starts the writer thread.
    pub fn start(options: HistoryOptions, pool: Arc<BlockPool>) -> io::Result<Self> {
        let (jobs, queue) = mpsc::sync_channel(pool.blocks_max() + NOTES_QUEUED_MAX);
        let shared = Arc::new(SharedHistory {
            directory: options.data_dir.join("history"),
            pool,
            standalone: options.standalone.0,
            names: Mutex::new([options.standalone.clone()].into()),
            searches: AtomicUsize::new(0),
            search_lock: Mutex::new(()),
            search_timeout: limits::history_query_timeout(options.bytes_max),
        });
        let of_writer = Arc::clone(&shared);
        let thread = std::thread::Builder::new().name("history".to_owned());
        thread.spawn(move || HistoryWriter::new(of_writer, &options).run(&queue))?;
        Ok(Self { shared, jobs })
    }

    /// The pool from which the cores take their blocks.
    pub fn pool(&self) -> &Arc<BlockPool> {
        &self.shared.pool
    }

    /// Queues the records of a core. It never waits.
    pub fn append(&self, block: Block) {
        if let Err(mpsc::TrySendError::Full(Job::Block(block))) =
            self.jobs.try_send(Job::Block(block))
        {
            let changes = entries_in(block.records()).count();
            self.shared.pool.count_dropped(changes as u64);
        }
    }

    /// Queues a note. `is_own` is false for the copy of another node's.
    pub fn append_note(&self, note: Note, is_own: bool) {
        if self.jobs.try_send(Job::Note { note, is_own }).is_err() {
            self.shared.pool.count_dropped(1);
        }
    }

    /// Queues the current labels of the cluster's nodes.
    pub fn set_labels(&self, labels: Arc<BTreeMap<NodeId, String>>) {
        // Without them, entries show the ids of new nodes.
        let _ = self.jobs.try_send(Job::Labels(labels));
    }

    /// Waits a limited time until all that is queued is written.
    pub fn wait_until_written(&self) {
        let (done, written) = mpsc::sync_channel(1);
        if self.jobs.try_send(Job::Confirm(done)).is_ok() {
            // A stalled disk must hold up neither a search nor a shutdown.
            let _ = written.recv_timeout(limits::HISTORY_STOP_TIMEOUT);
        }
    }

    /// Searches the files, after what is queued is written. Returns `None` if too many searches
    /// wait, or after a timeout.
    pub async fn search(&self, search: Search, is_standalone: bool) -> Option<HistoryPage> {
        let one_more = |count: usize| (count < limits::HISTORY_QUERIES_MAX).then_some(count + 1);
        let searches = &self.shared.searches;
        searches.try_update(Relaxed, Relaxed, one_more).ok()?;
        let permit = SearchPermit(self.clone());
        let search = rt::on_thread(move || permit.search(search, is_standalone));
        rt::timeout(self.shared.search_timeout, search).await??
    }
}

impl SearchPermit {
    fn search(self, search: Search, is_standalone: bool) -> Option<HistoryPage> {
        let deadline = Instant::now() + self.0.shared.search_timeout;
        self.0.wait_until_written();
        let shared = &self.0.shared;
        let _alone = shared.search_lock.lock();
        let mut page = shared.search(search, deadline)?;
        let names = shared.names();
        for entry in &mut page.entries {
            entry.node = entry.node.or(is_standalone.then_some(shared.standalone));
            entry.node_name = entry.node.and_then(|node| names.get(&node).cloned());
        }
        Some(page)
    }
}

impl Drop for SearchPermit {
    fn drop(&mut self) {
        self.0.shared.searches.fetch_sub(1, Relaxed);
    }
}

impl SharedHistory {
    fn names(&self) -> MutexGuard<'_, BTreeMap<NodeId, String>> {
        self.names.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes the names from labels of the form `name (address)`.
    fn set_labels(&self, labels: &BTreeMap<NodeId, String>) {
        let mut names = self.names();
        if names.len() > NAMES_MAX {
            names.retain(|node, _| *node == self.standalone);
        }
        for (&node, label) in labels {
            let name = label.split(' ').next().unwrap_or_default();
            names.insert(node, name.to_owned());
        }
    }

    /// Gives up at the deadline, so that a search that nobody awaits does not delay the next ones.
    fn search(&self, mut search: Search, deadline: Instant) -> Option<HistoryPage> {
        for series in files::ALL_SERIES {
            for file in files::list(&self.directory, series).iter().rev() {
                if Instant::now() >= deadline {
                    return None;
                }
                file.read_since(search.since_ms(), |payload| match series {
                    Series::Regular | Series::Busy => search.add_block(payload),
                    Series::Notes => search.add_note(payload),
                });
            }
        }
        let mut page = search.finish();
        let Some(times) = page.unattributed_ms() else {
            return Some(page);
        };
        let mut commands = Vec::new();
        for file in files::list(&self.directory, Series::Notes).iter().rev() {
            file.read_since(*times.start(), |payload| {
                if let Ok(Note::Command(command)) = serde_json::from_slice(payload)
                    && command.started_ms <= *times.end()
                    && command.finished_ms >= *times.start()
                    && commands.len() < limits::HISTORY_ROWS_MAX
                {
                    commands.push(command);
                }
            });
        }
        page.attribute(&commands);
        Some(page)
    }
}
