//! A global allocator that keeps glommio's registered buffers out of huge pages.
//!
//! The kernel charges a registered buffer that lies in a transparent huge page to the locked-memory limit as the whole 2 MiB page, once per
//! ring. glommio takes those buffers from the global allocator, and nothing else there asks for page alignment.
#![expect(unsafe_code, reason = "`GlobalAlloc` is an unsafe trait")]

use std::alloc::{GlobalAlloc, Layout};
use std::ptr;

/// The alignment of glommio's buffers. Every page size on Linux is a multiple of it.
const ALIGNMENT: usize = 4096;

/// Gives each page-aligned allocation a mapping of its own in small pages, and passes all others to the inner allocator.
#[derive(Debug)]
pub struct SmallPages<A>(pub A);

// SAFETY: the alignment decides who owns a block, and it is the same for all calls about one block. A fresh mapping is zeroed, page-aligned
// and at least as long as asked for.
unsafe impl<A: GlobalAlloc> GlobalAlloc for SmallPages<A> {
    #[inline]
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        if layout.align() == ALIGNMENT {
            return map(layout.size());
        }
        // SAFETY: the caller's contract.
        unsafe { self.0.alloc(layout) }
    }

    #[inline]
    unsafe fn alloc_zeroed(&self, layout: Layout) -> *mut u8 {
        if layout.align() == ALIGNMENT {
            return map(layout.size());
        }
        // SAFETY: the caller's contract.
        unsafe { self.0.alloc_zeroed(layout) }
    }

    #[inline]
    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        if layout.align() == ALIGNMENT {
            // SAFETY: `map` made this block with this size.
            unsafe { libc::munmap(block.cast(), layout.size()) };
        } else {
            // SAFETY: the caller's contract.
            unsafe { self.0.dealloc(block, layout) }
        }
    }

    #[inline]
    unsafe fn realloc(&self, block: *mut u8, layout: Layout, new_size: usize) -> *mut u8 {
        if layout.align() == ALIGNMENT {
            // SAFETY: `map` made this block with this size. On failure the block stays as it is.
            let moved = unsafe {
                libc::mremap(block.cast(), layout.size(), new_size, libc::MREMAP_MAYMOVE)
            };
            return or_null(moved);
        }
        // SAFETY: the caller's contract.
        unsafe { self.0.realloc(block, layout, new_size) }
    }
}

#[cold]
fn map(bytes: usize) -> *mut u8 {
    let protection = libc::PROT_READ | libc::PROT_WRITE;
    let flags = libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: a new anonymous mapping at an address that the kernel picks.
    let block = or_null(unsafe { libc::mmap(ptr::null_mut(), bytes, protection, flags, -1, 0) });
    if !block.is_null() {
        // SAFETY: advice about our own mapping. It fails only on a kernel that has no huge pages.
        unsafe { libc::madvise(block.cast(), bytes, libc::MADV_NOHUGEPAGE) };
    }
    block
}

fn or_null(mapped: *mut libc::c_void) -> *mut u8 {
    if mapped == libc::MAP_FAILED { ptr::null_mut() } else { mapped.cast() }
}

#[cfg(test)]
mod tests {
    use std::alloc::System;
    use std::path::Path;

    use super::*;

    #[global_allocator]
    static ALLOCATOR: SmallPages<System> = SmallPages(System);

    #[repr(align(4096))]
    #[derive(Clone)]
    struct Page([u8; 4096]);

    /// Whether the mapping that holds `address` is excluded from huge pages.
    fn avoids_huge_pages(address: usize) -> bool {
        let maps = std::fs::read_to_string("/proc/self/smaps").expect("smaps");
        let holds_address = |line: &&str| {
            let range = line.split(' ').next().and_then(|it| it.split_once('-'));
            let parse = |hex| usize::from_str_radix(hex, 16).unwrap_or(0);
            range.is_some_and(|(start, end)| (parse(start)..parse(end)).contains(&address))
        };
        let mut lines = maps.lines().skip_while(|line| !holds_address(line));
        let flags = lines.find(|line| line.starts_with("VmFlags:"));
        flags.expect("a mapping").contains(" nh")
    }

    #[test]
    fn a_page_aligned_buffer_stays_out_of_huge_pages_and_keeps_its_bytes_when_it_grows() {
        let mut pages = vec![Page([7; 4096]); 16];
        pages.resize(1024, Page([8; 4096]));

        assert_eq!((pages[15].0[4095], pages[16].0[0]), (7, 8));
        let has_huge_pages = Path::new("/sys/kernel/mm/transparent_hugepage").exists();
        assert_eq!(avoids_huge_pages(pages.as_ptr().addr()), has_huge_pages);
    }
}
