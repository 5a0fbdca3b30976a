//! Exponential backoff after wrong secrets, shared by all ports and cores of a node.
//!
//! Many clients can share an address, so three rules keep one of them from locking out the rest:
//!
//! - Each key has its own delay, and so has the admin token.
//! - Repeating a wrong secret does not count as another guess.
//! - A key that has authenticated from an address is not delayed there. Its secret has 256 bits.
//!   A person chooses the admin token and passwords, so they have no such exemption.
//!
//! An IPv6 host can change its address for each guess, so guesses at those two also count toward a
//! higher limit of their /64 network. One address alone cannot reach that limit.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::time::Duration;

use rollcall_meta_core::auth::PasswordClaim;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::RegistrationOwner;
use rollcall_protocol::support::address_key::AddressKey;
use sha2::{Digest, Sha256};

use crate::limits;

/// The secret that a credential claims to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuessTarget {
    AdminToken,
    /// The secret of an existing access key.
    Key(RegistrationOwner),
    /// The chosen password of an access key.
    Password(RegistrationOwner),
    /// The password of a user without a key. Anyone can invent names, so they share a few groups.
    Provisional(u8),
    /// The secret of a key that does not exist.
    UnknownKey,
}

/// A credential that was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    target: GuessTarget,
    /// A hash of the credential if it is wrong.
    wrong: Option<[u8; 16]>,
}

impl Attempt {
    /// Describes the check of a credential that consists of `parts`.
    pub fn new(target: GuessTarget, parts: &[&str], is_right: bool) -> Self {
        let wrong = (!is_right).then(|| {
            let add = |hash: Sha256, part: &&str| hash.chain_update(part).chain_update([0xff]);
            let digest = parts.iter().fold(Sha256::new(), add).finalize();
            std::array::from_fn(|at| digest[at])
        });
        Self { target, wrong }
    }

    /// Describes the check of a chosen password.
    pub fn of_password(claim: &PasswordClaim, is_right: bool) -> Self {
        let owner = RegistrationOwner::new(&claim.name, Some(claim.generation));
        let target = claim.salt.map_or(GuessTarget::Password(owner), |salt| {
            GuessTarget::Provisional(salt[0] % limits::PROVISIONAL_THROTTLE_GROUPS)
        });
        let password = claim.password().escape_ascii().to_string();
        Self::new(target, &[&claim.name, &password], is_right)
    }

    /// Whether a throttle would record nothing of it. Its verdict then depends only on [`Throttle::delay`].
    pub fn leaves_no_record(&self) -> bool {
        self.wrong.is_none() && !matches!(self.target, GuessTarget::Key(_))
    }

    /// The network whose limit it counts toward.
    fn network(&self, address: IpAddr) -> Option<ThrottleKey> {
        let group = AddressKey::grouped(address);
        let is_chosen = matches!(
            self.target,
            GuessTarget::AdminToken | GuessTarget::Password(_) | GuessTarget::Provisional(_)
        );
        (group.is_network() && is_chosen).then_some((group, self.target))
    }
}

/// What a caller may learn about its credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The secret is right.
    Right,
    /// The secret is wrong, and the next attempt must wait this long.
    Wrong(Duration),
    /// It may be either, and counts as neither: the address must wait this long.
    Wait(Duration),
}

type ThrottleKey = (AddressKey, GuessTarget);

/// The failed attempts of each address, and the keys that have authenticated from it.
#[derive(Debug, Default)]
pub struct Throttle {
    failures: BTreeMap<ThrottleKey, Failures>,
    established: EstablishedKeys,
}

/// The keys that have authenticated from each address: the recent ones, and those before them. The older set is
/// dropped when the newer one is full.
///
/// A core keeps a copy of its own, so that the requests of known clients take no shared lock.
#[derive(Debug, Default)]
pub struct EstablishedKeys([BTreeSet<ThrottleKey>; 2]);

impl EstablishedKeys {
    /// Whether an attempt is right, and exempt from delays.
    pub fn admits(&self, address: IpAddr, attempt: &Attempt) -> bool {
        let key = (AddressKey::exact(address), attempt.target);
        attempt.wrong.is_none() && self.0.iter().any(|it| it.contains(&key))
    }

    /// Records an attempt whose verdict is [`Verdict::Right`].
    pub fn insert(&mut self, address: IpAddr, attempt: &Attempt) {
        let [recent, older] = &mut self.0;
        if matches!(attempt.target, GuessTarget::Key(_))
            && recent.insert((AddressKey::exact(address), attempt.target))
            && recent.len() >= limits::AUTH_ESTABLISHED_MAX
        {
            *older = std::mem::take(recent);
        }
    }
}

#[derive(Debug, Default)]
struct Failures {
    /// The hashes of the latest wrong credentials.
    hashes: Vec<[u8; 16]>,
    count: u32,
    last_at: Instant,
}

impl Failures {
    /// One second after the first attempt over the limit, doubling with each further one.
    fn delay(&self, address: AddressKey) -> Duration {
        let free = if address.is_network() {
            limits::AUTH_FREE_ATTEMPTS_PER_NETWORK
        } else {
            limits::AUTH_FREE_ATTEMPTS
        };
        let excess = self.count.checked_sub(free + 1);
        let seconds = excess.map_or(0, |excess| 1 << excess.min(16));
        Duration::from_secs(seconds).min(limits::AUTH_WAIT_MAX)
    }

    fn is_expired(&self, now: Instant) -> bool {
        now.since(self.last_at) >= limits::AUTH_FAILURE_TTL
    }
}

impl Throttle {
    /// Records an attempt from `address`, and decides how to answer it.
    pub fn judge(&mut self, now: Instant, address: IpAddr, attempt: &Attempt) -> Verdict {
        let key = (AddressKey::exact(address), attempt.target);
        let (network, wait) = (attempt.network(address), self.delay(now, address, attempt));
        match attempt.wrong {
            None if wait.is_zero() || self.established.admits(address, attempt) => {
                self.established.insert(address, attempt);
                Verdict::Right
            }
            Some(hash) if self.is_repeated(now, key, hash) => Verdict::Wrong(Duration::ZERO),
            Some(hash) if wait.is_zero() => {
                let delay = self.record_failure(now, key, hash);
                let network =
                    network.filter(|&it| delay.is_zero() && !self.is_repeated(now, it, hash));
                Verdict::Wrong(network.map_or(delay, |it| self.record_failure(now, it, hash)))
            }
            _ => Verdict::Wait(wait),
        }
    }

    /// How long `address` must wait before such an attempt counts.
    pub fn delay(&self, now: Instant, address: IpAddr, attempt: &Attempt) -> Duration {
        let of_network = attempt.network(address).map(|it| self.wait(now, it));
        let of_address = self.wait(now, (AddressKey::exact(address), attempt.target));
        of_address.max(of_network.unwrap_or_default())
    }

    fn recent_failures(&self, now: Instant, key: ThrottleKey) -> Option<&Failures> {
        self.failures.get(&key).filter(|it| !it.is_expired(now))
    }

    fn wait(&self, now: Instant, key: ThrottleKey) -> Duration {
        let failures = self.recent_failures(now, key);
        failures.map_or(Duration::ZERO, |it| (it.last_at + it.delay(key.0)).since(now))
    }

    fn is_repeated(&self, now: Instant, key: ThrottleKey, hash: [u8; 16]) -> bool {
        let failures = self.recent_failures(now, key);
        failures.is_some_and(|it| it.hashes.contains(&hash))
    }

    /// Returns the delay before the next attempt.
    fn record_failure(&mut self, now: Instant, key: ThrottleKey, hash: [u8; 16]) -> Duration {
        let is_full = self.failures.len() >= limits::AUTH_FAILURE_ENTRIES_MAX;
        if is_full && !self.failures.contains_key(&key) {
            // A guesser cannot push out its own record with single guesses at other keys.
            let rank = |it: &Failures| (!it.is_expired(now), it.count, it.last_at);
            let least = self.failures.iter().min_by_key(|(_, it)| rank(it));
            if let Some((&least, _)) = least {
                self.failures.remove(&least);
            }
        }
        let failures = self.failures.entry(key).or_default();
        if failures.is_expired(now) {
            *failures = Failures::default();
        }
        if failures.hashes.len() >= limits::AUTH_WRONG_SECRETS_MAX {
            failures.hashes.remove(0);
        }
        failures.hashes.push(hash);
        failures.count = failures.count.saturating_add(1);
        failures.last_at = now;
        failures.delay(key.0)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::GuessTarget::AdminToken;
    use super::*;

    const REMOTE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9));
    const NOW: Instant = Instant(1);

    fn key(name: &str) -> GuessTarget {
        GuessTarget::Key(RegistrationOwner::new(name, Some(1)))
    }

    fn right(target: GuessTarget) -> Attempt {
        Attempt::new(target, &[], true)
    }

    fn wrong(target: GuessTarget, guess: usize) -> Attempt {
        Attempt::new(target, &[&guess.to_string()], false)
    }

    /// Guesses until the address must wait one second.
    fn exhaust(throttle: &mut Throttle, target: GuessTarget) {
        let verdicts: Vec<_> =
            (0..7).map(|guess| throttle.judge(NOW, REMOTE, &wrong(target, guess))).collect();
        assert_eq!(verdicts[6], Verdict::Wait(Duration::from_secs(1)));
    }

    #[test]
    fn wrong_secrets_delay_their_address_exponentially() {
        let (mut throttle, mut now) = (Throttle::default(), NOW);
        let mut waited = Vec::new();

        for guess in 0..14 {
            let verdict = throttle.judge(now, REMOTE, &wrong(AdminToken, guess));
            let Verdict::Wrong(wait) = verdict else {
                panic!("{verdict:?}");
            };
            waited.push(wait.as_secs());
            now = now + wait;
        }

        assert_eq!(waited, [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 60, 60, 60]);
        let later = now + limits::AUTH_FAILURE_TTL;
        let verdict = throttle.judge(later, REMOTE, &wrong(AdminToken, 99));
        assert_eq!(verdict, Verdict::Wrong(Duration::ZERO));
    }

    #[test]
    fn a_right_secret_waits_like_a_wrong_one_but_only_for_its_address_and_key() {
        let mut throttle = Throttle::default();
        exhaust(&mut throttle, key("orders"));
        let mapped = Ipv4Addr::new(10, 0, 0, 9).to_ipv6_mapped().into();
        let other = Ipv4Addr::new(10, 0, 0, 1).into();
        let mut judge = |address, target| throttle.judge(NOW, address, &right(target));

        assert!(matches!(judge(REMOTE, key("orders")), Verdict::Wait(_)));
        assert!(matches!(judge(mapped, key("orders")), Verdict::Wait(_)));
        assert_eq!(judge(other, key("orders")), Verdict::Right);
        assert_eq!(judge(REMOTE, key("shop")), Verdict::Right);
        assert_eq!(judge(REMOTE, AdminToken), Verdict::Right);
    }

    #[test]
    fn an_established_key_is_not_delayed_but_a_chosen_secret_is() {
        let password = GuessTarget::Password(RegistrationOwner::new("orders", Some(1)));
        for (target, is_exempt) in [(key("orders"), true), (AdminToken, false), (password, false)] {
            let mut throttle = Throttle::default();
            assert_eq!(throttle.judge(NOW, REMOTE, &right(target)), Verdict::Right);
            exhaust(&mut throttle, target);

            let verdict = throttle.judge(NOW, REMOTE, &right(target));

            assert_eq!(verdict == Verdict::Right, is_exempt);
        }
    }

    #[test]
    fn repeating_a_wrong_secret_causes_no_delay() {
        let mut throttle = Throttle::default();

        for _ in 0..1_000 {
            let verdict = throttle.judge(NOW, REMOTE, &wrong(AdminToken, 7));
            assert_eq!(verdict, Verdict::Wrong(Duration::ZERO));
        }
    }

    #[test]
    fn the_tables_are_bounded_and_a_flood_does_not_free_a_guesser() {
        let mut throttle = Throttle::default();
        exhaust(&mut throttle, AdminToken);
        let address = |number: usize| IpAddr::from((number as u128).to_be_bytes());

        for number in 0..limits::AUTH_FAILURE_ENTRIES_MAX + 10 {
            throttle.judge(NOW, address(number), &wrong(AdminToken, 0));
        }
        let success = right(key("orders"));
        for number in 0..2 * limits::AUTH_ESTABLISHED_MAX + 10 {
            throttle.judge(NOW, address(number), &success);
        }

        assert_eq!(throttle.failures.len(), limits::AUTH_FAILURE_ENTRIES_MAX);
        let established: usize = throttle.established.0.iter().map(BTreeSet::len).sum();
        assert!(established <= 2 * limits::AUTH_ESTABLISHED_MAX);
        let verdict = throttle.judge(NOW, REMOTE, &right(AdminToken));
        assert!(matches!(verdict, Verdict::Wait(_)));
    }

    fn ipv6(network: u16, host: u16) -> IpAddr {
        [0x2001, 0xdb8, 0, network, 0, 0, 0, host].into()
    }

    #[test]
    fn wrong_secrets_from_many_addresses_of_a_network_delay_only_its_admin_token() {
        for (target, is_delayed) in [(AdminToken, true), (key("orders"), false)] {
            let mut throttle = Throttle::default();
            for host in 0..200 {
                throttle.judge(NOW, ipv6(1, host), &wrong(target, host.into()));
            }

            let [same, other] = [1, 2].map(|it| throttle.judge(NOW, ipv6(it, 999), &right(target)));

            assert_eq!(same != Verdict::Right, is_delayed);
            assert_eq!(other, Verdict::Right);
        }
    }

    #[test]
    fn one_address_or_one_outdated_token_does_not_delay_a_network() {
        let (mut throttle, mut now) = (Throttle::default(), NOW);

        for number in 1..200 {
            now = now + limits::AUTH_WAIT_MAX;
            throttle.judge(now, ipv6(1, 0), &wrong(AdminToken, number.into()));
            throttle.judge(now, ipv6(1, number), &wrong(AdminToken, 0));

            let verdict = throttle.judge(now, ipv6(1, 999), &right(AdminToken));
            assert_eq!(verdict, Verdict::Right);
        }
    }
}
