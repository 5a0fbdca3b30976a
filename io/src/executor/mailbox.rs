//! Things on their way from one executor to another, where a lane of the mesh would be too much: a queue with a bound, and a counter of
//! the kernel that wakes the other side.

use std::collections::VecDeque;
use std::fmt;
use std::fs::File;
use std::io::{self, Write};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use rollcall_core::limits;

use super::rt;
use crate::runtime::Readable;
use crate::sys;

/// Where they wait. Clones are the same one; one task takes them out.
pub struct Mailbox<T>(Arc<Waiting<T>>);

struct Waiting<T> {
    things: Mutex<VecDeque<T>>,
    max: usize,
    bell: File,
}

impl<T> Mailbox<T> {
    /// One for so many at a time.
    pub fn new(max: usize) -> io::Result<Self> {
        let things = Mutex::default();
        let bell = sys::eventfd()?;
        Ok(Self(Arc::new(Waiting { things, max, bell })))
    }

    /// Leaves something for the other executor; gives it back if too much waits there.
    pub fn put(&self, thing: T) -> Result<(), T> {
        let mut things = self.lock();
        if things.len() >= self.0.max {
            return Err(thing);
        }
        // Bounded by what it was made for.
        things.push_back(thing);
        drop(things);
        // It fails only when the counter is full, and then the executor will look.
        let _ = (&self.0.bell).write(&1_u64.to_ne_bytes());
        Ok(())
    }

    /// Waits on the executor that they are for until some are there.
    pub async fn next(&self) -> VecDeque<T> {
        loop {
            let things = std::mem::take(&mut *self.lock());
            if !things.is_empty() {
                return things;
            }
            match self.0.bell.try_clone().and_then(Readable::new) {
                Ok(bell) => bell.next().await,
                Err(error) => {
                    tracing::warn!(target: "rollcall_io::executor::mailbox", %error, "cannot wait for messages from another executor; retrying");
                    rt::sleep(limits::ACCEPT_RETRY).await;
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<T>> {
        let things = &self.0.things;
        things.lock().unwrap_or_else(PoisonError::into_inner)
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
