//! A seccomp filter that refuses io_uring, as the default profiles of Docker and containerd do.

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter};

/// `io_uring_setup`, `io_uring_enter` and `io_uring_register`. The numbers are the same on all architectures.
pub const IO_URING_CALLS: [i64; 3] = [425, 426, 427];
/// The error of Docker's profile.
pub const EPERM: u32 = 1;
/// The error of gVisor, and of a kernel built without io_uring.
pub const ENOSYS: u32 = 38;

/// Refuses io_uring to the calling thread, and to the threads and processes that it starts from here on. It cannot be undone.
pub fn refuse_io_uring() {
    refuse(&IO_URING_CALLS, EPERM);
}

/// Makes these system calls fail with `errno`, with the same scope as [`refuse_io_uring`].
pub fn refuse(calls: &[i64], errno: u32) {
    let rules = calls.iter().map(|&call| (call, Vec::new())).collect();
    let architecture = std::env::consts::ARCH.try_into();
    let architecture = architecture.expect("an architecture that seccompiler knows");
    let refusal = SeccompAction::Errno(errno);
    let filter = SeccompFilter::new(rules, SeccompAction::Allow, refusal, architecture);
    let program = BpfProgram::try_from(filter.expect("a valid filter"));
    seccompiler::apply_filter(&program.expect("a filter that compiles")).expect("seccomp");
}
