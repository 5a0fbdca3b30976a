//! Fits a node's rings into the locked-memory limit (`RLIMIT_MEMLOCK`).
//!
//! Linux before 5.12 and from 6.14 on charges rings to that limit. All processes of a user share it, so the limit alone does not say what is
//! free. This module asks the kernel.

use std::io;
use std::os::unix::net::UnixDatagram;
use std::sync::LazyLock;
use std::thread;
use std::time::{Duration, Instant};

use io_uring::IoUring;
use rollcall_cluster::limits;

use crate::listener::take_host_lock;
use crate::sys::{self, MappedPages};

/// The buffer that each of glommio's three rings registers. It takes no less.
pub(crate) const REGISTERED_BYTES: usize = 64 << 10;
/// The entries of each of those rings, which carry only the timer of the scheduler.
pub(crate) const SCHEDULER_ENTRIES: u32 = 32;
/// glommio refuses to start below this limit, whatever the kernel charges.
const LIMIT_BYTES_MIN: u64 = 512 << 10;
/// The executors that are not data cores: control and Raft.
const OTHER_EXECUTORS: u64 = 2;
/// How long to wait for the rings of a process that has just exited. The kernel frees them in the background.
const RELEASE_TIMEOUT: Duration = Duration::from_millis(500);
/// How long to wait for another node of this user to create its rings.
const START_LOCK_TIMEOUT: Duration = Duration::from_secs(10);

/// Examined only once, before the first executor starts: the check lowers the limit of the whole
/// process for a moment, and an executor that started then would fail.
static LIMIT: LazyLock<Limit> = LazyLock::new(|| {
    let bytes = sys::locked_memory_limit();
    Limit { bytes, applies_to_rings: bytes != u64::MAX && are_rings_charged(bytes) }
});

#[derive(Clone, Copy)]
struct Limit {
    bytes: u64,
    applies_to_rings: bool,
}

/// The number of entries in a node's rings. Smaller rings cost more system calls in a burst, and lose nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct RingSizes {
    /// Submission entries of an executor's ring.
    pub(crate) submissions: u32,
    /// Its completion entries.
    pub(crate) completions: u32,
}

impl RingSizes {
    pub(crate) const FULL: Self = Self::divided_by(1);
    const SMALLEST: Self = Self::divided_by(8);

    const fn divided_by(divisor: u32) -> Self {
        Self {
            submissions: limits::RING_SUBMISSIONS / divisor,
            completions: limits::RING_COMPLETIONS / divisor,
        }
    }

    /// The most locked memory that a node with `cores` data cores uses.
    fn node_bytes(self, cores: usize, page_bytes: u64) -> u64 {
        let pages = |bytes: u64| bytes.next_multiple_of(page_bytes);
        let entries = |submissions: u32| pages(64 * u64::from(submissions));
        let queues = |submissions: u32, completions: u32| {
            pages(512 + 4 * u64::from(submissions) + 16 * u64::from(completions))
        };
        let depth = SCHEDULER_ENTRIES;
        let runtime_ring = entries(depth) + queues(depth, 2 * depth);
        // Linux before 5.12 rounds up to a power of two.
        let ring = entries(self.submissions)
            + queues(self.submissions, self.completions).next_power_of_two();
        let executor = 3 * (runtime_ring + pages(REGISTERED_BYTES as u64)) + ring;
        // Each core has rings of receive buffers for Bolt, for gRPC and for its links.
        let buffer_rings = 2 * pages(16 * u64::from(limits::RECEIVE_BUFFERS))
            + pages(16 * u64::from(limits::LINK_RECEIVE_BUFFERS));
        let dns_alarm = entries(2) + queues(2, 4);
        OTHER_EXECUTORS * executor + cores as u64 * (executor + buffer_rings + dns_alarm)
    }
}

/// Ring sizes that fit.
#[derive(Debug)]
pub(crate) struct Fit {
    pub(crate) sizes: RingSizes,
    /// Keeps other nodes of this user from counting on the same free memory. Hold it until all rings exist.
    pub(crate) _start_lock: Option<UnixDatagram>,
}

/// Even the smallest rings do not fit.
#[derive(Debug)]
pub(crate) struct Shortage {
    pub(crate) limit_bytes: u64,
    pub(crate) needed_bytes: u64,
}

/// Finds ring sizes for a node with `cores` data cores.
pub(crate) fn fit(cores: usize) -> Result<Fit, Shortage> {
    let Limit { bytes: limit_bytes, applies_to_rings } = *LIMIT;
    let page_bytes = sys::page_bytes();
    let needed_bytes = RingSizes::SMALLEST.node_bytes(cores, page_bytes);
    let shortage = Shortage { limit_bytes, needed_bytes };
    if limit_bytes < LIMIT_BYTES_MIN {
        return Err(shortage);
    }
    if !applies_to_rings {
        return Ok(Fit { sizes: RingSizes::FULL, _start_lock: None });
    }
    if limit_bytes < needed_bytes {
        return Err(shortage);
    }
    let name = format!("locked-memory/{}", sys::user_id());
    let _start_lock = take_host_lock(&name, START_LOCK_TIMEOUT).ok();
    // Without the lock, another node is still starting and has yet to create some of its rings.
    let margin = if _start_lock.is_some() { 1 } else { 2 };
    let started = Instant::now();
    let mut meter = None;
    loop {
        meter = meter.or_else(|| IoUring::new(1).ok());
        let is_free = |bytes: u64| {
            let bytes = margin * bytes;
            let can_lock = |ring| can_lock(ring, bytes).is_ok();
            bytes <= limit_bytes && meter.as_ref().is_some_and(can_lock)
        };
        if let Some(sizes) = choose(cores, page_bytes, is_free) {
            return Ok(Fit { sizes, _start_lock });
        }
        if started.elapsed() >= RELEASE_TIMEOUT {
            return Err(shortage);
        }
        thread::sleep(RELEASE_TIMEOUT / 10);
    }
}

/// The largest rings that leave half of the free memory to the user's other processes, or else the smallest if they fit.
fn choose(cores: usize, page_bytes: u64, is_free: impl Fn(u64) -> bool) -> Option<RingSizes> {
    let bytes = |sizes: RingSizes| sizes.node_bytes(cores, page_bytes);
    let mut larger = [1, 2, 4].map(RingSizes::divided_by).into_iter();
    let generous = larger.find(|&sizes| is_free(2 * bytes(sizes)));
    generous.or_else(|| is_free(bytes(RingSizes::SMALLEST)).then_some(RingSizes::SMALLEST))
}

/// Tries a ring under a limit of zero. Kernel versions do not tell: vendors backport, and `CAP_IPC_LOCK` is exempt.
fn are_rings_charged(limit_bytes: u64) -> bool {
    if sys::set_locked_memory_limit(0).is_err() {
        return true;
    }
    let ring = IoUring::new(1);
    // A process may always return to its earlier soft limit.
    let _ = sys::set_locked_memory_limit(limit_bytes);
    ring.is_err()
}

/// Tests whether `bytes` can be locked, by registering and releasing buffers. They are charged like
/// rings, but released at once.
#[expect(unsafe_code, reason = "the kernel pins the registered memory")]
pub(crate) fn can_lock(ring: &IoUring, bytes: u64) -> io::Result<()> {
    // Each entry is charged, although all name the same pages. Linux 5.8 takes 1,024 entries.
    let entry_bytes = (bytes.div_ceil(1024) as usize).next_multiple_of(REGISTERED_BYTES);
    let pages = MappedPages::new(entry_bytes)?;
    pages.avoid_huge_pages();
    let entry = libc::iovec { iov_base: pages.start().cast(), iov_len: entry_bytes };
    let entries = vec![entry; bytes.div_ceil(entry_bytes as u64) as usize];
    // SAFETY: no operation is ever submitted to this ring, so the kernel does not touch the buffers.
    unsafe { ring.submitter().register_buffers(&entries) }?;
    ring.submitter().unregister_buffers()
}

#[cfg(test)]
mod tests {
    use super::*;

    const KIB: u64 = 1 << 10;
    const MIB: u64 = 1 << 20;

    #[test]
    fn the_documented_need_per_core_is_the_computed_one() {
        let need_kib = |sizes: RingSizes| {
            let [fixed, with_one] = [0, 1].map(|cores| sizes.node_bytes(cores, 4 * KIB) / KIB);
            (fixed, with_one - fixed)
        };

        assert_eq!(need_kib(RingSizes::FULL), (1584, 820));
        assert_eq!(need_kib(RingSizes::SMALLEST), (576, 316));
    }

    #[test]
    fn rings_shrink_to_what_is_free() {
        let completions = |cores, free| {
            choose(cores, 4 * KIB, |bytes| bytes <= free).map(|sizes| sizes.completions)
        };

        assert_eq!(completions(2, 8 * MIB), Some(16_384));
        assert_eq!(completions(4, 8 * MIB), Some(8_192));
        assert_eq!(completions(16, 8 * MIB), Some(2_048));
        assert_eq!(completions(16, 64 * MIB), Some(16_384));
        assert_eq!(completions(32, 8 * MIB), None);
    }
}
