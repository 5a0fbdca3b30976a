//! Temporarily enters another process's network namespace to create sockets there.
//!
//! A server that cannot use loopback runs in its own namespace, which ends with it. A socket stays
//! in the namespace where it was created, so only its creation needs the switch.

use std::fs::{self, File};
use std::io;
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::fs::MetadataExt;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

/// Keeps this thread in another process's network namespace until dropped.
#[derive(Debug)]
pub(crate) struct NetnsGuard {
    original: File,
}

impl NetnsGuard {
    /// Enters the network namespace of a process.
    pub(crate) fn enter(process: u32) -> io::Result<Self> {
        let original = File::open("/proc/thread-self/ns/net")?;
        let namespace = File::open(format!("/proc/{process}/ns/net"))?;
        enter(namespace.as_fd())?;
        Ok(Self { original })
    }
}

impl Drop for NetnsGuard {
    fn drop(&mut self) {
        enter(self.original.as_fd()).expect("the thread came from there");
    }
}

/// Whether a process is still in this thread's network namespace.
pub(crate) fn is_shared_with(process: u32) -> bool {
    let inode = |path: &str| fs::metadata(path).map(|network| network.ino()).ok();
    inode(&format!("/proc/{process}/ns/net")) == inode("/proc/thread-self/ns/net")
}

fn enter(network: BorrowedFd<'_>) -> io::Result<()> {
    Ok(move_into_link_name_space(network, Some(LinkNameSpaceType::Network))?)
}
