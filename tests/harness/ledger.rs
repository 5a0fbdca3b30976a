//! Records what publishers have published and checks the lists that subscribers receive: no
//! publisher may be missing or revert to an older value.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::text::Text;

/// The round number of a publisher's final value.
const FINAL_ROUND: u64 = u64::MAX;

/// With this seed the cluster crash loop kills, freezes and stops a node at least once each.
const CRASH_SEED: u64 = 5;

/// The latest round of each publisher of each service. Publishers never unregister.
#[derive(Debug)]
pub struct Ledger {
    publishers: usize,
    rounds: Vec<AtomicU64>,
}

/// Checks every list that one subscriber of all services receives.
#[derive(Debug)]
pub struct SubscriberChecker {
    name: String,
    ledger: Arc<Ledger>,
    states: Vec<CheckedService>,
    lists: usize,
}

/// A checker's state for one service.
#[derive(Clone, Debug, Default)]
struct CheckedService {
    /// The last version received from the current server.
    server_version: i64,
    version: i64,
    rounds: Vec<u64>,
}

impl Ledger {
    /// Creates a ledger of `services` services with `publishers` publishers each, none of which has
    /// published yet.
    pub fn new(services: usize, publishers: usize) -> Arc<Self> {
        let rounds = (0..services * publishers).map(|_| AtomicU64::new(0));
        Arc::new(Self { publishers, rounds: rounds.collect() })
    }

    /// The names of all services, indexed by service number.
    pub fn services(&self) -> Vec<String> {
        let services = 0..self.rounds.len() / self.publishers;
        services.map(|service| service.to_string()).collect()
    }

    /// Advances a publisher's round and returns the value, which the caller must publish.
    pub fn next_value(&self, service: usize, publisher: usize) -> Text {
        let round = &self.rounds[service * self.publishers + publisher];
        let round = round.fetch_add(1, Ordering::SeqCst) + 1;
        published_value(service, publisher, round)
    }

    /// Returns a publisher's final value, which the caller must publish.
    pub fn final_value(&self, service: usize, publisher: usize) -> Text {
        self.rounds[service * self.publishers + publisher].store(FINAL_ROUND, Ordering::SeqCst);
        published_value(service, publisher, FINAL_ROUND)
    }

    /// Validates a list of this service and returns the round of each publisher.
    fn rounds(&self, service: usize, list: &[Text]) -> Result<Vec<u64>, String> {
        let mut rounds = vec![0; self.publishers];
        for text in list {
            let (of, publisher, round) = parse(text).ok_or("a string that nobody says")?;
            let latest = self.rounds.get(of * self.publishers + publisher);
            let latest = latest.filter(|_| publisher < self.publishers);
            let latest = latest.ok_or("a publisher that is not there")?;
            if of != service {
                return Err("a publisher of another service".to_owned());
            }
            if round > latest.load(Ordering::SeqCst) {
                return Err(format!("publisher {publisher} has not said that"));
            }
            if std::mem::replace(&mut rounds[publisher], round) != 0 {
                return Err(format!("publisher {publisher} stands there twice"));
            }
        }
        match rounds.iter().position(|round| *round == 0) {
            Some(missing) => Err(format!("publisher {missing} is missing, and lives")),
            None => Ok(rounds),
        }
    }
}

fn published_value(service: usize, publisher: usize, round: u64) -> Text {
    Text::from(format!(
        "10.0.{publisher}.1:12200?service={service}&publisher={publisher}&round={round}"
    ))
}

fn parse(text: &Text) -> Option<(usize, usize, u64)> {
    let text = text.to_string();
    let (_, parameters) = text.split_once('?')?;
    let mut values = parameters.split('&').map(|pair| Some(pair.split_once('=')?.1));
    let mut next = || values.next().flatten();
    let (service, publisher) = (next()?.parse().ok()?, next()?.parse().ok()?);
    Some((service, publisher, next()?.parse().ok()?))
}

impl SubscriberChecker {
    /// Creates a checker that has received no lists.
    pub fn new(name: &str, ledger: &Arc<Ledger>) -> Self {
        Self {
            name: name.to_owned(),
            states: vec![CheckedService::default(); ledger.rounds.len() / ledger.publishers],
            ledger: Arc::clone(ledger),
            lists: 0,
        }
    }

    /// Records that the subscriber has connected to another server. That server may lag behind the
    /// previous one and push an older list first. All SOFARegistry clients ignore such a list,
    /// because they hold a higher version.
    pub fn on_reconnect(&mut self) {
        self.states.iter_mut().for_each(|held| held.server_version = 0);
    }

    /// Checks a received list, with its version if the client exposes it. An error describes the
    /// violation.
    pub fn on_list(
        &mut self,
        service: &str,
        version: Option<i64>,
        list: &[Text],
    ) -> Result<(), String> {
        self.lists += 1;
        let number: usize = service.parse().expect("services are numbers");
        self.check(number, version, list).map_err(|wrong| {
            format!(
                "{} was shown of service {service}: {wrong}; version {version:?}, before {:?}: {list:?}",
                self.name, self.states[number]
            )
        })
    }

    /// The names of the subscribed services.
    pub fn services(&self) -> Vec<String> {
        self.ledger.services()
    }

    /// The number of lists checked.
    pub fn lists(&self) -> usize {
        self.lists
    }

    /// Whether the final value of every publisher of every service has been received.
    pub fn has_final_values(&self) -> bool {
        let is_last = |held: &CheckedService| {
            !held.rounds.is_empty() && held.rounds.iter().all(|round| *round == FINAL_ROUND)
        };
        self.states.iter().all(is_last)
    }

    fn check(&mut self, service: usize, version: Option<i64>, list: &[Text]) -> Result<(), String> {
        let rounds = self.ledger.rounds(service, list)?;
        let held = &mut self.states[service];
        if let Some(version) = version {
            if version < held.server_version {
                return Err("the version went back".to_owned());
            }
            held.server_version = version;
            if version < held.version {
                return Ok(());
            }
        }
        if let Some(older) = (0..held.rounds.len()).find(|it| rounds[*it] < held.rounds[*it]) {
            return Err(format!("publisher {older} went back"));
        }
        if let Some(version) = version {
            if version == held.version && rounds != held.rounds {
                return Err("another list under the same version".to_owned());
            }
            held.version = version;
        }
        held.rounds = rounds;
        Ok(())
    }
}

/// A seeded pseudo-random number generator.
#[derive(Clone, Debug)]
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// The seed in `ROLLCALL_CRASH_SEED`, which `.ci/run soak` sets, or a fixed one. The caller prints it.
    pub fn seed() -> u64 {
        let given = std::env::var("ROLLCALL_CRASH_SEED").ok();
        given.map_or(CRASH_SEED, |seed| seed.parse().expect("a seed is a number"))
    }

    /// Sleeps for a random time below `end`, so that crashes are not aligned with any event.
    pub fn pause(&mut self, end: Duration) {
        let micros = u64::try_from(end.as_micros()).expect("a short time");
        std::thread::sleep(Duration::from_micros(self.below(micros)));
    }

    /// Returns the next number below `end`, using SplitMix64.
    pub fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ (mixed >> 31)) % end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_checker_accepts_only_complete_and_newer_lists() {
        let ledger = Ledger::new(2, 2);
        let [old, new] = [(); 2].map(|()| ledger.next_value(1, 0));
        let [other, of_other_service] =
            [(1, 1), (0, 1)].map(|(service, it)| ledger.next_value(service, it));
        let mut checker = SubscriberChecker::new("witness", &ledger);
        let full = [new.clone(), other.clone()];

        assert_eq!(checker.on_list("1", Some(5), &full), Ok(()));
        assert_eq!(checker.on_list("1", Some(5), &full), Ok(()));

        for (version, list, wrong) in [
            (6, vec![], "missing"),
            (6, vec![new.clone()], "publisher 1 is missing"),
            (6, vec![new.clone(), new.clone()], "twice"),
            (6, vec![new.clone(), of_other_service], "another service"),
            (6, vec![published_value(1, 0, 9), other.clone()], "has not said"),
            (4, full.to_vec(), "version went back"),
            (5, vec![ledger.next_value(1, 0), other.clone()], "same version"),
            (6, vec![old.clone(), other.clone()], "went back"),
        ] {
            let error = checker.on_list("1", Some(version), &list).expect_err(wrong);
            assert!(error.contains(wrong), "{error}");
        }

        let older = [old, other];
        checker.on_reconnect();
        assert_eq!(checker.on_list("1", Some(4), &older), Ok(()));
        let back = checker.on_list("1", Some(3), &older);
        assert!(back.is_err_and(|error| error.contains("version went back")));
        let newer = checker.on_list("1", Some(7), &older);
        assert!(newer.is_err_and(|error| error.contains("publisher 0 went back")));
        assert!(!checker.has_final_values());
    }
}
