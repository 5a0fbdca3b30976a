//! Stalls one data core or another thread of a node, while its other threads keep running.
//!
//! A signal stops a whole process, so this uses ptrace, which a parent may do without privileges.

use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::Rollcall;

/// A stalled core or thread. It resumes when this is dropped, which must happen on the same thread, and
/// before the node is killed.
#[derive(Debug)]
pub struct StalledCore(Vec<Pid>);

impl StalledCore {
    /// Stops the threads of a core.
    pub fn of(node: &Rollcall, core: usize) -> Self {
        Self::of_thread(node, &format!("core-{core}"))
    }

    /// Stops the threads with this name.
    pub fn of_thread(node: &Rollcall, wanted: &str) -> Self {
        let tasks = std::fs::read_dir(format!("/proc/{}/task", node.pid()));
        let mut stalled = Self(Vec::new());
        for task in tasks.expect("a running node").flatten() {
            let name = std::fs::read_to_string(task.path().join("comm")).unwrap_or_default();
            // A runtime may append a number to the name.
            if !format!("{}-", name.trim()).starts_with(&format!("{wanted}-")) {
                continue;
            }
            let id = task.file_name().to_string_lossy().parse();
            let thread = Pid::from_raw(id.expect("a thread id"));
            ptrace::seize(thread, ptrace::Options::empty()).expect("a parent may trace its child");
            stalled.0.push(thread);
            ptrace::interrupt(thread).expect("a traced thread");
            waitpid(thread, Some(WaitPidFlag::__WALL)).expect("a traced thread");
        }
        assert!(!stalled.0.is_empty(), "no thread is named {wanted}");
        stalled
    }
}

impl Drop for StalledCore {
    fn drop(&mut self) {
        for &thread in &self.0 {
            // The node may have exited.
            let _ = ptrace::detach(thread, None);
        }
    }
}
