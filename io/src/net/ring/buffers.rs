//! The receive buffers that all connections of a core share, handed to the kernel as a ring of provided buffers.
#![expect(
    unsafe_code,
    reason = "memory shared with the kernel; every access states who owns the buffer at that moment"
)]

use std::io;
use std::sync::atomic::{AtomicU16, Ordering};

use io_uring::Submitter;
use io_uring::types::BufRingEntry;

use crate::net::transport::Chunk;
use crate::sys::MappedPages;

/// Buffers of one size. Each belongs either to the kernel or to one [`Chunk`].
pub(super) struct SharedBuffers {
    entries: MappedPages,
    memory: MappedPages,
    count: u16,
    buffer_bytes: u32,
    tail: u16,
}

impl SharedBuffers {
    /// Allocates `count` buffers and provides them all to the kernel. The result must outlive the
    /// registration.
    pub(super) fn register(
        submitter: &Submitter<'_>,
        group: u16,
        count: u16,
        buffer_bytes: u32,
    ) -> io::Result<Self> {
        assert!(count.is_power_of_two(), "the buffer count {count} is not a power of two");
        let entries = MappedPages::new(usize::from(count) * size_of::<BufRingEntry>())?;
        let memory = MappedPages::new(usize::from(count) * buffer_bytes as usize)?;
        let mut buffers = Self { entries, memory, count, buffer_bytes, tail: 0 };
        // SAFETY: the entries are page-aligned, `count` long, zeroed, and live until they are unregistered.
        unsafe {
            submitter.register_buf_ring_with_flags(
                buffers.entries.start() as u64,
                count,
                group,
                0,
            )?
        };
        for buffer in 0..count {
            buffers.provide(buffer);
        }
        Ok(buffers)
    }

    pub(super) fn count(&self) -> usize {
        self.count.into()
    }

    /// The bytes of a chunk.
    pub(super) fn bytes(&self, chunk: &Chunk) -> &[u8] {
        let start = usize::from(chunk.buffer) * self.buffer_bytes as usize;
        assert!(chunk.len <= self.buffer_bytes as usize && start + chunk.len <= self.memory.len());
        // SAFETY: inside the mapping, and the kernel does not write to a buffer between its completion and `provide`.
        unsafe { std::slice::from_raw_parts(self.memory.start().add(start), chunk.len) }
    }

    /// Leaks the memory, because the kernel may still write to it.
    pub(super) fn leak(&mut self) {
        self.entries.leak();
        self.memory.leak();
    }

    /// Gives a buffer (back) to the kernel.
    pub(super) fn provide(&mut self, buffer: u16) {
        assert!(buffer < self.count, "buffer {buffer} is out of range for {} buffers", self.count);
        let index = usize::from(self.tail & (self.count - 1));
        let address = self.memory.start() as u64 + u64::from(buffer) * u64::from(self.buffer_bytes);
        let first = self.entries.start().cast::<BufRingEntry>();
        // SAFETY: `index` is inside the mapping, and the kernel reads an entry only after the tail,
        // stored below, has passed it.
        let entry = unsafe { &mut *first.add(index) };
        entry.set_addr(address);
        entry.set_len(self.buffer_bytes);
        entry.set_bid(buffer);
        self.tail = self.tail.wrapping_add(1);
        // SAFETY: `first` is the start of the registered entries; the tail lies in the reserved field of the first one,
        // is aligned for 16 bits and only read by the kernel.
        let tail = unsafe { AtomicU16::from_ptr(BufRingEntry::tail(first).cast_mut()) };
        tail.store(self.tail, Ordering::Release);
    }
}
