//! The journal's writes and syncs on the core's ring, one at a time, without blocking the core.
//!
//! The kernel writes with a worker on the core's CPU, or inline if the file system can guarantee
//! not to block (XFS, Btrfs). Measured on one otherwise idle CPU with ext4, for a 300-byte write,
//! of which the write itself takes 2.4 us:
//!
//! | Method | Latency | CPU |
//! |---|---|---|
//! | this ring | 10 us | 7 us |
//! | a dedicated thread | 17 us | 22 us |
//! | the same on another CPU | 54 us | 70 us |
//! | glommio's rings | 27 us | 23 us |

use std::collections::VecDeque;
use std::ffi::CString;
use std::fs::File as OsFile;
use std::io;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::sync::Arc;

use io_uring::{opcode, squeue, types};

use super::{FileSteps, StepResult};
use crate::runtime::{Completion, Lane, open_lane};
use crate::sys;

/// The operation in the kernel, with the memory that it reads.
enum InFlightStep {
    Open { _path: CString },
    Allocate,
    Write { bytes: Vec<u8> },
    Sync,
}

/// A lane for one operation at a time. It is created, used and dropped on the core's thread.
pub(super) struct FileRing {
    lane: Lane,
    completions: VecDeque<Completion>,
    in_flight: Option<InFlightStep>,
}

impl FileRing {
    pub(super) fn new(eventfd: BorrowedFd<'_>) -> io::Result<Self> {
        Ok(Self { lane: open_lane(eventfd)?, completions: VecDeque::new(), in_flight: None })
    }

    #[expect(unsafe_code, reason = "the kernel dereferences the entry's pointers")]
    fn start(&mut self, entry: squeue::Entry, in_flight: InFlightStep) {
        assert!(self.in_flight.is_none(), "only one operation may be in flight");
        // SAFETY: the entry points to heap memory owned by `in_flight`, which is kept until the
        // completion arrives, or else leaked.
        unsafe { self.lane.push(entry) };
        self.in_flight = Some(in_flight);
        self.lane.enter();
    }
}

impl FileSteps for FileRing {
    fn open(&mut self, directory: &Arc<OsFile>, name: CString) {
        let entry = opcode::OpenAt::new(types::Fd(directory.as_raw_fd()), name.as_ptr())
            .flags(libc::O_WRONLY | libc::O_CREAT | libc::O_CLOEXEC)
            .mode(super::folder::FILE_MODE);
        self.start(entry.build(), InFlightStep::Open { _path: name });
    }

    fn allocate(&mut self, file: &Arc<OsFile>, at: u64, bytes: u64) {
        let entry = opcode::Fallocate::new(types::Fd(file.as_raw_fd()), bytes)
            .offset(at)
            .mode(libc::FALLOC_FL_KEEP_SIZE);
        self.start(entry.build(), InFlightStep::Allocate);
    }

    fn write(&mut self, file: &Arc<OsFile>, at: u64, bytes: Vec<u8>, from: usize) {
        let rest = &bytes[from..];
        let len = u32::try_from(rest.len()).unwrap_or(u32::MAX);
        let entry = opcode::Write::new(types::Fd(file.as_raw_fd()), rest.as_ptr(), len).offset(at);
        self.start(entry.build(), InFlightStep::Write { bytes });
    }

    fn sync(&mut self, file: &Arc<OsFile>) {
        let entry =
            opcode::Fsync::new(types::Fd(file.as_raw_fd())).flags(types::FsyncFlags::DATASYNC);
        self.start(entry.build(), InFlightStep::Sync);
    }

    fn poll(&mut self) -> Option<StepResult> {
        self.in_flight.as_ref()?;
        self.lane.enter_until_posted();
        self.lane.take(&mut self.completions, 1);
        let result = self.completions.pop_front()?.result;
        let error = || io::Error::from_raw_os_error(-result);
        let done = || if result < 0 { Err(error()) } else { Ok(()) };
        let ended = match self.in_flight.take()? {
            InFlightStep::Open { .. } if result >= 0 => {
                StepResult::Opened(Ok(OsFile::from(sys::own_completed(result))))
            }
            InFlightStep::Open { .. } => StepResult::Opened(Err(error())),
            InFlightStep::Write { bytes } => {
                StepResult::Written(usize::try_from(result).map_err(|_| error()), bytes)
            }
            InFlightStep::Allocate => StepResult::Allocated(done()),
            InFlightStep::Sync => StepResult::Synced(done()),
        };
        Some(ended)
    }

    fn prepare_sleep(&mut self) -> bool {
        self.in_flight.is_none() || self.lane.prepare_sleep()
    }
}

impl Drop for FileRing {
    fn drop(&mut self) {
        if self.in_flight.is_some() {
            self.lane.leak();
        }
        // The kernel may still read this memory, so it must be leaked.
        std::mem::forget(self.in_flight.take());
    }
}
