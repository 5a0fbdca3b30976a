//! Signal handling. After a signal the next poll fails, so the run unwinds and removes its servers
//! and their directories.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::time::{Duration, Instant};

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::flag;

static IS_INTERRUPTED: LazyLock<Arc<AtomicBool>> = LazyLock::new(Arc::default);

/// Installs handlers for SIGINT and SIGTERM. A second signal terminates the process immediately.
pub(crate) fn listen() -> io::Result<()> {
    for signal in [SIGINT, SIGTERM] {
        flag::register_conditional_default(signal, Arc::clone(&IS_INTERRUPTED))?;
        flag::register(signal, Arc::clone(&IS_INTERRUPTED))?;
    }
    Ok(())
}

/// Fails once a signal has been received.
pub(crate) fn check() -> io::Result<()> {
    if IS_INTERRUPTED.load(Ordering::Relaxed) {
        Err(io::Error::other("stopped by a signal"))
    } else {
        Ok(())
    }
}

/// Sleeps until the deadline, or fails soon after a signal.
pub(crate) fn sleep_until(deadline: Instant) -> io::Result<()> {
    const CHECK_INTERVAL: Duration = Duration::from_millis(20);
    loop {
        check()?;
        match deadline.checked_duration_since(Instant::now()) {
            Some(left) => std::thread::sleep(left.min(CHECK_INTERVAL)),
            None => return Ok(()),
        }
    }
}
