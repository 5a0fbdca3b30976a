//! Runs bcrypt on separate threads, so that a login costs a data core only a lookup.
//!
//! A request first waits until its password's result is cached, and then passes the same
//! synchronous checks as every other credential.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rollcall_core::access::Attempt;
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::executor::rt;
use rollcall_io::host;
use rollcall_io::http::Preparation;
use rollcall_meta_core::auth::{
    AccessKeys, LateLogins, PasswordCache, PasswordClaim, PasswordHash, PasswordJob, PasswordMatch,
    PasswordQueue,
};

use super::node_guard::lock;

thread_local! {
    /// The right passwords and provisional hashes that this executor has looked up, so that it takes the node's lock
    /// once for each. A result never becomes outdated: it depends only on the password and the hash or salt.
    static KNOWN: RefCell<PasswordCache> = RefCell::default();
}

/// Connects a job with the requests that wait for it.
pub(super) type JobSignal = Arc<Mutex<JobWaiters>>;

#[derive(Debug, Default)]
pub(super) struct JobWaiters {
    is_done: bool,
    wakers: BTreeMap<u64, Waker>,
    last_key: u64,
}

/// One request's wait for a job. A request that is dropped leaves nothing behind.
struct JobWait {
    signal: JobSignal,
    key: u64,
}

impl JobWait {
    fn new(signal: &JobSignal) -> Self {
        let mut waiters = lock(signal);
        waiters.last_key += 1;
        Self { signal: Arc::clone(signal), key: waiters.last_key }
    }
}

impl Future for JobWait {
    type Output = ();

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let mut waiters = lock(&self.signal);
        if waiters.is_done {
            return Poll::Ready(());
        }
        waiters.wakers.insert(self.key, context.waker().clone());
        Poll::Pending
    }
}

impl Drop for JobWait {
    fn drop(&mut self) {
        lock(&self.signal).wakers.remove(&self.key);
    }
}

/// Hashes a password. It is slow.
pub fn hash_password(password: &[u8], salt: [u8; 16]) -> Option<PasswordHash> {
    let parts = bcrypt::hash_with_salt(password, limits::PASSWORD_COST, salt).ok()?;
    PasswordHash::parse(&parts.to_string())
}

/// Whether a password has this hash. It is slow.
pub fn matches_hash(password: &[u8], hash: &PasswordHash) -> bool {
    bcrypt::verify(password, hash.reveal()).unwrap_or(false)
}

/// What identifies the password of a provisional login.
pub(super) enum ProvisionalId {
    OfPassword(u64),
    Temporary(u64),
    /// The queue had no room for the password.
    NeverHashed,
}

/// The state that the password threads share with the cores.
#[derive(Debug, Default)]
pub(super) struct PasswordChecker {
    pub(super) cache: Mutex<PasswordCache>,
    pub(super) late_logins: Mutex<LateLogins>,
    queue: Mutex<PasswordQueue<JobSignal>>,
    has_jobs: Condvar,
}

impl PasswordChecker {
    pub(super) fn find(&self, claim: &PasswordClaim) -> PasswordMatch {
        KNOWN.with_borrow_mut(|known| {
            if let right @ PasswordMatch::Right(_) = known.find(claim) {
                return right;
            }
            let shared = lock(&self.cache);
            let found = shared.find(claim);
            if let PasswordMatch::Right(_) = found {
                known.copy_results(&shared, claim);
            }
            found
        })
    }

    /// The hash of a provisional claim, if it was computed.
    pub(super) fn provisional_hash(&self, claim: &PasswordClaim) -> Option<PasswordHash> {
        KNOWN.with_borrow_mut(|known| {
            known.provisional_hash(claim).or_else(|| {
                let hash = lock(&self.cache).provisional_hash(claim)?;
                known.insert_provisional(claim, hash.clone());
                Some(hash)
            })
        })
    }

    /// The id for a provisional login: that of its password, or a temporary one while it waits for bcrypt.
    pub(super) fn provisional_id(&self, claim: &PasswordClaim, keys: &AccessKeys) -> ProvisionalId {
        let of_password = || keys.password_id(&claim.name, &self.provisional_hash(claim)?);
        if let Some(id) = of_password() {
            return ProvisionalId::OfPassword(id);
        }
        // A job cannot finish while this lock is held, so a temporary id always gets its hash.
        let mut late_logins = lock(&self.late_logins);
        if let Some(id) = of_password() {
            ProvisionalId::OfPassword(id)
        } else if lock(&self.queue).contains(claim) {
            ProvisionalId::Temporary(late_logins.temporary_id(claim, host::random_bytes()))
        } else {
            ProvisionalId::NeverHashed
        }
    }

    /// Like [`Self::provisional_hash`], with the node's rate limit for links.
    pub(super) fn hash_to_link(&self, claim: &PasswordClaim) -> Option<PasswordHash> {
        let mut shared = lock(&self.cache);
        // A full cache may have dropped the hash, and this executor would never have it computed again.
        if shared.provisional_hash(claim).is_none() {
            let hash = KNOWN.with_borrow(|known| known.provisional_hash(claim))?;
            shared.insert_provisional(claim, hash);
        }
        shared.hash_to_link(claim, Clock::monotonic())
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
            let PasswordJob { claim, address, signal, .. } = self.next_job();
            // A provisional password matches nothing, so it counts as a guess below. That limits the
            // tokens that a client can collect for a later key.
            if let Some(hash) = claim.salt.and_then(|salt| hash_password(claim.password(), salt)) {
                lock(&self.cache).insert_provisional(&claim, hash.clone());
                lock(&self.late_logins).on_hashed(&claim, hash);
            }
            while let PasswordMatch::Unknown(hash) = self.find(&claim) {
                let is_right = matches_hash(claim.password(), &hash);
                lock(&self.cache).insert(&claim, hash, is_right);
            }
            if self.find(&claim) == PasswordMatch::Wrong {
                on_wrong(address, &Attempt::of_password(&claim, false));
            }
            lock(&self.queue).remove(&claim);
            finish(&signal);
        }
    }

    fn next_job(&self) -> PasswordJob<JobSignal> {
        let mut queue = lock(&self.queue);
        loop {
            if let Some(job) = queue.start_next() {
                return job;
            }
            queue = self.has_jobs.wait(queue).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Wakes the requests of a job, without holding a lock that their cores need.
fn finish(signal: &JobSignal) {
    let wakers = {
        let mut waiters = lock(signal);
        waiters.is_done = true;
        std::mem::take(&mut waiters.wakers)
    };
    wakers.into_values().for_each(Waker::wake);
}

/// Ends when the jobs are done or the time is up.
pub(super) fn wait_for(jobs: Vec<JobSignal>, timeout: Duration) -> Preparation {
    Box::pin(async move {
        let all = async {
            for job in &jobs {
                JobWait::new(job).await;
            }
        };
        rt::timeout(timeout, all).await;
    })
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct WakeCount(AtomicUsize);

    impl Wake for WakeCount {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Relaxed);
        }
    }

    #[test]
    fn a_finished_job_wakes_the_requests_that_still_wait() {
        let (signal, wakes) = (JobSignal::default(), Arc::new(WakeCount::default()));
        let waker = Waker::from(Arc::clone(&wakes));
        let is_ready =
            |wait: &mut JobWait| Pin::new(wait).poll(&mut Context::from_waker(&waker)).is_ready();
        let mut waits = Vec::from_iter((0..3).map(|_| JobWait::new(&signal)));
        assert!(!waits.iter_mut().any(is_ready));
        waits.pop();

        finish(&signal);

        assert_eq!(wakes.0.load(Relaxed), 2);
        assert!(waits.iter_mut().all(is_ready));
    }
}
