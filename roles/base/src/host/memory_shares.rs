//! Divides the host's memory among its uses. Limits that suit a large host are too high for a small
//! one with many cores.

use rollcall_core::limits;
use rollcall_io::buffer_budget::{BufferBudget, BufferLimit};

use crate::config::Config;

/// One for each role.
const ADMIN_PORTS: usize = 3;

/// The limit for each use, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryShares {
    /// The node's memory budget, for all cores together.
    pub registered: usize,
    /// The buffers of one core, for Bolt, gRPC and HTTP together.
    pub buffers: BufferBudget,
    /// The buffers of all admin ports together.
    pub admin_buffers: BufferBudget,
    /// The encoded lists that one core caches.
    pub bodies: usize,
}

impl MemoryShares {
    /// `memory` is the host's memory, if it is known. Unless the configuration sets the budget, a
    /// single node's is a quarter of it. A cluster node's is half, because it also covers lists:
    /// owned, replicated, watched and encoded.
    pub fn new(config: &Config, memory: Option<u64>, cores: usize) -> Self {
        let memory = usize::try_from(memory.unwrap_or(u64::MAX)).unwrap_or(usize::MAX);
        let quarters = if config.cluster.is_enabled() { 2 } else { 1 };
        let registered = match config.session.published_bytes_max {
            0 => memory / 4 * quarters,
            bytes => usize::try_from(bytes).unwrap_or(usize::MAX),
        };
        // The other shares take less than half of this, so they shrink beside a budget of more than
        // half of the memory. A budget that leaves nothing must not stop the node from serving.
        let divided = memory.saturating_sub(registered).saturating_mul(2).clamp(memory / 8, memory);
        let of_core = |part: usize| divided / part / cores;
        // With the default budget, this is a sixteenth of the memory too.
        let bodies = of_core(16).min(registered / (4 * quarters) / cores);
        // A client that keeps reading can receive a list of any allowed size, even above a core's
        // share. The cores share the list's memory.
        let one_list = config.session.list_bytes_max as usize + limits::SEND_QUEUE_CLOSE_BYTES;
        Self {
            registered,
            buffers: BufferBudget {
                unsent: BufferLimit::new(
                    of_core(4).min(limits::SEND_QUEUE_BYTES_PER_CORE_MAX),
                    one_list,
                ),
                partial: BufferLimit::new(
                    of_core(16).min(limits::PARTIAL_BYTES_PER_CORE_MAX),
                    2 * limits::FRAME_BYTES_MAX,
                ),
            },
            admin_buffers: BufferBudget {
                unsent: BufferLimit::new(
                    (divided / 32).min(ADMIN_PORTS * limits::HTTP_ADMIN_UNSENT_BYTES_MAX),
                    2 * limits::HTTP_DIGEST_BYTES_MAX,
                ),
                partial: BufferLimit::new(
                    (divided / 64).min(ADMIN_PORTS * limits::HTTP_ADMIN_PARTIAL_BYTES_MAX),
                    limits::HTTP_ADMIN_PARTIAL_BYTES_MAX,
                ),
            },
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
            buffers: BufferBudget {
                unsent: BufferLimit::new(limits::SEND_QUEUE_BYTES_PER_CORE_MAX, 0),
                partial: BufferLimit::new(limits::PARTIAL_BYTES_PER_CORE_MAX, 0),
            },
            admin_buffers: BufferBudget {
                unsent: BufferLimit::new(384 * MIB, 0),
                partial: BufferLimit::new(48 * MIB, 0),
            },
            bodies: limits::BODY_CACHE_BYTES_MAX,
        };
        assert_eq!(shares, expected);
        assert_eq!(MemoryShares::new(&Config::default(), None, 16).buffers, expected.buffers);
    }

    #[test]
    fn a_cluster_node_has_half_of_the_memory_and_caches_little_of_a_small_budget() {
        let mut config = Config::default();
        config.cluster.meta = vec!["10.0.0.1".parse().expect("an address")];
        let by_default = MemoryShares::new(&config, Some(GIB), 2);
        config.session.published_bytes_max = 16 << 20;

        let small = MemoryShares::new(&config, Some(GIB), 2);

        assert_eq!((by_default.registered, by_default.bodies), (512 * MIB, 32 * MIB));
        assert_eq!((small.registered, small.bodies), (16 * MIB, MIB));
    }

    #[test]
    fn a_small_host_with_many_cores_holds_one_allowed_list_and_little_else() {
        let shares = MemoryShares::new(&Config::default(), Some(2 * GIB), 16);

        assert!(shares.registered >= 4 * limits::LIST_BYTES_DEFAULT);
        let BufferBudget { unsent, partial } = shares.buffers;
        assert!((limits::LIST_BYTES_DEFAULT..100 * MIB).contains(&unsent.peak_bytes));
        assert_eq!((partial.peak_bytes, shares.bodies), (16 * MIB, 8 * MIB));
    }

    fn sum(shares: &MemoryShares, cores: usize, bytes: fn(BufferLimit) -> usize) -> u64 {
        let both = |budget: BufferBudget| bytes(budget.unsent) + bytes(budget.partial);
        let MemoryShares { registered, buffers, admin_buffers, bodies } = *shares;
        (registered + cores * (both(buffers) + bodies) + both(admin_buffers)) as u64
    }

    #[test]
    fn all_shares_together_fit_the_host() {
        let mut cluster = Config::default();
        cluster.cluster.meta = vec!["10.0.0.1".parse().expect("an address")];
        let sizes = (27..=40).flat_map(|bits| [1_u64 << bits, 3 << (bits - 1)]);
        let hosts = sizes.flat_map(|it| [1, 2, 3, 8, 16, 64, 256].map(|cores| (it, cores)));

        for mut config in [Config::default(), cluster] {
            for (memory, cores) in hosts.clone() {
                // 0 selects the default budget.
                for percent in [0, 10, 50, 75, 90] {
                    config.session.published_bytes_max = memory / 100 * percent;
                    let shares = MemoryShares::new(&config, Some(memory), cores);

                    let case = format!("{memory} bytes, {cores} cores: {shares:?}");
                    assert!(sum(&shares, cores, |it| it.share_bytes) < memory, "{case}");
                    if percent <= 50 && memory / cores as u64 >= 320 << 20 {
                        assert!(sum(&shares, cores, |it| it.peak_bytes) < memory, "{case}");
                    }
                }
            }
        }
    }
}
