//! Simulated storage under the real Raft file. It loses unsynced writes in a power failure, and
//! fails on demand.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{io, mem};

use redb::StorageBackend;

use super::executor::Executor;

/// The storage of one process. Clones share the content.
#[derive(Clone, Debug, Default)]
pub(super) struct Medium(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    /// The bytes that reads return.
    seen: Vec<u8>,
    /// The bytes that survive any fault.
    synced: Vec<u8>,
    /// The changes since the last sync, in order.
    changes: Vec<Change>,
    /// The number of calls until the storage fails, if a failure is scheduled.
    left: Option<usize>,
    /// A planted bug: the bytes that survive instead, without the last sync.
    outdated: Option<Vec<u8>>,
}

#[derive(Clone, Debug)]
enum Change {
    Length(usize),
    Bytes(usize, Vec<u8>),
}

impl Change {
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

impl Medium {
    /// Makes every later sync persist only the changes of the previous sync.
    pub(super) fn lie(&self) {
        let mut content = self.content();
        content.outdated = Some(content.synced.clone());
    }

    /// Fails all calls after this many more.
    pub(super) fn fail_after(&self, calls: usize) {
        self.content().left = Some(calls);
    }

    /// Whether the storage has failed.
    pub(super) fn has_failed(&self) -> bool {
        self.content().left == Some(0)
    }

    /// The storage after a power failure. Each unsynced write is kept, torn or lost.
    pub(super) fn after_power_failure(&self, chance: &Executor) -> Self {
        let mut content = self.content();
        content.left = Some(0);
        let mut seen = content.synced.clone();
        for change in mem::take(&mut content.changes) {
            match change {
                Change::Bytes(at, mut bytes) if chance.chance(100) => {
                    bytes.truncate(chance.below(bytes.len().max(1)));
                    Change::Bytes(at, bytes).apply(&mut seen);
                }
                change if chance.chance(500) => change.apply(&mut seen),
                _ => {}
            }
        }
        let seen = content.outdated.take().unwrap_or(seen);
        let synced = seen.clone();
        Self(Arc::new(Mutex::new(Content {
            seen,
            synced,
            ..Content::default()
        })))
    }

    fn content(&self) -> MutexGuard<'_, Content> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn call(&self) -> io::Result<MutexGuard<'_, Content>> {
        let mut content = self.content();
        match &mut content.left {
            Some(0) => return Err(io::Error::other("the medium fails")),
            Some(left) => *left -= 1,
            None => {}
        }
        Ok(content)
    }

    fn change(&self, change: Change) -> io::Result<()> {
        let mut content = self.call()?;
        change.clone().apply(&mut content.seen);
        content.changes.push(change);
        Ok(())
    }
}

fn place(offset: u64) -> usize {
    usize::try_from(offset).expect("a small file")
}

impl StorageBackend for Medium {
    fn len(&self) -> io::Result<u64> {
        Ok(self.content().seen.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let (content, at) = (self.call()?, place(offset));
        let bytes = content.seen.get(at..at + out.len());
        out.copy_from_slice(bytes.ok_or(io::ErrorKind::UnexpectedEof)?);
        Ok(())
    }

    fn set_len(&self, length: u64) -> io::Result<()> {
        self.change(Change::Length(place(length)))
    }

    fn sync_data(&self) -> io::Result<()> {
        let mut content = self.call()?;
        let Content {
            synced,
            changes,
            outdated,
            ..
        } = &mut *content;
        if let Some(outdated) = outdated {
            outdated.clone_from(synced);
        }
        for change in changes.drain(..) {
            change.apply(synced);
        }
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.change(Change::Bytes(place(offset), data.to_vec()))
    }
}
