//! A body that many pushes share, with a count of the pushes that are not written yet.

use std::cell::Cell;
use std::ops::Deref;

use bytes::Bytes;

/// The shared part of a push. The transport counts its queued uses, so that it accounts for the
/// memory only once.
#[derive(Debug, Default)]
pub struct SharedBody {
    bytes: Bytes,
    queued: Cell<u32>,
}

impl SharedBody {
    /// Creates a body with no queued pushes.
    pub fn new(bytes: Bytes) -> Self {
        let queued = Cell::default();
        Self { bytes, queued }
    }

    /// A shared handle to the bytes.
    pub fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Counts a queued push. Returns true if it is the only one.
    pub fn on_queued(&self) -> bool {
        self.queued.replace(self.queued.get() + 1) == 0
    }

    /// Counts a written push. Returns true if it was the last one.
    pub fn on_written(&self) -> bool {
        let left = self.queued.get() - 1;
        self.queued.set(left);
        left == 0
    }
}

impl Deref for SharedBody {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
