//! The exit codes of the program.

use std::process::ExitCode;

/// The exit code reported to the shell and systemd. Codes from 64 up follow `sysexits.h`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// A check failed: the journal is damaged, or the cluster is unreachable or unhealthy.
    Damaged = 1,
    /// Bad usage or configuration: the same start will fail again.
    Usage = 64,
    /// The host cannot run the node: a port is taken, the kernel forbids io_uring, or a limit is
    /// too low.
    Unavailable = 69,
    /// A bug in the program.
    Internal = 70,
}

impl From<Exit> for ExitCode {
    fn from(exit: Exit) -> Self {
        // The discriminants are the codes.
        Self::from(exit as u8)
    }
}
