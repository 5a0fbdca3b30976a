//! Limits the active tests to one per CPU.
//!
//! More tests run at once than there are CPUs (`.cargo/config.toml`), so that those that wait for a timer cost no time. A test claims a CPU when
//! it starts its first node or client: on an overloaded host leases expire and journals fall behind. It releases the CPU before a long wait.

use std::cell::RefCell;
use std::num::NonZero;
use std::sync::{Condvar, Mutex};
use std::thread;

static CLAIMED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    /// Each test has its own thread, so the claim is released when the test ends.
    static CLAIM: RefCell<Option<Claim>> = const { RefCell::new(None) };
}

struct Claim;

impl Claim {
    fn wait() -> Self {
        let cpus = thread::available_parallelism().map_or(1, NonZero::get);
        let claimed = CLAIMED.lock().expect("no holder panics");
        let claimed = RELEASED.wait_while(claimed, |claimed| *claimed >= cpus);
        *claimed.expect("no holder panics") += 1;
        Self
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        *CLAIMED.lock().expect("no holder panics") -= 1;
        RELEASED.notify_one();
    }
}

/// Waits for a free CPU and keeps it until the test ends. Further calls do nothing.
pub fn claim() {
    // Only a test's own thread has a name. The threads that it spawns share its claim.
    if thread::current().name().is_none() {
        return;
    }
    CLAIM.with_borrow_mut(|claim| {
        claim.get_or_insert_with(Claim::wait);
    });
}

/// Gives the CPU back early, for a test that only waits from here on.
pub fn release() {
    CLAIM.set(None);
}
