//! The threads that run the callbacks of calls. A thread is added whenever all are busy, so a slow
//! callback delays neither a connection nor other callbacks.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;

use rollcall_client_core::limits;

use crate::Error;

type Job = Box<dyn FnOnce() + Send>;

#[derive(Default)]
pub(crate) struct CallbackThreads {
    /// The number of permits.
    reserved: AtomicUsize,
    queue: Mutex<JobQueue>,
    has_job: Condvar,
}

#[derive(Default)]
struct JobQueue {
    jobs: VecDeque<Job>,
    threads: usize,
    /// The threads that are starting or waiting for a job.
    available: usize,
}

/// The room for one callback, from the start of its call until it returns.
pub(crate) struct CallbackPermit(Arc<CallbackThreads>);

impl CallbackThreads {
    pub(crate) fn reserve(self: &Arc<Self>) -> Result<CallbackPermit, Error> {
        let reserved = self.reserved.fetch_add(1, Ordering::Relaxed);
        let (permit, limit) = (CallbackPermit(Arc::clone(self)), limits::CLIENT_CALLBACKS_MAX);
        if reserved < limit {
            Ok(permit)
        } else {
            Err(Error::Overloaded(format!("too many callbacks are outstanding: limit is {limit}")))
        }
    }

    fn queue(&self) -> MutexGuard<'_, JobQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Has a thread take the next job, if there is one.
    fn dispatch(self: &Arc<Self>, queue: &mut JobQueue) {
        if queue.jobs.is_empty() {
            return;
        }
        if queue.available > 0 {
            return self.has_job.notify_one();
        }
        if queue.threads < limits::CLIENT_CALLBACK_THREADS_MAX {
            let threads = Arc::clone(self);
            let thread = thread::Builder::new().name("rollcall callback".to_owned());
            if thread.spawn(move || threads.serve()).is_ok() {
                queue.threads += 1;
                queue.available += 1;
            }
        }
    }

    fn serve(self: &Arc<Self>) {
        let mut queue = self.queue();
        loop {
            let idle_max = limits::CLIENT_THREAD_IDLE_MAX;
            let waited = self.has_job.wait_timeout_while(queue, idle_max, |it| it.jobs.is_empty());
            queue = waited.unwrap_or_else(PoisonError::into_inner).0;
            queue.available -= 1;
            let Some(job) = queue.jobs.pop_front() else {
                queue.threads -= 1;
                return;
            };
            self.dispatch(&mut queue);
            drop(queue);
            run(job);
            queue = self.queue();
            queue.available += 1;
        }
    }
}

impl CallbackPermit {
    /// Runs a callback on one of the threads, or on this one if no thread can be started.
    pub(crate) fn run(self, callback: impl FnOnce() + Send + 'static) {
        let threads = Arc::clone(&self.0);
        let mut queue = threads.queue();
        // Bounded by the number of permits.
        queue.jobs.push_back(Box::new(move || {
            callback();
            drop(self);
        }));
        threads.dispatch(&mut queue);
        if queue.threads == 0
            && let Some(job) = queue.jobs.pop_back()
        {
            drop(queue);
            run(job);
        }
    }
}

impl Drop for CallbackPermit {
    fn drop(&mut self) {
        self.0.reserved.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The panic hook has already reported a panic.
fn run(job: Job) {
    drop(catch_unwind(AssertUnwindSafe(job)));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn permits_are_limited_and_returned() {
        let threads = Arc::<CallbackThreads>::default();
        let mut permits: Vec<_> = (0..limits::CLIENT_CALLBACKS_MAX)
            .map(|_| threads.reserve())
            .collect::<Result<_, _>>()
            .expect("room");

        assert!(matches!(threads.reserve(), Err(Error::Overloaded(_))));
        permits.pop();
        assert!(threads.reserve().is_ok());
    }
}
