//! Limits the tests that keep a CPU busy to one per CPU.
//!
//! Most process tests only wait, so more tests run at once than there are CPUs (`.cargo/config.toml`). A cluster, a third-party client or a
//! bulk transfer claims a CPU first, so that leases and heartbeats do not expire because the host is overloaded.

use std::cell::RefCell;
use std::num::NonZero;
use std::sync::{Condvar, Mutex};
use std::thread;

static CLAIMED: Mutex<usize> = Mutex::new(0);
static RELEASED: Condvar = Condvar::new();

thread_local! {
    /// Each test has a thread of its own, so its claim ends with it.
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

/// Waits for a free CPU and keeps it until the test ends. Call it on the test's own thread, before anything that can time out has started.
/// Further calls do nothing.
pub fn claim() {
    CLAIM.with_borrow_mut(|claim| {
        claim.get_or_insert_with(Claim::wait);
    });
}

/// Gives the CPU back early, for a test that only waits from here on.
pub fn release() {
    CLAIM.set(None);
}
