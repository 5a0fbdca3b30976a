//! Releases the pages of the program that only its startup needs.
//!
//! The kernel maps code in blocks around each fault, so parsing arguments, reading settings and
//! replaying journals leave most of the executable resident. Released pages stay in the page cache
//! until the kernel needs the memory, and the next use maps them again.
#![expect(unsafe_code, reason = "`madvise` has no safe wrapper")]

use std::fs;
use std::ops::Range;

/// One mapping of `/proc/self/smaps`.
#[derive(Debug)]
struct Mapping {
    addresses: Range<usize>,
    inode: u64,
    /// The mapping is read-only, and no page of it differs from its file.
    is_clean: bool,
}

/// Unmaps the code of the executable, and the constants in front of it. Does nothing unless the
/// kernel reports them as unchanged pages of a file.
pub fn release() {
    let maps = fs::read_to_string("/proc/self/smaps").unwrap_or_default();
    let code = (release as fn() as *const ()).addr();
    for range in releasable(&maps, code) {
        let start = std::ptr::without_provenance_mut(range.start);
        // SAFETY: nothing writes to or unmaps this part of the executable, and it equals the file,
        // so the next access reads the same bytes.
        unsafe { libc::madvise(start, range.len(), libc::MADV_DONTNEED) };
    }
}

/// Returns the clean mappings of the file that has the address `code`, up to that address.
fn releasable(maps: &str, code: usize) -> Vec<Range<usize>> {
    let mappings = parse(maps);
    let program = mappings.iter().find(|it| it.addresses.contains(&code));
    let inode = program.map(|it| it.inode).filter(|&inode| inode != 0);
    let of_program = mappings.into_iter().filter(|it| Some(it.inode) == inode);
    let clean = of_program.filter(|it| it.is_clean && it.addresses.start <= code);
    clean.map(|it| it.addresses).collect()
}

fn parse(maps: &str) -> Vec<Mapping> {
    let mut mappings = Vec::<Mapping>::new();
    for line in maps.lines() {
        let words: Vec<_> = line.split_whitespace().collect();
        if let ["Anonymous:" | "Swap:", kib, _] = words[..]
            && let Some(mapping) = mappings.last_mut()
        {
            mapping.is_clean &= kib == "0";
        } else {
            mappings.extend(parse_header(&words));
        }
    }
    mappings
}

fn parse_header(words: &[&str]) -> Option<Mapping> {
    let [range, permissions, _, _, inode, ..] = *words else {
        return None;
    };
    let (start, end) = range.split_once('-')?;
    let address = |hex| usize::from_str_radix(hex, 16).ok();
    Some(Mapping {
        addresses: address(start)?..address(end)?,
        inode: inode.parse().ok()?,
        is_clean: permissions.starts_with("r-"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAPS: &str = "\
1000-2000 r--p 00000000 fe:01 7 /bin/rollcall
Anonymous:   0 kB
2000-3000 r--p 00001000 fe:01 7 /bin/rollcall
Anonymous:   4 kB
3000-4000 r-xp 00002000 fe:01 7 /bin/rollcall
Anonymous:   0 kB
Swap:        0 kB
VmFlags: rd ex mr mw me
4000-5000 r--p 00003000 fe:01 7 /bin/rollcall
5000-6000 r-xp 00000000 00:00 0
";

    #[test]
    fn only_unchanged_pages_of_the_executable_are_released() {
        assert_eq!(releasable(MAPS, 0x3800), [0x1000..0x2000, 0x3000..0x4000]);
        assert!(releasable(MAPS, 0x5800).is_empty() && releasable("", 0).is_empty());
    }
}
