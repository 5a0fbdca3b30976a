//! Divides the host's memory among its uses. Limits that suit a large host are too high for a small
//! one with many cores.

use rollcall_core::limits;

use crate::config::Config;

/// The limit for each use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The node's memory budget, for all cores together.
    pub registered: usize,
    /// The unsent output of one core's connections.
    pub unsent: usize,
    /// The partially received frames of one core.
    pub partial: usize,
    /// The encoded lists that one core caches.
    pub bodies: usize,
}

impl MemoryShares {
    /// `memory` is the host's memory, if it is known. Unless the configuration sets the budget, a
    /// single node's is a quarter of it. A cluster node's is half, because it also covers lists:
    /// owned, replicated, watched and encoded.
    pub fn new(config: &Config, memory: Option<u64>, cores: usize) -> Self {
        let memory = usize::try_from(memory.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let of_core = |part: usize| memory / part / cores;
        let quarters = if config.cluster.is_enabled() { 2 } else { 1 };
        let registered = match config.session.published_bytes_max {
            0 => memory / 4 * quarters,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        };
        // With the default budget, this is a sixteenth of the memory too.
        let bodies = of_core(16).min(registered / (4 * quarters) / cores);
        // A client that keeps reading can receive a list of any allowed size, even above a core's
        // share. The cores share the list's memory.
        let one_list = config.session.list_bytes_max as usize + limits::SEND_QUEUE_CLOSE_BYTES;
        Self {
            registered,
            unsent: of_core(4)
                .min(limits::SEND_QUEUE_BYTES_PER_CORE_MAX)
                .max(one_list),
            partial: of_core(16).clamp(
                2 * limits::FRAME_BYTES_MAX,
                limits::PARTIAL_BYTES_PER_CORE_MAX,
            ),
            bodies: bodies.min(limits::BODY_CACHE_BYTES_MAX),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GIB: u64 = 1 << 30;
    const MIB: usize = 1 << 20;

    #[test]
    fn a_large_host_has_the_usual_bounds() {
        let shares = MemoryShares::new(&Config::default(), Some(256 * GIB), 16);

        let expected = MemoryShares {
            registered: 64 << 30,
            unsent: limits::SEND_QUEUE_BYTES_PER_CORE_MAX,
            partial: limits::PARTIAL_BYTES_PER_CORE_MAX,
            bodies: limits::BODY_CACHE_BYTES_MAX,
        };
        assert_eq!(shares, expected);
        assert_eq!(
            MemoryShares::new(&Config::default(), None, 16).unsent,
            expected.unsent
        );
    }

    #[test]
    fn a_cluster_node_has_half_of_the_memory_and_caches_little_of_a_small_budget() {
        let mut config = Config::default();
        config.cluster.meta = vec!["10.0.0.1".parse().expect("an address")];
        let by_default = MemoryShares::new(&config, Some(GIB), 2);
        config.session.published_bytes_max = 16 << 20;

        let small = MemoryShares::new(&config, Some(GIB), 2);

        assert_eq!(
            (by_default.registered, by_default.bodies),
            (512 * MIB, 32 * MIB)
        );
        assert_eq!((small.registered, small.bodies), (16 * MIB, MIB));
    }

    #[test]
    fn a_small_host_with_many_cores_holds_one_allowed_list_and_little_else() {
        let shares = MemoryShares::new(&Config::default(), Some(2 * GIB), 16);

        assert!(shares.registered >= 4 * limits::LIST_BYTES_DEFAULT);
        assert!(shares.unsent >= limits::LIST_BYTES_DEFAULT && shares.unsent < 100 * MIB);
        assert_eq!((shares.partial, shares.bodies), (16 * MIB, 8 * MIB));
    }
}
