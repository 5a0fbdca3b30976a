//! The state that all cores and ports of a node share to slow down guessing and to report refusals.

use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rollcall_cluster::link::Secret;
use rollcall_core::access::{
    Attempt, ConnectionIdentity, Credential, EstablishedKeys, Guard, Principal, Protocol,
    RefusalLimiter, Throttle, Verdict,
};
use rollcall_core::limits;
use rollcall_io::clock::Clock;
use rollcall_io::http::Preparation;
use rollcall_meta_core::MetaState;
use rollcall_meta_core::auth::{
    AccessKey, LoginLink, PasswordClaim, PasswordHash, PasswordMatch, Proof,
};
use rollcall_protocol::message;
use rollcall_protocol::nacos::credentials::is_nacos_token;
use rollcall_protocol::refusal::{Denial, Refusal, RefusalKind};

use super::delay_filter::DelayFilter;
use super::nacos_tokens;
use super::passwords::{self, PasswordChecker, ProvisionalId};
use crate::audit::{AuditLine, Event, Outcome};
use crate::config::redaction::redact;

/// The most characters of a refusal's message that are logged. It may quote the request.
const LOGGED_CHARS_MAX: usize = 400;

/// Why a password gets no verdict.
#[derive(Clone, Copy, Debug)]
pub enum PasswordDelay {
    /// Its address must wait this long.
    Throttled(Duration),
    /// Too many others are ahead of it.
    Busy,
}

impl From<PasswordDelay> for Refusal {
    fn from(delay: PasswordDelay) -> Self {
        match delay {
            PasswordDelay::Throttled(wait) => Self::throttled(wait),
            PasswordDelay::Busy => Self::new(
                RefusalKind::Busy,
                message!("too_many_logins", "too many logins are being checked; retry"),
            ),
        }
    }
}

/// The throttle of wrong secrets, and the counters and log limits of refusals.
#[derive(Debug, Default)]
pub struct NodeGuard {
    throttle: Mutex<Throttle>,
    delays: DelayFilter,
    passwords: PasswordChecker,
    /// One for each protocol, so that a flood on one does not silence the others.
    limiters: [Mutex<RefusalLimiter>; Protocol::ALL.len()],
    counts: [[AtomicU64; RefusalKind::ALL.len()]; Protocol::ALL.len()],
}

impl NodeGuard {
    /// Records an attempt from `address`, and decides how to answer it.
    pub(crate) fn judge(&self, address: IpAddr, attempt: &Attempt) -> Verdict {
        let now = Clock::monotonic();
        if attempt.leaves_no_record() && !self.delays.may_apply(now, address) {
            return Verdict::Right;
        }
        let mut throttle = lock(&self.throttle);
        let verdict = throttle.judge(now, address, attempt);
        if let Verdict::Wrong(delay) = verdict {
            self.delays.insert(address, now + delay);
        }
        verdict
    }

    /// Starts a thread that checks passwords. It inherits the CPUs of the calling thread.
    pub fn start_password_thread(self: &Arc<Self>) -> std::io::Result<()> {
        let guard = Arc::clone(self);
        let work = move || {
            guard.passwords.run(|address, attempt| {
                guard.judge(address, attempt);
            })
        };
        std::thread::Builder::new().name("passwords".to_owned()).spawn(work).map(drop)
    }

    fn delay(&self, address: IpAddr, claim: &PasswordClaim) -> Duration {
        let now = Clock::monotonic();
        if !self.delays.may_apply(now, address) {
            return Duration::ZERO;
        }
        let attempt = Attempt::of_password(claim, false);
        lock(&self.throttle).delay(now, address, &attempt)
    }

    /// Returns what a request must wait for before [`Self::check_password`] can decide its claims.
    /// `held_bytes` is its memory, as far as no other limit covers it.
    pub fn prepare_passwords(
        &self,
        claims: impl IntoIterator<Item = PasswordClaim>,
        address: IpAddr,
        held_bytes: usize,
    ) -> Option<Preparation> {
        let (mut jobs, mut timeout) = (Vec::new(), limits::PROVISIONAL_WAIT_MAX);
        for claim in claims {
            let is_unknown = if claim.salt.is_some() {
                self.passwords.provisional_hash(&claim).is_none()
            } else {
                timeout = limits::PASSWORD_WAIT_MAX;
                matches!(self.passwords.find(&claim), PasswordMatch::Unknown(_))
            };
            if is_unknown && self.delay(address, &claim).is_zero() {
                jobs.extend(self.passwords.submit(claim, address, held_bytes));
            }
        }
        (!jobs.is_empty()).then(|| passwords::wait_for(jobs, timeout))
    }

    /// The key that a token or a password would stand for, if that key does not exist. An address that
    /// has tried many passwords must wait, as if the key existed.
    pub fn provisional_login(
        &self,
        guard: &Guard,
        address: IpAddr,
        credential: Credential<'_>,
        now_ms: u64,
    ) -> Result<Option<Principal>, Refusal> {
        let keys = guard.keys();
        let claim = match credential {
            Credential::Token(token) => return Ok(guard.provisional_login(token, now_ms)),
            Credential::Password(name, given) if keys.is_provisional(name) => {
                keys.provisional_claim(name, given)
            }
            _ => None,
        };
        let Some(claim) = claim else {
            return Ok(None);
        };
        let (wait, attempt) = (self.delay(address, &claim), || Attempt::of_password(&claim, false));
        if !wait.is_zero()
            && !lock(&self.throttle).has_seen(Clock::monotonic(), address, &attempt())
        {
            return Err(Refusal::throttled(wait));
        }
        let id = self.passwords.provisional_id(&claim, keys);
        if !matches!(id, ProvisionalId::OfPassword(_)) {
            // The result shows that no other client uses this password, even if it is never hashed.
            self.judge(address, &attempt());
        }
        Ok(match id {
            ProvisionalId::OfPassword(id) | ProvisionalId::Temporary(id) => {
                Some(Principal::provisional(&claim.name, id))
            }
            ProvisionalId::NeverHashed => None,
        })
    }

    /// The hash of a provisional login that this node has seen, with a rate limit.
    pub fn hash_to_link(&self, claim: &PasswordClaim) -> Option<PasswordHash> {
        self.passwords.hash_to_link(claim)
    }

    /// The links that the keys lack for the logins that this node has answered before their hash.
    pub fn late_login_links(&self, root: &Secret, state: &MetaState) -> Vec<LoginLink> {
        let (find_key, now) = (|name: &str| AccessKey::find(state, name), Clock::now());
        lock(&self.passwords.late_logins).missing_links(root, find_key, now.monotonic, now.wall_ms)
    }

    /// Returns the time of the secret that a chosen password stands for, or `None` if it is wrong.
    pub fn check_password(
        &self,
        claim: &PasswordClaim,
        address: IpAddr,
    ) -> Result<Option<u64>, PasswordDelay> {
        let born_ms = match self.passwords.find(claim) {
            PasswordMatch::Right(born_ms) => Some(born_ms),
            PasswordMatch::Wrong => None,
            PasswordMatch::Unknown(_) => {
                let wait = Some(self.delay(address, claim)).filter(|it| !it.is_zero());
                return Err(wait.map_or(PasswordDelay::Busy, PasswordDelay::Throttled));
            }
        };
        match self.judge(address, &Attempt::of_password(claim, born_ms.is_some())) {
            Verdict::Wait(wait) => Err(PasswordDelay::Throttled(wait)),
            Verdict::Right | Verdict::Wrong(_) => Ok(born_ms),
        }
    }

    /// Checks a chosen password or a token of Nacos. Returns `None` for other credentials, which
    /// rest on a derived secret.
    fn check_underived(
        &self,
        guard: &Guard,
        address: IpAddr,
        credential: Credential<'_>,
        now_ms: u64,
    ) -> Option<Result<Option<Principal>, Refusal>> {
        match credential {
            Credential::Token(token) if is_nacos_token(token) => {
                Some(Ok(nacos_tokens::verify(guard.keys(), token, now_ms)))
            }
            // There is no secret to guess.
            Credential::Password(name, _) if guard.keys().is_provisional(name) => Some(Ok(None)),
            Credential::Password(name, given) => {
                let claim = guard.keys().password_claim(name, given, now_ms)?;
                let checked = self.check_password(&claim, address).map_err(Refusal::from);
                let holder = |born_ms| {
                    Principal::key(name, claim.generation).with_proof(Proof::Secret(born_ms))
                };
                Some(checked.map(|secret| secret.map(holder)))
            }
            _ => None,
        }
    }

    /// Checks the credential of one request. Returns `None` if it is wrong or has expired.
    pub fn authenticate(
        &self,
        guard: &Guard,
        of_core: &mut EstablishedKeys,
        address: IpAddr,
        credential: Credential<'_>,
    ) -> Result<Option<Principal>, Refusal> {
        let now_ms = Clock::now().wall_ms;
        if let Some(checked) = self.check_underived(guard, address, credential, now_ms) {
            return checked;
        }
        let Some(checked) = guard.verify(credential, now_ms) else {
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
        if let Some(checked) = self.check_underived(guard, address, credential, now.wall_ms) {
            if let Some(principal) = checked? {
                identity.switch_to(principal);
            }
            return Ok(());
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
        if let Some(denial) = &refusal.denial {
            audit_denial(protocol, peer.ip(), denial);
        }
        let kind = refusal.kind.as_str();
        let Some(suppressed) = self.should_log(protocol, peer.ip(), "", kind) else {
            return;
        };
        let reason: String = redact(&refusal.message).chars().take(LOGGED_CHARS_MAX).collect();
        let protocol = protocol.as_str();
        // These two also happen to correct clients, for example while a node starts or stops.
        if matches!(refusal.kind, RefusalKind::NotFound | RefusalKind::Unavailable) {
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

/// Logs that a client lacks a permission.
pub fn audit_denial(protocol: Protocol, address: IpAddr, Denial { user, object }: &Denial) {
    let (event, outcome, address) = (Event::Refusal, Outcome::Refused, Some(address));
    let object = &object.chars().take(LOGGED_CHARS_MAX).collect::<String>();
    AuditLine { event, user, address, protocol: protocol.as_str(), object, outcome }
        .log_once(object);
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::thread;

    use rollcall_meta_core::auth::AdminRole;

    use super::*;

    const CLIENT: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 1));

    /// Returns a claim, whose result the guard has as if its password thread had checked it.
    fn checked_claim(guard: &NodeGuard, password: &str) -> PasswordClaim {
        let hash = PasswordHash::parse(&format!("$2a$10${}", "a".repeat(53))).expect("well formed");
        let mut key = AccessKey::new(Vec::new(), Vec::new(), AdminRole::Nothing, 1);
        key.password_hash = Some(hash.clone());
        let root = Secret::new(b"what only the nodes know").expect("long enough");
        let claim = key.password_claim(&root, "shop", password, 2).expect("it has a password");
        lock(&guard.passwords.cache).insert(&claim, hash, password == "right");
        claim
    }

    #[test]
    fn a_password_that_a_core_has_seen_takes_no_lock_of_the_node() {
        let guard = NodeGuard::default();
        let claim = checked_claim(&guard, "right");
        let ((results, checked), (locked, is_locked)) = (mpsc::channel(), mpsc::channel());

        let second = thread::scope(|scope| {
            let (guard, claim) = (&guard, &claim);
            scope.spawn(move || {
                for _ in 0..2 {
                    assert!(guard.prepare_passwords([claim.clone()], CLIENT, 0).is_none());
                    results.send(guard.check_password(claim, CLIENT).ok()).expect("a receiver");
                    // The sender is gone the second time.
                    let _ = is_locked.recv();
                }
            });
            assert_eq!(checked.recv(), Ok(Some(Some(1))));
            let _held = (lock(&guard.throttle), lock(&guard.passwords.cache));
            locked.send(()).expect("a receiver");
            drop(locked);
            checked.recv_timeout(Duration::from_mins(1))
        });

        assert_eq!(second, Ok(Some(Some(1))));
    }

    #[test]
    fn an_address_that_has_guessed_is_delayed_even_with_a_password_that_the_core_knows() {
        let guard = NodeGuard::default();
        let right = checked_claim(&guard, "right");
        assert!(matches!(guard.check_password(&right, CLIENT), Ok(Some(1))));

        // Each delay is twice as long as the previous one, so a slow host only needs more guesses.
        let is_delayed = (0..100).any(|number| {
            let _ =
                guard.check_password(&checked_claim(&guard, &format!("guess {number}")), CLIENT);
            matches!(guard.check_password(&right, CLIENT), Err(PasswordDelay::Throttled(_)))
        });

        assert!(is_delayed);
    }
}
