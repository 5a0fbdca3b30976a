//! The few system calls for which std and socket2 have no safe wrapper.
//!
//! Everything here takes and returns owned or borrowed descriptors and plain values, so that the rest of the crate stays safe.
#![expect(
    unsafe_code,
    reason = "thin wrappers around system calls; each states why its arguments are valid"
)]

use std::ffi::CStr;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, FromRawFd, OwnedFd, RawFd};
use std::ptr::NonNull;
use std::time::Duration;

use io_uring::IoUring;

fn check(result: libc::c_int) -> io::Result<libc::c_int> {
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(result) }
}

fn owned(result: libc::c_int) -> io::Result<OwnedFd> {
    let fd = check(result)?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Whether the kernel reports the wall clock as synchronized. `None` if the call fails.
pub(crate) fn clock_is_synchronised() -> Option<bool> {
    // SAFETY: all zeros is a valid `timex`, and requests no change.
    let mut clock: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel fills in `clock`, which lives across the call.
    let state = check(unsafe { libc::adjtimex(&raw mut clock) }).ok()?;
    Some(state != libc::TIME_ERROR && clock.status & libc::STA_UNSYNC == 0)
}

/// Cryptographically random bytes.
pub(crate) fn random_bytes<const BYTES: usize>() -> [u8; BYTES] {
    const { assert!(BYTES <= 256, "getrandom is uninterruptible only up to 256 bytes") };
    let mut bytes = [0; BYTES];
    // SAFETY: the kernel writes at most the given length of `bytes`.
    let written = unsafe { libc::getrandom(bytes.as_mut_ptr().cast(), BYTES, 0) };
    assert_eq!(usize::try_from(written), Ok(BYTES), "getrandom is available since Linux 3.17");
    bytes
}

/// Takes over a descriptor that a completion of an accept or an open delivered.
pub(crate) fn own_completed(fd: RawFd) -> OwnedFd {
    // SAFETY: each such descriptor is delivered by exactly one completion, so it has no other owner.
    unsafe { OwnedFd::from_raw_fd(fd) }
}

/// The time since boot, including time spent suspended.
#[inline]
pub(crate) fn time_since_boot_nanos() -> u64 {
    clock::<1>(libc::CLOCK_BOOTTIME)
}

/// The clock of the kernel's timeouts, which stops while the machine is suspended.
#[inline]
pub(crate) fn monotonic_us() -> u64 {
    clock::<1_000>(libc::CLOCK_MONOTONIC)
}

/// Unix time in milliseconds.
#[inline]
pub(crate) fn wall_ms() -> u64 {
    clock::<1_000_000>(libc::CLOCK_REALTIME)
}

pub(crate) fn thread_cpu_time() -> Duration {
    Duration::from_nanos(clock::<1>(libc::CLOCK_THREAD_CPUTIME_ID))
}

/// Reads a clock in units of `UNIT_NANOS`. A negative time counts as zero.
#[inline]
fn clock<const UNIT_NANOS: u64>(which: libc::clockid_t) -> u64 {
    let mut time = timespec(Duration::ZERO);
    // SAFETY: `time` lives across the call.
    let read = unsafe { libc::clock_gettime(which, &raw mut time) };
    assert_eq!(read, 0, "these clocks are available since Linux 2.6.39");
    let fraction = time.tv_nsec as u64 / UNIT_NANOS;
    u64::try_from(time.tv_sec)
        .map_or(0, |seconds| seconds * (1_000_000_000 / UNIT_NANOS) + fraction)
}

/// Creates an eventfd. Its reads block, which io_uring turns into an asynchronous wait.
pub(crate) fn eventfd() -> io::Result<File> {
    // SAFETY: takes no pointers.
    owned(unsafe { libc::eventfd(0, libc::EFD_CLOEXEC) }).map(File::from)
}

/// A timer that is readable when it has fired.
pub(crate) struct TimerFd(File);

impl TimerFd {
    /// A timer that is not set.
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: takes no pointers.
        let fd = unsafe { libc::timerfd_create(libc::CLOCK_MONOTONIC, libc::TFD_CLOEXEC) };
        owned(fd).map(|fd| Self(File::from(fd)))
    }

    /// The descriptor behind it.
    pub(crate) fn file(&self) -> &File {
        &self.0
    }

    /// Fires after `first`, then every `interval`; an interval of zero fires once.
    pub(crate) fn set(&self, first: Duration, interval: Duration) -> io::Result<()> {
        let setting = libc::itimerspec {
            it_value: timespec(first.max(Duration::from_nanos(1))),
            it_interval: timespec(interval),
        };
        // SAFETY: `setting` lives across the call, the old value is not asked for.
        check(unsafe {
            libc::timerfd_settime(self.0.as_raw_fd(), 0, &setting, std::ptr::null_mut())
        })
        .map(drop)
    }
}

fn timespec(duration: Duration) -> libc::timespec {
    libc::timespec {
        tv_sec: libc::time_t::try_from(duration.as_secs()).unwrap_or(libc::time_t::MAX),
        tv_nsec: libc::c_long::from(duration.subsec_nanos()),
    }
}

/// An epoll instance.
pub(crate) struct Epoll(OwnedFd);

impl Epoll {
    /// Creates an empty instance.
    pub(crate) fn new() -> io::Result<Self> {
        // SAFETY: takes no pointers.
        owned(unsafe { libc::epoll_create1(libc::EPOLL_CLOEXEC) }).map(Self)
    }

    /// Starts watching.
    pub(crate) fn add(&self, fd: BorrowedFd<'_>, events: u32, data: u64) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_ADD, fd, events, data)
    }

    /// Changes what is watched for.
    pub(crate) fn modify(&self, fd: BorrowedFd<'_>, events: u32, data: u64) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_MOD, fd, events, data)
    }

    /// Stops watching.
    pub(crate) fn remove(&self, fd: BorrowedFd<'_>) -> io::Result<()> {
        self.control(libc::EPOLL_CTL_DEL, fd, 0, 0)
    }

    fn control(
        &self,
        operation: libc::c_int,
        fd: BorrowedFd<'_>,
        events: u32,
        data: u64,
    ) -> io::Result<()> {
        let mut event = libc::epoll_event { events, u64: data };
        // SAFETY: both descriptors are open for the length of the call, `event` lives across it.
        check(unsafe { libc::epoll_ctl(self.0.as_raw_fd(), operation, fd.as_raw_fd(), &mut event) })
            .map(drop)
    }

    /// Fills `ready` with the pending events without blocking, and returns their number.
    pub(crate) fn take_ready(&self, ready: &mut [libc::epoll_event]) -> io::Result<usize> {
        let room = libc::c_int::try_from(ready.len()).unwrap_or(libc::c_int::MAX);
        // SAFETY: the kernel writes at most `room` entries into `ready`.
        let count =
            check(unsafe { libc::epoll_wait(self.0.as_raw_fd(), ready.as_mut_ptr(), room, 0) })?;
        Ok(usize::try_from(count).expect("the count was checked to be non-negative"))
    }
}

impl AsFd for Epoll {
    /// The descriptor is readable while any event is ready.
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}

/// Whether a read would return at once. True if the kernel cannot tell.
pub(crate) fn is_readable(fd: BorrowedFd<'_>) -> bool {
    let mut entry = libc::pollfd { fd: fd.as_raw_fd(), events: libc::POLLIN, revents: 0 };
    // SAFETY: the kernel reads and writes the one entry, which lives across the call.
    unsafe { libc::poll(&raw mut entry, 1, 0) != 0 }
}

/// Makes reads and writes return at once, also through duplicates of the descriptor.
pub(crate) fn set_nonblocking(fd: BorrowedFd<'_>) -> io::Result<()> {
    // SAFETY: takes no pointers.
    check(unsafe { libc::fcntl(fd.as_raw_fd(), libc::F_SETFL, libc::O_NONBLOCK) }).map(drop)
}

/// Sets `TCP_DEFER_ACCEPT` on a listening socket. The kernel counts in whole seconds.
pub(crate) fn set_defer_accept(listener: BorrowedFd<'_>, at_most: Duration) -> io::Result<()> {
    let seconds = libc::c_int::try_from(at_most.as_secs()).map_err(io::Error::other)?;
    let length = libc::socklen_t::try_from(size_of_val(&seconds)).map_err(io::Error::other)?;
    let (fd, value) = (listener.as_raw_fd(), (&raw const seconds).cast());
    // SAFETY: the kernel reads `length` bytes of `seconds`, which lives across the call.
    check(unsafe { libc::setsockopt(fd, libc::IPPROTO_TCP, libc::TCP_DEFER_ACCEPT, value, length) })
        .map(drop)
}

/// Opens a file of `directory` for writing, and creates it if it is missing.
pub(crate) fn create_at(directory: &File, name: &CStr, mode: u32) -> io::Result<File> {
    let flags = libc::O_WRONLY | libc::O_CREAT | libc::O_CLOEXEC;
    // SAFETY: `name` is terminated and lives across the call.
    owned(unsafe { libc::openat(directory.as_raw_fd(), name.as_ptr(), flags, mode) })
        .map(File::from)
}

/// Reserves disk space without changing the file's length.
pub(crate) fn allocate(file: &File, at: u64, bytes: u64) -> io::Result<()> {
    let [at, bytes] = [at, bytes].map(|n| libc::off_t::try_from(n).unwrap_or(libc::off_t::MAX));
    // SAFETY: takes no pointers.
    check(unsafe { libc::fallocate(file.as_raw_fd(), libc::FALLOC_FL_KEEP_SIZE, at, bytes) })
        .map(drop)
}

/// The soft limit of locked memory in bytes; `u64::MAX` if there is none.
pub(crate) fn locked_memory_limit() -> u64 {
    locked_memory_limits().rlim_cur
}

/// Sets the soft limit of locked memory.
pub(crate) fn set_locked_memory_limit(bytes: u64) -> io::Result<()> {
    let limits = libc::rlimit { rlim_cur: bytes, ..locked_memory_limits() };
    // SAFETY: `limits` lives across the call.
    check(unsafe { libc::setrlimit(libc::RLIMIT_MEMLOCK, &limits) }).map(drop)
}

fn locked_memory_limits() -> libc::rlimit {
    let mut limits = libc::rlimit { rlim_cur: 0, rlim_max: 0 };
    // SAFETY: the kernel fills in `limits`, which is ours. If it fails, they stay zero.
    unsafe { libc::getrlimit(libc::RLIMIT_MEMLOCK, &raw mut limits) };
    limits
}

/// The size of a memory page.
pub(crate) fn page_bytes() -> u64 {
    // SAFETY: takes no pointers.
    u64::try_from(unsafe { libc::sysconf(libc::_SC_PAGESIZE) }).unwrap_or(4096)
}

/// The real user id of this process.
pub(crate) fn user_id() -> u32 {
    // SAFETY: takes no pointers and cannot fail.
    unsafe { libc::getuid() }
}

/// A zeroed, page-aligned mapping, for memory that the kernel writes to.
pub(crate) struct MappedPages {
    start: NonNull<u8>,
    bytes: usize,
    is_leaked: bool,
}

impl MappedPages {
    /// Maps `bytes` zeroed bytes. A page costs memory only once it is touched.
    pub(crate) fn new(bytes: usize) -> io::Result<Self> {
        let protection = libc::PROT_READ | libc::PROT_WRITE;
        let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
        // SAFETY: a new anonymous mapping at an address that the kernel picks.
        let start = unsafe { libc::mmap(std::ptr::null_mut(), bytes, protection, flags, -1, 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let start = NonNull::new(start.cast()).expect("mmap never returns a null address");
        Ok(Self { start, bytes, is_leaked: false })
    }

    /// The start of the mapping.
    pub(crate) fn start(&self) -> *mut u8 {
        self.start.as_ptr()
    }

    /// The length in bytes.
    pub(crate) fn len(&self) -> usize {
        self.bytes
    }

    /// Keeps them out of transparent huge pages. Call it before they are touched.
    pub(crate) fn avoid_huge_pages(&self) {
        // SAFETY: advice about our own mapping. It fails only on a kernel that has no huge pages.
        unsafe { libc::madvise(self.start().cast(), self.bytes, libc::MADV_NOHUGEPAGE) };
    }

    /// Keeps the pages mapped after the drop.
    pub(crate) fn leak(&mut self) {
        self.is_leaked = true;
    }
}

impl Drop for MappedPages {
    fn drop(&mut self) {
        if self.is_leaked {
            return;
        }
        // SAFETY: this is exactly the mapping made in `new`. An owner that shares it with the
        // kernel keeps it until the kernel is done.
        unsafe { libc::munmap(self.start.as_ptr().cast(), self.bytes) };
    }
}

/// Announces that this process uses private expedited memory barriers. Cheap only while it has one thread.
pub(crate) fn register_membarrier() {
    const REGISTER_PRIVATE_EXPEDITED: libc::c_int = 1 << 4;
    // SAFETY: takes no pointers. A kernel without membarrier returns an error, and glommio then
    // uses a fallback.
    unsafe { libc::syscall(libc::SYS_membarrier, REGISTER_PRIVATE_EXPEDITED, 0, 0) };
}

/// Restricts this thread to these CPUs, which come from [`allowed_cpus`].
pub(crate) fn set_allowed_cpus(cpus: &[usize]) -> io::Result<()> {
    // SAFETY: a set of zeroes is an empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    for &cpu in cpus {
        // SAFETY: `allowed_cpus` returns only numbers below the size of the set.
        unsafe { libc::CPU_SET(cpu, &mut set) };
    }
    // SAFETY: the kernel reads at most the given size of `set`.
    check(unsafe { libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &set) }).map(drop)
}

/// A TCP connection that its peer has closed, at least for writing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClosedPeer {
    /// The time since its last data arrived.
    pub(crate) silence: Duration,
    /// Whether it has been sent anything in that time.
    pub(crate) has_response: bool,
    /// The part of that time before the close, unless it has a response. A reset has no time of its own, and counts as new.
    pub(crate) open_for: Duration,
}

/// `None` while the peer has not closed the connection.
pub(crate) fn closed_peer(fd: RawFd) -> Option<ClosedPeer> {
    const ESTABLISHED: u8 = 1;
    const RESET: u8 = 7;
    // SAFETY: all fields are integers.
    let mut info: libc::tcp_info = unsafe { std::mem::zeroed() };
    let mut len = size_of_val(&info) as libc::socklen_t;
    // SAFETY: the kernel writes at most `len` bytes to `info`.
    check(unsafe {
        libc::getsockopt(
            fd,
            libc::IPPROTO_TCP,
            libc::TCP_INFO,
            (&raw mut info).cast(),
            &raw mut len,
        )
    })
    .ok()?;
    let silence = Duration::from_millis(info.tcpi_last_data_recv.into());
    let has_response = info.tcpi_last_data_sent < info.tcpi_last_data_recv;
    // Without a response, the FIN is the last segment with an acknowledgement.
    let closed_ms = if info.tcpi_state == RESET { 0 } else { info.tcpi_last_ack_recv };
    let open_for = silence.saturating_sub(Duration::from_millis(closed_ms.into()));
    (info.tcpi_state != ESTABLISHED).then_some(ClosedPeer { silence, has_response, open_for })
}

/// The CPUs on which this thread may run.
pub(crate) fn allowed_cpus() -> io::Result<Vec<usize>> {
    // SAFETY: a set of zeroes is an empty set.
    let mut set: libc::cpu_set_t = unsafe { std::mem::zeroed() };
    // SAFETY: the kernel fills at most the given size of `set`.
    check(unsafe { libc::sched_getaffinity(0, size_of::<libc::cpu_set_t>(), &mut set) })?;
    let most =
        usize::try_from(libc::CPU_SETSIZE).expect("CPU_SETSIZE is a small positive constant");
    // SAFETY: `cpu` is below the size of the set.
    Ok((0..most).filter(|&cpu| unsafe { libc::CPU_ISSET(cpu, &set) }).collect())
}

/// Creates an io_uring with the flags that the ring transport needs. Fails on kernels before 6.1.
///
/// If its thread sleeps in the ring, the kernel receives only when that thread asks for completions. A saturated
/// core then pays for one receive per socket and turn, not for one per packet. A thread that sleeps outside such
/// a ring would be woken only after an RCU grace period, 5 ms later.
pub(crate) fn build_ring(
    submissions: u32,
    completions: u32,
    sleeps_in_ring: bool,
) -> io::Result<IoUring> {
    let mut builder = IoUring::builder();
    if sleeps_in_ring {
        builder.setup_defer_taskrun();
    }
    builder
        .setup_single_issuer()
        .setup_coop_taskrun()
        .setup_taskrun_flag()
        .setup_submit_all()
        .setup_cqsize(completions)
        .build(submissions)
}
