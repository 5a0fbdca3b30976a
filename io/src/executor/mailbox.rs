//! A bounded queue between executors with an eventfd to wake the receiver, for traffic too light to
//! need a mesh channel.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rollcall_cluster::limits;

use super::rt;
use crate::runtime::Readable;
use crate::sys;

/// A queue with a single receiving task. Clones share the queue.
pub struct Mailbox<T>(Arc<MailboxState<T>>);

struct MailboxState<T> {
    items: Mutex<VecDeque<T>>,
    max: usize,
    eventfd: File,
}

impl<T> Mailbox<T> {
    /// Creates a mailbox for at most `max` items.
    pub fn new(max: usize) -> io::Result<Self> {
        let items = Mutex::default();
        let eventfd = sys::eventfd()?;
        Ok(Self(Arc::new(MailboxState { items, max, eventfd })))
    }

    /// Queues an item, or returns it if the mailbox is full.
    pub fn put(&self, item: T) -> Result<(), T> {
        let mut items = self.lock();
        if items.len() >= self.0.max {
            return Err(item);
        }
        // Bounded by `max`.
        items.push_back(item);
        drop(items);
        // The write fails only when the counter is full, and then the receiver wakes anyway.
        let _ = (&self.0.eventfd).write(&1_u64.to_ne_bytes());
        Ok(())
    }

    /// Waits for at least one item and returns all of them. Call it on the receiving executor.
    pub async fn next(&self) -> VecDeque<T> {
        loop {
            let items = std::mem::take(&mut *self.lock());
            if !items.is_empty() {
                return items;
            }
            match self.0.eventfd.try_clone().and_then(Readable::new) {
                Ok(eventfd) => eventfd.next().await,
                Err(error) => {
                    tracing::warn!(target: "rollcall_io::executor::mailbox", %error, "cannot wait for messages from another executor; retrying");
                    rt::sleep(limits::ACCEPT_RETRY).await;
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<T>> {
        let items = &self.0.items;
        items.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T> Clone for Mailbox<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for Mailbox<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Mailbox")
            .field("waiting", &self.lock().len())
            .field("max", &self.0.max)
            .finish()
    }
}
