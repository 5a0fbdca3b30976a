//! Divides the host's CPUs between the server and the load generator.

use crate::harness::host::Cpu;

/// A request can cost the load generator as much as the server.
const GENERATOR_CPUS_PER_CORE: usize = 2;

/// The CPUs of one measurement.
#[derive(Debug)]
pub(super) struct Placement {
    pub(super) cores: usize,
    pub(super) server: Vec<Cpu>,
    /// One for each thread.
    pub(super) generator: Vec<Cpu>,
}

impl Placement {
    /// Gives each side its half of the physical cores, of which it uses the second hardware threads
    /// last. The server takes more if it needs them, but leaves one CPU.
    pub(super) fn new(cores: usize, cpus: &[Cpu]) -> Self {
        let mut cpus = cpus.to_vec();
        cpus.sort_by_key(|cpu| cpu.physical_core);
        let split = cores.max(cpus.len() / 2).min(cpus.len() - 1);
        let take = |side: &[Cpu], count: usize| {
            let mut side = side.to_vec();
            side.sort_by_key(|cpu| cpu.number != cpu.physical_core);
            side.truncate(count);
            side
        };
        Self {
            cores,
            server: take(&cpus[..split.max(1)], cores),
            generator: take(&cpus[split..], GENERATOR_CPUS_PER_CORE * cores),
        }
    }

    /// Whether a data core lacks a CPU of its own.
    pub(super) fn has_shared_cpus(&self) -> bool {
        self.server.len() < self.cores || self.server == self.generator
    }

    /// Whether a data core's CPU is on the same physical core as another CPU in use.
    pub(super) fn has_shared_physical_cores(&self) -> bool {
        self.server.iter().any(|cpu| {
            let mut used = self.server.iter().chain(&self.generator);
            used.any(|other| other != cpu && other.physical_core == cpu.physical_core)
        })
    }
}

/// The core counts in ascending order, from 1. By default they double up to half of the CPUs.
pub(super) fn core_counts(listed: &[u16], cpus: usize) -> Vec<usize> {
    let mut counts: Vec<usize> = listed.iter().copied().map(usize::from).collect();
    if counts.is_empty() {
        // A node has at most 256 cores.
        let most = (cpus / 2).clamp(2, 256);
        counts.extend((1..=8).map(|exponent| most.min(1 << exponent)));
    }
    counts.push(1);
    counts.sort_unstable();
    counts.dedup();
    counts
}

#[cfg(test)]
mod tests {
    use super::*;

    fn place(cores: usize, cpus: usize, physical_cores: usize) -> Placement {
        let cpu = |number: usize| Cpu { number, physical_core: number % physical_cores };
        Placement::new(cores, &Vec::from_iter((0..cpus).map(cpu)))
    }

    fn numbers(cpus: &[Cpu]) -> Vec<usize> {
        cpus.iter().map(|cpu| cpu.number).collect()
    }

    #[test]
    fn the_cores_double_up_to_half_of_the_cpus() {
        assert_eq!(core_counts(&[], 1), [1, 2]);
        assert_eq!(core_counts(&[], 16), [1, 2, 4, 8]);
        assert_eq!(core_counts(&[], 24), [1, 2, 4, 8, 12]);
        assert_eq!(core_counts(&[32, 3, 3], 2), [1, 3, 32]);
    }

    #[test]
    fn each_side_has_physical_cores_of_its_own() {
        let placement = place(2, 8, 4);

        assert_eq!(numbers(&placement.server), [0, 1]);
        assert_eq!(numbers(&placement.generator), [2, 3, 6, 7]);
        assert!(!placement.has_shared_physical_cores());
        assert!(place(4, 8, 4).has_shared_physical_cores());
    }

    #[test]
    fn cores_share_cpus_only_if_the_generator_would_have_none() {
        assert!(!place(1, 2, 2).has_shared_cpus());
        assert!(!place(3, 4, 4).has_shared_cpus());
        assert!(place(1, 1, 1).has_shared_cpus());
        assert!(place(2, 2, 2).has_shared_cpus());
        assert_eq!(numbers(&place(32, 2, 2).generator), [1]);
    }
}
