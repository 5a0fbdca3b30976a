//! Counts the instructions that processes execute, with the CPU's performance counters. Most virtual
//! machines have none.
//!
//! The kernel switches a counter with its thread, which takes time, so a measurement either counts
//! instructions or times.

use std::fs::File;
use std::io::Read;
use std::os::fd::{FromRawFd, RawFd};

use crate::harness::process;

/// The length in words of the first version of `perf_event_attr`, which every kernel accepts.
const ATTRIBUTE_WORDS: usize = 8;
const PERF_TYPE_HARDWARE: u32 = 0;
const PERF_COUNT_HW_INSTRUCTIONS: u64 = 1;
const PERF_FLAG_FD_CLOEXEC: libc::c_ulong = 8;
/// The bits `exclude_kernel` and `exclude_hv`. Counting in user space needs no privilege.
const USER_SPACE_ONLY: u64 = 1 << 5 | 1 << 6;

/// The start of the kernel's `perf_event_attr`.
#[repr(C)]
#[derive(Default)]
struct EventAttributes {
    kind: u32,
    size: u32,
    config: u64,
    sampling: [u64; 3],
    flags: u64,
    rest: [u64; 2],
}

const _: () = assert!(size_of::<EventAttributes>() == 8 * ATTRIBUTE_WORDS);

/// One running counter for each thread.
#[derive(Debug)]
pub(crate) struct InstructionCounter(Vec<File>);

impl InstructionCounter {
    /// Starts counting in the present threads of these processes, if this host can.
    pub(crate) fn start(pids: impl IntoIterator<Item = u32>) -> Option<Self> {
        let threads = pids.into_iter().flat_map(process::threads);
        // A thread may have ended since it was listed.
        let counters: Vec<_> = threads.filter_map(|thread| open(thread.id)).collect();
        (!counters.is_empty()).then_some(Self(counters))
    }

    /// Returns the user-space instructions since the start.
    pub(crate) fn stop(self) -> Option<u64> {
        let read = |mut counter: File| {
            let mut count = [0; 8];
            counter.read_exact(&mut count).ok()?;
            Some(u64::from_ne_bytes(count))
        };
        let sum: Option<u64> = self.0.into_iter().map(read).sum();
        sum.filter(|sum| *sum > 0)
    }
}

#[expect(unsafe_code, reason = "no safe wrapper opens a performance counter")]
fn open(thread: u32) -> Option<File> {
    let attributes = EventAttributes {
        kind: PERF_TYPE_HARDWARE,
        size: size_of::<EventAttributes>() as u32,
        config: PERF_COUNT_HW_INSTRUCTIONS,
        flags: USER_SPACE_ONLY,
        ..EventAttributes::default()
    };
    let (any_cpu, no_group): (libc::c_int, libc::c_int) = (-1, -1);
    // SAFETY: the call reads `size` bytes of the attributes, which outlive it.
    let result = unsafe {
        libc::syscall(
            libc::SYS_perf_event_open,
            &raw const attributes,
            thread.cast_signed(),
            any_cpu,
            no_group,
            PERF_FLAG_FD_CLOEXEC,
        )
    };
    let descriptor = RawFd::try_from(result).ok().filter(|it| *it >= 0)?;
    // SAFETY: the kernel has just opened the descriptor, and nothing else owns it.
    Some(unsafe { File::from_raw_fd(descriptor) })
}
