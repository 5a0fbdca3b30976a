//! Simulated storage under the real Raft file. It loses unsynced writes in a power failure, and
//! fails on demand.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, mem};

use redb::{BackendError, StorageBackend};

use super::executor::Executor;

/// The storage of one process. Clones share the content.
#[derive(Clone, Debug, Default)]
pub(super) struct SimStorage(Arc<Mutex<SimStorageContent>>);

/// How a disk fails until it is repaired.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StorageFault {
    /// All calls fail after this many more.
    FailsAfter(usize),
    /// Reads work, and so do writes of the file's header. Other writes fail.
    Full,
    /// A write stores its first sectors and fails.
    Tears,
    /// A sync fails. As on Linux, reads still return its data, but no later sync writes it.
    LosesSyncs,
}

/// The unit that a disk writes completely or not at all.
const SECTOR_BYTES: usize = 512;

#[derive(Debug, Default)]
struct SimStorageContent {
    /// The bytes that reads return.
    visible: Vec<u8>,
    /// The bytes that survive any fault.
    synced: Vec<u8>,
    /// The changes since the last sync, in order.
    changes: Vec<UnsyncedChange>,
    fault: Option<StorageFault>,
    /// The number of syncs so far.
    syncs: u32,
    /// A planted bug: the bytes that survive instead, without the last sync.
    outdated: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
enum UnsyncedChange {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

impl UnsyncedChange {
    fn apply(self, to: &mut Vec<u8>) {
        match self {
            Self::Length(length) => to.resize(length, 0),
            Self::Bytes(at, bytes) => {
                let end = at + bytes.len();
                to.resize(to.len().max(end), 0);
                to[at..end].copy_from_slice(&bytes);
            }
        }
    }
}

impl SimStorage {
    /// Makes every later sync persist only the changes of the previous sync.
    pub(super) fn fake_syncs(&self) {
        let mut content = self.content();
        content.outdated = Some(content.synced.clone());
    }

    /// Fails all calls after this many more.
    pub(super) fn fail_after(&self, calls: usize) {
        self.set_fault(Some(StorageFault::FailsAfter(calls)));
    }

    /// Begins a fault, or repairs the storage.
    pub(super) fn set_fault(&self, fault: Option<StorageFault>) {
        self.content().fault = fault;
    }

    /// Whether a new file could not be written.
    pub(super) fn is_full(&self) -> bool {
        let fault = self.content().fault;
        matches!(fault, Some(StorageFault::Full | StorageFault::Tears))
    }

    /// Whether any call may fail.
    pub(super) fn is_faulty(&self) -> bool {
        self.content().fault.is_some()
    }

    /// The number of syncs so far.
    pub(super) fn syncs(&self) -> u32 {
        self.content().syncs
    }

    /// Whether the storage has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.content().fault == Some(StorageFault::FailsAfter(0))
    }

    /// The storage after a power failure. Each unsynced write is kept, torn or lost.
    pub(super) fn after_power_failure(&self, chance: &Executor) -> Self {
        let mut content = self.content();
        content.fault = Some(StorageFault::FailsAfter(0));
        let mut visible = content.synced.clone();
        for change in mem::take(&mut content.changes) {
            match change {
                UnsyncedChange::Bytes(at, mut bytes) if chance.chance(100) => {
                    bytes.truncate(chance.below(bytes.len().max(1)));
                    UnsyncedChange::Bytes(at, bytes).apply(&mut visible);
                }
                change if chance.chance(500) => change.apply(&mut visible),
                _ => {}
            }
        }
        let visible = content.outdated.take().unwrap_or(visible);
        let synced = visible.clone();
        Self(Arc::new(Mutex::new(SimStorageContent {
            visible,
            synced,
            ..SimStorageContent::default()
        })))
    }

    fn content(&self) -> MutexGuard<'_, SimStorageContent> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self) -> io::Result<MutexGuard<'_, SimStorageContent>> {
        let mut content = self.content();
        match &mut content.fault {
            Some(StorageFault::FailsAfter(0)) => return Err(io::Error::other("the disk fails")),
            Some(StorageFault::FailsAfter(left)) => *left -= 1,
            _ => {}
        }
        Ok(content)
    }

    fn change(&self, change: UnsyncedChange) -> io::Result<()> {
        let mut content = self.call()?;
        change.clone().apply(&mut content.visible);
        content.changes.push(change);
        Ok(())
    }
}

fn to_usize(offset: u64) -> usize {
    usize::try_from(offset).expect("a small file")
}

impl StorageBackend for SimStorage {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.content().visible.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        let (content, at) = (self.call()?, to_usize(offset));
        let bytes = content.visible.get(at..at + out.len());
        out.copy_from_slice(bytes.ok_or(io::Error::from(io::ErrorKind::UnexpectedEof))?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        Ok(self.change(UnsyncedChange::Length(to_usize(length)))?)
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        let mut content = self.call()?;
        if content.fault == Some(StorageFault::LosesSyncs) {
            let is_length = |change: &UnsyncedChange| matches!(change, UnsyncedChange::Length(_));
            content.changes.retain(is_length);
            return Err(io::Error::other("the sync fails").into());
        }
        content.syncs += 1;
        let SimStorageContent { synced, changes, outdated, .. } = &mut *content;
        if let Some(outdated) = outdated {
            outdated.clone_from(synced);
        }
        for change in changes.drain(..) {
            change.apply(synced);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        let write =
            |bytes: &[u8]| self.change(UnsyncedChange::Bytes(to_usize(offset), bytes.to_vec()));
        let fault = self.content().fault;
        match fault {
            Some(StorageFault::Full) if offset > 0 => {
                Err(io::Error::from(io::ErrorKind::StorageFull).into())
            }
            Some(StorageFault::Tears) if data.len() > SECTOR_BYTES => {
                write(&data[..data.len() / 2 / SECTOR_BYTES * SECTOR_BYTES])?;
                Err(io::Error::other("the write is torn").into())
            }
            _ => Ok(write(data)?),
        }
    }
}
