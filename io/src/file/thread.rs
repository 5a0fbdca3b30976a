//! The journal's writes and syncs on a thread of their own, for the epoll runtime.
//!
//! Pushes wait for these writes, so they must not queue behind a snapshot's sync on the executor's thread for blocking work. The thread
//! inherits the core's CPU, where a write returns three times sooner than from another CPU.

use std::ffi::CString;
use std::fs::File as OsFile;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::thread;

use super::{FileSteps, StepResult, folder};
use crate::executor::WakeHandle;
use crate::sys;

type Job = Box<dyn FnOnce() -> StepResult + Send>;

/// A thread that does one step at a time. It exits when this is dropped.
pub(super) struct FileThread {
    jobs: SyncSender<Job>,
    results: Receiver<StepResult>,
    /// A result that [`FileSteps::prepare_sleep`] has seen.
    ended: Option<StepResult>,
}

impl FileThread {
    pub(super) fn new(wake_handle: &WakeHandle) -> io::Result<Self> {
        let (jobs, queued) = sync_channel::<Job>(1);
        let (done, results) = sync_channel(1);
        let wake_handle = wake_handle.clone();
        thread::Builder::new().name("journal".to_owned()).spawn(move || {
            for job in queued {
                // Sending fails only when the core has stopped and needs no result.
                let _ = done.send(job());
                wake_handle.wake_if_asleep();
            }
        })?;
        Ok(Self { jobs, results, ended: None })
    }

    fn start(&self, job: impl FnOnce() -> StepResult + Send + 'static) {
        let sent = self.jobs.try_send(Box::new(job));
        sent.expect("the thread is alive and has no other step queued");
    }
}

impl FileSteps for FileThread {
    fn open(&mut self, directory: &Arc<OsFile>, name: CString) {
        let directory = Arc::clone(directory);
        self.start(move || {
            StepResult::Opened(sys::create_at(&directory, &name, folder::FILE_MODE))
        });
    }

    fn allocate(&mut self, file: &Arc<OsFile>, at: u64, bytes: u64) {
        let file = Arc::clone(file);
        self.start(move || StepResult::Allocated(sys::allocate(&file, at, bytes)));
    }

    fn write(&mut self, file: &Arc<OsFile>, at: u64, bytes: Vec<u8>, from: usize) {
        let file = Arc::clone(file);
        self.start(move || StepResult::Written(file.write_at(&bytes[from..], at), bytes));
    }

    fn sync(&mut self, file: &Arc<OsFile>) {
        let file = Arc::clone(file);
        self.start(move || StepResult::Synced(file.sync_data()));
    }

    fn poll(&mut self) -> Option<StepResult> {
        self.ended.take().or_else(|| self.results.try_recv().ok())
    }

    fn prepare_sleep(&mut self) -> bool {
        self.ended = self.poll();
        self.ended.is_none()
    }
}
