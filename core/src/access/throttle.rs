//! Exponential backoff after wrong secrets, shared by all ports and cores of a node.
//!
//! Many clients can share an address, so three rules keep one of them from locking out the rest:
//!
//! - Each name has its own delay, and so has the admin token. Whether a key has that name makes no
//!   difference, so a delay does not show it.
//! - Repeating a wrong secret does not count as another guess.
//! - A key that has authenticated from an address is not delayed there. Its secret has 256 bits.
//!   A person chooses the admin token and passwords, so they have no such exemption.
//!
//! An IPv6 host can change its address for each guess, so guesses also count toward a higher limit of their
//! /64 network, which delays only the secrets that a person has chosen. One address alone cannot reach that limit.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::net::IpAddr;
use std::time::Duration;

use rollcall_meta_core::auth::PasswordClaim;
use rollcall_protocol::machine::Instant;
use rollcall_protocol::model::names::OwnerTag;
use rollcall_protocol::support::address_key::AddressKey;
use sha2::{Digest, Sha256};

use crate::limits;

/// The secret that a credential claims to know.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum GuessTarget {
    AdminToken,
    /// The secret or password of a name.
    Name(OwnerTag),
    /// Anyone can invent names, so beyond a limit those of one address share a few groups.
    Group(u8),
}

impl GuessTarget {
    /// The target of a credential with this user name.
    pub fn of_name(name: &str) -> Self {
        Self::Name(OwnerTag::of(name))
    }

    /// The target of a bearer token, which is `NAME:SECRET` or the admin token.
    pub fn of_bearer(given: &str) -> Self {
        given.split_once(':').map_or(Self::AdminToken, |(name, _)| Self::of_name(name))
    }
}

/// How hard a right credential is to guess.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SecretKind {
    /// A password or the admin token.
    Chosen,
    /// A generated secret, or its signature.
    Generated,
    /// The result of a login. It is never delayed.
    Token,
}

/// A credential that was checked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    target: GuessTarget,
    /// The kind of a right credential, or a hash of a wrong one.
    result: Result<SecretKind, [u8; 16]>,
    /// No key had the name, so the credential may be that of a key which a restore brings back.
    pub(super) is_key_missing: bool,
}

impl Attempt {
    /// Describes the check of a credential that consists of two parts. `right` is its kind, unless it is wrong.
    pub fn new(target: GuessTarget, [name, secret]: [&str; 2], right: Option<SecretKind>) -> Self {
        Self::of_bytes(target, name, secret.as_bytes(), right)
    }

    /// Describes the check of a chosen password.
    pub fn of_password(claim: &PasswordClaim, is_right: bool) -> Self {
        let right = is_right.then_some(SecretKind::Chosen);
        Self::of_bytes(GuessTarget::of_name(&claim.name), &claim.name, claim.password(), right)
    }

    fn of_bytes(target: GuessTarget, name: &str, secret: &[u8], right: Option<SecretKind>) -> Self {
        let result = right.ok_or_else(|| {
            // Two guesses must count alike whether the name has a password, a generated secret or no key.
            let significant = &secret[..secret.len().min(limits::PASSWORD_BYTES_MAX)];
            let hash = Sha256::new().chain_update(name).chain_update([0xff]);
            let digest = hash.chain_update(significant).finalize();
            std::array::from_fn(|at| digest[at])
        });
        Self { target, result, is_key_missing: false }
    }

    /// Whether a throttle would record nothing of it. Its verdict then depends only on [`Throttle::delay`].
    pub fn leaves_no_record(&self) -> bool {
        matches!(self.result, Ok(SecretKind::Chosen | SecretKind::Token))
    }

    /// The network whose limit it counts toward.
    fn network(&self, address: IpAddr) -> Option<AddressKey> {
        let is_guessable = matches!(self.result, Ok(SecretKind::Chosen) | Err(_));
        Some(AddressKey::grouped(address)).filter(|it| it.is_network() && is_guessable)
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
        match attempt.result {
            Ok(SecretKind::Token) => true,
            Ok(SecretKind::Generated) => self.0.iter().any(|it| it.contains(&key)),
            Ok(SecretKind::Chosen) | Err(_) => false,
        }
    }

    /// Records an attempt whose verdict is [`Verdict::Right`].
    pub fn insert(&mut self, address: IpAddr, attempt: &Attempt) {
        let [recent, older] = &mut self.0;
        if attempt.result == Ok(SecretKind::Generated)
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
    /// Some were made while the key existed. Only then is its generated secret delayed.
    has_met_key: bool,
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
        let key = self.key_of(now, AddressKey::exact(address), attempt.target);
        let wait = self.delay(now, address, attempt);
        match attempt.result {
            Ok(kind)
                if wait.is_zero()
                    || self.established.admits(address, attempt)
                    || kind == SecretKind::Generated
                        && self.failures.get(&key).is_some_and(|it| !it.has_met_key) =>
            {
                self.established.insert(address, attempt);
                Verdict::Right
            }
            Err(hash) if self.is_repeated(now, key, hash) => Verdict::Wrong(Duration::ZERO),
            Err(hash) if wait.is_zero() => {
                let delay = self.record_failure(now, key, hash);
                self.failures.entry(key).and_modify(|it| it.has_met_key |= !attempt.is_key_missing);
                let network =
                    attempt.network(address).map(|it| self.key_of(now, it, attempt.target));
                let network =
                    network.filter(|&it| delay.is_zero() && !self.is_repeated(now, it, hash));
                Verdict::Wrong(network.map_or(delay, |it| self.record_failure(now, it, hash)))
            }
            _ => Verdict::Wait(wait),
        }
    }

    /// How long `address` must wait before such an attempt counts.
    pub fn delay(&self, now: Instant, address: IpAddr, attempt: &Attempt) -> Duration {
        let sources = attempt.network(address).into_iter().chain([AddressKey::exact(address)]);
        let waits = sources.map(|it| self.wait(now, self.key_of(now, it, attempt.target)));
        waits.max().unwrap_or_default()
    }

    /// Whether `address` has made this wrong attempt before, so that it is no further guess.
    pub fn has_seen(&self, now: Instant, address: IpAddr, attempt: &Attempt) -> bool {
        let key = self.key_of(now, AddressKey::exact(address), attempt.target);
        attempt.result.is_err_and(|hash| self.is_repeated(now, key, hash))
    }

    /// The record that counts the attempts at `target`. Invented names must not push the others out of the table.
    fn key_of(&self, now: Instant, address: AddressKey, target: GuessTarget) -> ThrottleKey {
        let GuessTarget::Name(tag) = target else {
            return (address, target);
        };
        let all = (address, GuessTarget::AdminToken)..(address, GuessTarget::Group(0));
        let recent = self.failures.range(all).filter(|(_, it)| !it.is_expired(now));
        if self.recent_failures(now, (address, target)).is_some()
            || recent.count() < limits::AUTH_NAMES_PER_ADDRESS_MAX
        {
            return (address, target);
        }
        let hash = BuildHasherDefault::<DefaultHasher>::new().hash_one(tag);
        (address, GuessTarget::Group(hash as u8 % limits::AUTH_NAME_GROUPS))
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
        GuessTarget::of_name(name)
    }

    fn right(target: GuessTarget) -> Attempt {
        let kind = if target == AdminToken { SecretKind::Chosen } else { SecretKind::Generated };
        Attempt::new(target, [""; 2], Some(kind))
    }

    fn wrong(target: GuessTarget, guess: usize) -> Attempt {
        Attempt::new(target, ["", &guess.to_string()], None)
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
        let password = Attempt::new(key("orders"), [""; 2], Some(SecretKind::Chosen));
        let cases = [(right(key("orders")), true), (right(AdminToken), false), (password, false)];
        for (attempt, is_exempt) in cases {
            let mut throttle = Throttle::default();
            assert_eq!(throttle.judge(NOW, REMOTE, &attempt), Verdict::Right);
            exhaust(&mut throttle, attempt.target);

            let verdict = throttle.judge(NOW, REMOTE, &attempt);

            assert_eq!(verdict == Verdict::Right, is_exempt);
        }
    }

    #[test]
    fn a_login_token_is_never_delayed() {
        let mut throttle = Throttle::default();
        exhaust(&mut throttle, key("orders"));

        let token = Attempt::new(key("orders"), [""; 2], Some(SecretKind::Token));

        assert_eq!(throttle.judge(NOW, REMOTE, &token), Verdict::Right);
    }

    #[test]
    fn invented_names_take_bounded_room_and_do_not_free_a_guesser() {
        let mut throttle = Throttle::default();
        exhaust(&mut throttle, key("orders"));

        for number in 0..2 * limits::AUTH_FAILURE_ENTRIES_MAX {
            throttle.judge(NOW, REMOTE, &wrong(key(&number.to_string()), number));
        }

        let records_max =
            limits::AUTH_NAMES_PER_ADDRESS_MAX + usize::from(limits::AUTH_NAME_GROUPS);
        assert_eq!(throttle.failures.len(), records_max);
        for name in ["orders", "another"] {
            assert!(matches!(
                throttle.judge(NOW, REMOTE, &wrong(key(name), 99_999)),
                Verdict::Wait(_)
            ));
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
