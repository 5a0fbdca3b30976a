//! Tries the io_uring features that the runtime uses.
//!
//! A kernel's version does not show them: vendors backport and break features, and filters refuse them. Without
//! one of them, glommio would panic or exit.

use std::io;
use std::os::fd::AsRawFd;

use io_uring::{IoUring, Probe, opcode};

use super::refused;
use crate::{locked_memory, sys};

/// The operations that glommio demands at its start, and those that this crate submits.
const OPERATIONS: [u8; 24] = [
    opcode::Accept::CODE,
    opcode::AsyncCancel::CODE,
    opcode::Close::CODE,
    opcode::Connect::CODE,
    opcode::Fallocate::CODE,
    opcode::Fsync::CODE,
    opcode::LinkTimeout::CODE,
    opcode::Nop::CODE,
    opcode::OpenAt::CODE,
    opcode::PollAdd::CODE,
    opcode::PollRemove::CODE,
    opcode::Read::CODE,
    opcode::ReadFixed::CODE,
    opcode::Readv::CODE,
    opcode::Recv::CODE,
    opcode::RecvMsg::CODE,
    opcode::Send::CODE,
    opcode::SendMsg::CODE,
    opcode::Statx::CODE,
    opcode::Timeout::CODE,
    opcode::TimeoutRemove::CODE,
    opcode::Write::CODE,
    opcode::WriteFixed::CODE,
    opcode::Writev::CODE,
];

/// Returns the OS error if one of the three system calls is refused, and otherwise names the missing feature.
pub(super) fn check() -> io::Result<()> {
    let ring = IoUring::new(1)?;
    ring.submit()?;
    check_operations(&ring)?;
    let _: IoUring =
        IoUring::builder().setup_cqsize(2).build(1).map_err(refused("completion queue sizes"))?;
    // glommio creates one for each executor.
    let _: IoUring = IoUring::builder().setup_iopoll().build(1).map_err(refused("polled rings"))?;
    let eventfd = sys::eventfd()?;
    let registered = ring.submitter().register_eventfd(eventfd.as_raw_fd());
    registered.map_err(refused("eventfd notifications"))?;
    match locked_memory::can_lock(&ring, 1) {
        // `locked_memory::fit` decides whether there is enough.
        Err(error) if error.kind() == io::ErrorKind::OutOfMemory => Ok(()),
        locked => locked.map_err(refused("registered buffers")),
    }
}

fn check_operations(ring: &IoUring) -> io::Result<()> {
    let mut offered = Probe::new();
    match ring.submitter().register_probe(&mut offered) {
        // `tee` came with Linux 5.8, and the probe itself with 5.6.
        Ok(()) if offered.is_supported(opcode::Tee::CODE) => {}
        Err(error) if error.raw_os_error() != Some(libc::EINVAL) => return Err(error),
        _ => return Err(io::Error::from_raw_os_error(libc::EOPNOTSUPP)),
    }
    match OPERATIONS.into_iter().find(|&code| !offered.is_supported(code)) {
        Some(code) => Err(io::Error::other(format!("the kernel lacks opcode {code}"))),
        None => Ok(()),
    }
}
