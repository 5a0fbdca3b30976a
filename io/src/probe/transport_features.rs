//! Tries the io_uring features that the ring transport uses beyond those of the runtime.
//!
//! The kernel lists its operations, but not their flags. It validates the flags before it looks up an operation's
//! target, so the error of an operation without a target shows whether they are supported.

use std::io;

use io_uring::{IoUring, opcode, squeue, types};

use super::refused;
use crate::sys::{MappedPages, build_ring};

const BUFFER_GROUP: u16 = 0;
const NO_SOCKET: types::Fd = types::Fd(-1);
static NO_DELAY: types::Timespec = types::Timespec::new();

/// Names the first feature that the kernel refuses.
pub(super) fn check() -> io::Result<()> {
    let mut ring = build_ring(8, 32, true).map_err(refused("the setup flags of Linux 6.1"))?;
    check_buffer_ring(&ring).map_err(refused("buffer rings"))?;
    let update = opcode::TimeoutUpdate::new(0, &raw const NO_DELAY).build();
    for (feature, entry) in [
        ("multishot accept", opcode::AcceptMulti::new(NO_SOCKET).build()),
        ("multishot receive", opcode::RecvMulti::new(NO_SOCKET, BUFFER_GROUP).build()),
        ("timeout updates", update.flags(squeue::Flags::SKIP_SUCCESS)),
    ] {
        submit_without_target(&mut ring, &entry).map_err(refused(feature))?;
    }
    Ok(())
}

#[expect(unsafe_code, reason = "the kernel pins the registered memory")]
fn check_buffer_ring(ring: &IoUring) -> io::Result<()> {
    let entries = MappedPages::new(size_of::<types::BufRingEntry>())?;
    let (submitter, address) = (ring.submitter(), entries.start() as u64);
    // SAFETY: the entry is page-aligned and zeroed, and no operation is submitted while it is registered.
    unsafe { submitter.register_buf_ring_with_flags(address, 1, BUFFER_GROUP, 0) }?;
    submitter.unregister_buf_ring(BUFFER_GROUP)
}

/// Succeeds if the operation fails only because its socket or timer does not exist.
#[expect(unsafe_code, reason = "the kernel dereferences the entry's pointers")]
fn submit_without_target(ring: &mut IoUring, entry: &squeue::Entry) -> io::Result<()> {
    // SAFETY: the entries of this module point only to a static.
    unsafe { ring.submission().push(entry) }.map_err(io::Error::other)?;
    loop {
        if let Err(error) = ring.submit_and_wait(1)
            && error.kind() != io::ErrorKind::Interrupted
        {
            return Err(error);
        }
        match ring.completion().next().map(|it| -it.result()) {
            Some(libc::EBADF | libc::ENOENT) => return Ok(()),
            Some(errno) => return Err(io::Error::from_raw_os_error(errno)),
            None => {}
        }
    }
}
