//! Runs a shell command in its own process group, and stands in for it: signals to this process reach
//! the whole group, and the group gets the terminal when it needs it.

use std::fs::File;
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::{io, mem, ptr, thread};

use libc::{SIGCONT, SIGHUP, SIGINT, SIGQUIT, SIGSTOP, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU};
use libc::{SIGUSR1, SIGUSR2, SIGWINCH, c_int, pid_t};
use signal_hook::iterator::Signals;

/// Keeps the shell alive until its current command has handled a signal. It then exits with that command's code.
const TRAP: &str = "trap 'exit $?' HUP INT QUIT TERM USR1 USR2; ";
/// The signals that ask a program to end.
const ENDING: [c_int; 4] = [SIGHUP, SIGINT, SIGQUIT, SIGTERM];

/// The signals for a command that has not started yet.
#[derive(Debug)]
pub struct SignalForwarder(Signals);

impl SignalForwarder {
    /// Starts to catch signals. One that is ignored, as SIGHUP under `nohup`, stays ignored.
    pub fn catch() -> io::Result<Self> {
        let optional = [SIGHUP, SIGQUIT, SIGUSR1, SIGUSR2, SIGWINCH, SIGTSTP].into_iter();
        let signals = optional.filter(|it| !is_ignored(*it)).chain([SIGINT, SIGTERM]);
        Signals::new(signals).map(Self)
    }

    /// Runs `command` with `sh -c` and waits for it. After a signal to end, it is not started.
    pub fn run(self, command: &str) -> io::Result<ExitStatus> {
        let Self(mut signals) = self;
        if let Some(signal) = signals.pending().find(|it| ENDING.contains(it)) {
            return Ok(ExitStatus::from_raw(signal));
        }
        let mut shell = Command::new("sh");
        shell.arg("-c").arg(format!("{TRAP}{command}")).process_group(0);
        let group = shell.spawn()?.id().cast_signed();
        let handle = signals.handle();
        thread::spawn(move || {
            for signal in signals.forever() {
                kill(-group, signal);
                if ENDING.contains(&signal) {
                    // A stopped process handles no signal.
                    kill(-group, SIGCONT);
                }
            }
        });
        let status = supervise(group);
        handle.close();
        status
    }
}

/// Waits for the leader of `group`, and keeps the shell's job control working meanwhile.
fn supervise(group: pid_t) -> io::Result<ExitStatus> {
    let terminal = File::open("/dev/tty").ok();
    let own = own_group();
    let pass = |from, to| terminal.as_ref().is_some_and(|it| pass_terminal(it, from, to));
    loop {
        let status = wait(group)?;
        match status.stopped_signal() {
            None => {
                pass(group, own);
                return Ok(status);
            }
            Some(SIGTTIN | SIGTTOU) if pass(own, group) => kill(-group, SIGCONT),
            Some(SIGTTIN | SIGTTOU | SIGTSTP) => {
                // If the group had the terminal, the rest of this job has not seen Ctrl-Z.
                let job = if pass(group, own) { -own } else { std::process::id().cast_signed() };
                kill(job, SIGSTOP);
                kill(-group, SIGCONT);
            }
            Some(_) => {}
        }
    }
}

/// Waits until a child has ended or stopped.
#[expect(unsafe_code, reason = "the standard library does not report a stopped child")]
fn wait(child: pid_t) -> io::Result<ExitStatus> {
    let mut status = 0;
    // SAFETY: `status` is valid for the write.
    while unsafe { libc::waitpid(child, &raw mut status, libc::WUNTRACED) } < 0 {
        let error = io::Error::last_os_error();
        if error.kind() != io::ErrorKind::Interrupted {
            return Err(error);
        }
    }
    Ok(ExitStatus::from_raw(status))
}

/// Signals a process, or a group if `target` is negative. It may have ended already.
#[expect(unsafe_code, reason = "no safe wrapper exists")]
fn kill(target: pid_t, signal: c_int) {
    // SAFETY: the call takes no pointer.
    unsafe { libc::kill(target, signal) };
}

#[expect(unsafe_code, reason = "no safe wrapper exists")]
fn own_group() -> pid_t {
    // SAFETY: the call takes no argument and cannot fail.
    unsafe { libc::getpgrp() }
}

#[expect(unsafe_code, reason = "no safe wrapper exists")]
fn is_ignored(signal: c_int) -> bool {
    // SAFETY: zeroes are a valid `sigaction`, and without a new action the call only fills it in.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(signal, ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Makes `to` the terminal's foreground group if `from` is, and returns whether it did.
#[expect(unsafe_code, reason = "no safe wrapper exists")]
fn pass_terminal(terminal: &File, from: pid_t, to: pid_t) -> bool {
    let terminal = terminal.as_raw_fd();
    // SAFETY: the descriptor is open, and zeroes are a valid signal set.
    unsafe {
        // A background process may take the terminal only while it blocks SIGTTOU.
        let mut blocked: libc::sigset_t = mem::zeroed();
        libc::sigaddset(&raw mut blocked, SIGTTOU);
        libc::pthread_sigmask(libc::SIG_BLOCK, &raw const blocked, ptr::null_mut());
        libc::tcgetpgrp(terminal) == from && libc::tcsetpgrp(terminal, to) == 0
    }
}
