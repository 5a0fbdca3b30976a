//! The state that all cores and ports of a node share to slow down guessing and to report refusals.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use rollcall_core::gateway::{
    Attempt, ConnectionIdentity, Credential, EstablishedKeys, Guard, Principal, Protocol, Refusal,
    RefusalKind, RefusalLimiter, Throttle, Verdict,
};
use rollcall_io::clock::Clock;

use crate::config::redaction::redact;

/// The most characters of a refusal's message that are logged. It may quote the request.
const LOGGED_CHARS_MAX: usize = 400;

/// The throttle of wrong secrets, and the counters and log limits of refusals.
#[derive(Debug, Default)]
pub struct NodeGuard {
    throttle: Mutex<Throttle>,
    /// One for each protocol, so that a flood on one does not silence the others.
    limiters: [Mutex<RefusalLimiter>; Protocol::ALL.len()],
    counts: [[AtomicU64; RefusalKind::ALL.len()]; Protocol::ALL.len()],
}

impl NodeGuard {
    /// Records an attempt from `address`, and decides how to answer it.
    pub(crate) fn judge(&self, address: IpAddr, attempt: &Attempt) -> Verdict {
        lock(&self.throttle).judge(Clock::monotonic(), address, attempt)
    }

    /// Checks the credential of one request. Returns `None` if it is wrong or has expired.
    pub fn authenticate(
        &self,
        guard: &Guard,
        of_core: &mut EstablishedKeys,
        address: IpAddr,
        credential: Credential<'_>,
    ) -> Result<Option<Principal>, Refusal> {
        let Some(checked) = guard.verify(credential, Clock::now().wall_ms) else {
            return Ok(None);
        };
        if of_core.admits(address, &checked.attempt) {
            return Ok(checked.principal);
        }
        match self.judge(address, &checked.attempt) {
            Verdict::Wait(wait) => Err(Refusal::throttled(wait)),
            Verdict::Wrong(_) => Ok(checked.principal),
            Verdict::Right => {
                of_core.insert(address, &checked.attempt);
                Ok(checked.principal)
            }
        }
    }

    /// Checks a credential that a connection presents, and makes its key the connection's
    /// principal. Otherwise the connection keeps the principal that it has.
    pub fn authenticate_connection(
        &self,
        guard: &Guard,
        identity: &mut ConnectionIdentity,
        address: IpAddr,
        credential: Credential<'_>,
    ) -> Result<(), Refusal> {
        let now = Clock::now();
        if let Some(wait) = identity.wait(now.monotonic) {
            return Err(Refusal::throttled(wait));
        }
        let Some(checked) = guard.verify(credential, now.wall_ms) else {
            return Ok(());
        };
        match (self.judge(address, &checked.attempt), checked.principal) {
            (Verdict::Wait(wait), _) => return Err(Refusal::throttled(wait)),
            (Verdict::Wrong(wait), _) => identity.on_wrong_secret(now.monotonic, wait),
            (Verdict::Right, Some(principal)) => identity.switch_to(principal),
            (Verdict::Right, None) => {}
        }
        Ok(())
    }

    /// Counts a refusal and logs it, with a rate limit.
    pub fn refuse(&self, protocol: Protocol, peer: SocketAddr, refusal: &Refusal) {
        self.count(protocol, refusal.kind);
        let kind = refusal.kind.as_str();
        let Some(suppressed) = self.should_log(protocol, peer.ip(), "", kind) else {
            return;
        };
        let reason: String = redact(&refusal.message)
            .chars()
            .take(LOGGED_CHARS_MAX)
            .collect();
        let protocol = protocol.as_str();
        // These two also happen to correct clients, for example while a node starts or stops.
        if matches!(
            refusal.kind,
            RefusalKind::NotFound | RefusalKind::Unavailable
        ) {
            tracing::info!(target: "rollcall::refusals", protocol, kind, %peer, reason, suppressed, "request refused (repeats from this address are counted, not logged)");
        } else {
            tracing::warn!(target: "rollcall::refusals", protocol, kind, %peer, reason, suppressed, "request refused (repeats from this address are counted, not logged)");
        }
    }

    /// Counts a refusal that the caller logs with its own fields.
    pub fn count(&self, protocol: Protocol, kind: RefusalKind) {
        self.counts[protocol as usize][kind as usize].fetch_add(1, Ordering::Relaxed);
    }

    /// Returns the number of suppressed similar lines if this one may be logged.
    pub fn should_log(
        &self,
        protocol: Protocol,
        address: IpAddr,
        app: &str,
        reason: &'static str,
    ) -> Option<u64> {
        lock(&self.limiters[protocol as usize]).allow(Clock::monotonic(), address, app, reason)
    }

    /// The number of refusals of each protocol and kind.
    pub fn counts(&self) -> impl Iterator<Item = (Protocol, RefusalKind, u64)> {
        let by_protocol = Protocol::ALL.into_iter().zip(&self.counts);
        by_protocol.flat_map(|(protocol, counts)| {
            let by_kind = RefusalKind::ALL.into_iter().zip(counts);
            by_kind.map(move |(kind, count)| (protocol, kind, count.load(Ordering::Relaxed)))
        })
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
