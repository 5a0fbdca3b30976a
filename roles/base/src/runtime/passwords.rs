//! Runs bcrypt on one thread of the node, so that a login costs a data core only a lookup.
//!
//! A request first waits until its password's result is cached, and then passes the same
//! synchronous checks as every other credential.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::time::Duration;

use rollcall_core::auth::{
    PasswordCache, PasswordClaim, PasswordHash, PasswordJob, PasswordMatch, PasswordQueue,
};
use rollcall_core::gateway::Attempt;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::http::Preparation;

use super::node_guard::lock;

/// Set when a job is done.
pub(super) type JobSignal = Arc<AtomicBool>;

/// Hashes a password. It is slow.
pub fn hash_password(password: &[u8], salt: [u8; 16]) -> Option<PasswordHash> {
    let parts = bcrypt::hash_with_salt(password, limits::PASSWORD_COST, salt).ok()?;
    PasswordHash::parse(&parts.to_string())
}

/// Whether a password has this hash. It is slow.
pub fn matches_hash(password: &[u8], hash: &PasswordHash) -> bool {
    bcrypt::verify(password, hash.reveal()).unwrap_or(false)
}

/// The state that the password thread shares with the cores.
#[derive(Debug, Default)]
pub(super) struct PasswordChecker {
    pub(super) cache: Mutex<PasswordCache>,
    queue: Mutex<PasswordQueue<JobSignal>>,
    has_jobs: Condvar,
}

impl PasswordChecker {
    pub(super) fn find(&self, claim: &PasswordClaim) -> PasswordMatch {
        lock(&self.cache).find(claim)
    }

    pub(super) fn submit(
        &self,
        claim: PasswordClaim,
        address: IpAddr,
        held_bytes: usize,
    ) -> Option<JobSignal> {
        let signal = lock(&self.queue).join(claim, address, held_bytes)?;
        self.has_jobs.notify_one();
        Some(signal)
    }

    /// Works forever. A wrong password is reported from here, because its sender may have left.
    pub(super) fn run(&self, on_wrong: impl Fn(IpAddr, &Attempt)) {
        loop {
            let PasswordJob {
                claim,
                address,
                signal,
                ..
            } = self.next_job();
            // A provisional password matches nothing, so it counts as a guess below. That limits the
            // tokens that a client can collect for a later key.
            if let Some(hash) = claim
                .salt
                .and_then(|salt| hash_password(claim.password(), salt))
            {
                lock(&self.cache).insert_provisional(&claim, hash);
            }
            while let PasswordMatch::Unknown(hash) = self.find(&claim) {
                let is_right = matches_hash(claim.password(), &hash);
                lock(&self.cache).insert(&claim, hash, is_right);
            }
            if self.find(&claim) == PasswordMatch::Wrong {
                on_wrong(address, &Attempt::of_password(&claim, false));
            }
            lock(&self.queue).remove(&claim);
            signal.store(true, Ordering::Release);
        }
    }

    fn next_job(&self) -> PasswordJob<JobSignal> {
        let mut queue = lock(&self.queue);
        loop {
            if let Some(job) = queue.peek() {
                return job;
            }
            queue = self
                .has_jobs
                .wait(queue)
                .unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Ends when the jobs are done or the time is up. It polls, so a request that is dropped leaves nothing behind.
pub(super) fn wait_for(jobs: Vec<JobSignal>, timeout: Duration) -> Preparation {
    let until = Clock::monotonic() + timeout;
    Box::pin(async move {
        while !jobs.iter().all(|it| it.load(Ordering::Acquire)) && Clock::monotonic() < until {
            rt::sleep(limits::PASSWORD_POLL_INTERVAL).await;
        }
    })
}
