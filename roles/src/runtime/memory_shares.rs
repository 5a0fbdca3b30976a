//! Divides the host's memory among its uses. Limits that suit a large host are too high for a small
//! one with many cores.

use rollcall_core::limits;

use crate::config::Config;

/// The limit for each use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MemoryShares {
    /// The registrations of clients, for all cores together.
    pub(crate) registered: usize,
    /// The unsent output of one core's connections.
    pub(crate) unsent: usize,
    /// The partially received frames of one core.
    pub(crate) partial: usize,
    /// The encoded lists that one core caches.
    pub(crate) bodies: usize,
}

impl MemoryShares {
    /// `memory` is the host's memory, if it is known. Registrations get a quarter unless the
    /// configuration sets their limit. Pushes and data that clients are replacing take as much
    /// again.
    pub(crate) fn new(config: &Config, memory: Option<u64>, cores: usize) -> Self {
        let memory = usize::try_from(memory.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let of_core = |part: usize| memory / part / cores;
        // Nodes replicate each other's publishers, so on average a node stores this multiple of its
        // own.
        let replication_factor = if config.cluster.is_enabled() {
            1 + usize::from(config.cluster.copies)
        } else {
            1
        };
        let registered = match config.session.published_bytes_max {
            0 => memory / 4 / replication_factor,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        };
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
            bodies: of_core(16).min(limits::BODY_CACHE_BYTES_MAX),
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
    fn a_cluster_node_leaves_room_for_replicas() {
        let mut config = Config::default();
        let alone = MemoryShares::new(&config, Some(16 * GIB), 1).registered;
        config.cluster.meta = vec!["10.0.0.1".parse().expect("an address")];

        let among_others = MemoryShares::new(&config, Some(16 * GIB), 1).registered;

        assert_eq!(among_others, alone / 4);
    }

    #[test]
    fn a_small_host_with_many_cores_holds_one_allowed_list_and_little_else() {
        let shares = MemoryShares::new(&Config::default(), Some(2 * GIB), 16);

        assert!(shares.registered >= 4 * limits::LIST_BYTES_DEFAULT);
        assert!(shares.unsent >= limits::LIST_BYTES_DEFAULT && shares.unsent < 100 * MIB);
        assert_eq!((shares.partial, shares.bodies), (16 * MIB, 8 * MIB));
    }
}
