//! Lets redb open a file without changing it. redb writes at every open, and repairs the file after a crash.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{PoisonError, RwLock, RwLockWriteGuard};

use redb::{BackendError, StorageBackend};

const BLOCK_BYTES: u64 = 4096;

/// A file whose changes stay in memory. They are redb's header and allocator state, so they are few.
#[derive(Debug)]
pub(super) struct ScratchFile(RwLock<Content>);

#[derive(Debug)]
struct Content {
    file: File,
    /// The bytes of `file` that no truncation has cut off.
    file_bytes: u64,
    length: u64,
    /// By block number.
    changed: BTreeMap<u64, Vec<u8>>,
}

impl ScratchFile {
    pub(super) fn open(path: &Path) -> io::Result<Self> {
        let file = File::open(path)?;
        let length = file.metadata()?.len();
        if length == 0 {
            // redb would make a new database of it.
            return Err(io::Error::new(io::ErrorKind::InvalidData, "the file is empty"));
        }
        Ok(Self(RwLock::new(Content {
            file,
            file_bytes: length,
            length,
            changed: BTreeMap::new(),
        })))
    }

    fn content(&self) -> RwLockWriteGuard<'_, Content> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

fn read_original(file: &File, file_bytes: u64, offset: u64, out: &mut [u8]) -> io::Result<()> {
    let present = file_bytes.saturating_sub(offset).min(out.len() as u64);
    let (present, missing) = out.split_at_mut(present as usize);
    missing.fill(0);
    file.read_exact_at(present, offset)
}

/// Where a block and a buffer at `offset` overlap: in the block, and in the buffer.
fn overlap(block: u64, offset: u64, bytes: usize) -> (Range<usize>, Range<usize>) {
    let first = block * BLOCK_BYTES;
    let (start, end) = (first.max(offset), (first + BLOCK_BYTES).min(offset + bytes as u64));
    let from = |base: u64| (start - base) as usize..(end - base) as usize;
    (from(first), from(offset))
}

fn blocks(offset: u64, bytes: usize) -> Range<u64> {
    offset / BLOCK_BYTES..(offset + bytes as u64).div_ceil(BLOCK_BYTES)
}

impl StorageBackend for ScratchFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.content().length)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let content = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if offset.saturating_add(out.len() as u64) > content.length {
            return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into());
        }
        read_original(&content.file, content.file_bytes, offset, out)?;
        for (&number, block) in content.changed.range(blocks(offset, out.len())) {
            let (in_block, in_buffer) = overlap(number, offset, out.len());
            out[in_buffer].copy_from_slice(&block[in_block]);
        }
        Ok(())
    }

    /// redb's lengths are whole pages, and so whole blocks.
    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        let mut content = self.content();
        (content.length, content.file_bytes) = (length, content.file_bytes.min(length));
        content.changed.split_off(&length.div_ceil(BLOCK_BYTES));
        Ok(())
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let Content { file, file_bytes, changed, .. } = &mut *self.content();
        for number in blocks(offset, data.len()) {
            let block = match changed.entry(number) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => {
                    let mut block = vec![0; BLOCK_BYTES as usize];
                    read_original(file, *file_bytes, number * BLOCK_BYTES, &mut block)?;
                    new.insert(block)
                }
            };
            let (in_block, in_buffer) = overlap(number, offset, data.len());
            block[in_block].copy_from_slice(&data[in_buffer]);
        }
        Ok(())
    }
}
