//! The only hash map in this crate. It is explicitly seeded, so that a simulated run repeats
//! exactly.
//!
//! Its iteration order must never influence an effect. Use a `BTreeMap` or a `Vec` where order
//! matters.

use ahash::RandomState;

/// A hash map with an explicit seed.
#[expect(clippy::disallowed_types, reason = "this module supplies the seed")]
pub type SeededMap<K, V> = std::collections::HashMap<K, V, RandomState>;

/// The seed of a core's hash maps. It is random in production, so that clients cannot force
/// collisions, and fixed by the run in a simulation.
#[derive(Clone, Copy, Debug)]
pub struct Seed(pub u64);

impl Seed {
    /// Creates an empty map.
    pub fn map<K, V>(self) -> SeededMap<K, V> {
        SeededMap::with_hasher(self.hasher())
    }

    pub fn hasher(self) -> RandomState {
        let Self(seed) = self;
        RandomState::with_seeds(seed, !seed, seed.rotate_left(21), seed.rotate_left(42))
    }
}
