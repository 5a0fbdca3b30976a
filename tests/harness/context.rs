//! The resources of one test, shared by all of its threads.
//!
//! Each test runs on a thread of its own. That thread takes a unique kernel thread name, which the threads that it spawns from then on inherit
//! and use to find the context.

use std::cell::OnceCell;
use std::ffi::CString;
use std::sync::{Arc, Mutex, Weak};

use crate::addresses::Reservation;
use crate::waiting::NodeEntry;

/// The thread name and the context of every test so far.
static CONTEXTS: Mutex<Vec<(CString, Weak<Mutex<TestContext>>)>> = Mutex::new(Vec::new());

thread_local! {
    /// Keeps the context until the test ends.
    static OWNED: OnceCell<Arc<Mutex<TestContext>>> = const { OnceCell::new() };
}

#[derive(Default)]
pub(crate) struct TestContext {
    /// The CPU of the latest claim.
    pub(crate) cpu: Option<usize>,
    pub(crate) reservation: Reservation,
    pub(crate) nodes: Vec<NodeEntry>,
}

/// Calls `access` with the context of the calling test.
pub(crate) fn with<T>(access: impl FnOnce(&mut TestContext) -> T) -> T {
    let context = current();
    let context = context.lock();
    // Nodes use the context while a panic drops them.
    access(&mut context.unwrap_or_else(std::sync::PoisonError::into_inner))
}

fn current() -> Arc<Mutex<TestContext>> {
    let name = rustix::thread::name().expect("every thread has a kernel name");
    let mut contexts = CONTEXTS.lock().expect("an unpoisoned lock");
    let known = contexts.iter().rfind(|(known, _)| *known == name);
    if let Some(context) = known.and_then(|(_, context)| context.upgrade()) {
        return context;
    }
    let name = CString::new(format!("test-{}", contexts.len())).expect("no NUL");
    rustix::thread::set_name(&name).expect("a thread may rename itself");
    let context = OWNED.with(|owned| Arc::clone(owned.get_or_init(Arc::default)));
    contexts.push((name, Arc::downgrade(&context)));
    context
}
