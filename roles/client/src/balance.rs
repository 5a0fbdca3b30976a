//! Load balancing: common ways to pick one provider from a list.
//!
//! A provider sets its weight with a parameter, as in `10.0.0.7:80?weight=50`. The default is 100. The weighted functions pick a provider
//! with weight 0 only if all providers have weight 0. Every function returns `None` for an empty list.
//!
//! ```
//! use rollcall_client::{Provider, balance};
//!
//! let provider = |text| Provider::new(text, "east-1", "east");
//! let list = [provider("10.0.0.7:80"), provider("10.0.0.8:80?weight=0")];
//!
//! assert_eq!(balance::random(&list), Some(&list[0]));
//! assert_eq!(balance::local(&list, "10.0.0.8"), Some(&list[1]));
//! assert_eq!(balance::by_key(&list, "customer 17"), Some(&list[0]));
//! ```

use std::sync::atomic::{AtomicU64, Ordering};

use rollcall_client_core::balance;

use crate::Provider;
use crate::clock;

/// Picks a random provider, in proportion to its weight.
pub fn random(providers: &[Provider]) -> Option<&Provider> {
    balance::random(providers, clock::random())
}

/// Picks a random provider whose address has this host, regardless of weight. If there is none, falls back to [`random`].
pub fn local<'a>(providers: &'a [Provider], host: &str) -> Option<&'a Provider> {
    balance::local(providers, host, clock::random())
}

/// Picks a provider by weighted rendezvous hashing. Every client picks the same provider for the same key. When a provider is added or
/// removed, only the keys that it gains or loses move.
pub fn by_key<'a>(providers: &'a [Provider], key: &str) -> Option<&'a Provider> {
    balance::by_key(providers, key)
}

/// Picks providers in turn. It can be shared between threads.
#[derive(Debug, Default)]
pub struct RoundRobin {
    turn: AtomicU64,
}

impl RoundRobin {
    /// Creates a balancer that starts with the first provider.
    pub const fn new() -> Self {
        let turn = AtomicU64::new(0);
        Self { turn }
    }

    /// Picks the next provider, ignoring weights.
    pub fn next<'a>(&self, providers: &'a [Provider]) -> Option<&'a Provider> {
        balance::in_turn(providers, self.turn())
    }

    /// Picks the next provider in proportion to its weight. The picks of each provider are spread evenly over time.
    pub fn next_by_weight<'a>(&self, providers: &'a [Provider]) -> Option<&'a Provider> {
        balance::in_turn_by_weight(providers, self.turn())
    }

    fn turn(&self) -> u64 {
        self.turn.fetch_add(1, Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn providers(texts: &[&str]) -> Vec<Provider> {
        let texts = texts.iter();
        texts.map(|text| Provider::new(text, "zone", "here")).collect()
    }

    fn counts<'a>(picked: impl Iterator<Item = Option<&'a Provider>>) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        for provider in picked {
            *counts.entry(provider.expect("some").address()).or_default() += 1;
        }
        counts
    }

    #[test]
    fn each_is_called_as_often_as_it_wants() {
        let all = providers(&["a:1?weight=100", "b:1?weight=300", "c:1?weight=0"]);
        let turns = RoundRobin::new();

        let random = counts((0..4_000).map(|_| random(&all)));
        let weighted = counts((0..4_000).map(|_| turns.next_by_weight(&all)));
        let in_turn = counts((0..4_000).map(|_| turns.next(&all[..2])));
        let by_key = counts((0..4_000).map(|key| super::by_key(&all, &key.to_string())));

        assert_eq!(weighted, BTreeMap::from([("a:1", 1_000), ("b:1", 3_000)]));
        assert_eq!(in_turn, BTreeMap::from([("a:1", 2_000), ("b:1", 2_000)]));
        for counts in [random, by_key] {
            assert!((800..1_200).contains(&counts["a:1"]), "{counts:?}");
            assert!(!counts.contains_key("c:1"));
        }
    }

    #[test]
    fn weighted_turns_of_one_provider_are_apart() {
        let all = providers(&["a:1", "b:1"]);
        let turns = RoundRobin::new();
        let row: Vec<_> = (0..200).map(|_| turns.next_by_weight(&all)).collect();

        assert!(row.windows(4).all(|calls| calls.iter().any(|it| *it != calls[0])));
    }

    #[test]
    fn a_provider_that_goes_moves_its_own_keys_alone() {
        let all = providers(&["a:1", "b:1", "c:1", "d:1"]);
        let keys: Vec<_> = (0..1_000).map(|key| key.to_string()).collect();

        for key in &keys {
            let before = by_key(&all, key).expect("some");
            let after = by_key(&all[..3], key).expect("some");
            assert!(before == after || before == &all[3], "{key}");
        }
    }

    #[test]
    fn a_local_provider_is_preferred_and_an_empty_list_yields_none() {
        let all = providers(&["10.0.0.1:1", "10.0.0.2:1", "10.0.0.2:2?weight=0"]);
        let here = counts((0..100).map(|_| local(&all, "10.0.0.2")));
        assert_eq!(here.into_keys().collect::<Vec<_>>(), ["10.0.0.2:1", "10.0.0.2:2"]);
        assert!(local(&all, "10.0.0.3").is_some());

        let turns = RoundRobin::new();
        let picked = [
            random(&[]),
            local(&[], "a"),
            by_key(&[], "a"),
            turns.next(&[]),
            turns.next_by_weight(&[]),
        ];
        assert_eq!(picked, [None; 5]);
        let idle = providers(&["a:1?weight=0"]);
        assert_eq!([random(&idle), by_key(&idle, "a")], [Some(&idle[0]); 2]);
    }
}
