//! The buffers that carry records from the cores to the writer thread, and their node-wide limit.

use std::fmt;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};

use crate::limits;
use rollcall_protocol::support::budget::{MemoryBudget, MemoryCharge};

/// Numbered files with a size limit of their own. What fills one series evicts nothing from another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Series {
    /// The changes of services within their quota.
    #[default]
    Regular,
    /// The changes beyond the quota.
    Busy,
    /// Overrides and operators' commands, as [`super::Note`]s.
    Notes,
}

/// The blocks of one node.
#[derive(Debug)]
pub struct BlockPool {
    /// The blocks that any node may have. They are a fixed cost, and not charged to the budget.
    standing: usize,
    blocks_max: usize,
    in_use: AtomicUsize,
    dropped: AtomicU64,
    spare: Mutex<SpareBlocks>,
}

struct SpareBlocks {
    buffers: Vec<Box<[u8]>>,
    charge: MemoryCharge,
}

/// A buffer of records. Dropping it returns it to its pool. The default has no room.
#[derive(Default)]
pub struct Block {
    pub(super) bytes: Box<[u8]>,
    pub(super) len: usize,
    series: Series,
    pool: Option<Arc<BlockPool>>,
}

impl BlockPool {
    /// Creates the pool of a node with this many cores.
    pub fn new(memory: &Arc<MemoryBudget>, cores: usize) -> Arc<Self> {
        let standing = limits::HISTORY_BLOCKS_MIN + 2 * cores;
        let burst = memory.limit() / limits::HISTORY_MEMORY_DIVISOR / limits::HISTORY_BLOCK_BYTES;
        Arc::new(Self {
            standing,
            blocks_max: standing + burst.min(limits::HISTORY_BLOCKS_MAX),
            in_use: AtomicUsize::new(0),
            dropped: AtomicU64::new(0),
            spare: Mutex::new(SpareBlocks {
                buffers: Vec::with_capacity(limits::HISTORY_BLOCKS_MIN),
                charge: memory.charge(),
            }),
        })
    }

    /// The most blocks that exist at a time.
    pub fn blocks_max(&self) -> usize {
        self.blocks_max
    }

    /// The number of changes that could not be recorded or written.
    pub fn dropped(&self) -> u64 {
        self.dropped.load(Relaxed)
    }

    /// Counts changes that are lost.
    pub fn count_dropped(&self, changes: u64) {
        self.dropped.fetch_add(changes, Relaxed);
    }

    /// An empty block, unless all are in use. It never waits for another thread.
    pub fn take(self: &Arc<Self>, series: Series) -> Option<Block> {
        let one_more = |count: usize| (count < self.blocks_max).then_some(count + 1);
        self.in_use.try_update(Relaxed, Relaxed, one_more).ok()?;
        let reused = self.spare.try_lock().ok().and_then(|mut spare| {
            spare.charge.set(self.charged_bytes());
            spare.buffers.pop()
        });
        Some(Block {
            bytes: reused.unwrap_or_else(|| vec![0; limits::HISTORY_BLOCK_BYTES].into()),
            len: 0,
            series,
            pool: Some(Arc::clone(self)),
        })
    }

    fn release(&self, buffer: Box<[u8]>) {
        self.in_use.fetch_sub(1, Relaxed);
        let mut spare = self.spare.lock().unwrap_or_else(PoisonError::into_inner);
        spare.charge.set(self.charged_bytes());
        if spare.buffers.len() < limits::HISTORY_BLOCKS_MIN {
            spare.buffers.push(buffer);
        }
    }

    fn charged_bytes(&self) -> usize {
        self.in_use.load(Relaxed).saturating_sub(self.standing) * limits::HISTORY_BLOCK_BYTES
    }
}

impl Block {
    pub fn records(&self) -> &[u8] {
        &self.bytes[..self.len]
    }

    /// The series that the records belong to.
    pub fn series(&self) -> Series {
        self.series
    }
}

impl Drop for Block {
    fn drop(&mut self) {
        if let Some(pool) = &self.pool {
            pool.release(std::mem::take(&mut self.bytes));
        }
    }
}

impl fmt::Debug for Block {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Block({:?}, {} bytes)", self.series, self.len)
    }
}

impl fmt::Debug for SpareBlocks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} spare blocks", self.buffers.len())
    }
}
