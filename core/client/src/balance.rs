//! The five load balancers. They pick a provider for an application, and a connection for the pool.
//!
//! The caller supplies the random number or the turn. Every function returns `None` for an empty list.

use super::list::Provider;

/// How a pool chooses the connection of a service or a request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Balancer {
    /// A random connection, in proportion to the weight of its server.
    #[default]
    Random,
    /// A connection to a server on this host, as the server list spells it. If there is none, like [`Random`](Self::Random).
    LocalFirst(String),
    /// Each connection in turn.
    RoundRobin,
    /// Each connection in turn, in proportion to the weight of its server.
    WeightedRoundRobin,
    /// The same connection for the same service or request key. When a connection fails, only its keys move.
    ConsistentHash,
}

/// Picks a random provider, in proportion to its weight.
pub fn random(providers: &[Provider], random: u64) -> Option<&Provider> {
    at(providers, random)
}

/// Picks a random provider on this host, regardless of weight, or else any provider by weight.
pub fn local<'a>(providers: &'a [Provider], host: &str, random: u64) -> Option<&'a Provider> {
    let mut here = providers.iter().filter(|it| is_on_host(it, host));
    let count = here.clone().count().max(1) as u64;
    let one = here.nth((random % count) as usize);
    one.or_else(|| at(providers, random))
}

pub(super) fn is_on_host(provider: &Provider, host: &str) -> bool {
    let address = provider.address();
    address.rsplit_once(':').map_or(address, |(host, _)| host) == host
}

/// Picks a provider by weighted rendezvous hashing.
pub fn by_key<'a>(providers: &'a [Provider], key: &str) -> Option<&'a Provider> {
    // Each provider draws a weighted number for this key, and the highest wins.
    let (key, least) = (hash(key, 0), minimum_weight(providers));
    let draw = |provider: &Provider| {
        let number = hash(provider.address(), key) >> 11;
        let share = (number as f64 + 0.5) / (1_u64 << 53) as f64;
        f64::from(provider.weight().max(least)) / -share.ln()
    };
    let draws = providers.iter().map(|provider| (draw(provider), provider));
    let highest = draws.max_by(|(one, _), (other, _)| one.total_cmp(other));
    highest.map(|(_, provider)| provider)
}

/// Picks the provider of this turn, ignoring weights.
pub fn in_turn(providers: &[Provider], turn: u64) -> Option<&Provider> {
    let count = providers.len().max(1) as u64;
    providers.get((turn % count) as usize)
}

/// Picks the provider of this turn in proportion to its weight.
pub fn in_turn_by_weight(providers: &[Provider], turn: u64) -> Option<&Provider> {
    let total = total(providers).max(1);
    // Golden-ratio steps spread the picks evenly. A step coprime to the total visits each position
    // once.
    let mut step = (total as f64 * 0.618_034) as u64 | 1;
    while greatest_common_divisor(step, total) != 1 {
        step += 1;
    }
    at(providers, (turn % total).wrapping_mul(step))
}

/// The provider at this position when all weights are laid end to end, wrapping around.
fn at(providers: &[Provider], position: u64) -> Option<&Provider> {
    let least = minimum_weight(providers);
    let mut position = position % total(providers).max(1);
    providers.iter().find(|provider| {
        let weight = u64::from(provider.weight().max(least));
        let is_it = position < weight;
        position = position.saturating_sub(weight);
        is_it
    })
}

fn total(providers: &[Provider]) -> u64 {
    let least = minimum_weight(providers);
    let weights = providers.iter().map(|it| u64::from(it.weight().max(least)));
    weights.sum()
}

/// The effective weight of a provider with weight 0: 1 if all have weight 0, and otherwise 0.
fn minimum_weight(providers: &[Provider]) -> u32 {
    u32::from(providers.iter().all(|provider| provider.weight() == 0))
}

fn greatest_common_divisor(one: u64, other: u64) -> u64 {
    match other {
        0 => one,
        _ => greatest_common_divisor(other, one % other),
    }
}

/// A hash that must be the same on every platform and in every version: FNV-1a with a final mix.
fn hash(text: &str, seed: u64) -> u64 {
    let begin = 0xcbf2_9ce4_8422_2325 ^ seed;
    let hash = text
        .bytes()
        .fold(begin, |hash, byte| (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3));
    let mixed = (hash ^ hash >> 33).wrapping_mul(0xff51_afd7_ed55_8ccd);
    mixed ^ mixed >> 33
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_hash_of_a_balancing_key_is_as_specified() {
        let key = hash("user-7", 0);

        assert_eq!(key, 0x1912_45db_ccbd_09d2);
        assert_eq!(hash("10.0.0.7:80", key), 0x5e12_9bb3_9ca6_9a76);
    }
}
