//! A body that many pushes share, with a count of the pushes that are not written yet.

use std::cell::Cell;
use std::ops::Deref;

use bytes::Bytes;

/// The shared part of a push. The transport counts its queued uses, so that it accounts for the
/// memory only once.
#[derive(Debug, Default)]
pub struct Body {
    bytes: Bytes,
    owed: Cell<u32>,
}

impl Body {
    /// Creates a body with no queued pushes.
    pub fn new(bytes: Bytes) -> Self {
        let owed = Cell::default();
        Self { bytes, owed }
    }

    /// A shared handle to the bytes.
    pub fn bytes(&self) -> Bytes {
        self.bytes.clone()
    }

    /// Counts a queued push. Returns true if it is the only one.
    pub fn owe(&self) -> bool {
        self.owed.replace(self.owed.get() + 1) == 0
    }

    /// Counts a written push. Returns true if it was the last one.
    pub fn settle(&self) -> bool {
        let left = self.owed.get() - 1;
        self.owed.set(left);
        left == 0
    }
}

impl Deref for Body {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}
