//! Asks the control executor for the remote lists that this core lacks, one batch at a time.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeSet, VecDeque};
use std::rc::Rc;

use rollcall_base::messages::control::SeekRemoteLists;
use rollcall_core::limits;
use rollcall_core::session::SoughtList;
use rollcall_io::executor::{WakeHandle, rt};
use rollcall_protocol::model::names::{DataInfoId, Name};

use crate::control::ControlClient;

/// The searches of one core.
pub(crate) struct ListSearch {
    wake_handle: WakeHandle,
    queue: RefCell<VecDeque<(Name, DataInfoId)>>,
    queued: RefCell<BTreeSet<(Name, DataInfoId)>>,
    is_running: Cell<bool>,
    /// The results for the worker, which asks for no more while it does not take them.
    results: RefCell<Vec<SoughtList>>,
}

impl ListSearch {
    pub(super) fn new(wake_handle: WakeHandle) -> Rc<Self> {
        Rc::new(Self {
            wake_handle,
            queue: RefCell::default(),
            queued: RefCell::default(),
            is_running: Cell::default(),
            results: RefCell::default(),
        })
    }

    /// Queues a search. The session repeats one that has no result.
    pub(crate) fn seek(self: &Rc<Self>, control: &Rc<ControlClient>, list: (Name, DataInfoId)) {
        if self.queued.borrow_mut().insert(list.clone()) {
            // Bounded by the followed lists: each is in it at most once.
            self.queue.borrow_mut().push_back(list);
        }
        if !self.is_running.replace(true) {
            rt::spawn(Rc::clone(self).run(Rc::clone(control)));
        }
    }

    pub(super) fn has_results(&self) -> bool {
        !self.results.borrow().is_empty()
    }

    pub(crate) fn take_results(&self) -> Vec<SoughtList> {
        self.results.take()
    }

    async fn run(self: Rc<Self>, control: Rc<ControlClient>) {
        while let Some(batch) = self.next_batch() {
            let results = control.request(SeekRemoteLists(batch)).await;
            self.results.borrow_mut().extend(results.into_iter().flatten());
            self.wake_handle.wake_if_asleep();
        }
        self.is_running.set(false);
    }

    fn next_batch(&self) -> Option<Vec<(Name, DataInfoId)>> {
        let (mut queue, mut queued) = (self.queue.borrow_mut(), self.queued.borrow_mut());
        let count = queue.len().min(limits::FAILOVER_SEARCH_LISTS_MAX);
        let batch = Vec::from_iter(queue.drain(..count));
        for list in &batch {
            queued.remove(list);
        }
        (count > 0).then_some(batch)
    }
}
