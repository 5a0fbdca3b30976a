//! Tests of the accounts, and a stand-in for another protocol that the tests of the servers use.

use super::*;
use crate::executor;

/// Runs a test on an executor.
pub(crate) fn on_executor(test: impl AsyncFnOnce() + 'static) {
    let control = WakeHandle::new().expect("a descriptor");
    executor::run_control(&control, |_| test()).expect("an executor");
}

/// Another server on the executor of a test.
pub(crate) struct OtherServer(BufferAccount);

impl OtherServer {
    /// Installs a budget of 200,000 bytes of each kind, and takes `bytes` of each.
    pub(crate) fn holding(bytes: usize) -> Self {
        let [unsent, partial] = [BufferLimit::new(200_000, 0); 2];
        BufferBudget { unsent, partial }.install(None);
        let account = BufferAccount::open();
        account.charge(BufferUse { unsent: bytes, partial: bytes });
        Self(account)
    }

    /// Starts a review without the timer. Returns whether this server must close connections.
    pub(crate) fn review(&self, kind: BufferKind, now: Instant, stall: Duration) -> bool {
        self.0.budget.start_review();
        self.0.review(kind, now, stall).is_some()
    }
}

#[test]
fn a_charge_ends_when_little_is_left_or_the_account_is_dropped() {
    on_executor(async || {
        let other = OtherServer::holding(200_000);
        let account = BufferAccount::open();
        let charge = |unsent| account.charge(BufferUse { unsent, partial: 0 });

        assert!(charge(50_000));
        assert!(!charge(10) && !account.budget.is_exceeded());
        drop(other);
        assert!(!charge(200_000));
    });
}
