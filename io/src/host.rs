//! Facts about the host: its boot id, memory, randomness and clock state, and in the submodules its
//! CPUs, its interfaces and the memory of this process.

pub mod allocator;
mod cgroup;
pub mod cpu_quotas;
pub mod cpu_wait;
pub mod interfaces;
mod memory_limit;
pub mod process_group;
pub mod program_pages;

use std::fs;
use std::hash::{BuildHasher, RandomState};

/// The kernel generates a new id at each boot.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// Equal in two processes only if the machine did not reboot between them. Random if the kernel
/// provides none.
pub fn boot_id() -> [u8; 16] {
    let contents = fs::read_to_string(BOOT_ID).ok();
    let id = contents.and_then(|text| u128::from_str_radix(&text.trim().replace('-', ""), 16).ok());
    let unknown = || u128::from(random()) << 64 | u128::from(random());
    id.unwrap_or_else(unknown).to_be_bytes()
}

/// The memory this process may use: the lower of its cgroup limit and the machine's total.
pub fn memory_bytes() -> Option<u64> {
    let machine = fs::read_to_string("/proc/meminfo")
        .ok()
        .and_then(|text| parse_kib_line("MemTotal:", &text));
    [machine, memory_limit::of_this_process()].into_iter().flatten().min()
}

/// The resident memory of this process.
pub fn resident_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    parse_kib_line("VmRSS:", &status)
}

/// The file-backed part of the resident memory: the program and its libraries.
pub fn program_bytes() -> Option<u64> {
    let status = fs::read_to_string("/proc/self/status").ok()?;
    parse_kib_line("RssFile:", &status)
}

/// Finds a `/proc` line with a value in kB, and returns it in bytes.
fn parse_kib_line(name: &str, contents: &str) -> Option<u64> {
    let line = contents.lines().find_map(|line| line.strip_prefix(name))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kib.checked_mul(1024)
}

/// An unpredictable number, derived from the standard library's hash seed.
pub fn random() -> u64 {
    RandomState::new().hash_one(std::process::id())
}

/// Cryptographically random bytes from the kernel.
pub fn random_bytes<const BYTES: usize>() -> [u8; BYTES] {
    crate::sys::random_bytes()
}

/// Whether the kernel reports the wall clock as synchronized, for example by NTP.
pub fn clock_is_synchronised() -> Option<bool> {
    crate::sys::clock_is_synchronised()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_memory_of_a_host_is_known() {
        assert_eq!(
            parse_kib_line("MemTotal:", "MemTotal:       16384 kB\nMemFree: 1 kB\n"),
            Some(16 << 20)
        );
        assert!(memory_bytes().is_some_and(|bytes| bytes > 64 << 20));
        assert!(resident_bytes().is_some_and(|bytes| bytes > 64 << 10));
    }

    #[test]
    fn the_boot_id_is_stable_and_random_values_differ() {
        assert_eq!(boot_id(), boot_id());
        assert_ne!(boot_id(), [0; 16]);
        assert_ne!(random(), random());
        assert_ne!(random_bytes::<32>(), random_bytes());
    }
}
